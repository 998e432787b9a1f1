"""Records each session's recent acks, nacks and rejects, so that a call whose response was lost is safe to retry.

A call counts as a retry only if it repeats the same outcome (G-4), so an ack of a nacked message is rejected.

Message ids are stored as ranges of the key `scope << 64 | position`. The scope encodes the queue's unique number and
the outcome, so one table per session covers all queues. The newest RETRY_IDS_MAX ids of a session are kept for
RETRY_WINDOW_MS of log time.
"""

from array import array
from bisect import bisect_left, bisect_right, insort
from collections import OrderedDict
from collections.abc import Iterable, Iterator
from enum import IntEnum
from typing import Final, NamedTuple

from msgspec import msgpack

from sybline import limits
from sybline.state_machine.checkpoints.pages import Table
from sybline.state_machine.dedup.expiring_table import ExpiringTable
from sybline.state_machine.versions import Stored
from sybline.util.binary import KEYS, column_bytes, column_from_bytes

_SETTLEMENT_BITS: Final = 2
_POSITION_BITS = 64
_POSITION_MASK = (1 << _POSITION_BITS) - 1
_SESSIONS_PER_PAGE: Final = 32
_RANGES_PER_PAGE: Final = 256  # A session with more ranges gets its own page.
_GRAIN_MS: Final = 10_000  # Adjacent ranges of the same 10 s are merged, and an expired one may stay that long.
_SPARE_IDS_SHARE: Final = 8  # The oldest ids are evicted once RETRY_IDS_MAX is exceeded by an eighth.


class Outcome(IntEnum):
    """The outcome of a lease: ack, nack or reject. The values are stored in checkpoints and never change meaning."""

    ACKED = 0
    NACKED = 1
    DISCARDED = 2


class OutcomeRange(NamedTuple):
    """A range of message positions. `recent` means that the session is repeating its ack, nack or reject of them."""

    position: int
    messages: int
    recent: bool


class RangesRow(Stored, frozen=True):
    """The checkpoint record of one session's recent ack, nack and reject ranges, as columns, oldest first."""

    consumer: bytes
    scopes: bytes
    positions: bytes
    counts: bytes
    times: bytes


_decoder = msgpack.Decoder(list[RangesRow])


class _Ranges:
    """One session's recently acked, nacked or rejected messages, as disjoint ranges, oldest first."""

    __slots__ = ("by_start", "ids", "starts")

    def __init__(self) -> None:
        self.by_start: OrderedDict[int, tuple[int, int]] = OrderedDict()  # start -> end, time
        self.starts: list[int] = []
        self.ids = 0

    def last_ms(self) -> int:
        """Return the time of the newest range."""
        return self.by_start[next(reversed(self.by_start))][1]

    def remember(self, start: int, end: int, now_ms: int) -> None:
        """Add a range, merging it with the ranges that it overlaps."""
        for other in self._overlapping_starts(start, end):
            other_end = self._remove(other)
            start, end = min(start, other), max(end, other_end)
        if self.by_start:
            newest = next(reversed(self.by_start))
            newest_end, time_ms = self.by_start[newest]
            if newest_end == start and time_ms // _GRAIN_MS == now_ms // _GRAIN_MS:
                self.by_start[newest] = (end, now_ms)
                self.ids += end - start
                return
        self._insert(start, end, now_ms)

    def recent_overlaps(self, start: int, end: int, now_ms: int) -> Iterator[tuple[int, int]]:
        """Yield the parts of [start, end) that were recorded within the retry window, in order."""
        for other in self._overlapping_starts(start, end):
            other_end, time_ms = self.by_start[other]
            if time_ms + limits.RETRY_WINDOW_MS >= now_ms:
                yield max(start, other), min(end, other_end)

    def _overlapping_starts(self, start: int, end: int) -> list[int]:
        first = max(bisect_right(self.starts, start) - 1, 0)
        stop = bisect_left(self.starts, end)
        return [other for other in self.starts[first:stop] if self.by_start[other][0] > start]

    def _insert(self, start: int, end: int, time_ms: int) -> None:
        self.by_start[start] = (end, time_ms)
        insort(self.starts, start)
        self.ids += end - start

    def _remove(self, start: int) -> int:
        end, _ = self.by_start.pop(start)
        del self.starts[bisect_left(self.starts, start)]
        self.ids -= end - start
        return end

    def evict_old_ranges(self, now_ms: int) -> None:
        """Evict expired ranges and those above RETRY_IDS_MAX, oldest first. Eviction is batched to amortize a sort."""
        oldest_ms = now_ms - limits.RETRY_WINDOW_MS
        if self.ids <= _max_remembered_ids() and self._first_ms() >= oldest_ms - _GRAIN_MS:
            return
        while (excess := self.ids - limits.RETRY_IDS_MAX) > 0 or self._first_ms() < oldest_ms:
            start, (end, time_ms) = self.by_start.popitem(last=False)
            stop = end if time_ms < oldest_ms else min(end, start + excess)
            self.ids -= stop - start
            if stop < end:
                self.by_start[stop] = (end, time_ms)
                self.by_start.move_to_end(stop, last=False)
        self.starts = sorted(self.by_start)

    def _first_ms(self) -> int:
        return next(iter(self.by_start.values()))[1]


def outcome_key_prefix(queue_number: int, outcome: Outcome) -> int:
    """Pack a queue number and an outcome into the `scope` that RecentOutcomes prefixes to message positions."""
    return queue_number << _SETTLEMENT_BITS | outcome


def _max_remembered_ids() -> int:
    return limits.RETRY_IDS_MAX + limits.RETRY_IDS_MAX // _SPARE_IDS_SHARE


def _due_ms(ranges: _Ranges) -> int:
    due_ms = ranges.last_ms() + limits.RETRY_WINDOW_MS + 1
    return -(-due_ms // _GRAIN_MS) * _GRAIN_MS


class RecentOutcomes(ExpiringTable[bytes, _Ranges]):
    """The recent acks, nacks and rejects of each session, with the least recently active session first."""

    __slots__ = ()

    def __init__(self) -> None:
        super().__init__(Table(_SESSIONS_PER_PAGE, _encode), _decode, _due_ms)

    def remember(self, consumer: bytes, scope: int, messages: Iterable[tuple[int, int]], now_ms: int) -> None:
        """Record an outcome for ranges of (first position, count)."""
        if consumer not in self.rows:
            self.rows.put(consumer, _Ranges())
        ranges = self.rows.get_for_update(consumer)
        for position, count in messages:
            start = scope << _POSITION_BITS | position
            ranges.remember(start, start + count, now_ms)
        ranges.evict_old_ranges(now_ms)
        self.rows.move_to_end(consumer, alone=len(ranges.starts) > _RANGES_PER_PAGE)

    def split_by_recent_outcome(
        self, consumer: bytes, scope: int, position: int, count: int, now_ms: int
    ) -> Iterator[OutcomeRange]:
        """Split a range into the parts that recently got this outcome from the session, and the others."""
        ranges = self.rows.get(consumer)
        at, end = position, position + count
        if ranges is not None:
            start = scope << _POSITION_BITS | position
            for known, known_end in ranges.recent_overlaps(start, start + count, now_ms):
                known, known_end = known & _POSITION_MASK, known_end & _POSITION_MASK
                if at < known:
                    yield OutcomeRange(at, known - at, recent=False)
                yield OutcomeRange(known, known_end - known, recent=True)
                at = known_end
        if at < end:
            yield OutcomeRange(at, end - at, recent=False)

    def check_invariants(self) -> None:
        """Raise AssertionError if a table is inconsistent."""
        for ranges in self.rows.values():
            assert ranges.starts == sorted(ranges.by_start)
            assert ranges.ids == sum(end - start for start, (end, _) in ranges.by_start.items())
            assert 0 < ranges.ids <= _max_remembered_ids()
            ends = [ranges.by_start[start][0] for start in ranges.starts]
            assert all(end <= start for end, start in zip(ends, ranges.starts[1:], strict=False))


def _row(consumer: bytes, ranges: _Ranges) -> RangesRow:
    by_start = ranges.by_start
    columns = (
        [start >> _POSITION_BITS for start in by_start],
        [start & _POSITION_MASK for start in by_start],
        [end - start for start, (end, _) in by_start.items()],
        [time_ms for _, time_ms in by_start.values()],
    )
    return RangesRow(consumer, *(column_bytes(array(KEYS, column)) for column in columns))


def _encode(rows: dict[bytes, _Ranges]) -> bytes:
    return msgpack.encode([_row(consumer, ranges) for consumer, ranges in rows.items()])


def _decode(page: bytes) -> Iterator[tuple[bytes, _Ranges]]:
    for row in _decoder.decode(page):
        yield row.consumer, _load_ranges(row)


def _load_ranges(row: RangesRow) -> _Ranges:
    ranges = _Ranges()
    columns = (row.scopes, row.positions, row.counts, row.times)
    rows = zip(*(column_from_bytes(KEYS, column) for column in columns), strict=True)
    for scope, position, count, time_ms in rows:
        start = scope << _POSITION_BITS | position
        ranges.by_start[start] = (start + count, time_ms)
        ranges.ids += count
    ranges.starts = sorted(ranges.by_start)
    return ranges
