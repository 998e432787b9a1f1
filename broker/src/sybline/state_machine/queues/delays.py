"""The messages of a queue that were nacked with a delay (O-3). They keep their keys, and so their place."""

from heapq import heapify, heappop, heappush
from typing import Final

from sybline.state_machine.pages import Paged, PageReader
from sybline.state_machine.queues.ranges import MessageRange, RangeSet

_KEY_BITS: Final = 64
_STALE_ENTRIES: Final = 1024


class DelayedRanges(RangeSet):
    """Ranges that are due at their `deadline_ms`, in timer time."""

    __slots__ = ("_heap",)

    def __init__(self, owner: Paged) -> None:
        super().__init__(owner)
        self._heap: list[int] = []  # The time and the key of each range as one integer, plus stale entries.

    def add(self, span: MessageRange) -> None:
        super().add(span)
        heappush(self._heap, span.deadline_ms << _KEY_BITS | span.key)
        if len(self._heap) > 2 * self.messages + _STALE_ENTRIES:
            self._rebuild()

    def remove(self, part: MessageRange) -> bool:
        is_rest_left = super().remove(part)
        if is_rest_left:
            heappush(self._heap, part.deadline_ms << _KEY_BITS | part.end)
        return is_rest_left

    def clear(self) -> None:
        super().clear()
        self._heap = []

    def earliest(self) -> MessageRange | None:
        """Return the first range by (time, key)."""
        while self._heap:
            due_ms, key = divmod(self._heap[0], 1 << _KEY_BITS)
            span = self.at(key)
            if span is not None and (span.key, span.deadline_ms) == (key, due_ms):
                return span
            heappop(self._heap)
        return None

    def load_pages(self, pages: bytes, reader: PageReader) -> None:
        super().load_pages(pages, reader)
        self._rebuild()

    def _rebuild(self) -> None:
        self._heap = [span.deadline_ms << _KEY_BITS | span.key for span in self]
        heapify(self._heap)
