"""Checks passwords for the methods: with a throttle, in threads, and in the same time for an unknown user (U-5)."""

import asyncio
import hmac
from collections.abc import Callable
from math import ceil

import structlog

from sybline import limits
from sybline.api.call import Call
from sybline.api.context import ApiParts
from sybline.api.error_texts import CallError, refuse
from sybline.api.refusals import invalid_login, no_users_yet
from sybline.auth.password_hash_text import write_pepper_id
from sybline.errors import SyblineError
from sybline.state_machine.commands import Caller, PasswordHash, RenewPasswordHash
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.read import Credential
from sybline.util.text import trim

log = structlog.get_logger(__name__)


class Credentials:
    """Checks passwords against this member's state, which may be old unless the caller caught up first."""

    def __init__(self, parts: ApiParts) -> None:
        self._machine: Callable[[], StateMachine] = parts.machine
        self._hasher = parts.hasher
        self._throttle = parts.throttle
        self._metrics = parts.metrics
        self._first_admin = parts.first_admin
        self._earlier_admin_passwords = parts.earlier_admin_passwords
        self._log = parts.log
        self._renewal: asyncio.Task[None] | None = None

    def of(self, username: str) -> Credential | None:
        """Return a user's credential; None: unknown user."""
        return self._machine().credential(username)

    def pepper_ids(self) -> list[str]:
        """Return which peppers this member has, as a password hash names them."""
        return sorted(map(write_pepper_id, self._hasher.pepper_checks))

    def can_compare(self, password: PasswordHash) -> bool:
        """Return whether this member has the pepper that a hash was made with."""
        return self._hasher.knows_pepper_of(password)

    def has_created(self, caller: Caller, username: str) -> bool:
        """Return whether the caller's session created this user lately (G-4)."""
        return self._machine().has_created(caller, username)

    def check_bootstrapped(self) -> None:
        """Return if the first administrator exists.

        Raises:
            CallError: UNAVAILABLE: it does not, so no password can be judged yet.
        """
        if not self._machine().is_bootstrapped:
            raise no_users_yet()

    def check_throttle(self, call: Call, username: str) -> None:
        """Return if another password may be tried for this user from this address.

        Raises:
            CallError: RESOURCE_EXHAUSTED: too many failed. The error has the time to wait.
        """
        wait_s = ceil(self._throttle.retry_after_s(username, call.source()))
        if wait_s > 0:
            raise refuse(
                "RESOURCE_EXHAUSTED",
                "too many failed logins, retry in {} s",
                wait_s,
                reason="TOO_MANY_FAILED_LOGINS",
                retry_after_s=wait_s,
            )

    async def judge(self, call: Call, username: str, password: str, stored: Credential | None) -> bool:
        """Return whether this is the password. Without a credential, False takes as long.

        A password that was wrong lately is not hashed again while the credential is the same, because programs often go
        on with an old password.

        Raises:
            CallError: as `check_throttle`, which is asked again after the hash. Otherwise many guesses at once would
                get more answers than the same guesses one by one.
        """
        self.check_throttle(call, username)
        if self._throttle.knows(username, call.source(), _guess(password, stored)):
            return False
        is_right = await self._hasher.verify(
            password, None if stored is None else stored.password, deadline_s=call.remaining_s()
        )
        self.check_throttle(call, username)
        return is_right

    async def find_right(self, call: Call, username: str, password: str, stored: Credential | None) -> str | None:
        """Return the right password, which may differ from `password` in white space around it; None: it is wrong.

        Like `judge`, but white space does not matter, because people do not see it in a Secret.
        """
        for meant in self.meant_by(password):
            if await self.judge(call, username, meant, stored):
                return meant
        return None

    def failed_login(self, call: Call, username: str, stored: Credential | None, password: str) -> CallError:
        """Like `failed`, for `find_right`."""
        return self.failed(call, username, stored, *self.meant_by(password))

    def count_guess(self, call: Call, username: str, stored: Credential, password: str) -> None:
        """Count a wrong password in the throttle. `failed_login` does not count the same one there again."""
        self._throttle.failed(username, call.source(), *(_guess(each, stored) for each in self.meant_by(password)))

    def meant_by(self, password: str) -> tuple[str, ...]:
        """Return the spellings to try: as sent, without white space around it, and as release 0.1.0 may have hashed it.

        The last spelling exists only for the password in the settings. So a wrong guess costs no further hash.
        """
        trimmed = trim(password)
        earlier = (each for each in self._earlier_admin_passwords if trim(each) == trimmed)
        return tuple(dict.fromkeys(each for each in (password, trimmed, *earlier) if each)) or (password,)

    async def check_first_admin(self, call: Call, username: str, password: str) -> None:
        """Return if name and password are those of the first administrator in the settings.

        Raises:
            CallError: UNAUTHENTICATED, or RESOURCE_EXHAUSTED as `check_throttle`.
        """
        self.check_throttle(call, username)
        given = f"{username}:{trim(password)}".encode()
        known = await asyncio.to_thread(self._first_admin)
        self.check_throttle(call, username)  # others may have failed meanwhile
        if known is None or not hmac.compare_digest(given, ":".join(known).encode()):
            raise self.failed(call, username, None, password)

    async def hash(self, call: Call, password: str) -> PasswordHash:
        """Return the hash of a new password, with the same pepper as the hash of the caller's own password."""
        own = self.of(call.caller.user)
        return await self._hasher.hash(
            password, deadline_s=call.remaining_s(), beside=None if own is None else own.password
        )

    def renew_later(self, credential: Credential, password: str) -> None:
        """Replace the hash of a right password in the background, if today's hashes are harder to break.

        Only one hash at a time is replaced, so that logins keep a hashing thread. The others follow at later logins.
        """
        is_wanted = self._hasher.is_outdated(credential.password)
        is_known = self._machine().version >= RenewPasswordHash.since  # all members know the command
        if is_wanted and is_known and (self._renewal is None or self._renewal.done()):
            self._renewal = asyncio.create_task(self._renew(credential, password), name="renew a password hash")

    async def _renew(self, credential: Credential, password: str) -> None:
        try:
            stored = credential.password  # the new hash keeps its pepper
            renewed = await self._hasher.hash(password, deadline_s=limits.CALL_DEADLINE_S_DEFAULT, beside=stored)
            command = RenewPasswordHash(credential.username, credential.epoch, renewed)
            await self._log.propose(command, deadline_s=limits.CALL_DEADLINE_S_DEFAULT)
        except SyblineError as error:  # such as no leader: the old hash stays good
            log.info("password_hash_not_renewed", username=credential.username, reason=str(error))

    def failed(self, call: Call, username: str, stored: Credential | None, *passwords: str) -> CallError:
        """Take note of the wrong passwords that a call tried, and return its answer."""
        guesses = (_guess(password, stored) for password in passwords)
        self._throttle.failed(username, call.source(), *guesses)
        self._metrics.login_failed()
        return invalid_login()

    def succeeded(self, call: Call, username: str) -> None:
        """Forget the failed logins, because the right password came."""
        self._throttle.succeeded(username, call.source())


def _guess(password: str, stored: Credential | None) -> str:
    """Return a key for a tried password. After a change of the user's password, the same text is a new guess."""
    return f"{0 if stored is None else stored.epoch}:{password}"
