"""The slots of a worker, which its consumers share on their member (T-14). Only the client's loop uses them."""

import asyncio
import secrets
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from sybline.client.consuming.consume_stream import ConsumeStream
from sybline.v1 import streams_pb2 as pb

_JOIN_S: Final = 5.0  # A consumer that cannot open its RPC holds back the others for this long.


class OpenCall(NamedTuple):
    """The latest RPC of a consumer."""

    stream: ConsumeStream
    channel: object
    move: Callable[[], None]  # Continues it on the member in use.

    @property
    def has_ended(self) -> bool:
        return self.stream.is_suspended or self.stream.is_over or self.stream.is_ending.is_set()


class SharedSlots:
    """Keeps consumers on one member, and offers that no slot until it knows them all, with their unacked messages."""

    def __init__(self) -> None:
        self._name = secrets.token_hex(16)
        self._count, self._revision = 0, 1
        self.opening = pb.Slots(name=self._name, revision=1)  # An RPC joins with this, and any change overrides it.
        self._order: Sequence[str] = ()
        self._calls: dict[object, OpenCall | None] = {}  # By subscription.
        self._join_timer: asyncio.TimerHandle | None = None

    def change(self, count: int, order: Sequence[str]) -> None:
        """Set the number of slots, and the queues that get a free one first."""
        self._count, self._order = count, order
        self._send()

    def add(self, subscription: object) -> None:
        """Expect the first RPC of a subscription."""
        self._calls[subscription] = None

    def remove(self, subscription: object) -> None:
        """Forget a subscription that has ended."""
        self._calls.pop(subscription, None)
        self._send()

    def on_open(self, subscription: object, call: OpenCall) -> None:
        """Handle the first response of an RPC."""
        self._calls[subscription] = call
        for each in self._calls.values():
            if each is not None and each.channel is not call.channel:
                each.move()
        if self._join_timer is not None:
            self._join_timer.cancel()
        self._join_timer = asyncio.get_running_loop().call_later(_JOIN_S, self._stop_waiting)
        self._send()

    def _stop_waiting(self) -> None:
        self._join_timer = None
        self._send()

    def _send(self) -> None:
        streams = [each.stream for each in self._calls.values() if each is not None and not each.has_ended]
        is_waiting = self._join_timer is not None and len(streams) < len(self._calls)
        self._revision += 1
        for stream in streams:
            count = 0 if is_waiting else self._count
            stream.slots = pb.Slots(name=self._name, revision=self._revision, count=count, order=self._order)
            stream.has_pending.set()
