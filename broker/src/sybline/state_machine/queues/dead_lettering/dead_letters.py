"""Dead-lettering: to the queue's own dead-letter queue or through an exchange (D-2 to D-5, D-8 to D-11).

A dead letter moves at once, or is parked: it waits in its source queue until it has a route and the target has room. A
queue may drop unroutable dead letters instead. These functions mutate the state and cannot fail. The caller must first
take the messages out of the list that holds them, such as the ready or the leased list.
"""

from collections.abc import Collection

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.queues import removal
from sybline.state_machine.queues.dead_lettering import passing
from sybline.state_machine.queues.dead_lettering.deaths import EXPIRED
from sybline.state_machine.queues.dead_lettering.moving import (
    blocking_events,
    move_dead_letters,
    planning_cost,
    remaining_dead_letter_budget,
)
from sybline.state_machine.queues.dead_lettering.wait_lists import ROUTES, TICK, Causes
from sybline.state_machine.queues.leases import deleted_messages
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.state import State


def dead_letter_or_drop(state: State, queue: Queue, span: MessageRange, reason: str) -> None:
    """Dead-letter messages without counting a failed attempt, or drop them if the queue has no target (N-8, F-4)."""
    if state.version >= versions.REJECT_RECORDS_TIME:
        span.last_failed_ms = state.now_ms
    if reason == EXPIRED and span.holder:
        deleted_messages.remember(state, queue, (span,))
    if queue.has_dead_letter_target:
        dead_letter(state, queue, span, reason)
    else:
        removal.remove(state, queue, span, reason)


def dead_letter(state: State, queue: Queue, span: MessageRange, reason: str) -> None:
    """Move messages to the queue's dead-letter target. Those that cannot move yet wait in the queue, in order."""
    is_first = not queue.parked.has_main_fifo_messages
    moved = (
        move_dead_letters(state, queue, span, reason, min(span.count, remaining_dead_letter_budget(state, queue)))
        if is_first
        else 0
    )
    if moved == span.count:
        return
    span.drop_first(moved)
    removal.park(state, queue, span, reason)
    if is_first and state.version >= versions.DEAD_LETTER_LANES:
        _drain_parked_fifo(state, queue, remaining_dead_letter_budget(state, queue))
    if is_first or (state.version < versions.WAIT_LISTS and queue.number not in state.unparking):
        register_dead_letter_waits(state, queue)


# --- parked messages ---
def on_space_freed(state: State, queue: Queue) -> None:
    """Move pending dead letters into a dead-letter queue that has room again (D-4)."""
    source = queue.source
    if source is not None and source.parked.messages:
        unpark(state, source, limits.MOVES_PER_COMMAND_MAX)
        register_dead_letter_waits(state, source)


def register_dead_letter_waits(state: State, queue: Queue) -> None:
    """Register the events that can unblock a queue's parked dead letters, so that a Tick command then retries them."""
    if state.version < versions.WAIT_LISTS:
        if needs_polling(state, queue):
            state.unparking[queue.number] = queue
        return
    causes: Causes = ()
    if (first := queue.parked.first()) is not None:
        causes = (remaining_dead_letter_budget(state, queue) and blocking_events(state, queue, first)) or (TICK,)
        if ROUTES in causes:
            state.moved_dead_letters += planning_cost(state, queue, first.span.key)
            causes += () if passing.find_route_fifo(state, queue, first.span.key) is None else (TICK,)
    elif queue.found_keys:
        queue.mark_dirty()
        queue.found_keys = {}
    was_stuck = state.waits.has_blocked_dead_letters(queue.number)
    state.waits.set_awaited_events(queue.number, causes + passing.events_awaited_by_route_fifos(state, queue))
    if was_stuck and not state.waits.has_blocked_dead_letters(queue.number):
        state.waits.wake(queue.number)  # It can drop its oldest messages again.


def schedule_parked_retry(state: State, queue: Queue) -> None:
    """Schedule a retry of all parked messages of a queue whose options have changed."""
    queue.parked.wake(ROUTES)
    register_dead_letter_waits(state, queue)


def needs_polling(state: State, queue: Queue) -> bool:
    """Return whether Tick commands must poll a queue's parked dead letters. Used only before state version 4."""
    return queue.parked.messages > 0 and (queue.options.routes_dead_letters or can_unpark(state, queue))


def can_unpark(state: State, queue: Queue) -> bool:
    """Return whether the next pending dead letter could move now. Those set aside in per-route FIFOs are ignored."""
    return (first := queue.parked.first()) is not None and not blocking_events(state, queue, first)


def unpark(state: State, queue: Queue, budget: int) -> int:
    """Move pending dead letters to their targets or, if blocked, to per-route FIFOs.

    Return how much of `budget`, a number of message moves, was used.
    """
    state.overflowed.pop(queue, None)
    budget = (
        budget
        if state.version < versions.SHARED_MOVE_BUDGET
        else min(budget, remaining_dead_letter_budget(state, queue))
    )
    used = 0
    if queue.parked.lanes is not None:
        for cause in queue.parked.lanes.awaited_events():
            if cause in state.waits.woken:  # The queue's turn is still to come, or it may be deleted before that.
                queue.parked.wake(cause)
        # Many lanes must not keep the line waiting.
        used = passing.retry_due_route_fifos(
            state, queue, (budget + 1) // 2 if queue.parked.has_main_fifo_messages else budget
        )
    return used + _drain_parked_fifo(state, queue, budget - used)


def _drain_parked_fifo(state: State, queue: Queue, budget: int) -> int:
    left = budget
    while left > 0 and (first := queue.parked.first()) is not None:
        moved = move_dead_letters(state, queue, first.span, first.reason, min(left, first.span.count), is_parked=True)
        if not (used := moved or passing.move_to_route_fifo_if_blocked(state, queue, first, left)):
            break
        left -= used
    return budget - left


def purge_parked_heads(state: State, queue: Queue, positions: Collection[int]) -> int:
    """Purge the waiting dead letters in `positions` that are at the head of their FIFO, and return how many.

    The dead letters behind them are then retried.
    """
    routes = dict.fromkeys(queue.parked.route_of(queue.moves.key_of(each)) for each in sorted(positions))
    routes.pop(None, None)
    routes[None] = None  # The line without a route comes last.
    removed = 0
    for route in routes:
        while (first := queue.parked.first(route)) is not None and queue.moves.message_id_of(
            first.span.key
        ) in positions:
            queue.take_parked(first.span.key, 1)
            first.span.count = 1
            removal.remove(state, queue, first.span, removal.PURGED)
            removed += 1
    if removed:
        retry_parked(state, queue)
    return removed


def retry_parked(state: State, queue: Queue) -> None:
    """Retry a queue's waiting dead letters, after one that may have blocked them was removed."""
    queue.parked.wake(ROUTES)
    unpark(state, queue, limits.MOVES_PER_COMMAND_MAX)
    register_dead_letter_waits(state, queue)


def dead_letter_overflow(state: State, published: int) -> None:
    """Dead-letter the messages that overflowed in this log entry, and those that then overflow a target (F-7)."""
    left = limits.MOVES_PER_COMMAND_MAX if published + 1 < limits.BATCH_MESSAGES_MAX else 0
    state.first_free_key += published + 1  # The gap keeps published and moved messages in separate runs.
    while state.overflowed:
        queue = next(iter(state.overflowed))
        left -= unpark(state, queue, left)
        register_dead_letter_waits(state, queue)
