"""Measures rates and concurrency from the intervals that clients have seen."""

from collections.abc import Iterable
from itertools import accumulate

Interval = tuple[float, float]  # In seconds.


def peak_concurrency(intervals: Iterable[Interval]) -> int:
    """Return the most intervals that overlap."""
    steps = sorted(step for start_s, end_s in intervals for step in ((start_s, 1), (end_s, -1)))
    return max(accumulate(change for _, change in steps), default=0)


def needed_burst(deliveries: Iterable[Interval], per_s: float) -> float:
    """Return the smallest burst with which a rate allows these deliveries, each at some time within its interval."""
    by_end, needed = sorted(deliveries, key=lambda each: each[1]), 0.0
    for from_s in {start_s for start_s, _ in by_end}:
        ends_s = (end_s for start_s, end_s in by_end if start_s >= from_s)
        needed = max(needed, *(count - (end_s - from_s) * per_s for count, end_s in enumerate(ends_s, 1)))
    return needed
