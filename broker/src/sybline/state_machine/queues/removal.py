"""Removes messages from a queue and counts them by reason (G-3), or holds them for later dead-lettering (D-4).

These functions mutate the state and cannot fail. Before `remove` or `park`, the caller must take the messages out of
the list that holds them, such as the ready or the leased list.
"""

from typing import Final, Literal

from sybline.state_machine import versions
from sybline.state_machine.queues import recovered, side_tables
from sybline.state_machine.queues.dead_lettering.deaths import DUE
from sybline.state_machine.queues.leases import deleted_messages
from sybline.state_machine.queues.losses import Loss
from sybline.state_machine.queues.queue import Queue, add_count
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.queues.structures.states import PARKED
from sybline.state_machine.state import State

# The reasons besides those of `deaths.py`.
ACKED: Final = "acked"
REDRIVEN: Final = "redriven"
PURGED: Final = "purged"
REPLACED: Final = "replaced"
CANCELLED: Final = "cancelled"
LOST: Final = "lost"
CYCLE: Final = "cycle"
UNROUTABLE: Final = "unroutable"
QUEUE_DELETED: Final = "queue_deleted"
QUEUE_EXPIRED: Final = "queue_expired"


def remove(
    state: State, queue: Queue, which: MessageRange | Literal["unleased", "all"], reason: str, moved_to: str = ""
) -> None:
    """Remove messages from a queue. `moved_to` names the target of dead letters."""
    if state.gaps.replayed_term and not moved_to and reason not in (ACKED, REDRIVEN, DUE, LOST):
        recovered.keep_removed(state, queue, which)  # After a gap in the log, it may have hit other messages.
    if isinstance(which, str):
        if reason == PURGED:
            deleted_messages.remember(
                state, queue, deleted_messages.delivered_ranges(state, queue, with_leased=which == "all")
            )
        messages = queue.clear(keeps_leased=which == "unleased")
        side_tables.on_clear(queue)
    else:
        if reason in (PURGED, LOST, REPLACED, CANCELLED):
            deleted_messages.remember(state, queue, (which,))
        messages = which.count
        queue.account_for_removed(which.key, messages, which.size_bytes)
        if side_tables.read_slots(queue) != side_tables.NO_TABLES:
            # With turns, later messages pass the suspects and fill a worker's prefetch anyway.
            if (
                reason == ACKED
                and queue.suspects
                and queue.turns is None
                and state.version >= versions.GROWING_ALLOWANCE
            ):
                queue.suspects.note_ack(which)
            side_tables.on_remove(queue, which.key, which.key + messages)
    counters = queue.counters
    if reason == ACKED:
        counters.settled += messages
    elif reason in (REDRIVEN, DUE):
        counters.redriven += messages
    elif messages:
        add_count(counters.dead_lettered if moved_to else counters.removed, reason, messages)
        state.losses.add(Loss(queue.name, reason, moved_to, queue.vhost), messages)
    if state.waits.lists:
        state.waits.wake(queue.number)


def detach_in_any_state(state: State, queue: Queue, span: MessageRange) -> None:
    """Take messages out of whichever list holds them (ready, leased and so on).

    The caller must then retry the queue's pending dead letters, which these messages may have blocked.
    """
    if (leased := queue.leased.range_or_gap_at(span.key, span.end)[1]) is not None:
        queue.end_lease(leased)
    elif queue.parked.spans.at(span.key) is not None:
        queue.parked.split(span.key)
        queue.take_parked(span.key, span.count)
    else:
        queue.detach_range(span)


def park(state: State, queue: Queue, span: MessageRange, reason: str) -> None:
    """Hold dead letters in their source queue until a target accepts them.

    Later messages of the same ordering group can then be delivered (F-8).
    """
    queue.park(span, reason)
    side_tables.on_move(queue, (span,), PARKED)
    if state.version >= versions.WAIT_LISTS:
        state.waits.wake(queue.number)  # A queue that drops its oldest does not count them while they can move.
    elif queue.options.routes_dead_letters:  # No single queue tells it when a binding or room appears.
        state.unparking[queue.number] = queue
