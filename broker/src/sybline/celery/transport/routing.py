"""Maps kombu's exchanges and routing keys to those of Sybline. No I/O.

A binding without wildcards becomes the routing key `EXCHANGE/KEY` on the default exchange, for compatibility with
clients of release 0.2.0. A wildcard pattern is bound to a real topic exchange. A message may match either kind of
binding, so it is published once for each.
"""

from typing import Final, NamedTuple

# These patterns are routing keys too. Release 0.2.0 binds the first. Gossip binds the second, and a worker must also
# start on a cluster that has no exchanges yet.
_ANY_KEY: Final = "#"
_WORKER_EVENTS: Final = "worker.#"


class Destination(NamedTuple):
    """A routing key of Sybline, and its exchange."""

    key: str
    exchange: str = ""
    is_optional: bool = False  # Release 0.2.0 did not publish here, so a role may not allow it.


def binding_of(exchange: str, kind: str | None, routing_key: str) -> Destination:
    """Map a kombu binding to a Sybline key and exchange. `kind` is the exchange type, or None if undeclared."""
    has_wildcard = not {"*", "#"}.isdisjoint(routing_key.split("."))
    if kind == "topic" and has_wildcard and routing_key not in (_ANY_KEY, _WORKER_EVENTS):
        return Destination(routing_key, exchange)
    return Destination(f"{exchange}/{'' if kind == 'fanout' else routing_key}")


def destinations_of(exchange: str, kind: str | None, routing_key: str) -> list[Destination]:
    """Return the destinations to publish a message to. An undeclared exchange is treated like a topic exchange."""
    if not exchange:
        return [Destination(routing_key)]
    destinations = [Destination(f"{exchange}/{'' if kind == 'fanout' else routing_key}")]
    if kind not in ("topic", None):
        return destinations
    if routing_key != _ANY_KEY:
        destinations.append(Destination(f"{exchange}/{_ANY_KEY}", is_optional=kind is None))
    if routing_key != _WORKER_EVENTS and routing_key.partition(".")[0] == "worker":
        destinations.append(Destination(f"{exchange}/{_WORKER_EVENTS}", is_optional=True))
    if "/" not in exchange and routing_key == routing_key.strip():  # Release 0.3.0 rejects the others.
        destinations.append(Destination(routing_key, exchange, is_optional=True))
    return destinations
