"""Where a dead letter goes: its routing key, and the queues that this leads to (D-8)."""

from collections.abc import Sequence
from itertools import islice

from sybline.state_machine.queues.key_table import END
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.state import State


def routing_key(state: State, queue: Queue, key: int) -> str | None:
    """Return the routing key with which a message goes to the dead-letter exchange, or None if only the log has it."""
    if queue.policy.dead_letter_routing_key or queue.policy.empty_dead_letter_routing_key:
        return queue.policy.dead_letter_routing_key
    own = queue.marks_of(key).routing_key
    if own is not None or state.version < 4 or key == END:  # END stands for a message that has yet to enter.
        return queue.name if own is None else own
    record = queue.moves.get(key) if len(queue.moves) else None
    if record is not None and record.facts is not None and record.facts.route is not None:
        return record.facts.route[1]
    if queue.moves.body_position(key) < queue.keys_kept_from:
        return queue.found_keys.get(key)
    return queue.name


def targets(state: State, queue: Queue, key: int) -> Sequence[Queue] | None:
    """Return the queues that would get a message as a dead letter now, or None if its routing key is unknown."""
    if queue.dead_letters is not None:
        return (queue.dead_letters,)
    if not queue.policy.routes_dead_letters:
        return ()
    exchange, name = queue.policy.dead_letter_exchange, routing_key(state, queue, key)
    if name is None:
        return None
    routed = state.route(exchange, name) or ()
    named = None if exchange else named_target(state, name, is_amqp=bool(queue.declaration))
    return routed if named is None else (*routed, named)


def named_target(state: State, name: str, *, is_amqp: bool) -> Queue | None:
    """Return the queue that a routing key of the default exchange reaches only by its name.

    An AMQP client means the queue of that name. Otherwise it stands in if no queue is bound to the key.
    """
    named = state.queues.get(name) if state.version >= 4 else None
    if named is None or name in named.keys or not (is_amqp or name not in state.routing.keys):
        return None
    return named


def unknown_keys(state: State, queue: Queue, most: int) -> list[tuple[int, int]]:
    """Return the order key and the body's position of the next parked messages whose routing keys the state lacks."""
    keys = islice((key for parked in queue.parked for key in range(parked.span.key, parked.span.end)), most)
    lacking = (key for key in keys if key in queue.found_keys or routing_key(state, queue, key) is None)
    return [(key, queue.moves.body_position(key)) for key in lacking]
