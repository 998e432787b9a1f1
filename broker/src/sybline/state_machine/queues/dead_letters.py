"""Dead-lettering: to the queue's own dead-letter queue or through an exchange (D-2 to D-5, D-8 to D-10).

A dead letter moves at once, or is parked until it has a route and room. A queue's policy may drop those without a route
instead. These functions are parts of an effect and cannot fail. Their callers have already taken the ranges out of
their lists.
"""

from typing import Final

from sybline import limits
from sybline.state_machine.queues import overflow, removal
from sybline.state_machine.queues.deaths import DeadLetterInfo, add_death
from sybline.state_machine.queues.marks import UNMARKED, MessageMarks
from sybline.state_machine.queues.queue import Queue, count
from sybline.state_machine.queues.ranges import MessageRange
from sybline.state_machine.state import Loss, State

# A dead letter with a costly route counts as several moves, so that an entry routes no longer than a frame.
_STEPS_PER_MOVE: Final = limits.FRAME_ROUTE_STEPS_MAX // limits.MOVES_PER_COMMAND_MAX


def discard(state: State, queue: Queue, span: MessageRange, reason: str) -> None:
    """Dead-letter messages without counting a failed attempt, or drop them if the queue has no target (N-8, F-4)."""
    if state.version >= 2:
        span.last_failed_ms = state.now_ms
    if queue.has_dead_letter_target:
        dead_letter(state, queue, span, reason)
    else:
        removal.remove(state, queue, span, reason)


def dead_letter(state: State, queue: Queue, span: MessageRange, reason: str) -> None:
    """Move messages to the queue's dead-letter target, or park them behind those that wait for room."""
    moved = 0
    if not queue.parked.messages:
        moved = _move(state, queue, span, reason, min(span.count, _moves_left(state, queue)))
    if moved == span.count:
        return
    span.drop(moved)
    removal.park(state, queue, span, reason)
    if queue.number not in state.unparking and has_due(state, queue):
        state.unparking[queue.number] = queue  # This entry has used its budget, so a tick moves the rest.


def _moves_left(state: State, queue: Queue) -> int:
    """Return how many messages this log entry may still dead-letter.

    Those that it has moved to a dead-letter queue have the first free keys, so the last key tells their number.
    """
    target = queue.dead_letters
    moved = state.routed_dead_letters if target is None else max(0, target.last_key + 1 - state.first_free_key)
    return max(0, limits.MOVES_PER_COMMAND_MAX - moved)


# --- parked messages ---
def room_made(state: State, queue: Queue) -> None:
    """Move parked messages into a dead-letter queue that has room again (D-4)."""
    owner = queue.owner
    if owner is not None and owner.parked.messages:
        unpark(state, owner, limits.MOVES_PER_COMMAND_MAX)
        watch(state, owner)


def watch(state: State, queue: Queue) -> None:
    """Have ticks look after the parked messages of a queue if nothing else will move them."""
    if needs_ticks(state, queue):
        state.unparking[queue.number] = queue


def needs_ticks(state: State, queue: Queue) -> bool:
    """Return whether a parked message could move, or waits for an exchange, which does not report new room."""
    return queue.parked.messages > 0 and (queue.policy.routes_dead_letters or has_due(state, queue))


def has_due(state: State, queue: Queue) -> bool:
    """Return whether a parked message could move."""
    if not queue.parked.messages:
        return False
    first = queue.parked.first()
    span = first.span
    size_bytes = queue.body_bytes(span.key, 1, span.size_bytes)
    if queue.dead_letters is not None:
        return _takes_move(state, queue.dead_letters, size_bytes)
    return _open_targets(state, queue, span.key, size_bytes, _facts(queue, span, span.key, first.reason)) is not None


def unpark(state: State, queue: Queue, budget: int) -> int:
    """Move up to `budget` parked messages while there is room; return how many."""
    state.overflowed.pop(queue, None)
    left = budget
    while left > 0 and queue.parked.messages:
        first = queue.parked.first()
        moved = _move(state, queue, first.span, first.reason, min(left, first.span.count), is_parked=True)
        if not moved:
            break
        left -= moved
    return budget - left


def move_overflow(state: State, published: int) -> None:
    """Dead-letter what queues have dropped in an entry with this many messages, and what their targets drop (F-7)."""
    left = limits.MOVES_PER_COMMAND_MAX if published + 1 < limits.BATCH_MESSAGES_MAX else 0
    state.first_free_key += published + 1  # The gap keeps published and moved messages in separate runs.
    while state.overflowed:
        queue = next(iter(state.overflowed))
        left -= unpark(state, queue, left)
        watch(state, queue)


# --- moving ---
def _facts(queue: Queue, span: MessageRange, key: int, reason: str) -> DeadLetterInfo:
    record = queue.moves.get(key) if len(queue.moves) else None
    earlier = None if record is None else record.facts
    deaths = () if earlier is None else add_death(earlier, queue.name, reason, span.last_failed_ms)
    route = None if earlier is None else earlier.route
    if queue.policy.routes_dead_letters:
        route = queue.policy.dead_letter_exchange, removal.dead_letter_key(queue, key)
    failures = span.delivery_count, span.first_failed_ms, span.last_failed_ms
    return DeadLetterInfo(queue.name, reason, *failures, deaths, route)


def _move(
    state: State, queue: Queue, span: MessageRange, reason: str, messages: int, *, is_parked: bool = False
) -> int:
    """Dead-letter up to `messages` from the front of a range, and return how many have left the queue."""
    target = queue.dead_letters
    moved = 0
    if target is None:
        for key in range(span.key, span.key + messages):
            if not (_moves_left(state, queue) and _route(state, queue, span, key, reason, is_parked=is_parked)):
                break
            moved += 1
        return moved
    for key in range(span.key, span.key + messages):
        if not move_in(state, queue, target, key, span.size_bytes, _facts(queue, span, key, reason)):
            break
        moved += 1
    if moved:
        if is_parked:
            queue.parked.take(moved)
        queue.leave(span.key, moved, span.size_bytes)
        count(queue.counters.dead_lettered, reason, moved)
        state.losses.add(Loss(queue.name, reason, target.name), moved)
    return moved


def _route(state: State, queue: Queue, span: MessageRange, key: int, reason: str, *, is_parked: bool) -> bool:
    """Dead-letter one message to all queues of its route or to none, and return whether it has left the queue."""
    facts, size_bytes = _facts(queue, span, key, reason), queue.body_bytes(key, 1, span.size_bytes)
    targets = _open_targets(state, queue, key, size_bytes, facts)
    if targets is None or any(each.next_key(state.first_free_key) is None for each in targets):
        return False
    is_routed = bool(targets or removal.dead_letter_targets(state, queue, key))
    position = queue.moves.body_position(key)
    routing_key = removal.dead_letter_key(queue, key)
    marks = queue.marks_of(key)._replace(routing_key=routing_key)
    if is_parked:
        queue.parked.take(1)
    queue.leave(key, 1, span.size_bytes)  # It leaves first, because the queue may be its own target.
    steps = state.exchanges.route_steps(queue.policy.dead_letter_exchange, routing_key)
    state.routed_dead_letters += max(1, len(targets), steps // _STEPS_PER_MOVE)
    for target in targets:
        _enter(state, target, position, size_bytes, marks, facts)
    if targets:
        count(queue.counters.dead_lettered, reason, 1)
        state.losses.add(Loss(queue.name, reason, targets[0].name), 1)
    else:
        removal.count_removed(state, queue, removal.CYCLE if is_routed else removal.UNROUTABLE, 1)
    return True


def _open_targets(state: State, queue: Queue, key: int, size_bytes: int, facts: DeadLetterInfo) -> list[Queue] | None:
    """Return the queues of a dead letter's route that close no cycle, or None if it must wait for a route or room."""
    routed = removal.dead_letter_targets(state, queue, key)
    if not routed:
        return [] if queue.policy.drop_unroutable_dead_letters and queue.policy.routes_dead_letters else None
    targets = [each for each in routed if not facts.closes_cycle(each.name)]
    load = overflow.Load(1, size_bytes, size_bytes)
    return targets if all(each is queue or overflow.accepts(state, each, load) for each in targets) else None


def _takes_move(state: State, target: Queue, size_bytes: int) -> bool:
    """Return whether the only target of a message has room. It must not skip a message that has no other place."""
    if target.has_room(size_bytes):
        return True
    may_drop = target.policy.overflow == "drop_oldest"
    return may_drop and overflow.accepts(state, target, overflow.Load(1, size_bytes, size_bytes))


def move_in(
    state: State, source: Queue, target: Queue, key: int, size_bytes: int, facts: DeadLetterInfo | None
) -> bool:
    """Add a message of the source to the target's tail, or return False if it has no room. The source is unchanged.

    A message that is already in the target is not duplicated (P-6).
    """
    position = source.moves.body_position(key)
    if target.holds_position(position) and source.moves.position(key) == position:
        target.counters.merged += 1
        return True
    size_bytes = source.body_bytes(key, 1, size_bytes)
    if not _takes_move(state, target, size_bytes) or target.next_key(state.first_free_key) is None:
        return False
    _enter(state, target, position, size_bytes, source.marks_of(key), facts)
    return True


def _enter(
    state: State, target: Queue, position: int, size_bytes: int, marks: MessageMarks, facts: DeadLetterInfo | None
) -> None:
    if target.policy.overflow == "skip" and not target.has_room(size_bytes):
        count(target.counters.refused, overflow.SKIPPED, 1)
        return
    key = target.next_key(state.first_free_key)
    assert key is not None
    # The record comes first, because a full target may drop this very message, and then removes its record too.
    target.moves.add(key, position, facts, is_copy=target.holds_position(position))
    if marks is UNMARKED and target.is_plain:
        target.enter(key, 1, size_bytes, state.now_ms)
    else:
        overflow.store(state, target, MessageRange(key, 1, size_bytes, 0), None, marks)
    target.counters.moved_in += 1
