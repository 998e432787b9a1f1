"""Sets of integers as sorted, disjoint, half-open (start, end) ranges."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from operator import itemgetter

Range = tuple[int, int]


def join_ranges(ranges: Iterable[Range]) -> tuple[Range, ...]:
    """Merge arbitrary ranges into sorted, disjoint ones."""
    joined: list[Range] = []
    for start, end in sorted(ranges):
        if joined and start <= joined[-1][1]:
            joined[-1] = joined[-1][0], max(end, joined[-1][1])
        else:
            joined.append((start, end))
    return tuple(joined)


def subranges_in_set(ranges: Sequence[Range], start: int, end: int) -> Iterator[Range]:
    """Yield the parts of [start, end) that are in the set."""
    for first, stop in ranges[bisect_right(ranges, start, key=itemgetter(1)) : bisect_left(ranges, (end, 0))]:
        yield max(first, start), min(stop, end)


def subranges_not_in_set(ranges: Sequence[Range], start: int, end: int) -> Iterator[Range]:
    """Yield the parts of [start, end) that are not in the set."""
    for first, stop in (*subranges_in_set(ranges, start, end), (end, end)):
        if start < first:
            yield start, first
        start = stop
