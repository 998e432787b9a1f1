"""Wait lists: the queues with parked dead letters, by the event that they await. Since state version 4 (D-4).

A parked dead letter waits in its source queue for a route or for room in a target. The queue is listed under each event
that could unblock it. When the event occurs, the list is woken: Tick commands retry its queues, so no polling is
needed. List order decides which queue gets scarce room first, so it is checkpointed.
"""

from typing import Final, TypeAlias

from msgspec import msgpack

# A list has one of these numbers, or that of a target queue that lacks room.
TICK: Final = 0  # Only the budget of a log entry holds the dead letters back.
ROUTES: Final = -1  # A binding, an exchange or a queue is added or removed.
ROUTING_KEYS: Final = -2  # The leader reads the routing keys from the log (D-8).
Causes: TypeAlias = tuple[int, ...]

_decoder = msgpack.Decoder(tuple[list[tuple[int, list[int]]], list[tuple[int, int]]])


class WaitLists:
    """The queues with parked dead letters, indexed by the event that they wait for."""

    __slots__ = ("_causes", "lists", "woken")

    def __init__(self) -> None:
        self.lists: dict[int, dict[int, None]] = {}
        self.woken: dict[int, int] = {}  # How many queues at the front of a list are still owed a turn.
        self._causes: dict[int, Causes] = {}

    def awaited_events(self, queue: int) -> Causes:
        """Return the events that a queue is waiting for."""
        return self._causes.get(queue, ())

    def has_blocked_dead_letters(self, queue: int) -> bool:
        """Return whether some dead letters of a queue lack a route or room."""
        return self._causes.get(queue, ()) not in ((), (TICK,), (ROUTING_KEYS,))

    def is_fully_blocked(self, queue: int) -> bool:
        """Return whether all of a queue's pending dead letters are waiting for a route or for room in a target.

        Return False if it has none.
        """
        return self.has_blocked_dead_letters(queue) and {TICK, ROUTING_KEYS}.isdisjoint(self._causes[queue])

    def set_awaited_events(self, queue: int, causes: Causes) -> None:
        """Set the events that a queue waits for. It keeps its position in the wait lists that it is already on."""
        wanted = dict.fromkeys(causes)
        for cause in self._causes.pop(queue, ()):
            if cause not in wanted:
                del self.lists[cause][queue]
                if not self.lists[cause]:
                    del self.lists[cause]
                    self.woken.pop(cause, None)
        for cause in causes:
            self.lists.setdefault(cause, {})[queue] = None
        if causes:
            self._causes[queue] = tuple(wanted)
        if TICK in causes:
            self.wake(TICK)

    def wake(self, cause: int) -> None:
        """Schedule a dead-letter retry for every queue that waits for the event `cause`."""
        if cause in self.lists:
            self.woken[cause] = len(self.lists[cause])

    def next_queue_to_retry(self, cause: int) -> int:
        """Return the number of the next queue to retry for the event `cause`, in round-robin order."""
        waiting = self.lists[cause]
        if owed := min(self.woken.pop(cause), len(waiting)) - 1:
            self.woken[cause] = owed
        queue = next(iter(waiting))
        waiting[queue] = waiting.pop(queue)
        return queue

    def encode(self) -> bytes:
        """Return the lists as they are stored, or b"" if there are none."""
        lists = sorted((cause, list(waiting)) for cause, waiting in self.lists.items())
        return msgpack.encode((lists, list(self.woken.items()))) if lists else b""

    def load(self, data: bytes) -> None:
        """Fill these empty lists from what `encode` returned."""
        lists, woken = _decoder.decode(data) if data else ([], [])
        self.woken = dict(woken)
        for cause, waiting in lists:
            self.lists[cause] = dict.fromkeys(waiting)
            for queue in waiting:
                self._causes[queue] = (*self.awaited_events(queue), cause)
