"""Redrive: dead letters move back to their source queue, or to another one (D-7)."""

import hashlib
from itertools import groupby

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.commands import Redrive
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.permissions.access import authorise
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.queues import peeking, removal
from sybline.state_machine.queues.dead_lettering.dead_letters import on_space_freed
from sybline.state_machine.queues.dead_lettering.moving import move_to_target
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.replies import AnyReply, Moved, Reason, Rejected
from sybline.state_machine.state import State
from sybline.state_machine.vhosts import shares


def decide_redrive(state: State, meta: Meta, command: Redrive) -> Decision:
    """Handle Redrive, which moves dead letters, oldest first, to their source queue or to a named queue."""
    queues = (command.queue, command.target) if command.target else (command.queue,)
    rejected = authorise(state, command.caller, Action.REDRIVE_QUEUE, queues)
    if rejected is not None:
        return rejected
    before = count_already_moved(state, command)
    if isinstance(before, Rejected):
        return before
    named = state.vhost_of(command.caller).queues
    source = named.get(command.queue)
    if source is None:
        return Rejected(Reason.QUEUE_NOT_FOUND, command.queue)
    if not (source.dead_letter_of or (command.positions and has_exchange_routed_dead_letters(state, source))):
        # The first attempt has moved the last dead letter.
        is_retry = before.count and state.version >= versions.REDRIVE_BEHIND_EXCHANGES
        return before if is_retry else Rejected(Reason.NOT_DEAD_LETTER, source.name)
    if command.target and (rejected := _check_target(command.target, named.get(command.target))) is not None:
        return rejected
    amount = min(command.amount - before.count, limits.MOVES_PER_COMMAND_MAX)
    has_messages = source.ready or (source.turns is not None and source.blocked)
    if amount <= 0 or not has_messages or command.target == source.name:
        return before
    if not command.positions:
        first = _target_name(source, _first_ready(source).key, command.target)
        if first not in named:
            return Rejected(Reason.QUEUE_NOT_FOUND, first)

    def change() -> AnyReply:
        if command.positions:
            moved = _redrive_by_ids(state, source, command, amount)
        else:
            moved = _redrive(state, source, command.target, amount)
        on_space_freed(state, source)
        total = before.count + moved
        if command.idempotency_key and moved:
            user, key = state.accounts.dedup_namespace_of(command.caller), command.idempotency_key
            state.idempotency.store(user, key, _hash_source_and_target(command), total, state.now_ms)
        return Moved(total)

    return change


def _check_target(name: str, target: Queue | None) -> Rejected | None:
    if target is None:
        return Rejected(Reason.QUEUE_NOT_FOUND, name)
    return Rejected(Reason.HOLDING_QUEUE, name, (target.delays_for,)) if target.delays_for else None


def has_exchange_routed_dead_letters(state: State, queue: Queue) -> bool:
    """Return whether a regular queue holds dead letters routed to it by an exchange.

    They are interleaved with other messages, so a redrive must select them by message id.
    """
    return (
        state.version >= versions.REDRIVE_BEHIND_EXCHANGES and not queue.dead_letter_of and queue.moves.dead_letters > 0
    )


def count_already_moved(state: State, command: Redrive) -> Moved | Rejected:
    """Return how many messages earlier commands with the same idempotency key have moved."""
    if not command.idempotency_key:
        return Moved(0)
    scope = state.accounts.dedup_namespace_of(command.caller)
    found = state.idempotency.find(scope, command.idempotency_key, _hash_source_and_target(command), state.now_ms)
    if found is None:
        found = shares.IDEMPOTENCY_KEYS.check(state, command.caller)
    return found if isinstance(found, Rejected) else Moved(found or 0)


def _hash_source_and_target(command: Redrive) -> bytes:
    """Hash the source and target queue, which must be equal in all redrives with the same idempotency key."""
    return hashlib.sha256(f"redrive {command.queue} {command.target}".encode()).digest()


def _redrive_by_ids(state: State, source: Queue, command: Redrive, amount: int) -> int:
    """Redrive up to `amount` of the selected dead letters, provided their targets exist and have room."""
    moved = 0
    for span in peeking.pending_messages_at(source, command.positions):
        if moved == amount:
            break
        if not source.dead_letter_of and (
            (record := source.moves.get(span.key)) is None or record.dead_letter_info is None
        ):
            continue  # It is not a dead letter.
        target = state.vhosts[source.vhost].queues.get(_target_name(source, span.key, command.target))
        if target is None or target is source:
            continue
        moved += _move_until_target_full(state, source, target, span)
    return moved


def _first_ready(source: Queue) -> MessageRange:
    """Return the oldest range of ready messages."""
    return next(source.levels[0].in_order())


def _move_until_target_full(state: State, source: Queue, target: Queue, span: MessageRange) -> int:
    """Move ready messages from the front of a range until the target is full, and return how many."""
    moved = 0
    while moved < span.count and move_to_target(state, source, target, span.key + moved, span.size_bytes, None):
        moved += 1
    if moved:
        span.count = moved
        source.detach_range(span)
        removal.remove(state, source, span, removal.REDRIVEN)
    return moved


def _target_name(source: Queue, key: int, target: str) -> str:
    """Return the name of the queue that a dead letter moves to: `target`, or the queue that it came from."""
    if target:
        return target
    origin = source.moves.get(key)
    if origin is None or origin.dead_letter_info is None:
        return source.dead_letter_of  # the message was published to the dead-letter queue
    return origin.dead_letter_info.queue


def _redrive(state: State, source: Queue, target: str, amount: int) -> int:
    moved = 0
    while moved < amount and source.ready:
        first = _first_ready(source)
        name, asked = _next_redrive_target_and_count(source, first, target, amount - moved)
        queue = state.vhosts[source.vhost].queues.get(name)
        if queue is None:
            break
        first.count = asked
        gone = _move_until_target_full(state, source, queue, first)
        moved += gone
        if gone < asked:
            break  # The target is full.
    return moved


def _next_redrive_target_and_count(
    source: Queue, first: MessageRange, target: str, messages_max: int
) -> tuple[str, int]:
    """Return the redrive target of a range's first message, and how many consecutive messages share that target."""
    keys = range(first.key, first.key + min(first.count, messages_max))
    name, alike = next(groupby(_target_name(source, key, target) for key in keys))
    return name, sum(1 for _ in alike)
