"""Keeps a program's order between its acks and its publishes, where a queue can see it (O-6, ADR-0055).

They travel on separate RPCs, so the later one is held until the earlier one has an outcome. An operation waits only for
those that were registered here before it, so no two wait for each other. "Ack" also covers nacks and rejects.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Collection, Sequence
from typing import Protocol, TypeAlias
from weakref import WeakSet

Destinations: TypeAlias = Collection[str | tuple[str, str]]  # Routing keys, or exchanges with routing keys.
IsOver: TypeAlias = Callable[[], bool]  # Whether an operation no longer holds up later ones.


class AckingStream(Protocol):
    """The consume RPC that an ack belongs to."""

    def affects(self, destinations: Destinations) -> bool: ...

    def poll_ack(self, id_: int, request: int, *, hurries: bool) -> bool: ...


class SendingStream(Protocol):
    """A publisher."""

    def seal_unawaited(self, stream: AckingStream) -> IsOver | None: ...


class OrderedAck:
    """An ack that later publishes may have to wait for."""

    __slots__ = ("id", "request", "stream")

    def __init__(self, stream: AckingStream, id_: int) -> None:
        self.stream, self.id = stream, id_
        self.request = 0  # The stream's request that carries it, or 0 while it is held.

    def is_over(self, *, hurries: bool = True) -> bool:
        """Return whether it is stored or has failed. If not, `hurries` asks the member to commit it without linger."""
        return self.request > 0 and self.stream.poll_ack(self.id, self.request, hurries=hurries)


SendAck: TypeAlias = Callable[[], tuple[AckingStream, int]]  # It returns the RPC and the request that carry the ack.


class OperationOrder:
    """The held acks of one connection, and the acks that hold up its publishes."""

    def __init__(self) -> None:
        self.publishers: WeakSet[SendingStream] = WeakSet()
        self._latest: dict[AckingStream, OrderedAck] = {}
        self._held: deque[tuple[OrderedAck, list[IsOver], SendAck]] = deque()
        self._waiters: set[asyncio.Event] = set()

    def add_ack(self, stream: AckingStream, id_: int, send: SendAck) -> None:
        """Call `send` once the earlier messages of `Publisher.send` that could see the ack have an outcome.

        A program that awaits a publish has ordered it by itself.
        """
        earlier = list(filter(None, [each.seal_unawaited(stream) for each in self.publishers]))
        if stream not in self._latest:
            self._forget_finished_acks()
        self._latest[stream] = ack = OrderedAck(stream, id_)
        self._held.append((ack, earlier, send))
        self._release_acks()

    def list_acks_before(self, destinations: Destinations) -> Sequence[IsOver]:
        """Return the acks so far that a publish to these destinations must wait for."""
        if not self._latest:
            return ()
        self._forget_finished_acks()
        return [ack.is_over for stream, ack in self._latest.items() if stream.affects(destinations)]

    def _forget_finished_acks(self) -> None:
        self._latest = {stream: ack for stream, ack in self._latest.items() if not ack.is_over(hurries=False)}

    def are_over(self, operations: Sequence[IsOver], wakeup: asyncio.Event) -> bool:
        """Return whether the operations are over. If not, `wakeup` is set when that may have changed."""
        pending = [each for each in operations if not each()]
        if pending:
            self._waiters.add(wakeup)
        return not pending

    async def wait_at_most(self, operations: Sequence[IsOver], timeout_s: float, error: Exception) -> float:
        """Wait until the operations are over, and return what is left of the timeout. At its end, raise `error`."""
        now_s = asyncio.get_running_loop().time
        ends_s = now_s() + timeout_s
        try:
            async with asyncio.timeout(timeout_s):
                await self._wait_for(*operations)
        except TimeoutError:
            raise error from None
        return max(0.0, ends_s - now_s())

    async def _wait_for(self, *operations: IsOver) -> None:
        wakeup = asyncio.Event()
        try:
            while not self.are_over(operations, wakeup):
                wakeup.clear()
                await wakeup.wait()
        finally:
            self._waiters.discard(wakeup)

    @property
    def has_held_acks(self) -> bool:
        return bool(self._held)

    async def wait_for_held_acks(self) -> None:
        """Wait until the acks so far are passed to their RPCs. The caller sets a timeout."""
        if self._held:
            last = self._held[-1][0]
            await self._wait_for(lambda: last.request > 0)

    def on_progress(self) -> None:
        """Release what has waited, after acks or publishes have got an outcome."""
        self._release_acks()
        while self._waiters:
            self._waiters.pop().set()

    def _release_acks(self) -> None:
        while self._held and all(is_over() for is_over in self._held[0][1]):
            ack, _, send = self._held.popleft()
            ack.stream, ack.request = send()
