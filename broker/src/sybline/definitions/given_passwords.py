"""Finds users whose password is another one than in the definitions file, or in the file that it names for them.

Both count only when the user is created. So a changed one changes nothing, and the leader has to say so.
"""

import asyncio
from collections.abc import Callable
from typing import Final

import structlog

from sybline import limits
from sybline.auth.password_hash_text import read_password_hash
from sybline.auth.passwords import PasswordHasher
from sybline.definitions.file import read_password
from sybline.definitions.model import BadDefinitions
from sybline.definitions.takeover import DefinitionsFile
from sybline.errors import SyblineError
from sybline.state_machine.commands import PasswordHash
from sybline.state_machine.machine import StateMachine

log = structlog.get_logger(__name__)

LOOK_S: Final = 10.0  # how often a leader reads the files


class GivenPasswords:
    """Compares the passwords of a member's definitions with those in force, while the member leads."""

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
        # By user: the password and the hash compared last, and whether they fit. A comparison takes as long as a login.
        self._compared: dict[str, tuple[str, PasswordHash, bool]] = {}
        self.differences: tuple[str, ...] = ()  # a sentence for each user, with the way out

    async def follow(self) -> None:
        """Look for ever."""
        while True:
            if self._definitions is not None:
                await self._look(self._definitions)
            await asyncio.sleep(LOOK_S)

    async def _look(self, definitions: DefinitionsFile) -> None:
        """Read the files again, because Kubernetes updates them when a Secret changes. Compare changed passwords."""
        if not self._leads():  # the leader says it
            self.differences = ()
            return
        found = []
        for user, defined in definitions.wanted.users.items():
            is_same = self._is_hash_in_force(user, defined.get("password_hash"))
            try:
                if file := defined.get("password_file"):
                    password = await asyncio.to_thread(read_password, definitions.path, user, file)
                    is_same = await self._is_in_force(user, password)
            except BadDefinitions as error:
                found.append(f"{error}; no member would start with this file")
            except SyblineError as error:  # many logins wait; the next look tries again
                log.info("password_file_not_compared", user=user, error=str(error))
                return
            else:
                if not is_same:
                    found.append(
                        f"user {user} has another password than in the definitions, which counts only when the user "
                        f"is created; `sybline users set-password {user}` changes the password"
                    )
        self.differences = tuple(found)

    def _is_hash_in_force(self, user: str, text: str | None) -> bool:
        """Return False if a user certainly has another password. A login replaces the hash of an earlier release."""
        credential = self._machine().credential(user)
        if credential is None or not text:
            return True
        given = read_password_hash(text)
        return given == credential.password or self._hasher.is_outdated(given)

    async def _is_in_force(self, user: str, password: str) -> bool:
        credential = self._machine().credential(user)
        if credential is None:  # the user is not created yet, or an administrator has deleted it
            return True
        before = self._compared.get(user)
        if before is None or before[:2] != (password, credential.password):
            is_same = await self._hasher.verify(password, credential.password, deadline_s=limits.CALL_DEADLINE_S_MAX)
            before = self._compared[user] = password, credential.password, is_same
        return before[2]
