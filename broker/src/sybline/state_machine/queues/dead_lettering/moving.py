"""Routes dead letters and moves them to their target queues, unless those are full or missing (D-2, D-8 to D-10).

These functions mutate the state while a command is applied, and cannot fail.
"""

from collections.abc import Iterable
from functools import partial
from typing import Final

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.queues import orphans, removal, side_tables, uniqueness
from sybline.state_machine.queues.dead_lettering import dead_letter_routes
from sybline.state_machine.queues.dead_lettering.deaths import DUE, DeadLetterInfo, add_death
from sybline.state_machine.queues.dead_lettering.move_plans import MovePlan, plan_move, splits_routes
from sybline.state_machine.queues.dead_lettering.wait_lists import Causes
from sybline.state_machine.queues.enqueue import overflow
from sybline.state_machine.queues.queue import Queue, add_count
from sybline.state_machine.queues.structures.marks import UNMARKED, MessageAttributes
from sybline.state_machine.queues.structures.parking import ParkedRange
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.state import State
from sybline.state_machine.streams import retention

# A dead letter with a costly route counts as several moves, so that an entry routes no longer than a frame.
_STEPS_PER_MOVE: Final = limits.FRAME_ROUTE_STEPS_MAX // limits.MOVES_PER_COMMAND_MAX
_FULL_SCAN_WEIGHT: Final = 3  # A plan that may split a route does not stop at its first full queue.
PLANNED_PER_MOVE: Final = 10  # Looking at this many targets, routing steps or keys takes as long as one move.


def remaining_dead_letter_budget(state: State, queue: Queue) -> int:
    """Return how many more messages may be dead-lettered while the current log entry is applied.

    Before state version 4, the limit applies per dead-letter queue, and counts the messages that this log entry has
    appended to that queue.
    """
    target, moved = queue.dead_letters, state.moved_dead_letters
    if target is not None and state.version < versions.SHARED_MOVE_BUDGET:
        moved = max(0, target.last_key + 1 - state.first_free_key)
    return max(0, limits.MOVES_PER_COMMAND_MAX - moved)


def blocking_events(state: State, queue: Queue, first: ParkedRange) -> Causes:
    """Return the events that could unblock the pending dead letter `first`, or () if it can move now.

    An example is a target queue freeing space.
    """
    span = first.span
    size_bytes = queue.body_bytes(span.key, 1, span.size_bytes)
    if queue.dead_letters is not None and not queue.parked.owed_to(span.key):
        return (
            () if overflow.accepts_dead_letter(state, queue.dead_letters, size_bytes) else (queue.dead_letters.number,)
        )
    return plan_move(
        state, queue, span.key, size_bytes, _dead_letter_info(state, queue, span, span.key, first.reason)
    ).waits_for


def planning_cost(state: State, queue: Queue, key: int) -> int:
    """Return the cost of routing a dead letter that cannot move, in units of one message move."""
    steps = dead_letter_routes.routing_cost(state, queue, key)
    weight = _FULL_SCAN_WEIGHT if splits_routes(state) else 1
    return (steps + weight * len(dead_letter_routes.target_queues(state, queue, key) or ())) // PLANNED_PER_MOVE


def _dead_letter_info(state: State, queue: Queue, span: MessageRange, key: int, reason: str) -> DeadLetterInfo:
    record = queue.moves.get(key) if len(queue.moves) else None
    earlier = None if record is None else record.dead_letter_info
    deaths = () if earlier is None else add_death(earlier, queue.name, reason, span.last_failed_ms)
    route, has_copies = (None, False) if earlier is None else (earlier.route, earlier.has_copies)
    if queue.options.routes_dead_letters:
        routing_key = dead_letter_routes.dead_letter_routing_key(state, queue, key)
        # A split route moves without waiting for a key that only the log has. It then keeps the route that it came by.
        if routing_key is not None or not _keeps_unread_keys(state):
            route = queue.options.dead_letter_exchange, routing_key or ""
            has_copies = dead_letter_routes.is_routed_by_cc(queue, key)
    failures = span.failures, span.first_failed_ms, span.last_failed_ms
    copied_to = () if earlier is None else earlier.cc_routed_queues_including(queue.name)
    holder = late_holder(state, span)
    return DeadLetterInfo(queue.name, reason, *failures, deaths, route, has_copies, copied_to, holder)


def _keeps_unread_keys(state: State) -> bool:
    return state.version >= versions.SPLIT_ROUTES_KEEP_KEYS


def late_holder(state: State, span: MessageRange) -> bytes:
    """Return the consumer whose ack would still delete these dead letters, or b"" (L-6)."""
    return span.holder if state.version >= versions.LATE_ACKS_OF_DEAD_LETTERS and not span.avoid_until_ms else b""


def move_dead_letters(
    state: State, queue: Queue, span: MessageRange, reason: str, messages: int, *, is_parked: bool = False
) -> int:
    """Dead-letter up to `messages` from the front of a range, and return how many have left their place."""
    target = queue.dead_letters
    moved = 0
    if target is None or queue.parked.owed_to(span.key):
        for key in range(span.key, span.key + messages):
            if not (
                remaining_dead_letter_budget(state, queue)
                and _route_dead_letter(state, queue, span, key, reason, is_parked=is_parked)
            ):
                break
            moved += 1
        return moved
    for key in range(span.key, span.key + messages):
        if not move_to_target(
            state, queue, target, key, span.size_bytes, _dead_letter_info(state, queue, span, key, reason)
        ):
            break
        moved += 1
    if moved:
        if is_parked:
            queue.take_parked(span.key, moved)
        removal.remove(state, queue, MessageRange(span.key, moved, span.size_bytes, 0), reason, target.name)
        state.moved_dead_letters += moved if state.version >= versions.SHARED_MOVE_BUDGET else 0
    return moved


def _route_dead_letter(
    state: State, queue: Queue, span: MessageRange, key: int, reason: str, *, is_parked: bool
) -> bool:
    """Dead-letter one message, and return whether it has left the queue, or has entered the lane for full targets."""
    dead_letter_info, size_bytes = (
        _dead_letter_info(state, queue, span, key, reason),
        queue.body_bytes(key, 1, span.size_bytes),
    )
    plan = plan_move(state, queue, key, size_bytes, dead_letter_info)
    if plan.rest is not None and not is_parked:  # The caller parks it, and tries again.
        return False
    if plan.waits_for or any(each.next_key(state.first_free_key) is None for each in plan.takers):
        return False
    steps, (_, routing_key) = dead_letter_routes.routing_cost(state, queue, key), dead_letter_info.route or ("", "")
    position, failures = queue.moves.body_position(key), queue.moves.earlier_failures_of(key)
    # Its queue has changed its options since the route was split. The targets read its own key from the log (D-12).
    is_unread = dead_letter_info.route is None and _keeps_unread_keys(state)
    marks = queue.attributes_of(key)._replace(
        routing_key=None if is_unread or dead_letter_info.has_copies else routing_key
    )
    measured, arrivals = marks, side_tables.copy_rows(queue, key, key + 1, "dead_letter")
    if plan.rule is not None:
        arrivals.append(partial(uniqueness.admit_carried, plan.rule))
    if state.streams and any(map(retention.counts_all_headers, plan.takers)):
        measured = marks._replace(header_bytes=dead_letter_routes.header_size(queue, key))
    # It leaves first, because the queue may be its own target.
    _leave_place(state, queue, MessageRange(key, 1, span.size_bytes, 0), reason, plan, is_parked=is_parked)
    targets = len(plan.takers + plan.skippers + plan.duplicate_in) + len(plan.full)
    state.moved_dead_letters += max(1, targets, steps // _STEPS_PER_MOVE)
    for target in plan.takers:
        if (
            state.version < versions.SKIPPING_TARGETS_PARK
            and target.options.overflow == "skip"
            and not target.has_room(size_bytes)
        ):
            add_count(target.counters.refused, overflow.SKIPPED, 1)
        else:
            kept = measured if measured is marks or retention.counts_all_headers(target) else marks
            info = None if reason == DUE else dead_letter_info
            if info is None:
                _count_as_publish(state, target, position, kept)
            if is_unread and target.options.keeps_routing_keys:
                target.keys_kept_from = max(target.keys_kept_from, position + 1)
            append_moved_message(state, target, position, size_bytes, kept, info, arrivals, failures)
    plan.count_misses()
    return True


def _leave_place(
    state: State, queue: Queue, message: MessageRange, reason: str, plan: MovePlan, *, is_parked: bool
) -> None:
    if plan.rest is not None:
        queue.parked.change_lane(message.key, reason, plan.rest, plan.full)
        return
    if is_parked:
        queue.take_parked(message.key, 1)
    if plan.takers:
        removal.remove(state, queue, message, reason, plan.takers[0].name)
    else:
        removal.remove(state, queue, message, plan.drop_reason)


def _count_as_publish(state: State, target: Queue, position: int, marks: MessageAttributes) -> None:
    """Prepare a queue for a message from a delayed exchange, which is no dead letter there."""
    target.counters.published += 1
    target.counters.moved_in -= 1
    state.count_copies(target.vhost, 1)  # The holding queue has counted it.
    if marks.routing_key is None and target.options.keeps_routing_keys:  # Only the log has its CC keys.
        target.keys_kept_from = max(target.keys_kept_from, position + 1)


def move_to_target(
    state: State, source: Queue, target: Queue, key: int, size_bytes: int, dead_letter_info: DeadLetterInfo | None
) -> bool:
    """Copy a message to the tail of `target`, or return False if it has no room. The caller removes the original.

    A redriven message has no `dead_letter_info`, and never causes an overflow drop in the target (D-7). A message
    already in the target is not duplicated (P-6).
    """
    position = source.moves.body_position(key)
    if target.holds_position(position) and source.moves.message_id_of(key) == position:
        target.counters.merged += 1
        return True
    size_bytes, is_redrive = (
        source.body_bytes(key, 1, size_bytes),
        dead_letter_info is None and state.version >= versions.REDRIVE_NEVER_DROPS,
    )
    fits = target.has_room(size_bytes) if is_redrive else overflow.accepts_dead_letter(state, target, size_bytes)
    if not fits or target.next_key(state.first_free_key) is None:
        return False
    marks = source.attributes_of(key)
    arrivals = side_tables.copy_rows(source, key, key + 1, "redrive" if dead_letter_info is None else "dead_letter")
    failures = source.moves.earlier_failures_of(key)
    if is_redrive and state.version >= versions.REDRIVEN_FAILURES and (record := source.moves.get(key)):
        failures += record.dead_letter_info.failed_attempts if record.dead_letter_info else 0
    append_moved_message(state, target, position, size_bytes, marks, dead_letter_info, arrivals, failures)
    if is_redrive and target.options.keeps_routing_keys:  # Its dead-letter queue has not kept the key.
        target.keys_kept_from = max(target.keys_kept_from, position + 1)
    return True


def append_moved_message(
    state: State,
    target: Queue,
    position: int,
    size_bytes: int,
    marks: MessageAttributes,
    dead_letter_info: DeadLetterInfo | None,
    arrivals: Iterable[side_tables.Arrival] = (),
    earlier_failures: int = 0,
) -> None:
    """Append a message whose body is already in the log to a queue that has room for it. It is never a duplicate."""
    target.counters.moved_in += 1
    if target.history is not None:
        span = MessageRange(position, 1, size_bytes, 0)
        retention.append_to_stream(state, target, span, None, marks.header_bytes, dead_letter_info)
        return
    key = target.next_key(state.first_free_key)
    assert key is not None
    # The record comes first, because a full target may drop this very message, and then removes its record too.
    is_copy = target.holds_position(position)
    target.moves.add(key, position, dead_letter_info, is_copy=is_copy, earlier_failures=earlier_failures)
    if dead_letter_info is not None:
        orphans.note_arrival(state, dead_letter_info.queue, position, target, key)
    for arrive in arrivals:
        arrive(state, target, key)
    if marks is UNMARKED and target.is_plain:
        target.append_without_delivery_options(key, 1, size_bytes, state.entered_s)
    else:
        overflow.store_and_drop_excess(state, target, MessageRange(key, 1, size_bytes, 0), None, marks)
