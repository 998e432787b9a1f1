"""Finds the queue that has work of one kind first. It is derived from the queues, so it is not in a checkpoint."""

from collections.abc import Callable, Mapping
from heapq import heapify, heappop, heappush
from typing import Final, NamedTuple

from sybline.state_machine.queues.queue import Queue

_STALE_ENTRIES: Final = 1024


class Timers:
    """A heap of queues. An entry may be earlier than its queue's work, so only new work needs `arm`."""

    __slots__ = ("_armed", "_due_of", "_heap", "_numbers")

    def __init__(self, numbers: Mapping[int, Queue], due_of: Callable[[Queue], int | None]) -> None:
        """`numbers` has the existing queues. `due_of` returns when a queue has work, or None if it has none."""
        self._numbers = numbers
        self._due_of = due_of
        self._armed: dict[int, int] = {}  # The time of each queue's valid entry.
        self._heap: list[tuple[int, int]] = []

    def arm(self, queue: Queue, due_ms: int | None = None) -> None:
        """Record that a queue has work at this time, or at the time that it reports."""
        due_ms = self._due_of(queue) if due_ms is None else due_ms
        if due_ms is None or due_ms >= self._armed.get(queue.number, due_ms + 1):
            return
        self._armed[queue.number] = due_ms
        heappush(self._heap, (due_ms, queue.number))
        if len(self._heap) > 2 * len(self._numbers) + _STALE_ENTRIES:
            self._armed = {number: each for number, each in self._armed.items() if number in self._numbers}
            self._heap = [(each, number) for number, each in self._armed.items()]
            heapify(self._heap)

    def next_due_ms(self) -> int | None:
        """Return the time of the earliest work, or None if there is none."""
        while self._heap:
            armed_ms, number = self._heap[0]
            is_valid, queue = self._armed.get(number) == armed_ms, self._numbers.get(number)
            if is_valid and queue is not None and self._due_of(queue) == armed_ms:
                return armed_ms
            heappop(self._heap)
            if is_valid:
                del self._armed[number]
                if queue is not None:
                    self.arm(queue)
        return None

    def first_due(self, now_ms: int) -> Queue | None:
        """Return the first queue by (time, number), unless its work is after `now_ms`."""
        due_ms = self.next_due_ms()
        return None if due_ms is None or due_ms > now_ms else self._numbers[self._heap[0][1]]

    def check_invariants(self) -> None:
        """Raise AssertionError if the work of a queue was not armed."""
        dues = [due_ms for due_ms in map(self._due_of, self._numbers.values()) if due_ms is not None]
        assert self.next_due_ms() == min(dues, default=None), "no work is forgotten"


class QueueTimers(NamedTuple):
    """The timers of each kind of work."""

    delays: Timers  # These three are in timer time.
    schedules: Timers
    expiries: Timers
    subscribers: Timers  # This is in log time.

    @classmethod
    def of(cls, numbers: Mapping[int, Queue]) -> "QueueTimers":
        """Return unarmed timers for the queues in a mapping, which may change."""
        kinds = (Queue.delay_due_ms, Queue.schedule_due_ms, Queue.expiry_due_ms, Queue.subscribers_due_ms)
        return cls(*(Timers(numbers, due_of) for due_of in kinds))
