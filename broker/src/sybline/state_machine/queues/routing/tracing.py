"""Traces a hypothetical message through exchanges, queues and dead-letter routes, without publishing it."""

from collections.abc import Iterator
from typing import Final, Literal, NamedTuple, TypeAlias

from sybline import limits
from sybline.conventions.exchange_kinds import BY_QUEUE_NAME
from sybline.state_machine.metadata.header_values import read_cc_keys, without_cc_routing
from sybline.state_machine.queues.dead_lettering.dead_letter_routes import target_by_queue_name
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.vhosts.vhost import Vhost

Via: TypeAlias = Literal["publish", "binding", "alternate", "dead_letters"]
# Why a route ends at a hop, or what a queue would do with the message.
Remark: TypeAlias = Literal["", "missing", "no_match", "too_complex", "repeated", "full"]
_HOPS_MAX: Final = 200
_STEPS_MAX: Final = 2 * limits.ROUTE_STEPS_MAX  # Of all routes together, because a trace cannot be interrupted.


class Hop(NamedTuple):
    """An exchange or a queue on a route. Its parent is the nearest earlier hop of a lower depth."""

    depth: int
    via: Via
    key: str  # That of the binding, or else that of the message.
    name: str
    is_queue: bool = False
    remark: Remark = ""


class _Message(NamedTuple):
    key: str
    headers: bytes


def trace(vhost: Vhost, exchange: str, routing_key: str, headers: bytes = b"") -> tuple[list[Hop], bool]:
    """Return the hops, depth first, and whether the list is complete."""
    tracer, hops = _Tracer(vhost), list[Hop]()
    for hop in tracer.trace_publish(Hop(0, "publish", routing_key, exchange), headers):
        if len(hops) == _HOPS_MAX or tracer.steps > _STEPS_MAX:
            return hops, False
        hops.append(hop)
    return hops, True


class _Tracer:
    def __init__(self, vhost: Vhost) -> None:
        self._vhost = vhost
        self._followed: set[tuple[str, _Message]] = set()  # The queues whose dead letters were traced.
        self.steps = 0

    def trace_publish(self, hop: Hop, headers: bytes, source: Queue | None = None) -> Iterator[Hop]:
        """Yield the route of a message, or of a dead letter of `source`."""
        for key in dict.fromkeys((hop.key, *self._vhost.separately_routed_cc_keys(hop.name, headers))):
            yield from self._trace_key(hop._replace(key=key), _Message(hop.key, headers), source)

    def _trace_key(self, hop: Hop, message: _Message, source: Queue | None) -> Iterator[Hop]:
        vhost = self._vhost
        if hop.name in ("", BY_QUEUE_NAME):
            queues = vhost.route(hop.name, hop.key) or ()
            if source is not None and not hop.name:
                named = target_by_queue_name(vhost, hop.key, source.declared.type)
                queues = queues if named is None else (*queues, named)
            yield hop._replace(remark="" if queues else "no_match")
            for queue in queues:
                yield from self._trace_queue(Hop(hop.depth + 1, "binding", hop.key, queue.name), message)
            return
        steps = vhost.exchanges.routing_cost(hop.name, hop.key, message.headers)
        self.steps += steps
        if steps > limits.ROUTE_STEPS_MAX:
            yield hop._replace(remark="too_complex")
        else:
            yield from self._trace_exchange(hop, message._replace(key=hop.key), set())

    def _trace_exchange(self, hop: Hop, message: _Message, visited: set[str]) -> Iterator[Hop]:
        exchange = self._vhost.exchanges.find(hop.name)
        if exchange is None or hop.name in visited:
            yield hop._replace(remark="missing" if exchange is None else "repeated")
            return
        visited.add(hop.name)
        copies = read_cc_keys(message.headers) if self._vhost.exchanges.matches_copies else ()
        bindings = sorted(set(exchange.match(*message, copies)[0]))
        yield hop._replace(remark="" if bindings else "no_match")
        for binding in bindings:
            child = Hop(hop.depth + 1, "binding", binding.routing_key, binding.destination)
            if binding.to_exchange:
                yield from self._trace_exchange(child, message, visited)
            else:
                yield from self._trace_queue(child, message)
        if not bindings and (alternate := self._vhost.exchanges.alternate_of(exchange)):
            yield from self._trace_exchange(Hop(hop.depth + 1, "alternate", message.key, alternate), message, visited)

    def _trace_queue(self, hop: Hop, message: _Message) -> Iterator[Hop]:
        queue, hop = self._vhost.queues[hop.name], hop._replace(is_queue=True)
        if (hop.name, message) in self._followed:
            yield hop._replace(remark="repeated")
            return
        self._followed.add((hop.name, message))
        yield hop._replace(remark="" if queue.has_room(1) else "full")
        features = queue.options
        if queue.dead_letters is not None:
            yield from self._trace_queue(
                Hop(hop.depth + 1, "dead_letters", message.key, queue.dead_letters.name), message
            )
        elif features.routes_dead_letters:
            key = message.key if features.keeps_routing_keys else features.dead_letter_routing_key
            keeps_copies = features.keeps_routing_keys and self._vhost.exchanges.matches_copies
            headers = message.headers if keeps_copies else without_cc_routing(message.headers)
            yield from self.trace_publish(
                Hop(hop.depth + 1, "dead_letters", key, features.dead_letter_exchange), headers, queue
            )
