"""The counts and times of one job name on one member: since its start, and for each minute of the last hour."""

import math
from bisect import bisect_left
from collections import deque
from collections.abc import Sequence
from operator import sub
from typing import Final, NamedTuple

from msgspec import msgpack

BOUNDS_MS: Final = (
    *(25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 30_000, 60_000),
    *(150_000, 300_000, 900_000, 1_800_000, 3_600_000, 14_400_000),
)
BUCKETS: Final = len(BOUNDS_MS) + 1
MINUTE_MS: Final = 60_000
WINDOW_MINUTES: Final = 60
# The places in a list of totals. A framework's retry publishes a copy and acks the original, perhaps on two members, so
# only the sums over all members tell how many jobs are done.
ACKED, REPUBLISHED, REQUEUED, FAILED, UNKNOWN = range(5)
# Each histogram has the count of each bucket, and then the sum of each. The sums make the percentiles more exact.
WAIT: Final = 5
RUN: Final = WAIT + 2 * BUCKETS
# The sums of squares follow. Their units keep them within 64 bits.
_SQUARES: Final = {WAIT: RUN + 2 * BUCKETS, RUN: RUN + 3 * BUCKETS}
_SQUARE_UNITS: Final = (*(max(1, each // 1_000) ** 2 for each in BOUNDS_MS), (10 * MINUTE_MS) ** 2)
CANCELLED: Final = RUN + 4 * BUCKETS  # Members of 0.11.0 do not report it.
TOTALS: Final = CANCELLED + 1


class Minute(NamedTuple):
    """What a chart needs of one minute. It is sent between members as an array, so only append fields."""

    number: int  # Since the Unix epoch.
    acked: int
    republished: int
    requeued: int
    failed: int
    runs: int
    run_ms: int

    @classmethod
    def of(cls, number: int, totals: Sequence[int]) -> "Minute":
        counts, sums_ms = read_histogram(totals, RUN)
        return cls(
            number, totals[ACKED], totals[REPUBLISHED], totals[REQUEUED], totals[FAILED], sum(counts), sum(sums_ms)
        )


class JobCounts:
    """Callers add to `totals`. The minutes are differences of those, so that counting needs no look at the date."""

    __slots__ = ("_before_hour", "_before_minute", "_minutes", "totals")

    def __init__(self) -> None:
        self.totals = [0] * TOTALS
        self._before_minute = self._before_hour = [0] * TOTALS
        self._minutes: deque[bytes] = deque()  # See `_pack_minute`.

    @property
    def is_idle(self) -> bool:
        """Return whether nothing was counted in the last hour."""
        return self.totals == self._before_hour

    def end_minute(self, ended: int, current: int) -> None:
        """Close the minute `ended`, and forget those that are more than an hour away from the `current` one."""
        if self.totals != self._before_minute:
            self._minutes.append(_pack_minute(ended, list(map(sub, self.totals, self._before_minute))))
            self._before_minute = self.totals.copy()
        while self._minutes and abs(current - msgpack.decode(_encoded_minute(self._minutes[0]))[0]) > WINDOW_MINUTES:
            packed = self._minutes.popleft()
            added = msgpack.decode(packed[1 + packed[0] :])
            self._before_hour = [each + added.get(at, 0) for at, each in enumerate(self._before_hour)]

    def last_hour(self, current: int) -> tuple[list[int], list[bytes]]:
        """Return the totals of the last hour, and each `Minute` with activity, encoded."""
        minutes = list(map(_encoded_minute, self._minutes))
        if self.totals != self._before_minute:
            minutes.append(msgpack.encode(Minute.of(current, list(map(sub, self.totals, self._before_minute)))))
        return list(map(sub, self.totals, self._before_hour)), minutes


def _pack_minute(number: int, added: Sequence[int]) -> bytes:
    """Join the encoded `Minute`, after its length, with the totals that are not 0. A member keeps thousands."""
    minute = msgpack.encode(Minute.of(number, added))
    return bytes([len(minute)]) + minute + msgpack.encode({at: each for at, each in enumerate(added) if each})


def _encoded_minute(packed: bytes) -> bytes:
    return packed[1 : 1 + packed[0]]


def observe(totals: list[int], at: int, duration_ms: int) -> None:
    """Add a sample to WAIT or RUN."""
    bucket = bisect_left(BOUNDS_MS, duration_ms)
    totals[at + bucket] += 1
    if duration_ms > 0:  # A job may run before its eta, and a member's estimate of log time may be behind.
        totals[at + BUCKETS + bucket] += duration_ms
        totals[_SQUARES[at] + bucket] += duration_ms * duration_ms // _SQUARE_UNITS[bucket]


def read_histogram(totals: Sequence[int], at: int) -> tuple[Sequence[int], Sequence[int]]:
    """Return the counts and the sums of the buckets of WAIT or RUN."""
    return totals[at : at + BUCKETS], totals[at + BUCKETS : at + 2 * BUCKETS]


def median_ms(totals: Sequence[int], at: int) -> int:
    """Return the mean of the bucket that holds the median of WAIT or RUN, which must have samples."""
    counts, sums_ms = read_histogram(totals, at)
    bucket, _ = _find_percentile(counts, 50)
    return sums_ms[bucket] // counts[bucket]


def p95_ms(totals: Sequence[int], at: int) -> int:
    """Return the highest p95 that the mean and the variance of its bucket allow, by Cantelli's inequality.

    The mean alone would hide a tail, and the bucket's bound would overstate a job that always takes the same time.
    """
    counts, sums_ms = read_histogram(totals, at)
    bucket, below = _find_percentile(counts, 95)
    count, mean_ms = counts[bucket], sums_ms[bucket] / counts[bucket]
    squares = totals[_SQUARES[at] + bucket] * _SQUARE_UNITS[bucket]
    variance = max(0.0, squares / count - mean_ms**2)
    return round(min((mean_ms + math.sqrt(variance * below / (count - below)), *BOUNDS_MS[bucket : bucket + 1])))


def _find_percentile(counts: Sequence[int], percent: int) -> tuple[int, int]:
    """Return the bucket that holds a percentile, and how many of its samples rank below that."""
    bucket, below = 0, math.ceil(sum(counts) * percent / 100) - 1
    while below >= counts[bucket]:
        bucket, below = bucket + 1, below - counts[bucket]
    return bucket, below
