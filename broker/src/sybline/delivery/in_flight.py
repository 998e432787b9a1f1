"""Bounds the bytes of large publishes and deliveries in flight on a member, for all adapters together (Z-7).

A message passes up to three stages, each with its own `ByteSemaphore`. Clients set the pace of the first and the last,
so one session gets only half of those, and a client that stalls there cannot block the others.
"""

import asyncio
import sys
from collections import OrderedDict
from collections.abc import Sequence
from typing import Final

from sybline import limits
from sybline.errors import Overloaded
from sybline.state_machine.replies import Delivery
from sybline.state_machine.sizes import average_size
from sybline.util.memory_budget import MemoryBudget

LARGE_BYTES: Final = limits.LARGE_ANSWER_BYTES  # Smaller requests and responses are not counted.


class Reservation:
    """Bytes that a session holds in a semaphore."""

    __slots__ = ("_semaphore", "_session", "_size")

    def __init__(self, semaphore: "ByteSemaphore", session: bytes, size: int) -> None:
        self._semaphore = semaphore
        self._session = session
        self._size = size

    def __enter__(self) -> None:
        """Hold the bytes until the end of the block."""

    def __exit__(self, *_: object) -> None:
        self.release()

    def shrink(self, size: int) -> None:
        """Keep at most `size` bytes."""
        freed = self._size - size
        if freed > 0:
            self._size = size
            self._semaphore.give_up(self._session, freed)

    def release(self) -> None:
        """Release all bytes. This is idempotent."""
        self.shrink(0)


class ByteSemaphore:
    """A semaphore of bytes that serves the waiting sessions round-robin."""

    def __init__(self, name: str, capacity: int, *, per_session: int, waiting_max: int = sys.maxsize) -> None:
        """`name` appears in errors. A request for more than `per_session` bytes counts as that many."""
        self._name = name
        self._free = capacity
        self._per_session = per_session
        self._waiting_room = waiting_max
        self._held: dict[bytes, int] = {}
        # The size that each waiter asks for. The session whose turn is next comes first.
        self._waiters: OrderedDict[bytes, OrderedDict[asyncio.Future[Reservation], int]] = OrderedDict()

    def try_reserve(self, session: bytes, size: int) -> Reservation | None:
        """Reserve bytes if that needs no waiting."""
        size = min(size, self._per_session)
        if self._waiters or size > self._free or self._held.get(session, 0) + size > self._per_session:
            return None
        return self._take(session, size)

    async def reserve(self, session: bytes, size: int, *, within_s: float) -> Reservation:
        """Wait until the bytes are free, and reserve them.

        Raises:
            Overloaded: they were not free in time, or too many bytes are waiting.
        """
        if reservation := self.try_reserve(session, size):
            return reservation
        if size > self._waiting_room:
            raise Overloaded(self._name)
        granted: asyncio.Future[Reservation] = asyncio.get_running_loop().create_future()
        self._waiters.setdefault(session, OrderedDict())[granted] = min(size, self._per_session)
        self._waiting_room -= size
        try:
            self._grant()
            await asyncio.wait((granted,), timeout=within_s)
        except asyncio.CancelledError:
            if granted.done():
                granted.result().release()
            raise
        finally:
            self._waiting_room += size
            if not granted.done():
                self._remove(session, granted)
                self._grant()
        if not granted.done():
            raise Overloaded(self._name)
        return granted.result()

    def give_up(self, session: bytes, size: int) -> None:
        """Free bytes of a session. Only `Reservation` calls this."""
        self._free += size
        if left := self._held.pop(session) - size:
            self._held[session] = left
        if self._waiters:
            self._grant()

    def _take(self, session: bytes, size: int) -> Reservation:
        self._free -= size
        self._held[session] = self._held.get(session, 0) + size
        return Reservation(self, session, size)

    def _grant(self) -> None:
        """Serve waiters until the next one does not fit. Smaller ones do not overtake it, or it could starve."""
        while (waiter := self._next_waiter()) is not None:
            session, granted, size = waiter
            if size > self._free:
                return
            self._waiters.move_to_end(session)
            self._remove(session, granted)
            granted.set_result(self._take(session, size))

    def _next_waiter(self) -> "tuple[bytes, asyncio.Future[Reservation], int] | None":
        for session, waiters in self._waiters.items():
            granted, size = next(iter(waiters.items()))
            if self._held.get(session, 0) + size <= self._per_session:
                return session, granted, size
        return None

    def _remove(self, session: bytes, granted: "asyncio.Future[Reservation]") -> None:
        waiters = self._waiters[session]
        del waiters[granted]
        if not waiters:
            del self._waiters[session]


class InFlight:
    """The three stages of one member."""

    def __init__(self, budget: MemoryBudget = MemoryBudget()) -> None:  # noqa: B008 - it is immutable
        self.budget = budget
        receiving, replicating, sending = budget.receiving_bytes, budget.replicating_bytes, budget.sending_bytes
        self.receiving = ByteSemaphore("memory for receiving publishes", receiving, per_session=receiving // 2)
        self.replicating = ByteSemaphore(
            "memory for replicating publishes", replicating, per_session=replicating, waiting_max=budget.waiting_bytes
        )
        self.sending = ByteSemaphore("memory for sending messages", sending, per_session=sending // 2)


def body_bytes_of(deliveries: Sequence[Delivery]) -> int:
    """Return the approximate size of the bodies, before they are read."""
    return sum([each.count * average_size(each.size_bytes) for each in deliveries])
