"""The methods of the asyncio broker that manage exchanges and bindings."""

from abc import ABC, abstractmethod
from collections.abc import Awaitable
from dataclasses import dataclass
from typing import Any

from sybline.client.connection import Connection
from sybline.client.errors import find_members_too_old
from sybline.client.listing import list_all
from sybline.exchange_kinds import ExchangeKind, kind_from_proto, kind_to_proto
from sybline.v1 import exchanges_pb2 as pb
from sybline.v1 import queues_pb2


@dataclass(frozen=True, slots=True)
class ExchangeInfo:
    """An exchange.

    Attributes:
        name: Its name.
        kind: `direct`, `fanout` or `topic`.
        alternate: The exchange that gets the messages which match no binding, or "".
        bindings: The number of bindings whose source it is.
        auto_delete: Whether it is deleted when its last binding is removed.
        internal: Whether it rejects publishes, and gets messages only from other exchanges and from dead-lettering.
    """

    name: str
    kind: ExchangeKind
    alternate: str
    bindings: int
    auto_delete: bool = False
    internal: bool = False


@dataclass(frozen=True, slots=True)
class Binding:
    """A binding to a named exchange.

    Attributes:
        exchange: The source.
        routing_key: The key or pattern.
        queue: The destination, or "" if that is an exchange.
        destination_exchange: The destination, or "" if that is a queue.
    """

    exchange: str
    routing_key: str
    queue: str = ""
    destination_exchange: str = ""


class ExchangeMethods(ABC):
    """A part of `BaseBroker`."""

    _connection: Connection

    @abstractmethod
    async def _call(self, method: str, request: object, timeout: float | None) -> Any: ...

    @abstractmethod
    def _timeout_s(self, timeout: float | None) -> float: ...

    async def _call_exchanges(self, method: str, request: object, timeout: float | None) -> Any:
        return await self._connection.call(
            f"Exchanges.{method}", request, timeout_s=self._timeout_s(timeout), rejection=find_members_too_old
        )

    async def create_exchange(
        self, name: str, kind: ExchangeKind, *, alternate: str = "", timeout: float | None = None
    ) -> None:
        """Create an exchange. It is not an error if the exchange exists with this kind and alternate.

        Args:
            name: The name of the exchange, without `/`.
            kind: `direct` matches routing keys exactly, `fanout` ignores them, and `topic` matches patterns.
            alternate: The exchange that gets the messages which match no binding.
            timeout: Seconds for the whole call.

        Raises:
            ValueError: the kind is unknown.
            BrokerError: with the reason `EXCHANGE_EXISTS`, if the exchange exists with another kind or alternate.
        """
        request = pb.CreateExchangeRequest(name=name, kind=kind_to_proto(kind), alternate=alternate)
        await self._call_exchanges("CreateExchange", request, timeout)

    async def delete_exchange(self, name: str, *, timeout: float | None = None) -> None:
        """Delete an exchange and its bindings. It is not an error if the exchange does not exist.

        Args:
            name: The name of the exchange.
            timeout: Seconds for the whole call.
        """
        await self._call_exchanges("DeleteExchange", pb.DeleteExchangeRequest(name=name), timeout)

    async def exchange_info(self, name: str, *, timeout: float | None = None) -> ExchangeInfo:
        """Return the kind, the alternate and the flags of an exchange.

        Args:
            name: The name of the exchange.
            timeout: Seconds for the whole call.

        Raises:
            BrokerError: with the reason `EXCHANGE_NOT_FOUND`, if the exchange does not exist.
        """
        found = (await self._call_exchanges("GetExchange", pb.GetExchangeRequest(name=name), timeout)).exchange
        kind = kind_from_proto(found.kind)
        return ExchangeInfo(found.name, kind, found.alternate, found.bindings, found.auto_delete, found.internal)

    async def bindings(self, *, exchange: str = "", queue: str = "", timeout: float | None = None) -> list[Binding]:
        """Return the bindings to named exchanges that the user may see.

        Args:
            exchange: Only bindings with this source.
            queue: Only bindings of this queue.
            timeout: Seconds for each page of 1,000 bindings.
        """

        def call(method: str, request: object) -> Awaitable[Any]:
            return self._call_exchanges(method, request, timeout)

        request = pb.ListBindingsRequest(exchange=exchange, queue=queue)
        found = await list_all(call, "ListBindings", request, pb.ListBindingsResponse())
        return [
            Binding(each.exchange, each.routing_key, each.queue, each.destination_exchange) for each in found.bindings
        ]

    async def bind(self, queue: str, key: str = "", *, exchange: str = "", timeout: float | None = None) -> None:
        """Bind a queue to a routing key. A message is copied once to every queue that has a matching binding.

        Args:
            queue: The name of the queue.
            key: The routing key, or a pattern for a topic exchange. A fanout exchange needs none.
            exchange: The name of the exchange. Default: the default exchange.
            timeout: Seconds for the whole call.
        """
        if exchange:
            await self._call_exchanges("Bind", pb.BindRequest(exchange=exchange, routing_key=key, queue=queue), timeout)
        else:
            await self._call("Queues.BindQueue", queues_pb2.BindQueueRequest(name=queue, routing_key=key), timeout)

    async def unbind(self, queue: str, key: str = "", *, exchange: str = "", timeout: float | None = None) -> None:
        """Remove a binding. The last binding of a queue to the default exchange cannot be removed.

        Args:
            queue: The name of the queue.
            key: The routing key or pattern of the binding.
            exchange: The name of the exchange. Default: the default exchange.
            timeout: Seconds for the whole call.
        """
        if exchange:
            request = pb.UnbindRequest(exchange=exchange, routing_key=key, queue=queue)
            await self._call_exchanges("Unbind", request, timeout)
        else:
            await self._call("Queues.UnbindQueue", queues_pb2.UnbindQueueRequest(name=queue, routing_key=key), timeout)

    async def bind_exchange(
        self, destination: str, key: str = "", *, exchange: str, timeout: float | None = None
    ) -> None:
        """Bind an exchange to another one, so that it routes the matching messages further.

        Args:
            destination: The exchange that gets the messages.
            key: The routing key, or a pattern for a topic exchange. A fanout exchange needs none.
            exchange: The source.
            timeout: Seconds for the whole call.
        """
        request = pb.BindRequest(exchange=exchange, routing_key=key, destination_exchange=destination)
        await self._call_exchanges("Bind", request, timeout)

    async def unbind_exchange(
        self, destination: str, key: str = "", *, exchange: str, timeout: float | None = None
    ) -> None:
        """Remove a binding between two exchanges.

        Args:
            destination: The exchange that gets the messages.
            key: The routing key or pattern of the binding.
            exchange: The source.
            timeout: Seconds for the whole call.
        """
        request = pb.UnbindRequest(exchange=exchange, routing_key=key, destination_exchange=destination)
        await self._call_exchanges("Unbind", request, timeout)
