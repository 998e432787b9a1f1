"""Schedules the messages that were nacked with a delay, across all queues (O-3).

The schedule is derived from the queues, so it is not part of a checkpoint.
"""

from collections.abc import Iterable, Mapping
from heapq import heapify, heappop, heappush
from typing import Final

from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.ranges import MessageRange

_BITS: Final = 64  # for each part of an entry
_MASK: Final = (1 << _BITS) - 1


class Delays:
    """A heap with an entry for each delayed range: its time, the number of its queue and its key, as one integer."""

    __slots__ = ("_heap",)

    def __init__(self) -> None:
        self._heap: list[int] = []

    def delay(self, queue: Queue, span: MessageRange, until_ms: int) -> None:
        """Hold messages back until log time `until_ms`."""
        span.deadline_ms = until_ms
        queue.delayed.add(span)
        heappush(self._heap, _entry(queue, span))

    def next_due_ms(self) -> int | None:
        """Return when the next messages are ready again, or None if there are none."""
        return self._heap[0] >> 2 * _BITS if self._heap else None

    def end(self, numbers: Mapping[int, Queue], now_ms: int, budget: int) -> int:
        """Make up to `budget` due ranges ready, in a fixed order, and return how many."""
        used = 0
        while used < budget and self._heap and self._heap[0] >> 2 * _BITS <= now_ms:
            entry = heappop(self._heap)
            queue = numbers[entry >> _BITS & _MASK]
            span = queue.delayed.at(entry & _MASK)
            assert span is not None
            queue.delayed.remove(span)
            span.deadline_ms = 0
            queue.returned.add(span)
            used += 1
        return used

    def clear(self, queue: Queue) -> None:
        """Remove all delayed messages of a queue, which are removed."""
        if queue.delayed.messages:
            queue.delayed.clear()
            self._heap = [entry for entry in self._heap if entry >> _BITS & _MASK != queue.number]
            heapify(self._heap)

    def rebuild(self, queues: Iterable[Queue]) -> None:
        """Rebuild the heap from the queues."""
        self._heap = [_entry(queue, span) for queue in queues for span in queue.delayed]
        heapify(self._heap)

    def __len__(self) -> int:
        return len(self._heap)


def _entry(queue: Queue, span: MessageRange) -> int:
    return (span.deadline_ms << _BITS | queue.number) << _BITS | span.key
