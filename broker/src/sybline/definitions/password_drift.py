"""Detects users whose password differs from the one in the definitions, or in the password file that they name.

Such a password applies only to a new user. Editing it later has no effect, so the leader reports the difference.
"""

import asyncio
from collections.abc import Callable
from typing import Final

import structlog

from sybline.auth.password_hash_text import read_password_hash
from sybline.auth.passwords import PasswordHasher
from sybline.definitions.file import read_password
from sybline.definitions.model import InvalidDefinitions
from sybline.definitions.password_comparer import PasswordComparer
from sybline.definitions.startup import DefinitionsFile
from sybline.errors import SyblineError
from sybline.state_machine.machine import StateMachine
from sybline.util.shell import format_command, operand_words

log = structlog.get_logger(__name__)

LOOK_S: Final = 10.0  # how often the leader reads the files


class PasswordDriftCheck:
    """Compares the passwords in a member's definitions with the current ones, while the member is the leader."""

    def __init__(
        self,
        definitions: DefinitionsFile | None,
        *,
        leads: Callable[[], bool],
        machine: Callable[[], StateMachine],
        hasher: PasswordHasher,
    ) -> None:
        self._definitions = definitions
        self._leads = leads
        self._machine = machine
        self._hasher = hasher
        self._comparer = PasswordComparer(hasher)
        self.differences: tuple[str, ...] = ()  # a sentence for each user, with the remedy

    async def follow(self) -> None:
        """Compare the passwords every LOOK_S seconds. Never returns."""
        while True:
            if self._definitions is not None:
                await self._check(self._definitions)
            await asyncio.sleep(LOOK_S)

    async def _check(self, definitions: DefinitionsFile) -> None:
        """Update `differences`. The password files are reread, because Kubernetes updates mounted Secrets."""
        if not self._leads():  # only the leader reports this
            self.differences = ()
            return
        found = []
        for user, defined in definitions.wanted.users.items():
            if self._machine().user_owner(user) is not None:  # its owner sets the password
                continue
            is_same = self._is_current_hash(user, defined.get("password_hash"))
            try:
                if file := defined.get("password_file"):
                    password = await asyncio.to_thread(read_password, definitions.path, user, file)
                    is_same = await self._is_current_password(user, password)
            except InvalidDefinitions as error:
                found.append(f"{error}; no member would start with this file")
            except SyblineError as error:  # the hasher is busy with logins; the next check retries
                log.info("password_file_not_compared", user=user, error=str(error))
                return
            else:
                if not is_same:
                    found.append(
                        f"user {user} has another password than in the definitions, which applies only when the user "
                        "is created; "
                        f"`{format_command('sybline', 'users', 'set-password', *operand_words(user))}` "
                        "changes the password"
                    )
        self.differences = tuple(found)

    def _is_current_hash(self, user: str, text: str | None) -> bool:
        """Return False only if the user's password certainly differs from this hash.

        A login rehashes a password that has an outdated hash format, so the same password may have a different hash.
        """
        credential = self._machine().credential(user)
        if credential is None or not text:
            return True
        given = read_password_hash(text)
        return given == credential.password or self._hasher.is_outdated(given)

    async def _is_current_password(self, user: str, password: str) -> bool:
        credential = self._machine().credential(user)
        if credential is None:  # the user is not created yet, or an administrator has deleted it
            return True
        return await self._comparer.matches(user, credential.password, password)
