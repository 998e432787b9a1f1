"""Ranges of messages with a delivery history: leased ones, and ready ones that were leased before.

A range is a run of messages with consecutive sort keys, equal size and equal history. It is split only if a command
treats its messages differently. `RangeSet` stores ranges sorted by key, packed into chunks. A `MessageRange` is a copy,
so changing it does not change the set. This module does not depend on queues or command handlers.
"""

import struct
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from itertools import chain, islice
from operator import itemgetter
from typing import Any, ClassVar, Final, Self

from msgspec import Struct

from sybline.state_machine.checkpoints.pages import NUMBERS as PAGE_NUMBERS
from sybline.state_machine.checkpoints.pages import Capture, Paged, PageReader
from sybline.state_machine.checkpoints.rows import Window, select_digest_window
from sybline.util.binary import KEYS, NUMBERS, column_bytes, column_from_bytes

CHUNK_RANGES: Final = 1024
# Stands in for a list until its first item. Most lists of most queues stay empty, and would be a fifth of their memory.
NO_CHUNKS: Final[Any] = ()
_SPARE_HISTORIES: Final = 32  # Unreferenced histories are compacted only beyond this many.
_ROW: Final = struct.Struct("<IIH")  # body size, second of entry, number of the history
_HISTORY: Final = struct.Struct("<II17pQQQQQ")  # the other fields of a range, in their order
_HISTORY_BYTES: Final = (8, 9)  # Where a row has the number of its history.
_HOLDER_AND_SINCE: Final = itemgetter(2, 4)  # of a history
_DEADLINE: Final = slice(25, 33)  # The bytes of `deadline_ms` in a history.
_PAGE: Final = struct.Struct("<II")  # ranges, histories
ATTEMPTS_MAX: Final = (1 << 32) - 1  # A history stores the number of attempts in 32 bits.


class MessageRange(Struct, array_like=True, forbid_unknown_fields=True, gc=False, eq=False):
    """`count` messages starting at `key`.

    For leased messages, `holder` is the consumer that leases them. For ready messages, it is the consumer whose lease
    expired, which may still ack or nack them (L-6). If `avoid_until_ms` is set, it is the consumer that nacked them,
    which does not get them until then (N-6). It is b"" for no holder; no consumer has that id (N-7).
    """

    key: int
    count: int
    size_bytes: int
    entered_s: int
    failures: int = 0  # failed attempts
    acquired_count: int = 0  # leases granted
    holder: bytes = b""
    deadline_ms: int = 0  # When the lease expires.
    since_ms: int = 0  # When the lease was first granted (L-5). For ready messages, see `max_redelivery_batch`.
    avoid_until_ms: int = 0
    first_failed_ms: int = 0
    last_failed_ms: int = 0

    @property
    def end(self) -> int:
        """Return the key after the last message."""
        return self.key + self.count

    @property
    def max_redelivery_batch(self) -> int:
        """Return the largest batch in which these ready messages are redelivered (N-5), or 0 for no limit.

        The value reuses the field `since_ms` (the lease start time), which ready messages do not need.
        """
        return self.since_ms

    def clear_lease(self, batch_max: int) -> None:
        """Clear the lease's start time and deadline, and set `max_redelivery_batch`."""
        self.deadline_ms, self.since_ms = 0, batch_max

    def is_withheld_from(self, consumer: bytes, now_ms: int) -> bool:
        """Return whether the consumer nacked these messages and must not get them yet (N-6)."""
        return self.avoid_until_ms > now_ms and self.holder == consumer

    def drop_first(self, count: int) -> None:
        """Remove the first `count` messages from this range."""
        self.key += count
        self.count -= count


class RangeChunk(Paged):
    """Up to CHUNK_RANGES ranges. Neighbours with the same delivery history share one copy of it."""

    __slots__ = ("counts", "histories", "keys", "rows")

    def __init__(self) -> None:
        super().__init__()
        self.keys = array(KEYS)
        self.counts = array(NUMBERS)
        self.rows = bytearray()
        self.histories: list[bytes] = []

    def span(self, at: int) -> MessageRange:
        """Return a copy of the range at index `at`."""
        size_bytes, entered_s, history = _ROW.unpack_from(self.rows, at * _ROW.size)
        return MessageRange(
            self.keys[at], self.counts[at], size_bytes, entered_s, *_HISTORY.unpack(self.histories[history])
        )

    def lease_starts(self) -> Iterator[tuple[bytes, int]]:
        """Yield the pairs of `holder` and `since_ms` that occur, without the cost of building MessageRange objects."""
        used = dict.fromkeys(map(itemgetter(2), _ROW.iter_unpack(self.rows)))
        return (_HOLDER_AND_SINCE(_HISTORY.unpack(self.histories[history])) for history in used)

    def count_alike(self, at: int, most: int) -> int:
        """Return how many ranges from index `at` on share their history, up to `most`."""
        start = at * _ROW.size
        for place in _HISTORY_BYTES:
            column = self.rows[start + place : start + most * _ROW.size : _ROW.size]
            most = len(column) - len(column.lstrip(column[:1]))
        return most

    def insert(self, at: int, span: MessageRange) -> None:
        """Insert a range before the one at `at`."""
        start = at * _ROW.size
        self.keys.insert(at, span.key)
        self.counts.insert(at, span.count)
        self.rows[start:start] = self._row(span)

    def replace_alike(self, at: int, ranges: int, span: MessageRange) -> None:
        """Give `ranges` ranges from index `at` on the delivery history of `span`."""
        start, row = at * _ROW.size, self._row(span)
        for place in _HISTORY_BYTES:
            self.rows[start + place : start + ranges * _ROW.size : _ROW.size] = row[place : place + 1] * ranges

    def _row(self, span: MessageRange) -> bytes:
        history = _HISTORY.pack(
            span.failures,
            span.acquired_count,
            span.holder,
            span.deadline_ms,
            span.since_ms,
            span.avoid_until_ms,
            span.first_failed_ms,
            span.last_failed_ms,
        )
        histories = self.histories
        if not histories or histories[-1] != history:
            if len(histories) >= 2 * len(self.keys) + _SPARE_HISTORIES:
                self._compact_histories()
            self.histories.append(history)
        return _ROW.pack(span.size_bytes, span.entered_s, len(self.histories) - 1)

    def _compact_histories(self) -> None:
        """Drop the delivery histories that no range references any more."""
        numbers: dict[bytes, int] = {}
        rows = bytearray()
        for size_bytes, entered_s, old in _ROW.iter_unpack(self.rows):
            number = numbers.setdefault(self.histories[old], len(numbers))
            rows += _ROW.pack(size_bytes, entered_s, number)
        self.rows, self.histories = rows, list(numbers)

    def remove(self, at: int, key: int, end: int) -> bool:
        """Remove the messages in [key, end) from the range at `at`. Return whether messages after them are left."""
        first = self.keys[at]
        last = first + self.counts[at]
        row = slice(at * _ROW.size, (at + 1) * _ROW.size)
        if first < key:
            self.counts[at] = key - first
            if end < last:
                self.keys.insert(at + 1, end)
                self.counts.insert(at + 1, last - end)
                self.rows[row] = self.rows[row] * 2
        elif end < last:
            self.keys[at], self.counts[at] = end, last - end
        else:
            del self.keys[at], self.counts[at], self.rows[row]
        return end < last

    def split_off(self, at: int) -> Self:
        """Keep the ranges before `at` and return the others."""
        rest = type(self)()
        rest.keys, self.keys = self.keys[at:], self.keys[:at]
        rest.counts, self.counts = self.counts[at:], self.counts[:at]
        rest.rows, self.rows = self.rows[at * _ROW.size :], self.rows[: at * _ROW.size]
        rest.histories = self.histories
        rest._compact_histories()
        self._compact_histories()
        return rest

    def deadlines(self) -> "array[int]":
        """Return the `deadline_ms` of each range."""
        of_history = [int.from_bytes(history[_DEADLINE], "little") for history in self.histories]
        return array(KEYS, [of_history[history] for _, _, history in _ROW.iter_unpack(self.rows)])

    def with_deadlines(self, deadlines: Iterable[int]) -> "RangeChunk":
        """Return a copy of the chunk with the given `deadline_ms` per range. It shares the key and count arrays."""
        chunk, numbers = RangeChunk(), dict[bytes, int]()
        for (size_bytes, entered_s, old), deadline_ms in zip(_ROW.iter_unpack(self.rows), deadlines, strict=True):
            history = self.histories[old]
            history = history[: _DEADLINE.start] + deadline_ms.to_bytes(8, "little") + history[_DEADLINE.stop :]
            chunk.rows += _ROW.pack(size_bytes, entered_s, numbers.setdefault(history, len(numbers)))
        chunk.keys, chunk.counts, chunk.histories = self.keys, self.counts, list(numbers)
        return chunk

    def encode(self, capture: Capture) -> bytes:
        columns = (column_bytes(self.keys), column_bytes(self.counts), self.rows)
        counts = _PAGE.pack(len(self.keys), len(self.histories))
        return b"".join((counts, *columns, *self.histories))

    @classmethod
    def decode(cls, page: bytes) -> Self:
        """Decode the ranges in a checkpoint page."""
        spans, histories = _PAGE.unpack_from(page)
        ends = [_PAGE.size]
        for row_bytes in (8, 4, _ROW.size):
            ends.append(ends[-1] + spans * row_bytes)
        chunk = cls()
        chunk.keys = column_from_bytes(KEYS, page[ends[0] : ends[1]])
        chunk.counts = column_from_bytes(NUMBERS, page[ends[1] : ends[2]])
        chunk.rows = bytearray(page[ends[2] : ends[3]])
        starts = range(ends[3], ends[3] + histories * _HISTORY.size, _HISTORY.size)
        chunk.histories = [page[start : start + _HISTORY.size] for start in starts]
        return chunk


class RangeSet:
    """Disjoint message ranges sorted by key. They are stored in chunks to keep inserts and removals cheap."""

    __slots__ = ("_chunk_ranges", "_chunks", "_firsts", "messages", "owner")
    _chunk_type: ClassVar[type[RangeChunk]] = RangeChunk

    def __init__(self, owner: Paged, chunk_ranges: int = CHUNK_RANGES) -> None:
        """Start empty. `owner` is the parent object, whose checkpoint page references this object's pages."""
        self.owner = owner
        self._firsts: list[int] = NO_CHUNKS  # smallest key of each chunk
        self._chunks: list[RangeChunk] = NO_CHUNKS
        self._chunk_ranges = min(chunk_ranges, CHUNK_RANGES)
        self.messages = 0

    # --- mutations ---
    def add(self, span: MessageRange) -> None:
        """Add a range that overlaps none."""
        self.owner.mark_dirty()
        self.messages += span.count
        number, at = self._find_insert_position(span.key)
        chunk = self._chunks[number]
        chunk.mark_dirty()
        chunk.insert(at, span)
        if at == 0:
            self._firsts[number] = span.key

    def _find_insert_position(self, key: int) -> tuple[int, int]:
        """Return the chunk number and index at which to insert a range with this key, making room if needed."""
        if not self._firsts:
            self._open_chunk(0, key, self._chunk_type())
            return 0, 0
        number, at = self._find(key)
        chunk, at = self._chunks[number], at + 1
        if len(chunk.keys) < self._chunk_ranges:
            return number, at
        # With ascending keys, full chunks stay full. With descending keys, the next chunk fills up.
        if at == len(chunk.keys):
            number += 1
            if number == len(self._chunks) or len(self._chunks[number].keys) >= self._chunk_ranges:
                self._open_chunk(number, key, self._chunk_type())
            return number, 0
        self._split_chunk(number)
        return self._find_insert_position(key)

    def _split_chunk(self, number: int) -> None:
        chunk = self._chunks[number]
        chunk.mark_dirty()
        rest = chunk.split_off(len(chunk.keys) // 2)
        self._open_chunk(number + 1, rest.keys[0], rest)

    def _open_chunk(self, number: int, first: int, chunk: RangeChunk) -> None:
        if not self._chunks:
            self._firsts, self._chunks = [], []
        self._firsts.insert(number, first)
        self._chunks.insert(number, chunk)

    def remove(self, part: MessageRange) -> bool:
        """Remove `part`, which lies within one stored range. Return whether that range has messages after `part`."""
        self.owner.mark_dirty()
        number, at = self._find(part.key)
        chunk = self._chunks[number]
        chunk.mark_dirty()
        is_left = chunk.remove(at, part.key, part.key + part.count)
        self.messages -= part.count
        if not chunk.keys:
            del self._firsts[number], self._chunks[number]
            return False
        self._firsts[number] = chunk.keys[0]
        if len(chunk.keys) > self._chunk_ranges:
            self._split_chunk(number)
        return is_left

    def replace_alike(self, span: MessageRange, most: int) -> tuple["array[int]", int]:
        """Update the history of the stored range `span`, and of following ones that shared it, up to `most` in all.

        Return their keys and their number of messages. The ranges of one lease cost little more than one of them.
        """
        self.owner.mark_dirty()
        number, at = self._find(span.key)
        chunk = self._chunks[number]
        chunk.mark_dirty()
        ranges = chunk.count_alike(at, most)
        chunk.replace_alike(at, ranges, span)
        return chunk.keys[at : at + ranges], sum(chunk.counts[at : at + ranges])

    def clear(self) -> None:
        """Remove everything."""
        self.owner.mark_dirty()
        self._firsts = self._chunks = NO_CHUNKS
        self.messages = 0

    # --- queries ---
    def at(self, key: int) -> MessageRange | None:
        """Return the range that covers the key."""
        if not self._firsts:
            return None
        number, at = self._find(key)
        chunk = self._chunks[number]
        if at < 0 or key >= chunk.keys[at] + chunk.counts[at]:
            return None
        return chunk.span(at)

    def range_or_gap_at(self, start: int, end: int) -> tuple[int, MessageRange | None]:
        """Return (stop, range) for the stored range at `start`, clipped to [start, end).

        If `start` is in a gap, return (the end of the gap, None).
        """
        if not self._firsts:
            return end, None
        number, at = self._find(start)
        chunk = self._chunks[number]
        if at >= 0 and start < (stop := chunk.keys[at] + chunk.counts[at]):
            span = chunk.span(at)
            if stop > end:
                stop = end
            span.key, span.count = start, stop - start
            return stop, span
        if at + 1 < len(chunk.keys):
            return min(chunk.keys[at + 1], end), None
        if number + 1 < len(self._firsts):
            return min(self._firsts[number + 1], end), None
        return end, None

    def overlapping(self, start: int, end: int) -> Iterator[MessageRange]:
        """Yield the ranges with a key in [start, end), in order; do not modify it while iterating."""
        if not self._firsts:
            return
        number, at = self._find(start)
        at = max(at, 0)
        while number < len(self._chunks):
            chunk = self._chunks[number]
            for place in range(at, len(chunk.keys)):
                key = chunk.keys[place]
                if key >= end:
                    return
                if key + chunk.counts[place] > start:
                    yield chunk.span(place)
            number, at = number + 1, 0

    def keys_between(self, first: int, end: int) -> Iterator[int]:
        """Yield the keys in [first, end) at which a range begins."""
        chunks = islice(self._chunks, max(0, bisect_right(self._firsts, first) - 1), bisect_left(self._firsts, end))
        return chain.from_iterable(c.keys[bisect_left(c.keys, first) : bisect_left(c.keys, end)] for c in chunks)

    def extents(self) -> Iterator[tuple[int, int]]:
        """Yield the key and the count of each range, which is much faster than building the ranges."""
        for chunk in self._chunks:
            yield from zip(chunk.keys, chunk.counts, strict=True)

    def first(self) -> MessageRange | None:
        """Return the range with the smallest key."""
        return self._chunks[0].span(0) if self._chunks else None

    def earliest_since_ms(self) -> dict[bytes, int]:
        """Return the smallest `since_ms` of each holder's ranges."""
        earliest: dict[bytes, int] = {}
        for chunk in self._chunks:
            for holder, since_ms in chunk.lease_starts():
                earliest[holder] = min(since_ms, earliest.get(holder, since_ms))
        return earliest

    def __iter__(self) -> Iterator[MessageRange]:
        for chunk in self._chunks:
            for at in range(len(chunk.keys)):
                yield chunk.span(at)

    def __len__(self) -> int:
        """Return the number of ranges."""
        return sum(len(chunk.keys) for chunk in self._chunks)

    def _find(self, key: int) -> tuple[int, int]:
        """Return the chunk and index of the last range that begins at or before `key`, or (0, -1)."""
        number = bisect_right(self._firsts, key, 1) - 1
        return number, bisect_right(self._chunks[number].keys, key) - 1

    # --- checkpoints ---
    def dump(self) -> list[MessageRange]:
        """Return all rows in a canonical form, for comparing states."""
        return list(self)

    def digest_rows(self, turn: int) -> Window:
        """Return the subset of rows to hash in round `turn` of the consistency check between replicas."""
        return select_digest_window(
            self._chunks, (len(each.keys) for each in self._chunks), self._chunk_type.span, turn
        )

    def add_to_checkpoint(self, capture: Capture) -> bytes:
        """Add all ranges to a checkpoint, and return their page numbers."""
        return column_bytes(array(PAGE_NUMBERS, map(capture.include, self._chunks)))

    def load_pages(self, pages: bytes, reader: PageReader) -> None:
        """Fill this empty object from checkpoint pages."""
        for number in column_from_bytes(PAGE_NUMBERS, pages):
            chunk = self._chunk_type.decode(reader.read(number))
            reader.record_source_page(chunk, number)
            self._open_chunk(len(self._chunks), chunk.keys[0], chunk)
            self.messages += sum(chunk.counts)


def range_or_gap_in(lists: Iterable[RangeSet], key: int, end: int) -> tuple[int, MessageRange | None]:
    """Like `RangeSet.range_or_gap_at`, for several disjoint lists."""
    for spans in lists:
        end, span = spans.range_or_gap_at(key, end)
        if span is not None:
            return end, span
    return end, None
