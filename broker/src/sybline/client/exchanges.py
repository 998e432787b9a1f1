"""The exchange and binding methods of the asyncio client, `Broker`."""

import json
from abc import ABC, abstractmethod
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any, TypeAlias

from sybline.client.listing import list_all
from sybline.conventions.exchange_kinds import ExchangeKind, kind_from_proto, kind_to_proto
from sybline.v1 import exchanges_pb2 as pb
from sybline.v1 import queues_pb2

BindingArguments: TypeAlias = Mapping[str, Any]  # The values are those of JSON.


@dataclass(frozen=True, slots=True)
class ExchangeInfo:
    """An exchange.

    Attributes:
        name: Its name.
        kind: `direct`, `fanout`, `topic`, `headers` or `consistent_hash`.
        alternate: The exchange that gets the messages which match no binding, or "".
        bindings: The number of bindings that have this exchange as their source.
        auto_delete: Whether it is deleted when its last binding is removed.
        internal: Whether it rejects publishes, and gets messages only from other exchanges and from dead-lettering.
        hash_header: The header that a consistent-hash exchange hashes instead of the routing key, or "".
        hash_property: The AMQP property that it hashes instead of the routing key, or "".
        policy: The name of the policy that matches it, or "".
        effective_alternate: `alternate` if set, otherwise the alternate exchange from the policy.
    """

    name: str
    kind: ExchangeKind
    alternate: str
    bindings: int
    auto_delete: bool = False
    internal: bool = False
    hash_header: str = ""
    hash_property: str = ""
    policy: str = ""
    effective_alternate: str = field(default="", compare=False)


@dataclass(frozen=True, slots=True)
class Binding:
    """A binding to a named exchange.

    Attributes:
        exchange: The source.
        routing_key: The key or pattern.
        queue: The destination, or "" if that is an exchange.
        destination_exchange: The destination, or "" if that is a queue.
        arguments: What a headers exchange matches.
    """

    exchange: str
    routing_key: str
    queue: str = ""
    destination_exchange: str = ""
    arguments: BindingArguments = field(default_factory=dict, hash=False)


def _encode_arguments(arguments: BindingArguments | None) -> str | None:
    if arguments is None:
        return None
    if not isinstance(arguments, Mapping):
        raise TypeError(f"arguments must be a mapping, not {type(arguments).__name__}")
    try:
        return json.dumps(dict(arguments), allow_nan=False) if arguments else ""
    except (TypeError, ValueError) as error:
        raise TypeError(f"arguments must be JSON-serializable: {error}") from error


def _reject_default_exchange_arguments(arguments: BindingArguments | None) -> None:
    if arguments:
        raise ValueError("a binding to the default exchange cannot have arguments: pass exchange=…")


class ExchangeMethods(ABC):
    """The mixin with the exchange and binding methods of `BaseBroker`."""

    @abstractmethod
    async def _call(self, method: str, request: object, timeout: float | None) -> Any: ...

    async def create_exchange(
        self,
        name: str,
        kind: ExchangeKind,
        *,
        alternate: str = "",
        hash_header: str = "",
        hash_property: str = "",
        timeout: float | None = None,
    ) -> None:
        """Create an exchange. It is not an error if the exchange exists with this kind and alternate.

        Args:
            name: The name of the exchange, without `/`.
            kind: `direct` matches routing keys exactly, `fanout` ignores them, `topic` matches patterns, `headers`
                matches the arguments of bindings, and `consistent_hash` selects one binding by the routing key.
            alternate: The exchange that gets the messages which match no binding.
            hash_header: With `consistent_hash`, hash this header instead of the routing key.
            hash_property: Alternatively, hash this AMQP property: `message_id`, `correlation_id` or `timestamp`.
            timeout: Seconds for the whole call.

        Raises:
            ValueError: the kind is unknown.
            BrokerError: with the reason `EXCHANGE_EXISTS`, if the exchange exists with another kind or alternate.
        """
        request = pb.CreateExchangeRequest(
            name=name,
            kind=kind_to_proto(kind),
            alternate=alternate,
            hash_header=hash_header,
            hash_property=hash_property,
        )
        await self._call("Exchanges.CreateExchange", request, timeout)

    async def delete_exchange(self, name: str, *, timeout: float | None = None) -> None:
        """Delete an exchange and its bindings. It is not an error if the exchange does not exist.

        Args:
            name: The name of the exchange.
            timeout: Seconds for the whole call.
        """
        await self._call("Exchanges.DeleteExchange", pb.DeleteExchangeRequest(name=name), timeout)

    async def exchange_info(self, name: str, *, timeout: float | None = None) -> ExchangeInfo:
        """Return the kind, the alternate and the flags of an exchange.

        Args:
            name: The name of the exchange.
            timeout: Seconds for the whole call.

        Raises:
            BrokerError: with the reason `EXCHANGE_NOT_FOUND`, if the exchange does not exist.
        """
        found = (await self._call("Exchanges.GetExchange", pb.GetExchangeRequest(name=name), timeout)).exchange
        return ExchangeInfo(
            found.name,
            kind_from_proto(found.kind),
            found.alternate,
            found.bindings,
            found.auto_delete,
            found.internal,
            found.hash_header,
            found.hash_property,
            found.policy,
            found.effective_alternate or found.alternate,
        )

    async def bindings(self, *, exchange: str = "", queue: str = "", timeout: float | None = None) -> list[Binding]:
        """Return the bindings to named exchanges that the user may see.

        Args:
            exchange: Only bindings with this source.
            queue: Only bindings of this queue.
            timeout: Seconds for each page of 1,000 bindings.
        """
        call = partial(self._call, timeout=timeout)
        request = pb.ListBindingsRequest(exchange=exchange, queue=queue)
        found = await list_all(call, "Exchanges.ListBindings", request, pb.ListBindingsResponse())
        return [
            Binding(
                each.exchange,
                each.routing_key,
                each.queue,
                each.destination_exchange,
                json.loads(each.arguments or "{}"),
            )
            for each in found.bindings
        ]

    async def bind(
        self,
        queue: str,
        key: str = "",
        *,
        exchange: str = "",
        arguments: BindingArguments | None = None,
        timeout: float | None = None,
    ) -> None:
        """Bind a queue to a routing key. A message is copied once to every queue that has a matching binding.

        Args:
            queue: The name of the queue.
            key: The routing key, a pattern for a topic exchange, or the weight for a consistent-hash exchange.
            exchange: The name of the exchange. Default: the default exchange.
            arguments: For a headers exchange, the headers that a message must have. With `"x-match": "any"`, one of
                them is enough.
            timeout: Seconds for the whole call.
        """
        if exchange:
            request = pb.BindRequest(
                exchange=exchange, routing_key=key, queue=queue, arguments=_encode_arguments(arguments)
            )
            await self._call("Exchanges.Bind", request, timeout)
        else:
            _reject_default_exchange_arguments(arguments)
            await self._call("Queues.BindQueue", queues_pb2.BindQueueRequest(name=queue, routing_key=key), timeout)

    async def unbind(
        self,
        queue: str,
        key: str = "",
        *,
        exchange: str = "",
        arguments: BindingArguments | None = None,
        timeout: float | None = None,
    ) -> None:
        """Remove a binding. The last binding of a queue to the default exchange cannot be removed.

        Args:
            queue: The name of the queue.
            key: The routing key or pattern of the binding.
            exchange: The name of the exchange. Default: the default exchange.
            arguments: Remove only the binding with these arguments. Default: ignore the arguments.
            timeout: Seconds for the whole call.
        """
        if exchange:
            request = pb.UnbindRequest(
                exchange=exchange, routing_key=key, queue=queue, arguments=_encode_arguments(arguments)
            )
            await self._call("Exchanges.Unbind", request, timeout)
        else:
            _reject_default_exchange_arguments(arguments)
            await self._call("Queues.UnbindQueue", queues_pb2.UnbindQueueRequest(name=queue, routing_key=key), timeout)

    async def bind_exchange(
        self,
        destination: str,
        key: str = "",
        *,
        exchange: str,
        arguments: BindingArguments | None = None,
        timeout: float | None = None,
    ) -> None:
        """Bind `destination` to `exchange`, so that matching messages are also routed through `destination`.

        Args:
            destination: The exchange that gets the messages.
            key: The routing key, a pattern for a topic exchange, or the weight for a consistent-hash exchange.
            exchange: The source.
            arguments: As in `bind`.
            timeout: Seconds for the whole call.
        """
        request = pb.BindRequest(
            exchange=exchange, routing_key=key, destination_exchange=destination, arguments=_encode_arguments(arguments)
        )
        await self._call("Exchanges.Bind", request, timeout)

    async def unbind_exchange(
        self,
        destination: str,
        key: str = "",
        *,
        exchange: str,
        arguments: BindingArguments | None = None,
        timeout: float | None = None,
    ) -> None:
        """Remove a binding between two exchanges.

        Args:
            destination: The exchange that gets the messages.
            key: The routing key or pattern of the binding.
            exchange: The source.
            arguments: As in `unbind`.
            timeout: Seconds for the whole call.
        """
        request = pb.UnbindRequest(
            exchange=exchange, routing_key=key, destination_exchange=destination, arguments=_encode_arguments(arguments)
        )
        await self._call("Exchanges.Unbind", request, timeout)
