"""Sets blocked dead letters aside in lanes (per-route FIFOs) and retries them, to avoid head-of-line blocking (D-11).

Every check of a dead letter is charged to the log entry's limit on moved messages, which bounds this work. These
functions mutate the state while a command is applied, and cannot fail.
"""

from typing import Final

from sybline.state_machine import versions
from sybline.state_machine.queues.dead_lettering import moving
from sybline.state_machine.queues.dead_lettering.dead_letter_routes import route_fifo_key
from sybline.state_machine.queues.dead_lettering.wait_lists import ROUTES, ROUTING_KEYS, TICK, Causes
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.lanes import LaneRoute, SplitRoute
from sybline.state_machine.queues.structures.parking import ParkedRange
from sybline.state_machine.state import State

_LISTS_PER_MOVE: Final = 100  # Putting a queue on this many wait lists takes as long as one move.


def find_route_fifo(state: State, queue: Queue, key: int) -> LaneRoute | None:
    """Return the route whose FIFO should hold a blocked dead letter, or None if it must stay first in the main FIFO."""
    if state.version < versions.DEAD_LETTER_LANES or (route := route_fifo_key(state, queue, key)) is None:
        return None
    if (lanes := queue.parked.lanes) is None:
        return None if route == LaneRoute() else route  # All others would have the same route.
    return route if lanes.has_room(route) else None


def move_to_route_fifo_if_blocked(state: State, queue: Queue, first: ParkedRange, budget: int) -> int:
    """Move the oldest pending dead letters to their route's FIFO if they are blocked. Return the work budget used."""
    span = first.span
    route = find_route_fifo(state, queue, span.key) if moving.remaining_dead_letter_budget(state, queue) else None
    if route is None or ROUTES not in (causes := moving.blocking_events(state, queue, first)):
        return 0
    most = min(span.count, budget * moving.PLANNED_PER_MOVE)
    messages = next((at for at in range(1, most) if route_fifo_key(state, queue, span.key + at) != route), most)
    queue.parked.move_to_route_fifo(first, messages, route, tuple(each for each in causes if each != TICK))
    if TICK in causes and queue.parked.lanes is not None and not queue.parked.lanes.is_retrying_all:
        queue.parked.wake(ROUTES)
    return _charge_move_budget(
        state, 1 + (messages - 1) // moving.PLANNED_PER_MOVE + moving.planning_cost(state, queue, span.key)
    )


def retry_due_route_fifos(state: State, queue: Queue, budget: int) -> int:
    """Retry the per-route FIFOs of dead letters that may no longer be blocked. Return the work budget used."""
    used = 0
    while (
        used < budget
        and moving.remaining_dead_letter_budget(state, queue)
        and (lanes := queue.parked.lanes) is not None
    ):
        if (route := lanes.next_due()) is None or (first := queue.parked.first(route)) is None:
            break
        span, causes = first.span, moving.blocking_events(state, queue, first)
        if not causes:
            if not (
                moved := moving.move_dead_letters(
                    state, queue, span, first.reason, min(budget - used, span.count), is_parked=True
                )
            ):
                break  # This entry has no keys left.
            used += moved
            continue
        if isinstance(route, SplitRoute):
            lanes.mark_still_blocked(route, causes)
        elif ROUTING_KEYS in causes or (route.routing_key is None and queue.options.keeps_routing_keys):
            # Routes now depend on more than the lane was formed by, so the line sorts its messages again.
            queue.parked.add(ParkedRange(queue.parked.take(span.key, span.count), first.reason))
        else:
            lanes.mark_still_blocked(route, tuple(dict.fromkeys((ROUTES, *causes))))
        used += _charge_move_budget(state, 1 + moving.planning_cost(state, queue, span.key))
    return used


def events_awaited_by_route_fifos(state: State, queue: Queue) -> Causes:
    """Return the events that could unblock a queue's per-route FIFOs, plus TICK if a retry is already due."""
    if (lanes := queue.parked.lanes) is None:
        return ()
    causes = lanes.awaited_events()
    _charge_move_budget(state, len(causes) // _LISTS_PER_MOVE)
    return (*causes, TICK) if lanes.is_due else causes


def _charge_move_budget(state: State, moves: int) -> int:
    state.moved_dead_letters += moves
    return moves
