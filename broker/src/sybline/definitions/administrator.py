"""The first administrator, which the leader of a new cluster creates from its settings (U-1)."""

import asyncio
import contextlib
from collections.abc import Callable
from typing import Final

import structlog

from sybline.auth.first_admin import load_or_create_password_file, read_password_file
from sybline.auth.passwords import PasswordHasher
from sybline.config.settings import AdminSection
from sybline.definitions.password_comparer import PasswordComparer
from sybline.errors import SyblineError
from sybline.replication.interface import ReplicatedLog
from sybline.state_machine.accounts.accounts import Accounts
from sybline.state_machine.commands import BootstrapAdmin, PasswordHash
from sybline.state_machine.machine import StateMachine

log = structlog.get_logger(__name__)

DEVELOPMENT_PASSWORD: Final = "sybline"  # noqa: S105 - the settings demand another one outside development
_CREATION_S: Final = 10.0
# Hashing runs at the lowest priority, and each new attempt would start from scratch.
_HASHING_S: Final = 600.0
_ADVICE: Final = (
    "admin.username and admin.password created the first administrator at bootstrap and have no effect later: "
    "log in with the current password and change it with ChangePassword, or correct the settings; if that password "
    "is lost, run `sybline reset-admin`"
)


class FirstAdministrator:
    """The first administrator, as configured on this member."""

    def __init__(
        self,
        settings: AdminSection,
        *,
        earlier_passwords: tuple[str, ...],
        hasher: PasswordHasher,
        cluster: ReplicatedLog,
        machine: Callable[[], StateMachine],
    ) -> None:
        """`earlier_passwords` has the configured password as release 0.1.0 may have parsed and stored it."""
        self._settings = settings
        self.earlier_passwords = earlier_passwords
        self._hasher = hasher
        self._cluster = cluster
        self._machine = machine
        self._comparer = PasswordComparer(hasher)

    def read(self) -> tuple[str, str] | None:
        """Return the user name and password, or None if no password is configured.

        The file may have changed since the start, because Kubernetes updates mounted Secrets.
        """
        password = self._settings.password.get_secret_value()
        if self._settings.password_file is not None:
            with contextlib.suppress(OSError):  # fall back to the password read at startup
                password = read_password_file(self._settings.password_file)
        return (self._settings.username, password) if password else None

    def is_due(self) -> bool:
        """Return whether this member should create the administrator now."""
        status = self._cluster.status()
        return not self._machine().is_bootstrapped and status.role == "leader" and status.ready and status.formed

    async def create(self) -> None:
        """Create the administrator in the cluster that this member leads. If that fails, the next leader tries again.

        Raises:
            OSError: the password cannot be written to its file.
        """
        username = self._settings.username
        first_password = await asyncio.to_thread(self._choose_password)
        try:
            password = await self._hasher.hash(first_password, deadline_s=_HASHING_S)
            await self._cluster.propose(BootstrapAdmin(username, password), deadline_s=_CREATION_S)
        except SyblineError as error:
            log.warning("bootstrap_not_done", error=str(error))
        else:
            log.info("administrator_created", username=username)

    def _choose_password(self) -> str:
        """Return the initial password: a generated one, the configured one, or the development default."""
        settings = self._settings
        if settings.generate_password and settings.password_file is not None:
            return load_or_create_password_file(settings.password_file)
        return settings.password.get_secret_value() or DEVELOPMENT_PASSWORD

    async def compare_password_early(self, accounts: Accounts) -> None:
        """Compute the hash for `warn_if_password_differs` from a checkpoint's users, before the state fills memory.

        This does not warn, because the log after the checkpoint may change the password.
        """
        known = await asyncio.to_thread(self.read)
        if known is not None and (user := accounts.user(known[0])) is not None:
            await self._password_differs(*known, user.password)

    async def warn_if_password_differs(self) -> None:
        """Warn if the configured password is not the current one. The setting applies only at bootstrap."""
        known = await asyncio.to_thread(self.read)
        if known is None:
            return
        username, password = known
        credential = self._machine().credential(username)
        if credential is None:
            log.warning("administrator_unknown", user=username, advice=_ADVICE)
        elif await self._password_differs(username, password, credential.password):
            log.warning("admin_password_not_in_force", user=username, advice=_ADVICE)

    async def _password_differs(self, username: str, password: str, stored: PasswordHash) -> bool:
        """Return True only if the password certainly differs from the stored one."""
        try:
            return not await self._comparer.matches(username, stored, password, *self.earlier_passwords)
        except SyblineError as error:
            log.info("admin_password_not_compared", user=username, error=str(error))
            return False
