"""Bounds the bytes of large publishes and deliveries in flight on a member, for all adapters together (Z-7).

A message passes up to three stages (receiving, replicating, sending), each with its own `ByteSemaphore`. Clients
control how long receiving and sending take, so one session gets at most half of each, and a stalled client cannot block
the others. Those two stages also have headroom above their limit for virtual hosts with low usage (`shares.py`). A
virtual host that holds no bytes may reserve some even when the headroom is used up (V-8).
"""

import asyncio
import sys
from collections import OrderedDict
from collections.abc import Sequence
from typing import Final, NamedTuple, TypeAlias

from sybline import limits
from sybline.errors import Overloaded
from sybline.state_machine.metadata.sizes import average_size
from sybline.state_machine.replies import Delivery
from sybline.state_machine.vhosts import shares
from sybline.util.memory_budget import MemoryBudget
from sybline.util.memory_room import MemoryRoom

LARGE_BYTES: Final = limits.LARGE_ANSWER_BYTES  # Smaller requests and responses are not counted.


class MemoryHolder(NamedTuple):
    """The owner of a reservation."""

    name: bytes  # A session, or a user.
    vhost: int = 0
    max_share: int | None = None  # Of the virtual host.


_Waiters: TypeAlias = "OrderedDict[asyncio.Future[Reservation], int]"  # With the size that each asks for.


class Reservation:
    """Bytes that a session holds in a semaphore."""

    __slots__ = ("_semaphore", "_session", "_size")

    def __init__(self, semaphore: "ByteSemaphore", session: MemoryHolder, size: int) -> None:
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
            self._semaphore.release_bytes(self._session, freed)

    def release(self) -> None:
        """Release all bytes. This is idempotent."""
        self.shrink(0)


class ByteSemaphore:
    """A semaphore that counts bytes. Waiters are served round-robin by virtual host, and then by session."""

    def __init__(
        self, name: str, capacity: int, *, per_session: int, waiting_max: int = sys.maxsize, has_reserve: bool = False
    ) -> None:
        """`name` appears in errors. A request for more than `per_session` bytes counts as that many."""
        self._name = name
        self._capacity = capacity
        self._has_reserve = has_reserve
        self._total = 0
        self._per_session = per_session
        self._waiting_max = waiting_max
        self._waiting: dict[int, int] = {}  # The bytes by virtual host.
        self._held: dict[MemoryHolder, int] = {}
        self._held_by_vhost: dict[int, int] = {}
        # The virtual host and the session whose turn is next come first.
        self._waiters: OrderedDict[int, OrderedDict[MemoryHolder, _Waiters]] = OrderedDict()

    def try_reserve(self, session: MemoryHolder, size: int) -> Reservation | None:
        """Reserve bytes if that needs no waiting."""
        size = min(size, self._per_session)
        if self._waiters or self._total + size > self._capacity or not self._is_within_share(session, size):
            return None
        return self._create_reservation(session, size)

    async def reserve(
        self, session: MemoryHolder, size: int, *, within_s: float, decoded_bytes: int = 0
    ) -> Reservation:
        """Wait until the bytes are free, and reserve them.

        `decoded_bytes` are reserved too, but do not count as waiting, because a request is decoded afterwards.

        Raises:
            Overloaded: they were not free in time, or too many bytes are waiting.
        """
        if reservation := self.try_reserve(session, size + decoded_bytes):
            return reservation
        own, total = self._waiting.get(session.vhost, 0) + size, sum(self._waiting.values()) + size
        if not shares.fits_limit_or_reserve(self._waiting_max, own=own, total=total):
            raise Overloaded(self._name)
        granted: asyncio.Future[Reservation] = asyncio.get_running_loop().create_future()
        sessions = self._waiters.setdefault(session.vhost, OrderedDict())
        sessions.setdefault(session, OrderedDict())[granted] = min(size + decoded_bytes, self._per_session)
        _adjust_count(self._waiting, session.vhost, size)
        try:
            self._grant_to_waiters()
            await asyncio.wait((granted,), timeout=within_s)
        except asyncio.CancelledError:
            if granted.done():
                granted.result().release()
            raise
        finally:
            _adjust_count(self._waiting, session.vhost, -size)
            if not granted.done():
                self._remove_waiter(session, granted)
                self._grant_to_waiters()
        if not granted.done():
            raise Overloaded(self._name)
        return granted.result()

    def release_bytes(self, session: MemoryHolder, size: int) -> None:
        """Free bytes of a session. Only `Reservation` calls this."""
        self._adjust_held_bytes(session, -size)
        if self._waiters:
            self._grant_to_waiters()

    def _create_reservation(self, session: MemoryHolder, size: int) -> Reservation:
        self._adjust_held_bytes(session, size)
        return Reservation(self, session, size)

    def _adjust_held_bytes(self, session: MemoryHolder, change: int) -> None:
        self._total += change
        _adjust_count(self._held, session, change)
        _adjust_count(self._held_by_vhost, session.vhost, change)

    def _is_within_share(self, session: MemoryHolder, size: int) -> bool:
        if self._held.get(session, 0) + size > self._per_session:
            return False
        own = self._held_by_vhost.get(session.vhost)
        return not (own and session.max_share) or own + size <= shares.percent_of(self._capacity, session.max_share)

    def _fits_vhost_headroom(self, vhost: int, size: int) -> bool:
        own, total = self._held_by_vhost.get(vhost, 0), self._total + size
        if not own:  # Stalled clients of a second virtual host may have filled the reserve.
            return total <= self._capacity + self._per_session
        return shares.fits_reserve(self._capacity, own=own + size, total=total)

    def _grant_to_waiters(self) -> None:
        while (waiter := self._next_waiter()) is not None:
            session, granted, size = waiter
            self._waiters.move_to_end(session.vhost)
            self._waiters[session.vhost].move_to_end(session)
            self._remove_waiter(session, granted)
            granted.set_result(self._create_reservation(session, size))

    def _next_waiter(self) -> "tuple[MemoryHolder, asyncio.Future[Reservation], int] | None":
        """Return the next waiter to serve.

        Waiters are served in order, so that large requests do not starve. A waiter may skip ahead only if it fits the
        headroom that is kept for virtual hosts with low usage.
        """
        is_first = True
        for vhost, sessions in self._waiters.items():
            for session, waiters in sessions.items():
                granted, size = next(iter(waiters.items()))
                if not self._is_within_share(session, size):
                    continue
                if (is_first and self._total + size <= self._capacity) or (
                    self._has_reserve and self._fits_vhost_headroom(vhost, size)
                ):
                    return session, granted, size
                is_first = False
                break
        return None

    def _remove_waiter(self, session: MemoryHolder, granted: "asyncio.Future[Reservation]") -> None:
        sessions = self._waiters[session.vhost]
        del sessions[session][granted]
        if not sessions[session]:
            del sessions[session]
        if not sessions:
            del self._waiters[session.vhost]


def _adjust_count[Key](counts: dict[Key, int], key: Key, change: int) -> None:
    if count := counts.pop(key, 0) + change:
        counts[key] = count


class InFlightMemory:
    """A member's memory semaphores for receiving, replicating and sending messages."""

    def __init__(self, budget: MemoryBudget = MemoryBudget(), room: MemoryRoom | None = None) -> None:  # noqa: B008 - it is immutable
        self.room = room or MemoryRoom()
        self.budget = budget
        receiving, replicating, sending = budget.receiving_bytes, budget.replicating_bytes, budget.sending_bytes
        self.receiving = ByteSemaphore(
            "memory for receiving publishes", receiving, per_session=receiving // 2, has_reserve=True
        )
        self.replicating = ByteSemaphore(
            "memory for replicating publishes",
            replicating,
            per_session=replicating,
            waiting_max=budget.awaiting_replication_bytes,
        )
        self.sending = ByteSemaphore("memory for sending messages", sending, per_session=sending // 2, has_reserve=True)
        unread, reads = budget.unread_listing_bytes, budget.concurrent_reads
        self.unread_listings = ByteSemaphore(
            "memory for sending listings", unread, per_session=unread // 2, waiting_max=unread, has_reserve=True
        )
        # These two count calls. The client of a management list sets its pace, so it must not delay a peek.
        self.costly_reads = ByteSemaphore("peeks and other costly reads at a time", reads, per_session=reads // 2)
        self.management_lists = ByteSemaphore("management lists at a time", reads, per_session=reads // 2)


def body_bytes_of(deliveries: Sequence[Delivery]) -> int:
    """Return the approximate size of the bodies, before they are read."""
    return sum([each.count * average_size(each.size_bytes) for each in deliveries])
