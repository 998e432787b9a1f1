"""Failed attempts and requeues: the attempt limit, delays and backoff (N-3, O-3, F-4, F-5).

These functions mutate the state and cannot fail. The caller must first take the messages out of the list that holds
them, such as the leased list.
"""

from functools import partial
from typing import Final

from msgspec import structs

from sybline.state_machine import versions
from sybline.state_machine.commands import Caller
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.queues import orphans, side_tables
from sybline.state_machine.queues.dead_lettering.dead_letters import dead_letter, dead_letter_or_drop
from sybline.state_machine.queues.dead_lettering.deaths import DELIVERY_LIMIT, EXPIRED
from sybline.state_machine.queues.dead_lettering.failures import give_up
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.ranges import ATTEMPTS_MAX, MessageRange
from sybline.state_machine.queues.structures.states import DELAYED, READY
from sybline.state_machine.state import State

DELAYS_PER_TICK_MAX: Final = 300  # From state version 3 on. Each takes up to 100 us.
_JITTERED_PARTS_MAX: Final = 100  # The messages of a larger range share their delays, to bound the work of a nack.
_GOLDEN: Final = 0x9E3779B97F4A7C15  # Multiplying by this spreads neighbouring keys evenly.
_DOUBLINGS_MAX: Final = 64  # With any factor above 1, this many steps exceed every maximum.


def delivery_limit(state: State, queue: Queue) -> int | None:
    """Return after how many failed attempts a message leaves the queue (N-3, N-4), or None if there is no limit.

    Dead-letter queues have no limit (D-3). Without a dead-letter queue, messages at the limit are dropped. From state
    version 2 on, a limit of 0 on such a queue means unlimited, because protobuf also encodes an omitted field as 0.
    """
    limit = queue.config.retry_limit
    if limit < 0 or (
        limit == 0 and not queue.config.dead_letter and state.version >= versions.ZERO_ATTEMPTS_IS_UNLIMITED
    ):
        return None
    return max(1, limit)


def handle_failed_attempt(
    state: State,
    queue: Queue,
    span: MessageRange,
    *,
    nacker: Caller | None = None,
    batch_max: int = 0,
    delay_ms: int = 0,
) -> None:
    """Count a failed attempt for messages whose lease ended, and requeue, dead-letter or drop them (N-3).

    The caller has set `holder` and `avoid_until_ms` of the range.

    Args:
        state: The replicated state.
        queue: The queue of the messages.
        span: The messages.
        nacker: The consumer, if it sent a nack. Without a dead-letter target, only a nack ends the attempts; an
            expired lease or a lost consumer requeues the messages.
        batch_max: The largest batch in which they are redelivered, or 0 for any.
        delay_ms: The delay before requeued messages are ready, or 0 for the queue's backoff.
    """
    if state.gaps.replayed_term and nacker is None:  # After a gap in the log, a consumer may never have had them.
        requeue(state, queue, span, batch_max=batch_max)
        return
    queue.counters.returned += span.count
    span.clear_lease(batch_max)
    if nacker is not None and queue.suspects is not None:  # Their worker has survived them (N-11).
        queue.suspects.forget(span.key, span.end)
    span.failures = min(span.failures + 1, ATTEMPTS_MAX)
    span.last_failed_ms = state.now_ms
    span.first_failed_ms = span.first_failed_ms or state.now_ms
    limit = delivery_limit(state, queue)
    if limit is None or span.failures < limit:
        requeue_with_backoff(state, queue, span, delay_ms)
    elif nacker is not None:
        give_up(state, queue, span, DELIVERY_LIMIT, nacker)
    elif queue.has_dead_letter_target:
        orphans.note_orphan(state, queue, span.key)  # Only a single message fails in that way.
        dead_letter(state, queue, span, DELIVERY_LIMIT)
    else:
        queue.counters.over_limit += span.count
        requeue_with_backoff(state, queue, span)


def requeue_with_backoff(state: State, queue: Queue, span: MessageRange, delay_ms: int = 0) -> None:
    """Requeue messages that have failed, after the given delay or else after the queue's backoff (F-5)."""
    options = queue.options
    if delay_ms or not options.retry_delay_ms:
        requeue_after(state, queue, span, delay_ms)
        return
    step = -(-span.count // _JITTERED_PARTS_MAX) if options.retry_jitter_percent else span.count
    for key in range(span.key, span.end, step):
        part = _subrange(span, key, min(key + step, span.end))
        requeue_after(state, queue, part, backoff_ms(options, span.failures, key))


def backoff_ms(options: QueueFeatures, failures: int, key: int) -> int:
    """Return the backoff after this many failed attempts.

    The jitter is derived from the message's sort key, so all members compute the same delay.
    """
    delay_ms: int = options.retry_delay_ms * options.retry_factor ** min(max(0, failures - 1), _DOUBLINGS_MAX)
    share = (key + (failures << 40)) * _GOLDEN % (1 << 64)
    return min(delay_ms + (delay_ms * options.retry_jitter_percent * share >> 64) // 100, options.retry_delay_max_ms)


def requeue_after(state: State, queue: Queue, span: MessageRange, delay_ms: int = 0) -> None:
    """Requeue messages at their original place, at once or after a delay (O-3), unless they have expired (F-4)."""
    key = span.key
    for overdue in () if queue.marked is None else queue.marked.expired_while_leased_between(span.key, span.end):
        if key < overdue.key:
            _requeue_range(state, queue, _subrange(span, key, overdue.key), delay_ms)
        key = overdue.end
        dead_letter_or_drop(state, queue, _subrange(span, overdue.key, key), EXPIRED)
    if key < span.end:
        _requeue_range(state, queue, span if key == span.key else _subrange(span, key, span.end), delay_ms)


def _subrange(span: MessageRange, key: int, end: int) -> MessageRange:
    return structs.replace(span, key=key, count=end - key)


def _requeue_range(state: State, queue: Queue, span: MessageRange, delay_ms: int) -> None:
    if not delay_ms:
        queue.level_of(span.key).returned.add(span)
        side_tables.on_move(queue, (span,), READY)
        state.waits.wake(queue.number)  # It may drop them to take a dead letter.
        return
    span.deadline_ms = state.timer_ms + delay_ms
    queue.delayed.add(span)
    side_tables.on_move(queue, (span,), DELAYED)
    state.timers.delays.arm(queue, span.deadline_ms)


def end_delays(state: State, budget: int) -> int:
    """Make up to `budget` delayed ranges ready, and return how many.

    Queues are served round-robin, or before version 4 by due time.
    """
    used, budget = 0, budget if state.version < versions.SEPARATE_TICK_BUDGETS else min(budget, DELAYS_PER_TICK_MAX)
    if state.version >= versions.QUEUES_TAKE_TURNS:
        return state.timers.delays.serve_round_robin(state.timer_ms, budget, partial(_end_delays, state))
    while used < budget and (queue := state.timers.delays.first_due(state.timer_ms)) is not None:
        used += _end_delays(state, queue, 1)
    return used


def _end_delays(state: State, queue: Queue, budget: int) -> int:
    for used in range(budget):
        span = queue.delayed.earliest()
        if span is None or span.deadline_ms > state.timer_ms:
            return used
        end_delay(state, queue, span)
    return budget


def end_delay(state: State, queue: Queue, span: MessageRange) -> None:
    """Make messages of the list `delayed` ready."""
    queue.delayed.remove(span)
    span.deadline_ms = 0
    _requeue_range(state, queue, span, 0)


def requeue(state: State, queue: Queue, span: MessageRange, *, batch_max: int = 0) -> None:
    """Requeue messages without counting a failed attempt."""
    span.clear_lease(batch_max)
    queue.counters.returned += span.count
    requeue_after(state, queue, span)
