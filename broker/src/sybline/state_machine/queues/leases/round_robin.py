"""Selects the messages to lease from a queue whose groups are served round-robin (F-17)."""

from collections.abc import Iterator
from itertools import islice
from typing import Final

from sybline.state_machine.queues.leases.response_capacity import (
    ResponseCapacity,
    add_range_to_plan,
    add_ready_ranges_to_plan,
)
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.key_table import END
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.queues.structures.turns import GroupRoundRobin

_SKIPPED_GROUPS_MAX: Final = 100  # In one lease command, of the groups that a lowered limit has left without a slot.


def take_round_robin(queue: Queue, capacity: ResponseCapacity, consumer: bytes, now_ms: int) -> Iterator[MessageRange]:
    """Take messages by priority: requeued ones first, and then round-robin across groups (F-17)."""
    turns, skips_left = queue.turns, _SKIPPED_GROUPS_MAX
    assert turns is not None
    for priority, (fresh, returned) in zip(queue.priorities[::-1], queue.levels[::-1], strict=True):
        if returned.messages:
            requeued: list[tuple[MessageRange, int]] = []
            add_ready_ranges_to_plan(requeued, queue, returned, capacity, consumer, now_ms)
            for span, messages in requeued:
                span.count = messages
                returned.remove(span)
                yield span
        # The next message of a group that has had its turn may have a higher priority than this level.
        while not capacity.is_full and ((top := turns.top_priority()) >= priority or fresh.messages):
            ungrouped = turns.ungrouped.get(priority, 0) if fresh.messages and top <= priority else END
            if top < priority or (ungrouped < END and ungrouped < next(iter(turns.lines[top]))[0]):
                span = next(fresh.iterate())
                if _trim_to_capacity(queue, span, span.count if top < priority else 1, capacity):
                    fresh.remove(span.key, span.count)
                    turns.rotate_ungrouped_to_back(priority)
                    yield span
            elif (taken := _take_from_next_groups(queue, turns, top, ungrouped, capacity)) is not None:
                yield taken
            elif not (skips_left := skips_left - 1):
                return


def _take_from_next_groups(
    queue: Queue, turns: GroupRoundRobin, priority: int, before: int, capacity: ResponseCapacity
) -> MessageRange | None:
    """Take one contiguous range of messages from the next groups in round-robin order, or return None.

    Groups whose place in that order is after `before` are not served.
    """
    tables, line, limit = queue.ensure_attribute_tables(), turns.lines[priority], turns.limit or 1
    rows = iter(line)
    numbers = [next(rows)[2]]
    group = tables.groups[numbers[0]]
    if group.slots >= limit:  # The sweep after a lowered limit has not reached it yet.
        turns.remove(group)
        return None
    key = group.key_at(group.slots)
    span = tables.blocked.range_or_gap_at(key, key + capacity.messages)[1]
    assert span is not None
    if line.messages == 1 and before == END and span.count > 1:  # A lone group has all turns.
        messages = min(span.count, limit - group.slots, group.count_consecutive())
    else:
        # With priorities, a turn may uncover a message that must go before the rest of this line.
        for ticket, _, number in islice(rows, 0 if queue.max_priority else span.count - 1):
            group, key = tables.groups[number], key + 1
            if ticket > before or group.slots >= limit or group.key_at(group.slots) != key:
                break
            numbers.append(number)
        messages = len(numbers)
    if not _trim_to_capacity(queue, span, messages, capacity):
        return None
    queue.unblock_and_rotate_groups(numbers[: span.count], span)
    return span


def _trim_to_capacity(queue: Queue, span: MessageRange, messages: int, capacity: ResponseCapacity) -> bool:
    """Shorten `span` to at most `messages` that fit into the response, and return whether any fit."""
    fitting: list[tuple[MessageRange, int]] = []
    span.count = messages
    add_range_to_plan(fitting, queue, span, capacity)
    span.count = fitting[0][1] if fitting else 0
    return span.count > 0
