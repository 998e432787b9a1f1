"""Failed attempts, dead-lettering and redrive (N-3, D-2 to D-5, D-7).

A failed message is requeued, moved to the dead-letter queue, parked until there is room, or dropped. All functions
except `decide_redrive` are parts of an effect and cannot fail. Their callers have already removed the ranges from their
lists.
"""

import hashlib
from itertools import groupby
from typing import Final

from sybline import limits
from sybline.state_machine.access import authorise
from sybline.state_machine.actions import Action
from sybline.state_machine.commands import Redrive
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.queues import peeking
from sybline.state_machine.queues.moves import DeadLetterInfo
from sybline.state_machine.queues.parking import Parked
from sybline.state_machine.queues.queue import Queue, count
from sybline.state_machine.queues.ranges import ATTEMPTS_MAX, MessageRange
from sybline.state_machine.replies import AnyReply, Moved, Reason, Rejected
from sybline.state_machine.state import Loss, State

DELIVERY_LIMIT: Final = "delivery_limit"
DISCARDED: Final = "discarded"
PURGED: Final = "purged"


def delivery_limit(state: State, queue: Queue) -> int | None:
    """Return after how many failed attempts a message leaves the queue (N-3, N-4), or None if there is no limit.

    Dead-letter queues have no limit (D-3). Without a dead-letter queue, messages at the limit are dropped. From
    version 2 on, that needs an explicit limit, because 0 is also how the wire format encodes an omitted field.
    """
    limit = queue.config.retry_limit
    if limit < 0 or (limit == 0 and not queue.config.dead_letter and state.version >= 2):
        return None
    return max(1, limit)


def fail(
    state: State, queue: Queue, span: MessageRange, *, by_client: bool, batch_max: int = 0, delay_ms: int = 0
) -> None:
    """Count a failed attempt for messages whose lease ended, and requeue, dead-letter or drop them (N-3).

    The caller has set `holder` and `avoid_until_ms` of the range.

    Args:
        state: The replicated state.
        queue: The queue of the messages.
        span: The messages.
        by_client: The client sent a nack. Without a dead-letter queue, only a nack drops messages at the limit; an
            expired lease or a lost consumer requeues them.
        batch_max: The largest batch in which they are redelivered, or 0 for any.
        delay_ms: The delay before requeued messages are ready.
    """
    queue.counters.returned += span.count
    span.deadline_ms, span.since_ms = 0, batch_max
    span.delivery_count = min(span.delivery_count + 1, ATTEMPTS_MAX)
    span.last_failed_ms = state.now_ms
    span.first_failed_ms = span.first_failed_ms or state.now_ms
    limit = delivery_limit(state, queue)
    if limit is None or span.delivery_count < limit:
        requeue_after(state, queue, span, delay_ms)
    elif queue.dead_letters is not None:
        dead_letter(state, queue, span, DELIVERY_LIMIT)
    elif by_client:
        remove(state, queue, span, DELIVERY_LIMIT)
    else:
        queue.counters.over_limit += span.count
        queue.returned.add(span)


def requeue_after(state: State, queue: Queue, span: MessageRange, delay_ms: int = 0) -> None:
    """Requeue messages at their original place, at once or after a delay (O-3)."""
    if delay_ms:
        state.delays.delay(queue, span, state.now_ms + delay_ms)
    else:
        queue.returned.add(span)


def remove(state: State, queue: Queue, span: MessageRange, reason: str) -> None:
    """Remove messages without an ack."""
    count_removed(state, queue, reason, span.count)
    queue.leave(span.key, span.count, span.size_bytes)


def count_removed(state: State, queue: Queue, reason: str, messages: int) -> None:
    """Count messages that are removed without an ack, by reason (G-3)."""
    count(queue.counters.removed, reason, messages)
    state.losses.add(Loss(queue.name, reason), messages)


def dead_letter(state: State, queue: Queue, span: MessageRange, reason: str) -> None:
    """Move messages to the queue's dead-letter queue, or park them behind those that wait for room."""
    moved = 0
    if not queue.parked.messages:
        moved = _move_to_dead_letters(state, queue, span, reason, min(span.count, _moves_left(state, queue)))
    if moved == span.count:
        return
    span.drop(moved)
    queue.parked.add(Parked(span, reason))
    if queue.number not in state.unparking and has_due(queue):
        state.unparking[queue.number] = queue  # This entry has used its budget, so a tick moves the rest.


def _moves_left(state: State, queue: Queue) -> int:
    """Return how many messages this log entry may still move to the dead-letter queue.

    The messages that it has moved there have the first keys of the entry, so the last key tells their number.
    """
    target = queue.dead_letters
    assert target is not None
    moved = max(0, target.last_key + 1 - state.index * limits.BATCH_MESSAGES_MAX)
    return max(0, limits.MOVES_PER_COMMAND_MAX - moved)


def room_made(state: State, queue: Queue) -> None:
    """Move parked messages into a dead-letter queue that has room again (D-4)."""
    owner = queue.owner
    if owner is not None and owner.parked.messages:
        unpark(state, owner, limits.MOVES_PER_COMMAND_MAX)
        if has_due(owner):
            state.unparking[owner.number] = owner


def has_due(owner: Queue) -> bool:
    """Return whether a parked message could move."""
    if not owner.parked.messages:
        return False
    assert owner.dead_letters is not None
    span = owner.parked.first().span
    return owner.dead_letters.has_room(owner.body_bytes(span.key, 1, span.size_bytes))


def unpark(state: State, owner: Queue, budget: int) -> int:
    """Move up to `budget` parked messages while there is room; return how many."""
    left = budget
    while left and owner.parked.messages:
        first = owner.parked.first()
        moved = _move_to_dead_letters(state, owner, first.span, first.reason, min(left, first.span.count))
        if not moved:
            break
        owner.parked.take(moved)
        left -= moved
    return budget - left


def _move_to_dead_letters(state: State, queue: Queue, span: MessageRange, reason: str, messages: int) -> int:
    target = queue.dead_letters
    assert target is not None
    facts = DeadLetterInfo(queue.name, reason, span.delivery_count, span.first_failed_ms, span.last_failed_ms)
    moved = transfer(state, queue, target, span, messages=messages, facts=facts)
    if moved:
        count(queue.counters.dead_lettered, reason, moved)
        state.losses.add(Loss(queue.name, reason, target.name), moved)
    return moved


def transfer(
    state: State, source: Queue, target: Queue, span: MessageRange, *, messages: int, facts: DeadLetterInfo | None
) -> int:
    """Move up to `messages` from the front of a range to the target's tail, and return how many left the source.

    It stops when the target is full. The messages are removed from the source's counts and records, but not from its
    lists. A message that is already in the target is not duplicated (P-6).
    """
    left = 0
    for key in range(span.key, span.key + messages):
        size_bytes = source.body_bytes(key, 1, span.size_bytes)
        if not _move_in(state, target, source.moves.position(key), size_bytes, facts):
            break
        left += 1
    source.leave(span.key, left, span.size_bytes)
    return left


def _move_in(state: State, target: Queue, position: int, size_bytes: int, facts: DeadLetterInfo | None) -> bool:
    if target.holds_position(position):
        target.counters.merged += 1
        return True
    key = target.next_key(state.index)
    if key is None or not target.has_room(size_bytes):
        return False
    target.enter(key, 1, size_bytes, state.now_ms)
    target.moves.add(key, position, facts)
    target.counters.moved_in += 1
    return True


# --- redrive ---
def decide_redrive(state: State, meta: Meta, command: Redrive) -> Decision:
    """Decide a redrive of dead letters, oldest first, to their source queue or to a named queue."""
    queues = (command.queue, command.target) if command.target else (command.queue,)
    rejected = authorise(state, command.caller, Action.REDRIVE_QUEUE, queues)
    if rejected is not None:
        return rejected
    before = moved_before(state, command)
    if isinstance(before, Rejected):
        return before
    source = state.queues.get(command.queue)
    if source is None:
        return Rejected(Reason.QUEUE_NOT_FOUND, command.queue)
    if not source.dead_letter_of:
        return Rejected(Reason.NOT_DEAD_LETTER, source.name)
    if command.target and command.target not in state.queues:
        return Rejected(Reason.QUEUE_NOT_FOUND, command.target)
    amount = min(command.amount - before.count, limits.MOVES_PER_COMMAND_MAX)
    if amount <= 0 or not source.ready or command.target == source.name:
        return before
    if not command.positions:
        first = _target_name(source, _first_ready(source).key, command.target)
        if first not in state.queues:
            return Rejected(Reason.QUEUE_NOT_FOUND, first)

    def change() -> AnyReply:
        if command.positions:
            moved = _redrive_some(state, source, command, amount)
        else:
            moved = _redrive(state, source, command.target, amount)
        room_made(state, source)
        total = before.count + moved
        if command.idempotency_key and moved:
            user, key = command.caller.user, command.idempotency_key
            state.idempotency.store(user, key, _digest(command), total, state.now_ms)
        return Moved(total)

    return change


def moved_before(state: State, command: Redrive) -> Moved | Rejected:
    """Return what earlier commands with the idempotency key of this one have moved."""
    if not command.idempotency_key:
        return Moved(0)
    found = state.idempotency.find(command.caller.user, command.idempotency_key, _digest(command), state.now_ms)
    return found if isinstance(found, Rejected) else Moved(found or 0)


def _digest(command: Redrive) -> bytes:
    """Return a digest of what all commands with one idempotency key must have in common."""
    return hashlib.sha256(f"redrive {command.queue} {command.target}".encode()).digest()


def _redrive_some(state: State, source: Queue, command: Redrive, amount: int) -> int:
    """Move up to `amount` of the named dead letters, as far as their targets are there and have room."""
    moved = 0
    for span in peeking.ready_at(source, command.positions):
        if moved == amount:
            break
        target = state.queues.get(_target_name(source, span.key, command.target))
        if target is None or target is source:
            continue
        if transfer(state, source, target, span, messages=1, facts=None):
            peeking.take(source, span)
            source.counters.redriven += 1
            moved += 1
    return moved


def _first_ready(source: Queue) -> MessageRange:
    """Return the oldest ready messages that share a history."""
    span = source.returned.first()
    if span is not None:
        return span
    run = source.fresh.first()
    assert run is not None
    return MessageRange(*run)


def _target_name(source: Queue, key: int, target: str) -> str:
    """Return the name of the queue that a dead letter moves to: `target`, or the queue that it came from."""
    if target:
        return target
    origin = source.moves.get(key)
    if origin is None or origin.facts is None:
        return source.dead_letter_of  # the message was published to the dead-letter queue
    return origin.facts.queue


def _redrive(state: State, source: Queue, target: str, amount: int) -> int:
    moved = 0
    while moved < amount and source.ready:
        first = _first_ready(source)
        name, asked = _next_move(source, first, target, amount - moved)
        queue = state.queues.get(name)
        if queue is None:
            break
        gone = transfer(state, source, queue, first, messages=asked, facts=None)
        _drop_ready(source, first, gone)
        source.counters.redriven += gone
        moved += gone
        if gone < asked:
            break  # The target is full.
    return moved


def _next_move(source: Queue, first: MessageRange, target: str, messages_max: int) -> tuple[str, int]:
    """Return the queue that the first messages of a range move to, and how many of them move there together."""
    keys = range(first.key, first.key + min(first.count, messages_max))
    name, alike = next(groupby(_target_name(source, key, target) for key in keys))
    return name, sum(1 for _ in alike)


def _drop_ready(source: Queue, first: MessageRange, messages: int) -> None:
    """Remove the first ready messages from their list, after they have left the queue."""
    if not messages:
        return
    if source.returned.messages:
        first.count = messages
        source.returned.remove(first)
    else:
        source.fresh.drop(*((1, 0) if messages == first.count else (0, messages)))
