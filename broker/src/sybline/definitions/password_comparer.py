"""Compares configured passwords with stored hashes, without repeating a hash."""

from sybline import limits
from sybline.auth.passwords import PasswordHasher
from sybline.state_machine.commands import PasswordHash


class PasswordComparer:
    """Remembers each user's last comparison. The hasher caches only matches, so that failed logins stay slow."""

    def __init__(self, hasher: PasswordHasher) -> None:
        self._hasher = hasher
        self._last: dict[str, tuple[tuple[str, ...], PasswordHash, bool]] = {}

    async def matches(self, user: str, stored: PasswordHash, *passwords: str) -> bool:
        """Return whether any of the passwords matches the user's stored hash.

        Raises:
            SyblineError: the hasher is busy with logins.
        """
        last = self._last.get(user)
        if last is None or last[:2] != (passwords, stored):
            last = self._last[user] = passwords, stored, await self._verify_any(stored, passwords)
        return last[2]

    async def _verify_any(self, stored: PasswordHash, passwords: tuple[str, ...]) -> bool:
        for password in passwords:
            if await self._hasher.verify(password, stored, deadline_s=limits.CALL_DEADLINE_S_MAX):
                return True
        return False
