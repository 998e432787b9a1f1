"""Resolves each routing key of a publish to its exchange, key and routing-relevant headers (R-11 to R-13)."""

from collections.abc import Collection
from typing import NamedTuple

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.commands import Enqueue, EnqueueFrame, EnqueueMigrated
from sybline.state_machine.metadata.header_values import has_cc_keys
from sybline.state_machine.metadata.headers import HeaderRows
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.vhosts.vhost import Vhost


class Destinations(NamedTuple):
    """The exchange, routing key and routing-relevant headers for each key of a validated publish."""

    command: Enqueue
    headers: dict[int, bytes]  # By key number, where the route depends on them.
    mixed: Collection[int] = ()  # The key numbers whose messages differ in such headers, and so have no single route.
    held: Collection[int] = ()  # The key numbers whose messages wait in a delayed exchange.

    def of(self, number: int) -> tuple[str, str, bytes]:
        """Return (exchange, routing key, headers) for an index into the publish's routing keys."""
        stored = self.headers.get(number, b"")
        if stored and type(self.command) is EnqueueMigrated:  # CC has made its copies at the source (P-10).
            stored = b""
        return *self.command.destination(number), stored

    def queues_of(self, vhost: Vhost, number: int) -> tuple[Queue, ...]:
        """Return the existing queues that the messages of a key number enter."""
        if number not in self.held:
            return vhost.route(*self.of(number)) or ()
        queues, exchanges = vhost.exchanges.route_delayed(*self.of(number))
        return *queues, *filter(None, map(vhost.holding_queue, exchanges))


def may_route_by_headers(vhost: Vhost, sets: Collection[bytes]) -> bool:
    """Cheaply return whether routing could depend on any of the encoded message headers in `sets`."""
    for stored in sets:  # noqa: SIM110 - every publish would pay for a generator
        if vhost.exchanges.header_readers or has_cc_keys(stored):
            return True
    return False


def find_destinations(vhost: Vhost, command: Enqueue, version: int) -> Destinations:
    """Return a publish's destinations, with their headers where routing depends on them.

    If a route depends on headers, the proposer repeats its routing key in `routing_keys` for each distinct set of
    headers, so that every item has a single route. It does the same for delayed and other messages.
    """
    if not isinstance(command, EnqueueFrame):
        return Destinations(command, {})
    found = _find_routing_headers(vhost, command)
    if vhost.exchanges.delayed and command.delivery_options and version >= versions.ROUTING_WHEN_DUE:
        return _find_held_keys(vhost, command, found)
    return found


def _find_held_keys(vhost: Vhost, command: EnqueueFrame, found: Destinations) -> Destinations:
    are_delayed: dict[int, set[bool]] = {}
    for run, options in zip(command.runs, command.delivery_options, strict=True):
        are_delayed.setdefault(run.key_number, set()).add(bool(options.delay_ms or options.deliver_at_ms))
    held, mixed, steps = set[int](), set(found.mixed), 0
    for number, kinds in are_delayed.items():
        if True not in kinds or number in mixed:
            continue
        if steps > limits.FRAME_ROUTE_STEPS_MAX:  # The later keys are rejected, with the advice to retry.
            break
        steps += vhost.routing_cost(*found.of(number))
        if vhost.exchanges.route_delayed(*found.of(number))[1]:
            (mixed if False in kinds else held).add(number)
    return found._replace(held=held, mixed=mixed)


def _find_routing_headers(vhost: Vhost, command: EnqueueFrame) -> Destinations:
    if not may_route_by_headers(vhost, command.headers.sets):
        return Destinations(command, {})
    rows, first, steps = HeaderRows(command.headers), 0, 0
    reads: dict[tuple[str, str], bool] = {}
    headers: dict[int, bytes] = {}
    mixed: set[int] = set()
    for run in command.runs:
        destination = command.destination(run.key_number)
        if destination not in reads:
            if steps > limits.FRAME_ROUTE_STEPS_MAX:  # Such keys are rejected, with the advice to retry.
                mixed.add(run.key_number)
                first += run.count
                continue
            steps += vhost.routing_cost(*destination)
            reads[destination] = vhost.exchanges.reads_headers(*destination)
        for _, stored in rows.header_runs(first, run.count):
            needed = stored if reads[destination] or has_cc_keys(stored) else b""
            if headers.setdefault(run.key_number, needed) != needed:
                mixed.add(run.key_number)
        first += run.count
    return Destinations(command, headers, mixed)
