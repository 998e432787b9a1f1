"""Owns a client's connection, publishers and consumers, and closes them on `close` or garbage collection."""

import asyncio
from contextlib import suppress
from weakref import WeakSet

from sybline.client.connections.connection import Connection
from sybline.client.connections.timeouts import effective_timeout_s
from sybline.client.consuming.subscription import Subscription
from sybline.client.errors import BrokerError
from sybline.client.publishing.publisher import Publisher
from sybline.client.requester import Requester


class Resources:
    """A client's connection, publishers and consumers.

    It holds no reference to its `Broker`, so that an unreferenced `Broker` can be garbage-collected.
    """

    def __init__(self, connection: Connection, timeout: float) -> None:
        self.connection = connection
        self.publisher = Publisher(connection, timeout)  # Serves `Broker.publish`.
        self.requester = Requester(connection, self.publisher, timeout)
        self.publishers = WeakSet((self.publisher,))
        self.subscriptions: WeakSet[Subscription] = WeakSet()
        self._timeout = timeout

    async def flush(self) -> None:
        """Wait until buffered messages and acks are stored. Failures are logged, not raised."""
        await asyncio.gather(*(each.flush() for each in self._streams()), return_exceptions=True)

    def _streams(self) -> list[Publisher | Subscription]:
        return [*self.subscriptions, *self.publishers]

    async def close(self) -> None:
        """Flush and close all publishers and consumers, and log out.

        Raises:
            BrokerError: a message passed to `send` was not confirmed, and no `flush` has reported that yet.
        """
        if self.connection.is_inherited:
            return
        try:
            closing = (self.requester.close(), *(each.close() for each in self._streams()))
            for outcome in await asyncio.gather(*closing, return_exceptions=True):
                if isinstance(outcome, BaseException):
                    raise outcome
        finally:
            await self.connection.close(effective_timeout_s(None, self._timeout))

    async def close_abandoned(self) -> None:
        """Close after the broker was garbage-collected. Errors are suppressed; publishers have logged them."""
        with suppress(BrokerError, TypeError):
            await self.close()
