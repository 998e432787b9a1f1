"""Exchange types with their names and protobuf numbers, and the predeclared exchanges."""

from collections.abc import Mapping
from typing import Final, Literal, TypeAlias

from sybline.util.choices import to_choice

ExchangeKind: TypeAlias = Literal["direct", "fanout", "topic", "headers", "consistent_hash"]
# In the order of the protobuf enum.
KINDS: Final[tuple[ExchangeKind, ...]] = ("direct", "fanout", "topic", "headers", "consistent_hash")
FIRST_KINDS: Final = KINDS[:3]  # Those of state version 3.
AMQP_TYPES: Final[Mapping[ExchangeKind, str]] = {kind: kind for kind in KINDS} | {
    "consistent_hash": "x-consistent-hash"
}
HASH_PROPERTIES: Final = ("message_id", "correlation_id", "timestamp")  # A consistent-hash exchange may hash one.
DELAYED_TYPE: Final = "x-delayed-message"  # The AMQP type of a delayed exchange, whose kind is in the next argument.
DELAYED_KIND: Final = "x-delayed-type"
# This exchange leads to the queue that the routing key names, as AMQP's default exchange does.
BY_QUEUE_NAME: Final = "amq.default"
ROUTING_KEYS_ALIAS: Final = "sybline"  # The name by which AMQP clients reach Sybline's default exchange.
# These exist without a declaration, and are stored from their first binding on.
FIRST_PREDECLARED: Final[Mapping[str, ExchangeKind]] = {f"amq.{kind}": kind for kind in FIRST_KINDS}
PREDECLARED: Final[Mapping[str, ExchangeKind]] = {**FIRST_PREDECLARED, "amq.headers": "headers", "amq.match": "headers"}


def kind_to_proto(kind: str) -> str:
    """Return the protobuf enum name of an exchange type.

    Raises:
        ValueError: there is no such kind.
    """
    kind = to_choice(kind.removeprefix("x-"), KINDS)
    if kind not in KINDS:
        raise ValueError(f"kind must be one of {', '.join(KINDS)}, not {kind!r}")
    return f"EXCHANGE_KIND_{kind.upper()}"


def kind_from_proto(number: int) -> ExchangeKind:
    """Return the exchange type for a protobuf enum number.

    Raises:
        ValueError: it is unspecified, or this program does not know it.
    """
    if not 1 <= number <= len(KINDS):
        raise ValueError(f"kind must be one of {', '.join(map(kind_to_proto, KINDS))}")
    return KINDS[number - 1]
