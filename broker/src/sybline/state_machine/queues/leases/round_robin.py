"""Selects the messages to lease from a queue whose groups are served round-robin (F-17)."""

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Final

from sybline.state_machine.queues.leases.isolation import PASSED_MAX
from sybline.state_machine.queues.leases.response_capacity import (
    ResponseCapacity,
    add_range_to_plan,
    add_ready_ranges_to_plan,
)
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures import group_slots
from sybline.state_machine.queues.structures.groups import MessageGroup
from sybline.state_machine.queues.structures.key_table import END
from sybline.state_machine.queues.structures.ranges import MessageRange, RangeSet
from sybline.state_machine.queues.structures.turns import GroupRoundRobin

_SKIPPED_GROUPS_MAX: Final = 100  # In one lease command, of the groups that a lowered limit has left without a slot.


def take_round_robin(queue: Queue, capacity: ResponseCapacity, consumer: bytes, now_ms: int) -> Iterator[MessageRange]:
    """Take messages by priority: requeued ones first, and then round-robin across groups (F-17)."""
    turns, skips_left = queue.turns, _SKIPPED_GROUPS_MAX
    assert turns is not None
    for priority, (fresh, returned) in zip(queue.priorities[::-1], queue.levels[::-1], strict=True):
        if returned.messages:
            requeued: list[tuple[MessageRange, int]] = []
            spans = returned if turns.sweep is None else _check_requeued(queue, returned, capacity.messages)
            add_ready_ranges_to_plan(requeued, queue, spans, capacity, consumer, now_ms)
            for span, messages in requeued:
                span.count = messages
                returned.remove(span)
                yield span
        # The next message of a group that has had its turn may have a higher priority than this level.
        while not capacity.is_full and ((top := turns.top_priority()) >= priority or fresh.messages):
            if capacity.suspects is not None and top >= priority and _is_suspect_next(queue, turns, top):
                yield from _take_past_suspects(queue, turns, priority, capacity, now_ms)
                break
            ungrouped = turns.ungrouped.get(priority, 0) if fresh.messages and top <= priority else END
            if top < priority or (ungrouped < END and ungrouped < next(iter(turns.lines[top]))[0]):
                span = next(fresh.iterate())
                if _trim_to_capacity(queue, span, span.count if top < priority else 1, capacity):
                    fresh.remove(span.key, span.count)
                    turns.rotate_ungrouped_to_back(priority)
                    yield span
            elif (taken := _take_from_next_groups(queue, turns, top, ungrouped, capacity, now_ms)) is not None:
                yield taken
            elif not (skips_left := skips_left - 1):
                return


def _check_requeued(queue: Queue, returned: RangeSet, messages: int) -> Iterable[MessageRange]:
    """Return those of the first requeued messages that need no turn. A new rate holds before its sweep gets to them."""
    if queue.group_limits is None:
        return returned
    heads = []
    for span in returned:
        if messages <= 0:
            break
        heads.append((span.key, span.key + min(span.count, messages)))
        messages -= span.count
    for key, end in heads:
        group_slots.return_slots(queue, key, end)
    return [span for key, end in heads for span in group_slots.requeued_between(queue, key, end)]


def _take_from_next_groups(
    queue: Queue, turns: GroupRoundRobin, priority: int, before: int, capacity: ResponseCapacity, now_ms: int
) -> MessageRange | None:
    """Take one contiguous range of messages from the next groups in round-robin order, or return None.

    Groups whose place in that order is after `before` are not served.
    """
    tables, line, limit = queue.ensure_attribute_tables(), turns.lines[priority], turns.limit or 1
    own = queue.group_limits

    def count_allowed(number: int, group: MessageGroup) -> int:
        return limit - group.slots if own is None else own.count_allowed(number, group, now_ms)

    rows = iter(line)
    numbers = [next(rows)[2]]
    group = tables.groups[numbers[0]]
    if (allowed := count_allowed(numbers[0], group)) <= 0:  # The sweep after a lowered limit has not reached it yet.
        turns.remove(group)
        return None
    if queue.max_priority:
        group = group_slots.next_in_group(queue, numbers[0], group)
    key = group.key_at(group.slots)
    span = tables.blocked.range_or_gap_at(key, key + capacity.messages)[1]
    assert span is not None
    if line.messages == 1 and before == END and span.count > 1:  # A lone group has all turns.
        messages = min(span.count, allowed, group.count_consecutive())
    else:
        # With priorities, a turn may uncover a message that must go before the rest of this line.
        for ticket, _, number in islice(rows, 0 if queue.max_priority else span.count - 1):
            group, key = tables.groups[number], key + 1
            if ticket > before or group.key_at(group.slots) != key or count_allowed(number, group) <= 0:
                break
            numbers.append(number)
        messages = len(numbers)
    if not _trim_to_capacity(queue, span, messages, capacity):
        return None
    del numbers[span.count :]
    if own is not None:
        for number in numbers:
            own.spend_tokens(number, span.count // len(numbers), now_ms, tables.groups)
    group_slots.unblock_and_rotate_groups(queue, numbers, span)
    return span


def _is_suspect_next(queue: Queue, turns: GroupRoundRobin, priority: int) -> bool:
    """Return whether the next turn is that of a suspect, which a rate or a pause has sent back to its group."""
    number = next(iter(turns.lines[priority]))[2]
    part = group_slots.next_in_group(queue, number, queue.ensure_attribute_tables().groups[number])
    return queue.suspects is not None and queue.suspects.limit_of(part.key_at(part.slots)) is not None


def _take_past_suspects(
    queue: Queue, turns: GroupRoundRobin, priority: int, capacity: ResponseCapacity, now_ms: int
) -> Iterator[MessageRange]:
    """Serve the turns down to a priority one by one, without the suspects that the consumer may pass (N-11)."""
    assert capacity.suspects is not None
    while not capacity.is_full:
        candidates = _list_candidates(queue, turns, priority, now_ms)
        number, span = next((each for each in candidates if not capacity.suspects.try_passing(each[1])), (0, None))
        if span is None or not _trim_to_capacity(queue, span, 1, capacity):
            return
        if number:
            if queue.group_limits is not None:
                queue.group_limits.spend_tokens(number, 1, now_ms, queue.ensure_attribute_tables().groups)
            group_slots.unblock_and_rotate_groups(queue, [number], span, may_overtake=True)
        else:
            queue.level(priority).fresh.remove(span.key, 1)
            turns.rotate_ungrouped_to_back(priority)
        yield span


def _list_candidates(
    queue: Queue, turns: GroupRoundRobin, priority: int, now_ms: int
) -> Iterator[tuple[int, MessageRange]]:
    """Yield the ranges that could take a turn, in order, each with its group or 0. The ungrouped one is the last."""
    fresh = queue.level(priority).fresh
    for level in sorted((each for each in turns.lines if each >= priority), reverse=True):
        for ticket, _, number in islice(turns.lines[level], PASSED_MAX):
            if level == priority and fresh.messages and turns.ungrouped.get(priority, 0) < ticket:
                break
            yield from ((number, span) for span in _list_startable(queue, turns, number, now_ms))
    if fresh.messages:
        yield 0, next(fresh.iterate())


def _list_startable(queue: Queue, turns: GroupRoundRobin, number: int, now_ms: int) -> Iterator[MessageRange]:
    """Yield a group's blocked ranges that begin within its free slots. So a group with one slot keeps its order."""
    tables, own = queue.ensure_attribute_tables(), queue.group_limits
    group = tables.groups[number]
    if own is not None and own.count_allowed(number, group, now_ms) <= 0:
        return
    free = ((turns.limit or 1) if own is None else own.slots_of(number)) - group.slots
    part, at = group_slots.next_in_group(queue, number, group), 0
    while at < min(free, part.blocked):
        span = tables.blocked.range_or_gap_at(part.key_at(part.slots + at), END)[1]
        assert span is not None
        at = part.count_blocked_before(span.end)
        yield span


def _trim_to_capacity(queue: Queue, span: MessageRange, messages: int, capacity: ResponseCapacity) -> bool:
    """Shorten `span` to at most `messages` that fit into the response, and return whether any fit."""
    fitting: list[tuple[MessageRange, int]] = []
    span.count = messages
    if span.max_redelivery_batch:  # It has returned its slot.
        capacity.limit_messages(span.max_redelivery_batch - capacity.taken)
    if not capacity.is_full:
        add_range_to_plan(fitting, queue, span, capacity)
    span.count = fitting[0][1] if fitting else 0
    return span.count > 0
