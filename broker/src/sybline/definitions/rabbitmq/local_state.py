"""Looks up, in this member's state machine, the existing objects that entries of a RabbitMQ export refer to."""

from sybline.api.admin.exchanges import describe_exchange
from sybline.api.admin.queues import queue_to_proto
from sybline.conventions.exchange_kinds import ROUTING_KEYS_ALIAS
from sybline.definitions.model import (
    CONSUMERS,
    Definitions,
    build_exchange_entry,
    build_queue_entry,
)
from sybline.definitions.rabbitmq.export import RabbitVhost
from sybline.state_machine.declared.binding_arguments import write_arguments
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.queues.routing.exchanges import Binding
from sybline.state_machine.reads.vhost import VhostReads


def read_referenced_objects(machine: StateMachine, vhost: int, part: RabbitVhost) -> Definitions:
    """Return the existing queues, exchanges and bindings that `part` of an export refers to.

    Existing policies are left out, because the import would then keep them instead of replacing them.
    """
    names, managers = machine.vhost(vhost), dict[tuple[str, str], str]()
    found = Definitions({}, {}, {}, {}, managers=managers)
    # Other bindings need only the name of their queue, and they are most of a large file.
    changes_queues = part.queues or any(each.source == ROUTING_KEYS_ALIAS for each in part.bindings)
    bound = (each.destination for each in part.bindings if each.destination_type == "queue")
    for name in (*(each.name for each in part.queues), *bound):
        key = names.queue_key(name)
        if (queue := machine.queue(key)) is None or (access := machine.access_list(key)) is None:
            continue
        if queue.options.exclusive:  # Only its connection may use it.
            managers["queues", name] = CONSUMERS
            continue
        found.queues[name] = build_queue_entry(queue_to_proto(queue, access, 0, lambda _: 0)) if changes_queues else {}
        if owner := machine.queue_owner(key):
            managers["queues", name] = owner.name
    _add_exchanges(found, names, part)
    return found


def _add_exchanges(found: Definitions, names: VhostReads, part: RabbitVhost) -> None:
    ends = (name for each in part.bindings for name in (each.source, each.destination))
    for name in filter(names.exchange, (*(each.name for each in part.exchanges), *ends)):
        found.exchanges[name] = build_exchange_entry(describe_exchange(names, name))
    for each in part.bindings:
        binding = Binding(each.source, each.routing_key, each.destination, each.destination_type == "exchange")
        if write_arguments(each.arguments) in names.binding_arguments(binding):
            defined = {
                "routing_key": each.routing_key,
                each.destination_type: each.destination,
                "arguments": each.arguments,
            }
            found.exchanges[each.source]["bindings"].append(defined)
