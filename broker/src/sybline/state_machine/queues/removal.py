"""How messages leave a queue without an ack: they are dropped, or parked until they can be dead-lettered (G-3, D-4).

These functions are parts of an effect and cannot fail. Their callers have already taken the ranges out of their lists.
"""

from collections.abc import Sequence
from typing import Final

from sybline.state_machine.queues.parking import Parked
from sybline.state_machine.queues.queue import Queue, count
from sybline.state_machine.queues.ranges import MessageRange
from sybline.state_machine.state import Loss, State

PURGED: Final = "purged"
CYCLE: Final = "cycle"
UNROUTABLE: Final = "unroutable"


def remove(state: State, queue: Queue, span: MessageRange, reason: str) -> None:
    """Drop messages."""
    count_removed(state, queue, reason, span.count)
    queue.leave(span.key, span.count, span.size_bytes)


def count_removed(state: State, queue: Queue, reason: str, messages: int) -> None:
    """Count messages that are dropped, by reason (G-3)."""
    count(queue.counters.removed, reason, messages)
    state.losses.add(Loss(queue.name, reason), messages)


def park(state: State, queue: Queue, span: MessageRange, reason: str) -> None:
    """Keep dead letters in their queue, behind those that wait already. Their groups proceed without them (F-8)."""
    queue.parked.add(Parked(span, reason))
    queue.leave_groups(span.key, span.count)
    if queue.policy.routes_dead_letters:  # No single queue tells it when a binding or room appears.
        state.unparking[queue.number] = queue


def dead_letter_key(queue: Queue, key: int) -> str:
    """Return the routing key with which a message goes to the dead-letter exchange (D-8)."""
    if queue.policy.dead_letter_routing_key:
        return queue.policy.dead_letter_routing_key
    own = queue.marks_of(key).routing_key
    return queue.name if own is None else own


def dead_letter_targets(state: State, queue: Queue, key: int) -> Sequence[Queue]:
    """Return the queues that would get a message as a dead letter now (D-8)."""
    if queue.dead_letters is not None:
        return (queue.dead_letters,)
    if not queue.policy.routes_dead_letters:
        return ()
    return state.route(queue.policy.dead_letter_exchange, dead_letter_key(queue, key)) or ()
