"""Stores messages in a queue with their priority, group and TTL, at once or after a delay (F-1 to F-3, F-6, F-8).

These functions mutate the state and cannot fail. The caller must have checked that the queue accepts the messages.
"""

from array import array
from collections.abc import Sequence
from functools import partial
from itertools import groupby
from operator import itemgetter, mul
from typing import Final

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.metadata.sizes import OWN_SIZES, merge_size_runs
from sybline.state_machine.queues import removal, side_tables
from sybline.state_machine.queues.dead_lettering.deaths import DUE
from sybline.state_machine.queues.dead_lettering.wait_lists import TICK
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures import group_slots
from sybline.state_machine.queues.structures.key_table import Row
from sybline.state_machine.queues.structures.marks import MessageAttributes
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.state import State
from sybline.state_machine.streams import retention

RELEASED_PER_TICK_MAX: Final = 400  # Each message takes 20 to 60 us, and a tick cannot be interrupted.
_MARKED_COST: Final = 2  # A message with marks or a TTL counts as this many, and so does each queue.
_run = itemgetter(1, 3)  # The count and the size in a row of the schedule.


def store_messages(
    state: State,
    queue: Queue,
    span: MessageRange,
    own_sizes: "array[int] | None",
    marks: MessageAttributes,
    due_ms: int = 0,
    own_groups: Sequence[int] = (),
) -> None:
    """Append messages at the queue's tail. With `due_ms` (see `State.timer_ms`), delay them until that time.

    If groups are served round-robin, `own_groups` may give each message of the range its own group.
    """
    if queue.history is not None and not due_ms:
        retention.append_to_stream(state, queue, span, own_sizes, marks.header_bytes)
        return
    span.entered_s = state.entered_s
    options = queue.options
    # A queue without levels keeps the priority if the message may move on to a queue that has them.
    keeps_priority = marks.priority and (options.max_priority or options.routes_dead_letters or queue.dead_letter_of)
    priority = marks.priority if keeps_priority else 0
    routing_key = marks.routing_key if marks.routing_key != queue.name and options.keeps_routing_keys else None
    kept_ttl_ms = marks.ttl_ms if due_ms else 0
    if own_groups:
        counts, ttls_ms, priorities, routing_keys = ([each] * span.count for each in (1, 0, priority, routing_key))
        queue.ensure_attribute_tables().marks.extend(
            range(span.key, span.end), counts, ttls_ms, priorities, own_groups, routing_keys
        )
    elif kept_ttl_ms or priority or marks.group or routing_key is not None:
        queue.ensure_attribute_tables().marks.append(
            span.key, span.count, kept_ttl_ms, priority, marks.group, routing_key
        )
    if marks.header_bytes:
        queue.ensure_attribute_tables().header_sizes.append(span.key, span.count, marks.header_bytes)
        queue.shared.bytes += span.count * marks.header_bytes
    if due_ms:
        queue.ensure_attribute_tables().schedule.append(span.key, span.count, due_ms, span.size_bytes, span.entered_s)
        state.timers.schedules.arm(queue, due_ms)
    else:
        if own_groups:
            group_slots.append_to_groups(queue, span, own_groups)
        else:
            group_slots.append_ready(queue, span, marks)
        if marks.ttl_ms or options.message_ttl_ms:
            ttl_ms = min(marks.ttl_ms or options.message_ttl_ms, options.message_ttl_ms or marks.ttl_ms)
            expires_ms = state.timer_ms + max(ttl_ms, limits.TTL_MS_MIN)
            queue.ensure_attribute_tables().expiries.append(span.key, span.count, expires_ms)
            state.timers.expiries.arm(queue, expires_ms)
    queue.account_for_added(span.key, span.count, span.size_bytes, own_sizes)


def store_delayed_fast_path(state: State, queue: Queue, rows: Sequence[tuple[int, int, int, int]]) -> None:
    """Like `store_messages`, for (key, count, due time, size) rows of messages whose only option is a delay."""
    keys, counts, dues_ms, sizes = zip(*rows, strict=True)
    queue.ensure_attribute_tables().schedule.extend(keys, counts, dues_ms, sizes, (state.entered_s,) * len(rows))
    state.timers.schedules.arm(queue, min(dues_ms))
    queue.add_bytes(sum(map(mul, counts, sizes)))
    queue.last_key = keys[-1] + counts[-1] - 1


def enqueue_due_messages(state: State) -> None:
    """Move scheduled messages that are due to the tails of their queues, by (due time, position) (F-2).

    Queues are served round-robin. Before version 4, the queue whose message has waited longest comes first.
    """
    left, timers = RELEASED_PER_TICK_MAX, state.timers.schedules
    if state.version >= versions.QUEUES_TAKE_TURNS:
        timers.serve_round_robin(state.timer_ms, left, partial(_release_due_in_queue, state))
        return
    while left > 0 and (queue := timers.first_due(state.timer_ms)) is not None:
        left -= _release_due_in_queue(state, queue, left)


def _release_due_in_queue(state: State, queue: Queue, budget: int) -> int:
    tables = queue.ensure_attribute_tables()
    has_marks = queue.options.message_ttl_ms > 0 or side_tables.may_have_scheduled_rows(queue)
    cost = _MARKED_COST if has_marks else 1
    rows = tables.schedule.take_due(state.timer_ms, max(1, budget // cost))
    positions = [position for row in rows for position in range(row[0], row[0] + row[1])]
    if queue.history is not None or queue.delays_for:
        for row in rows:
            _store_due_range(state, queue, row[0], row)
        return _MARKED_COST + cost * len(positions)
    key = queue.next_key(state.first_free_key, len(positions))
    assert key is not None, "a tick moves far fewer messages than an entry has keys"
    _append_due_messages(state, queue, key, rows, has_marks=has_marks)
    queue.moves.extend(key, positions)
    state.waits.wake(queue.number)  # It may drop them to take a dead letter.
    return _MARKED_COST + cost * len(positions)


def release_early(state: State, queue: Queue, position: int) -> bool:
    """Move a message to the tail as if it were due, or return False if it is not scheduled (F-24)."""
    if queue.marked is None or (row := queue.marked.schedule.at(position)) is None:
        return False
    key = queue.next_key(state.first_free_key)
    assert key is not None, "a command names far fewer messages than an entry has keys"
    queue.marked.schedule.remove(position, position + 1)
    _store_due_range(state, queue, key, row)
    if not queue.delays_for:
        queue.moves.extend(key, [position])
    state.waits.wake(queue.number)
    return True


def _append_due_messages(state: State, queue: Queue, key: int, rows: list[Row], *, has_marks: bool) -> None:
    """Append delayed messages that are now due to the queue's tail, with consecutive sort keys from `key` on."""
    entered_s = state.entered_s
    for is_separate, same in groupby(rows, lambda row: has_marks or row[3] >= OWN_SIZES):
        if is_separate:
            for row in same:
                _store_due_range(state, queue, key, row)
                key += row[1]
            continue
        for messages, size_bytes, sizes in merge_size_runs(map(_run, same)):
            if sizes is not None:
                queue.own_sizes.add(key, sizes)
            queue.fresh.append(key, messages, size_bytes, entered_s)
            key += messages
    queue.last_key = key - 1


def _store_due_range(state: State, queue: Queue, key: int, row: Row) -> None:
    position, messages, _, size_bytes, _ = row
    if queue.delays_for:  # They keep their sort keys, and so their TTLs, until a tick routes them.
        removal.park(state, queue, MessageRange(position, messages, size_bytes, state.entered_s), DUE)
        state.waits.set_awaited_events(queue.number, (*state.waits.awaited_events(queue.number), TICK))
        return
    own_sizes = queue.own_sizes.sizes_of(position, messages) if size_bytes >= OWN_SIZES else None
    marks = queue.attributes_of(position)
    arrivals = side_tables.copy_rows(queue, position, position + messages, "due")
    queue.account_for_removed(position, messages, size_bytes)
    side_tables.on_remove(queue, position, position + messages)
    for arrive in arrivals:
        arrive(state, queue, key)
    store_messages(state, queue, MessageRange(key, messages, size_bytes, 0), own_sizes, marks)
