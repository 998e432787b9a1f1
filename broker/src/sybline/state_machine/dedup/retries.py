"""Records each session's recent acks, nacks and rejects, so that a call whose response was lost is safe to retry.

A call counts as a retry only if it repeats the same outcome (G-4), so an ack of a nacked message is rejected.

Message ids are stored as ranges of positions within a scope. The scope encodes the queue's unique number and the
outcome, so one table per session covers all queues. The newest RETRY_IDS_MAX ids of a session are kept for
RETRY_WINDOW_MS of log time. An ack is never rejected for lack of room: beyond their share of the memory, the least
recently active sessions lose their ranges (Z-9).
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from enum import IntEnum
from itertools import compress
from typing import Final, NamedTuple

from msgspec import msgpack

from sybline import limits
from sybline.state_machine import table_shares
from sybline.state_machine.checkpoints.pages import PageReader, Table
from sybline.state_machine.dedup.expiring_table import ExpiringTable
from sybline.state_machine.versions import Stored
from sybline.util.binary import KEYS, column_bytes, column_from_bytes

_SETTLEMENT_BITS: Final = 2
_SESSION_COST_RANGES: Final = 24  # A session's empty columns take as much memory as this many ranges.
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
    """One session's recently acked, nacked or rejected messages, as disjoint ranges of 40 bytes each.

    The columns are sorted by scope and position. `serials` has the order of age, which checkpoints and eviction use.
    """

    __slots__ = ("_first_ms", "_serial", "counts", "ids", "last_ms", "positions", "scopes", "serials", "times")

    def __init__(self) -> None:
        self.scopes, self.positions, self.counts, self.times, self.serials = (array(KEYS) for _ in range(5))
        self.ids = 0
        self.last_ms = 0  # The time of the newest range.
        self._serial = 0  # That of the newest range.
        self._first_ms = 0  # No range is older.

    @property
    def _columns(self) -> "tuple[array[int], ...]":
        return self.scopes, self.positions, self.counts, self.times, self.serials

    @property
    def cost(self) -> int:
        """Its memory, in ranges."""
        return _SESSION_COST_RANGES + len(self.scopes)

    def _find_overlaps(self, scope: int, start: int, end: int) -> range:
        """Return the places of the ranges that overlap [start, end). If there are none, it begins at their gap."""
        low, high = bisect_left(self.scopes, scope), bisect_right(self.scopes, scope)
        first = bisect_right(self.positions, start, low, high)
        if first > low and self.positions[first - 1] + self.counts[first - 1] > start:
            first -= 1
        return range(first, bisect_left(self.positions, end, first, high))

    def remember(self, scope: int, start: int, end: int, now_ms: int) -> None:
        """Add a range, merging it with those that it overlaps, and with the newest one if it continues that."""
        overlaps = self._find_overlaps(scope, start, end)
        at, last, newest = overlaps.start, overlaps.stop - 1, self._serial
        if overlaps:
            start, end = min(start, self.positions[at]), max(end, self.positions[last] + self.counts[last])
            self.ids -= sum(self.counts[at : last + 1])
            has_newest = newest in self.serials[at : last + 1]
            for column in self._columns:
                del column[at : last + 1]
            if has_newest:
                newest = max(self.serials, default=0)
        continues = (
            at > 0
            and self.positions[at - 1] + self.counts[at - 1] == start
            and self.scopes[at - 1] == scope
            and self.times[at - 1] // _GRAIN_MS == now_ms // _GRAIN_MS
            and self.serials[at - 1] == newest
        )
        self.ids, self.last_ms, self._serial = self.ids + end - start, now_ms, self._serial + 1
        if continues:
            self.counts[at - 1] += end - start
            self.times[at - 1], self.serials[at - 1] = now_ms, self._serial
        else:
            self.scopes.insert(at, scope)
            self.positions.insert(at, start)
            self.counts.insert(at, end - start)
            self.times.insert(at, now_ms)
            self.serials.insert(at, self._serial)

    def recent_overlaps(self, scope: int, start: int, end: int, now_ms: int) -> Iterator[tuple[int, int]]:
        """Yield the parts of [start, end) that were recorded within the retry window, in order."""
        for at in self._find_overlaps(scope, start, end):
            if self.times[at] + limits.RETRY_WINDOW_MS >= now_ms:
                yield max(start, self.positions[at]), min(end, self.positions[at] + self.counts[at])

    def evict_old_ranges(self, now_ms: int) -> None:
        """Evict expired ranges and those above RETRY_IDS_MAX, oldest first. Eviction is batched to amortize a sort."""
        oldest_ms = now_ms - limits.RETRY_WINDOW_MS
        if self._first_ms < oldest_ms - _GRAIN_MS:
            self._first_ms = min(self.times)
        if self.ids <= _max_remembered_ids() and self._first_ms >= oldest_ms - _GRAIN_MS:
            return
        for at in self._order_by_age():
            excess = self.counts[at] if self.times[at] < oldest_ms else self.ids - limits.RETRY_IDS_MAX
            if excess <= 0:
                break
            evicted = min(self.counts[at], excess)
            self.ids -= evicted
            self.positions[at] += evicted
            self.counts[at] -= evicted
        kept = [array(KEYS, compress(column, self.counts)) for column in self._columns]
        self.scopes, self.positions, self.counts, self.times, self.serials = kept

    def _order_by_age(self) -> list[int]:
        return sorted(range(len(self.serials)), key=self.serials.__getitem__)

    def to_row(self, consumer: bytes) -> RangesRow:
        order = self._order_by_age()
        columns = (array(KEYS, map(column.__getitem__, order)) for column in self._columns[:-1])
        return RangesRow(consumer, *map(column_bytes, columns))

    @classmethod
    def from_row(cls, row: RangesRow) -> "_Ranges":
        ranges = cls()
        columns = [column_from_bytes(KEYS, each) for each in (row.scopes, row.positions, row.counts, row.times)]
        order = sorted(range(len(columns[0])), key=columns[1].__getitem__)
        order.sort(key=columns[0].__getitem__)
        ranges.scopes, ranges.positions, ranges.counts, ranges.times = (
            array(KEYS, map(column.__getitem__, order)) for column in columns
        )
        ranges.serials, ranges._serial = array(KEYS, order), len(order) - 1
        ranges.ids, ranges.last_ms = sum(ranges.counts), columns[3][-1]
        return ranges


def outcome_key_prefix(queue_number: int, outcome: Outcome) -> int:
    """Pack a queue number and an outcome into the `scope` that RecentOutcomes prefixes to message positions."""
    return queue_number << _SETTLEMENT_BITS | outcome


def _max_remembered_ids() -> int:
    return limits.RETRY_IDS_MAX + limits.RETRY_IDS_MAX // _SPARE_IDS_SHARE


def _due_ms(ranges: _Ranges) -> int:
    due_ms = ranges.last_ms + limits.RETRY_WINDOW_MS + 1
    return -(-due_ms // _GRAIN_MS) * _GRAIN_MS


class RecentOutcomes(ExpiringTable[bytes, _Ranges]):
    """The recent acks, nacks and rejects of each session, with the least recently active session first."""

    __slots__ = ("cost", "spare_bytes")

    def __init__(self) -> None:
        super().__init__(Table(_SESSIONS_PER_PAGE, _encode), _decode, _due_ms)
        self.cost = 0  # The memory of all sessions, in ranges.
        self.spare_bytes: int | None = None  # See `State.spare_bytes`.

    def remember(self, consumer: bytes, scope: int, messages: Iterable[tuple[int, int]], now_ms: int) -> None:
        """Record an outcome for ranges of (first position, count)."""
        if consumer not in self.rows:
            self.rows.put(consumer, _Ranges())
            self.cost += _SESSION_COST_RANGES
        ranges = self.rows.get_for_update(consumer)
        self.cost -= ranges.cost
        for position, count in messages:
            ranges.remember(scope, position, position + count, now_ms)
        ranges.evict_old_ranges(now_ms)
        self.cost += ranges.cost
        self.rows.move_to_end(consumer, alone=len(ranges.scopes) > _RANGES_PER_PAGE)
        while self.cost > table_shares.REMEMBERED_ACKS.rows_max(self.spare_bytes) and len(self.rows) > 1:
            self.forget(next(iter(self.rows)))

    def forget(self, key: bytes) -> None:
        if key in self.rows:
            self.cost -= self.rows.remove(key).cost

    def load(self, pages: bytes, reader: PageReader) -> None:
        super().load(pages, reader)
        self.cost = sum(each.cost for each in self.rows.values())

    def split_by_recent_outcome(
        self, consumer: bytes, scope: int, position: int, count: int, now_ms: int
    ) -> Iterator[OutcomeRange]:
        """Split a range into the parts that recently got this outcome from the session, and the others."""
        ranges = self.rows.get(consumer)
        at, end = position, position + count
        if ranges is not None:
            for known, known_end in ranges.recent_overlaps(scope, position, end, now_ms):
                if at < known:
                    yield OutcomeRange(at, known - at, recent=False)
                yield OutcomeRange(known, known_end - known, recent=True)
                at = known_end
        if at < end:
            yield OutcomeRange(at, end - at, recent=False)

    def check_invariants(self) -> None:
        """Raise AssertionError if a table is inconsistent."""
        assert self.cost == sum(each.cost for each in self.rows.values())
        for ranges in self.rows.values():
            assert 0 < ranges.ids == sum(ranges.counts) <= _max_remembered_ids()
            rows = zip(ranges.scopes, ranges.positions, ranges.counts, strict=True)
            bounds = [(scope, at) for scope, position, count in rows for at in (position, position + count)]
            assert bounds == sorted(bounds)


def _encode(rows: dict[bytes, _Ranges]) -> bytes:
    return msgpack.encode([ranges.to_row(consumer) for consumer, ranges in rows.items()])


def _decode(page: bytes) -> Iterator[tuple[bytes, _Ranges]]:
    for row in _decoder.decode(page):
        yield row.consumer, _Ranges.from_row(row)
