"""The messages that were nacked with a delay (O-3, F-5). They return to their original place in the queue.

Due times are kept in a separate column in memory, so ranges with different due times can share their delivery metadata.
Checkpoint pages use the ordinary range format.
"""

from array import array
from heapq import heapify, heappop, heappush
from itertools import repeat
from typing import Final, Self, cast

from msgspec import structs

from sybline.state_machine.checkpoints.pages import Capture, Paged
from sybline.state_machine.queues.structures.key_table import CHUNK_ROWS
from sybline.state_machine.queues.structures.ranges import MessageRange, RangeChunk, RangeSet
from sybline.util.binary import KEYS

_STALE_ENTRIES: Final = 1024
_NEVER: Final = (1 << 64, 0)


class _DelayedRangeChunk(RangeChunk):
    """A chunk of delayed ranges, whose due times are stored in a separate column."""

    __slots__ = ("armed", "dues")

    def __init__(self) -> None:
        super().__init__()
        self.dues = array(KEYS)
        self.armed = _NEVER  # The time and the key of its first range by time, which is in the heap.

    def span(self, at: int) -> MessageRange:
        span = super().span(at)
        span.deadline_ms = self.dues[at]
        return span

    def insert(self, at: int, span: MessageRange) -> None:
        super().insert(at, structs.replace(span, deadline_ms=0))
        self.dues.insert(at, span.deadline_ms)

    def remove(self, at: int, key: int, end: int) -> bool:
        is_rest_left = super().remove(at, key, end)
        self.dues[at : at + 1] *= 1 + len(self.keys) - len(self.dues)  # The range is now none, one or two.
        return is_rest_left

    def split_off(self, at: int) -> Self:
        rest = super().split_off(at)
        rest.dues, self.dues = self.dues[at:], self.dues[:at]
        return rest

    def encode(self, capture: Capture) -> bytes:
        return self.with_deadlines(self.dues).encode(capture)

    @classmethod
    def decode(cls, page: bytes) -> Self:
        chunk = super().decode(page)
        chunk.dues = chunk.deadlines()
        shared = chunk.with_deadlines(repeat(0, len(chunk.keys)))
        chunk.rows, chunk.histories = shared.rows, shared.histories
        return chunk


class DelayedRanges(RangeSet):
    """Delayed message ranges, each due at its `deadline_ms` on the `State.timer_ms` clock."""

    __slots__ = ("_heap",)
    _chunk_type = _DelayedRangeChunk

    def __init__(self, owner: Paged) -> None:
        super().__init__(owner, CHUNK_ROWS)
        self._heap: list[tuple[int, int]] = []  # `armed` of each chunk, plus stale entries.

    def add(self, span: MessageRange) -> None:
        super().add(span)
        chunk = cast(_DelayedRangeChunk, self._chunks[self._find(span.key)[0]])
        if (span.deadline_ms, span.key) < chunk.armed:
            self._push(chunk, (span.deadline_ms, span.key))

    def remove(self, part: MessageRange) -> bool:
        chunk = cast(_DelayedRangeChunk, self._chunks[self._find(part.key)[0]])
        is_rest_left = super().remove(part)
        if chunk.armed[1] == part.key:
            self._index_earliest_due(chunk)
        return is_rest_left

    def clear(self) -> None:
        super().clear()
        self._heap = []

    def earliest(self) -> MessageRange | None:
        """Return the first range by (time, key)."""
        while self._heap:
            span = self.at(self._heap[0][1])
            if span is not None and (span.deadline_ms, span.key) == self._heap[0]:
                return span
            heappop(self._heap)
        return None

    def _open_chunk(self, number: int, first: int, chunk: RangeChunk) -> None:
        super()._open_chunk(number, first, chunk)
        self._index_earliest_due(chunk)

    def _split_chunk(self, number: int) -> None:
        super()._split_chunk(number)
        self._index_earliest_due(self._chunks[number])

    def _index_earliest_due(self, chunk: RangeChunk) -> None:
        assert isinstance(chunk, _DelayedRangeChunk)
        if chunk.dues:
            due_ms = min(chunk.dues)
            self._push(chunk, (due_ms, chunk.keys[chunk.dues.index(due_ms)]))

    def _push(self, chunk: _DelayedRangeChunk, entry: tuple[int, int]) -> None:
        chunk.armed = entry
        heappush(self._heap, entry)
        if len(self._heap) > 2 * len(self._chunks) + _STALE_ENTRIES:
            self._heap = [cast(_DelayedRangeChunk, each).armed for each in self._chunks]
            heapify(self._heap)
