"""Formats a routing trace as text, for the console and the command line."""

from collections.abc import Iterable, Iterator
from typing import Final

from sybline import limits
from sybline.conventions.exchange_kinds import BY_QUEUE_NAME
from sybline.state_machine.commands import Caller
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.permissions.privileges import SeeInListing
from sybline.state_machine.queues.routing.tracing import Hop, Remark, Via
from sybline.state_machine.reads.vhost import VhostReads
from sybline.state_machine.vhosts.names import name_of
from sybline.v1 import exchanges_pb2 as pb

DEFAULT_EXCHANGES: Final = ("", BY_QUEUE_NAME)
_VIAS: Final[dict[Via, str]] = {
    "publish": "published with key {!r}",
    "binding": "binding {!r}",
    "alternate": "alternate exchange",
    "dead_letters": "dead letters with key {!r}",
}
_REMARKS: Final[dict[Remark, str]] = {
    "": "",
    "missing": "does not exist",
    "no_match": "no binding matches",
    "too_complex": f"routing takes more than {limits.ROUTE_STEPS_MAX:,} steps",
    "repeated": "see above",
}
_OVERFLOWS: Final = {
    "reject": "rejects publishes",
    "skip": "skips publishes",
    "drop_oldest": "drops its oldest messages",
}


def explain_route(
    machine: StateMachine, caller: Caller, exchange: str, routing_key: str, headers: bytes
) -> pb.TraceRouteResponse:
    """Trace how a message would be routed, omitting the queues and exchanges that the caller may not see."""
    vhost, user = machine.vhost(caller.vhost), caller.user
    hops, is_complete = vhost.trace(exchange, routing_key, headers)
    shown = list(_visible_hops(vhost, user, hops))
    found = vhost.exchange(exchange)
    queues = tuple(map(name_of, vhost.queues_of(routing_key, exchange, headers) or ()))
    problem = ""
    if found is not None and found.is_internal:
        queues, problem = (), "the exchange is internal, and rejects publishes"
    elif hops[0].remark == "missing":
        problem = "the exchange does not exist"
    elif not queues:
        problem = _REMARKS[hops[0].remark] if len(hops) == 1 else "no exchange on the route leads to a queue"
    response = pb.TraceRouteResponse(
        hops=[_hop_to_proto(machine, caller, hop) for hop in shown],
        queues=[name for name in sorted(queues) if vhost.may(user, SeeInListing("queue", name))],
        problem=problem,
        partial=not is_complete or len(shown) < len(hops),
    )
    response.summary = _summarise_route(response)
    return response


def _summarise_route(route: pb.TraceRouteResponse) -> str:
    reached = f"it would reach {len(route.queues):,} queue{'s' * (len(route.queues) != 1)}"
    rest = "; parts of the route are left out, for lack of permission or of space" if route.partial else ""
    return (f"unroutable: {route.problem}" if route.problem else reached) + rest


def _visible_hops(vhost: VhostReads, user: str, hops: Iterable[Hop]) -> Iterator[Hop]:
    """Omit the hops that the user may not see, and everything downstream of them."""
    depth_max = 0
    for hop in hops:
        if hop.depth > depth_max:
            continue
        if hop.is_queue:
            is_visible = vhost.may(user, SeeInListing("queue", hop.name))
        else:
            is_visible = hop.name in DEFAULT_EXCHANGES or vhost.may(user, SeeInListing("exchange", hop.name))
        depth_max = hop.depth + is_visible
        if is_visible:
            yield hop


def _hop_to_proto(machine: StateMachine, caller: Caller, hop: Hop) -> pb.RouteHop:
    if hop.remark == "full":
        remark = f"is full, and {_OVERFLOWS[machine.queue_options(caller.queue_key(hop.name)).overflow]}"
    else:
        remark = _REMARKS[hop.remark]
    via = _VIAS[hop.via].format(hop.key)
    return pb.RouteHop(depth=hop.depth, name=hop.name, is_queue=hop.is_queue, via=via, remark=remark)
