"""Injectable clocks. Nothing else in the broker reads the time."""

import time
from typing import Protocol


class Clock(Protocol):
    """A source of time. Tests and the simulator provide their own."""

    def monotonic_s(self) -> float:
        """Return monotonic seconds. Only differences are meaningful."""

    def wall_ms(self) -> int:
        """Return milliseconds since 1970. This clock may jump, so leases and timeouts must not use it."""


class SystemClock:
    """The clocks of this machine."""

    monotonic_s = staticmethod(time.monotonic)  # Unwrapped, because each publish reads it many times.

    def wall_ms(self) -> int:
        """Return wall-clock milliseconds since 1970."""
        return time.time_ns() // 1_000_000
