"""Throttles password guessing with exponential backoff after FAILED_LOGINS_PER_MINUTE failures.

Failures are counted per user and source address. A repeated wrong password counts once: it is not a new guess, and
clients that keep retrying an old password would otherwise lock out the correct one (wire contract §5).

The table is local to this member and is not replicated. It holds FAILED_LOGIN_TABLE_MAX pairs, and evicts the pair
whose last failure is the oldest.
"""

import hashlib
import secrets
from collections import OrderedDict
from collections.abc import Sequence
from typing import Final

from sybline import limits
from sybline.clock import Clock

_MINUTE_S: Final = 60.0
_DIGEST_BYTES: Final = 16


class _Failures:
    """The latest failures of one pair of user and source address."""

    __slots__ = ("blocked_until_s", "known", "times_s", "wait_s")

    def __init__(self) -> None:
        self.times_s: list[float] = []  # The times of the last FAILED_LOGINS_PER_MINUTE failures.
        self.wait_s = 0.0  # The last backoff, or 0.
        self.blocked_until_s = 0.0
        self.known: list[bytes] = []  # Digests of wrong passwords, the most recent last.

    def remember_passwords(self, digests: Sequence[bytes]) -> bool:
        """Remember these wrong passwords, and return whether one of them is new."""
        is_new = any(each not in self.known for each in digests)
        others = [each for each in self.known if each not in digests]
        self.known = [*others, *digests][-limits.WRONG_PASSWORDS_KNOWN_MAX :]
        return is_new

    def add(self, now_s: float) -> None:
        """Count a failure. Reaching the limit starts a backoff, and each further failure within a minute doubles it."""
        if self.wait_s and now_s - self.blocked_until_s >= _MINUTE_S:
            self.wait_s = 0.0
        recent = [each for each in self.times_s if now_s - each < _MINUTE_S]
        self.times_s = [*recent, now_s][-limits.FAILED_LOGINS_PER_MINUTE :]
        if self.wait_s or len(self.times_s) == limits.FAILED_LOGINS_PER_MINUTE:
            longer_s = max(limits.FAILED_LOGIN_BACKOFF_S_MIN, self.wait_s * 2)
            self.wait_s = min(longer_s, limits.FAILED_LOGIN_BACKOFF_S_MAX)
            self.blocked_until_s = now_s + self.wait_s


class LoginThrottle:
    """Call `retry_after_s` before verifying a password, and report the result with `failed` or `succeeded`."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._table: OrderedDict[tuple[str, str], _Failures] = OrderedDict()
        self._digest_key = secrets.token_bytes(_DIGEST_BYTES)

    def __len__(self) -> int:
        """Return the number of tracked (user, source address) pairs."""
        return len(self._table)

    def retry_after_s(self, user: str, source: str) -> float:
        """Return the seconds to wait before the next try. `source` is an address without port."""
        failures = self._table.get((user, source))
        if failures is None:
            return 0.0
        return max(0.0, failures.blocked_until_s - self._clock.monotonic_s())

    def is_known_wrong_password(self, user: str, source: str, password: str) -> bool:
        """Return whether this password failed recently, so that it need not be verified again."""
        failures = self._table.get((user, source))
        return failures is not None and self._digest(password) in failures.known

    def failed(self, user: str, source: str, *passwords: str) -> None:
        """Count a login as failed. `passwords` holds every password that the request tried."""
        pair = (user, source)
        failures = self._table.setdefault(pair, _Failures())
        self._table.move_to_end(pair)
        if failures.remember_passwords([self._digest(password) for password in passwords]):
            failures.add(self._clock.monotonic_s())
        if len(self._table) > limits.FAILED_LOGIN_TABLE_MAX:
            self._table.popitem(last=False)

    def succeeded(self, user: str, source: str) -> None:
        """Clear the recorded failures of a user and source address."""
        self._table.pop((user, source), None)

    def _digest(self, password: str) -> bytes:
        return hashlib.blake2b(password.encode(), key=self._digest_key, digest_size=_DIGEST_BYTES).digest()
