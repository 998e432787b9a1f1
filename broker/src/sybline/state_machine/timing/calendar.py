"""The wall clock of the state: log time plus an offset, which the leader corrects with `SetClock` (L-10).

Log time is the timestamp of log entries. It does not count cluster downtime, or idle time before a restart. Leases and
sessions use log time, so a wrong wall clock cannot expire them. Delays, backoff and TTLs use timer time, which is log
time plus the clock corrections.
"""

from bisect import bisect_right
from collections.abc import Callable
from itertools import pairwise
from operator import itemgetter
from typing import Final

from msgspec import msgpack

_STEPS_MAX: Final = 256  # Older corrections matter only for displaying the times of older messages.
_DOWNTIME_MS_MIN: Final = 2_000  # An election needs a smaller correction.
_decoder = msgpack.Decoder(tuple[int, list[tuple[int, int]]])

type ToAge = Callable[[int], int]


class LogTimeConverter:
    """Converts log time to wall time and to timer time.

    Timer time, the clock for delays and TTLs, ignores the first clock correction. That correction includes all downtime
    accumulated before state version 3, so applying it would fire pending nack delays early.
    """

    __slots__ = ("_first_offset_ms", "_steps", "timer_offset_ms", "up_since_s")

    def __init__(self) -> None:
        self._first_offset_ms = 0
        self._steps: list[tuple[int, int]] = []  # The log time and the offset of each correction.
        self.timer_offset_ms = 0  # Timer time minus log time.
        self.up_since_s = 0  # The first whole second of log time after the last downtime.

    @property
    def offset_ms(self) -> int | None:
        """Return wall time minus log time, or None before the first correction."""
        return self._steps[-1][1] if self._steps else None

    def set_offset(self, now_ms: int, offset_ms: int) -> None:
        """Use this offset from log time `now_ms` on."""
        if not self._steps:
            self._first_offset_ms = offset_ms
        self._steps = [*self._steps[1 - _STEPS_MAX :], (now_ms, offset_ms)]
        self._derive_from_steps()

    def _derive_from_steps(self) -> None:
        self.timer_offset_ms = self._steps[-1][1] - self._first_offset_ms
        ends_ms = [at for (_, before), (at, offset) in pairwise(self._steps) if offset - before >= _DOWNTIME_MS_MIN]
        self.up_since_s = (max(ends_ms, default=0) + 999) // 1000

    def wall_ms_at(self, log_ms: int) -> int:
        """Convert a log time to wall time, with the clock offset that applied at that time."""
        steps = self._steps
        if not steps:
            return log_ms
        at = -1 if log_ms >= steps[-1][0] else max(0, bisect_right(steps, log_ms, key=itemgetter(0)) - 1)
        return log_ms + steps[at][1]

    def ages_at(self, now_ms: int) -> ToAge:
        """Return a function from a log time to its age at `now_ms`, which includes any downtime since."""
        wall_ms = self.wall_ms_at(now_ms)
        return lambda log_ms: max(0, wall_ms - self.wall_ms_at(log_ms))

    def wall_to_timer(self, wall_ms: int) -> int:
        """Convert a wall time to timer time."""
        return wall_ms - self._first_offset_ms

    def timer_to_wall(self, timer_ms: int) -> int:
        """Convert a timer time to wall time."""
        return timer_ms + self._first_offset_ms

    def encode(self) -> bytes:
        """Return the bytes for a checkpoint, which are empty before the first correction."""
        return msgpack.encode((self._first_offset_ms, self._steps)) if self._steps else b""

    @classmethod
    def decode(cls, data: bytes) -> "LogTimeConverter":
        """Return the calendar that `encode` wrote."""
        calendar = cls()
        if data:
            calendar._first_offset_ms, calendar._steps = _decoder.decode(data)
            calendar._derive_from_steps()
        return calendar
