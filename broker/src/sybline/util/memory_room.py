"""Shares the memory between a member's use and its hard limit, at which the kernel would kill it (Z-8, ADR-0019)."""

import math
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from sybline import limits
from sybline.clock import Clock, SystemClock
from sybline.errors import Overloaded
from sybline.util.process import anonymous_bytes, memory_limit_bytes

# The margin is for the code that runs, and for the kernel's memory, which count toward the limit too.
_MARGIN_RATIO: Final = 0.025
_MARGIN_BYTES_MAX: Final = 8 * limits.MIB
# With fewer margins free than the first, new clients are admitted at one a second, and below the second not at all.
_RATIONED_MARGINS: Final = 3.0
_CLOSED_MARGINS: Final = 1.5
_SPARE_MARGINS: Final = 2.0  # A hash needs one. The other is for caches, and for a restart's slightly higher use.
_BURST: Final = 16
_RESPONSE_COPIES: Final = 5  # At the peak, while a response is built, encoded and sent.


class ProcessMemory:
    """Measures this process. It keeps the last values if the system reports none, as when no file can be opened."""

    def __init__(self, clock: Clock) -> None:
        self._now_s = clock.monotonic_s
        self._used_bytes, self._limit_bytes = 0, memory_limit_bytes()
        self._limit_read_s = self._now_s()

    def __call__(self) -> tuple[int, int]:
        """Return the used bytes and their limit."""
        with suppress(OSError):
            self._used_bytes = anonymous_bytes()
            if self._now_s() >= self._limit_read_s + limits.RESOURCES_INTERVAL_S:  # A container can be resized.
                self._limit_bytes, self._limit_read_s = memory_limit_bytes(), self._now_s()
        return self._used_bytes, self._limit_bytes


class MemoryRoom:
    """Decides what still fits. It measures each time, because the alarm is up to a second old."""

    def __init__(self, measure: Callable[[], tuple[int, int]] | None = None, clock: Clock | None = None) -> None:
        """`measure` returns the used bytes and their limit. Without it, there is no limit."""
        self._measure = measure or (lambda: (0, limits.MEMORY_HIGH_MARK_BYTES_MAX))
        self._now_s = (clock or SystemClock()).monotonic_s
        self._lock = threading.Lock()
        self._hashing_bytes = 0
        self._rationed_until_s: dict[str, float] = {}

    def _free_bytes(self, margins: float) -> int:
        used, limit = self._measure()
        return limit - used - int(margins * min(limit * _MARGIN_RATIO, _MARGIN_BYTES_MAX))

    def spare_bytes(self) -> int:
        """Return by how much the state may grow and still leave room for a password check. It can be negative."""
        return self._free_bytes(_SPARE_MARGINS) + self._hashing_bytes - limits.PASSWORD_HASH_BYTES

    def is_near_limit(self) -> bool:
        """Return whether the last memory is being rationed."""
        return self._free_bytes(_RATIONED_MARGINS) <= 0

    @property
    def is_hashing(self) -> bool:
        return self._hashing_bytes > 0

    def passing_bytes(self) -> int:
        """Return the memory of the running hashes, which is free again in a moment, or 0 if the limit is close."""
        return self._hashing_bytes if self._hashing_bytes and not self.is_near_limit() else 0

    def begin_hash(self) -> bool:
        """Reserve the memory of a password hash until `end_hash`, or return False. Any thread may call both."""
        with self._lock:
            # A running hash may not have touched its memory yet. A second one must not keep clients out.
            free = self._free_bytes(_RATIONED_MARGINS if self._hashing_bytes else 1) - self._hashing_bytes
            if free < limits.PASSWORD_HASH_BYTES:
                return False
            self._hashing_bytes += limits.PASSWORD_HASH_BYTES
            return True

    def end_hash(self) -> None:
        """Release the reservation of `begin_hash`."""
        with self._lock:
            self._hashing_bytes -= limits.PASSWORD_HASH_BYTES

    def admit_response(self, size_bytes: int) -> None:
        """Admit a response that cannot be split into pages, before it is built.

        Raises:
            Overloaded: it is larger than a page, and there is no room for its copies now.
        """
        if size_bytes > limits.MIB and self._free_bytes(1) - self._hashing_bytes < _RESPONSE_COPIES * size_bytes:
            raise Overloaded(f"memory for a response of {size_bytes // limits.MIB} MiB")

    def admit(self, what: str) -> None:
        """Admit one more of `what`, such as "sessions". The last memory is rationed, so an administrator gets in.

        Raises:
            Overloaded: there is no room for it now.
        """
        if not self.is_near_limit():
            return
        now_s = self._now_s()
        until_s = max(now_s, self._rationed_until_s.get(what, -math.inf)) + 1
        if until_s > now_s + _BURST or self._free_bytes(_CLOSED_MARGINS) <= 0:
            raise Overloaded(f"memory for new {what}")
        self._rationed_until_s[what] = until_s
