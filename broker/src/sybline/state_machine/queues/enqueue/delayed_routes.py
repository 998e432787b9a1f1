"""What unique keys need to know of a route through a delayed exchange, whose jobs wait in two places (R-14)."""

from collections.abc import Mapping
from typing import NamedTuple

from msgspec import msgpack

from sybline.state_machine.metadata.header_values import digest_of_key
from sybline.state_machine.metadata.unique_rules import UniqueRule
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.routing.destinations import Destinations
from sybline.state_machine.vhosts.vhost import Vhost


class DelayedRoute(NamedTuple):
    """One destination of a publish that passes a delayed exchange, with or without a delay."""

    scope: bytes  # Routes share a holding queue, and must not share its keys.
    has_unique_targets: bool
    # Where the job may wait besides: the targets for a message with a delay, and the holding queues for one without.
    other_queues: tuple[Queue, ...]

    def extend(self, rule: UniqueRule) -> UniqueRule:
        """Return the rule of a message on this route."""
        route_digest = digest_of_key(self.scope + rule.digest)
        return rule._replace(route_digest=route_digest, has_unique_targets=self.has_unique_targets)


def find_delayed_routes(
    vhost: Vhost, destinations: Destinations, routes: Mapping[int, tuple[Queue, ...]]
) -> dict[int, DelayedRoute]:
    """Return the routes that have a holding queue, by key number."""
    found: dict[int, DelayedRoute] = {}
    if not vhost.exchanges.delayed:
        return found
    for number, queues in routes.items():
        _, routing_key, headers = destination = destinations.of(number)
        if holding := [*filter(None, map(vhost.holding_queue, vhost.exchanges.route_delayed(*destination)[1]))]:
            targets, entered = vhost.route(*destination) or (), set(queues)
            # The headers of one job's messages differ, so the queues to which they lead stand for them.
            names = sorted(each.name for each in targets) if headers else []
            found[number] = DelayedRoute(
                digest_of_key(msgpack.encode((routing_key, names))),
                bool(targets) and all(each.options.unique_until for each in targets),
                tuple(each for each in (*holding, *targets) if each not in entered and each.history is None),
            )
    return found
