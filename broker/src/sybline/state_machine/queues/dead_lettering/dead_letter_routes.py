"""Dead-letter routing: finds a dead letter's routing key and target queues (D-8)."""

from collections.abc import Sequence
from itertools import islice
from typing import Final

from sybline.state_machine import versions
from sybline.state_machine.declared.queue_definition import QueueType
from sybline.state_machine.metadata.header_values import has_cc_keys, without_cc_routing
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.key_table import END
from sybline.state_machine.queues.structures.lanes import LaneRoute
from sybline.state_machine.state import State
from sybline.state_machine.streams.retention import counts_all_headers
from sybline.state_machine.vhosts.vhost import Vhost

_UNREAD: Final = LaneRoute()


def _routing_data_from_log(queue: Queue, key: int) -> tuple[str | None, bytes | None]:
    """Return a waiting dead letter's (routing key, headers) as read from the log. Each is None if unknown."""
    return queue.found_keys.get(key) or (queue.parked.route_of(key) or _UNREAD)[:2]


def is_routed_by_cc(queue: Queue, key: int) -> bool:
    """Return whether a dead letter is also routed by the keys in its CC and BCC headers.

    Those keys stop applying once dead-lettering has replaced the message's routing key (R-13).
    """
    if not (has_cc_keys(_routing_data_from_log(queue, key)[1] or b"") and queue.options.keeps_routing_keys):
        return False
    record = queue.moves.get(key)
    return (
        record is None
        or record.dead_letter_info is None
        or record.dead_letter_info.route is None
        or record.dead_letter_info.has_copies
    )


def dead_letter_routing_key(state: State, queue: Queue, key: int) -> str | None:
    """Return a message's dead-letter routing key, or None if it must first be read from the log."""
    if queue.options.dead_letter_routing_key or queue.options.empty_dead_letter_routing_key:
        return queue.options.dead_letter_routing_key
    own = queue.attributes_of(key).routing_key
    # END stands for a message that has yet to enter.
    if own is not None or state.version < versions.ORIGINAL_ROUTING_KEYS or key == END:
        return queue.name if own is None else own
    record = queue.moves.get(key) if len(queue.moves) else None
    if record is not None and record.dead_letter_info is not None and record.dead_letter_info.route is not None:
        return (
            _routing_data_from_log(queue, key)[0]
            if record.dead_letter_info.has_copies
            else record.dead_letter_info.route[1]
        )
    if queue.moves.body_position(key) < queue.keys_kept_from:
        return _routing_data_from_log(queue, key)[0]
    return queue.name


def destination(state: State, queue: Queue, key: int) -> tuple[str, str, bytes] | None:
    """Return a dead letter's (exchange, routing key, headers), or None if they must first be read from the log."""
    exchange, name = queue.options.dead_letter_exchange, dead_letter_routing_key(state, queue, key)
    if name is None:
        return None
    _, headers = _routing_data_from_log(queue, key)
    if headers and is_routed_by_cc(queue, key):
        return exchange, name, headers
    if not state.vhosts[queue.vhost].exchanges.reads_headers(exchange, name):
        return exchange, name, b""
    return None if headers is None else (exchange, name, without_cc_routing(headers))


def route_fifo_key(state: State, queue: Queue, key: int) -> LaneRoute | None:
    """Return the key of a dead letter's lane (its per-route FIFO), or None if that needs data from the log."""
    if not queue.options.routes_dead_letters:
        return LaneRoute()
    if (found := destination(state, queue, key)) is None:
        return None
    exchange, name, headers = found
    needs_headers = headers or state.vhosts[queue.vhost].exchanges.reads_headers(exchange, name)
    return LaneRoute(name if queue.options.keeps_routing_keys else None, headers if needs_headers else None)


def routing_cost(state: State, queue: Queue, key: int) -> int:
    """Return the cost of routing a dead letter."""
    found = destination(state, queue, key) or (queue.options.dead_letter_exchange, "", b"")
    return state.vhosts[queue.vhost].routing_cost(*found)


def target_queues(state: State, queue: Queue, key: int) -> Sequence[Queue] | None:
    """Return the queues that a dead letter would be routed to now, or None if that needs data from the log."""
    if owed := queue.parked.owed_to(key):
        return [state.numbers[each] for each in owed if each in state.numbers]
    if queue.dead_letters is not None:
        return (queue.dead_letters,)
    if not queue.options.routes_dead_letters:
        return ()
    if (found := destination(state, queue, key)) is None:
        return None
    vhost, (exchange, name, _) = state.vhosts[queue.vhost], found
    routed = vhost.route(*found) or ()
    named = (
        None
        if exchange or state.version < versions.DEAD_LETTERS_BY_NAME
        else target_by_queue_name(vhost, name, queue.declared.type)
    )
    return routed if named is None else (*routed, named)


def target_by_queue_name(vhost: Vhost, name: str, source: QueueType) -> Queue | None:
    """Return the queue called `name` if dead letters reach it by name, without a binding (state version 4 and later).

    This applies if the routing key `name` has no bindings, or if the source queue's type sets `dead_letters_by_name`.
    """
    named = vhost.queues.get(name)
    if named is None or named.delays_for:
        return None
    if name in named.keys or not (source.dead_letters_by_name or name not in vhost.routing.keys):
        return None
    return named


def header_size(queue: Queue, key: int) -> int:
    """Return the size of a dead letter's headers, or 0 if it was neither stored nor read from the log."""
    return queue.attributes_of(key).header_bytes or len(_routing_data_from_log(queue, key)[1] or b"")


def awaits_header_size(queue: Queue, key: int, targets: Sequence[Queue]) -> bool:
    """Return whether a dead letter's headers must first be read from the log, because a target stream counts them.

    One in a lane does not wait: only the main FIFO is read, and returning there would let later ones overtake it.
    """
    return (
        any(map(counts_all_headers, targets))
        and key not in queue.found_keys
        and queue.parked.route_of(key) is None
        and not header_size(queue, key)
    )


def parked_without_routing_data(state: State, queue: Queue, most: int) -> list[tuple[int, int]]:
    """Return the sort key and body position of the next pending dead letters that need data from the log."""
    keys = [*islice((key for each in queue.parked.main_fifo() for key in range(each.span.key, each.span.end)), most)]
    # If the first one goes to a stream, reading the others is cheaper than routing each of them.
    if keys and not awaits_header_size(queue, keys[0], target_queues(state, queue, keys[0]) or ()):
        keys = [key for key in keys if key in queue.found_keys or destination(state, queue, key) is None]
    return [(key, queue.moves.body_position(key)) for key in keys]
