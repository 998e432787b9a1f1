"""Decides which messages of a group are ready, and which are blocked (F-8, F-17, F-20).

A message that is ready, leased or delayed has one of its group's slots. Without turns, the first message of each group
has the only slot. With turns, groups are served round-robin, and their messages are leased directly from `blocked`.
"""

from collections.abc import Sequence

from sybline.state_machine.queues.structures.groups import Groups, MessageGroup
from sybline.state_machine.queues.structures.marks import MessageAttributes, MessageAttributeTables
from sybline.state_machine.queues.structures.messages import QueueMessages
from sybline.state_machine.queues.structures.ranges import MessageRange, range_or_gap_in
from sybline.state_machine.queues.structures.states import READY


def append_ready(queue: QueueMessages, span: MessageRange, marks: MessageAttributes) -> None:
    """Append messages to the ready list of their priority, or behind the earlier messages of their group."""
    priority = marks.priority and min(marks.priority, queue.max_priority)
    level = queue.level(priority) if priority else queue.levels[0]
    if not (marks.group and queue.orders_groups):
        level.fresh.append(span.key, span.count, span.size_bytes, span.entered_s)
        return
    tables = queue.ensure_attribute_tables()
    firsts = int(queue.turns is None and marks.group not in tables.groups)
    group = tables.groups.add_messages(marks.group, span.key, span.count)
    if firsts:
        group.slots = 1
        level.returned.add(MessageRange(span.key, 1, span.size_bytes, span.entered_s))
    if span.count > firsts:
        rest = MessageRange(span.key + firsts, span.count - firsts, span.size_bytes, span.entered_s)
        queue.block(tables, rest)
    if queue.turns is not None:
        update_group_schedule(queue, marks.group, group)


def append_to_groups(queue: QueueMessages, span: MessageRange, numbers: Sequence[int]) -> None:
    """Like `append_ready`, for a queue with `group_max_unacked`. `numbers` has each message's group id."""
    tables, turns, priority = queue.ensure_attribute_tables(), queue.turns, queue.priority_of(span.key)
    assert turns is not None
    queue.block(tables, span)
    own = queue.group_limits
    new: dict[int, MessageGroup] = {}  # While consumers keep up, most are new, and can join the line together.
    for key, number in enumerate(numbers, span.key):
        if turns.limit and number not in tables.groups and (own is None or not own.is_held(number)):
            new[number] = tables.groups.add_messages(number, key, 1)
            continue
        if new:
            turns.schedule_new_groups(new, priority)
            new = {}
        update_group_schedule(queue, number, tables.groups.add_messages(number, key, 1))
    if new:
        turns.schedule_new_groups(new, priority)


def _prioritized(queue: QueueMessages, number: int) -> dict[int, MessageGroup]:
    """Return a group's blocked messages that may overtake others, by priority. With one slot, none may."""
    tables, turns, own = queue.marked, queue.turns, queue.group_limits
    if not queue.ranks_groups or tables is None or turns is None:
        return {}
    if (turns.limit if own is None else own.slots_of(number)) <= 1:
        return {}
    return {priority: groups[number] for priority, groups in tables.groups_by_priority.items() if number in groups}


def next_in_group(queue: QueueMessages, number: int, group: MessageGroup) -> MessageGroup:
    """Return the part of a group whose first blocked message is delivered next: its highest priority, or all of it."""
    parts = _prioritized(queue, number)
    return parts[max(parts)] if parts else group


def update_group_schedule(queue: QueueMessages, number: int, group: MessageGroup) -> None:
    """Add a group to the round-robin order or remove it, after its messages or its limit changed."""
    turns = queue.turns
    assert turns is not None
    own = queue.group_limits
    free = turns.limit - group.slots if own is None else own.count_free_slots(number, group)
    if free > 0 and group.blocked:
        part = next_in_group(queue, number, group) if queue.max_priority else group
        turns.schedule_group(number, group, queue.max_priority and queue.priority_of(part.key_at(part.slots)), free)
        return
    if group.ticket:
        turns.remove(group)
    if group.keys and not group.slots and not turns.limit:
        _unblock_first(queue, queue.ensure_attribute_tables(), group)


def requeued_between(queue: QueueMessages, key: int, end: int) -> list[MessageRange]:
    """Return the messages in [key, end) that are in a list `returned`."""
    found, lists = [], queue.range_sets_in((READY,))
    while key < end:
        key, span = range_or_gap_in(lists, key, end)
        if span is not None:
            found.append(span)
    return found


def return_slots(queue: QueueMessages, key: int, end: int) -> None:
    """Block the ready messages in [key, end) whose groups are paused or have a rate, so that they await a turn."""
    own, tables = queue.group_limits, queue.marked
    if own is None or tables is None:
        return
    for number, start, count in tables.ranges_with_group(key, end):
        if not own.holds_redeliveries(number):
            continue
        for span in requeued_between(queue, start, start + count):
            queue.level_of(span.key).returned.remove(span)
            queue.block(tables, span)
            tables.groups[number].return_slots(span.key, span.count)
            update_group_schedule(queue, number, tables.groups[number])


def retake_slots(queue: QueueMessages, span: MessageRange) -> None:
    """Undo `return_slots` for a range, if it is blocked."""
    tables = queue.marked
    if tables is None or tables.blocked.at(span.key) is None:
        return
    queue.unblock(tables, span)
    queue.level_of(span.key).returned.add(span)
    for number, start, count in tables.ranges_with_group(span.key, span.end):
        tables.groups[number].retake_slots(start, count)
    if queue.turns is not None:
        for number, _, _ in tables.ranges_with_group(span.key, span.end):
            update_group_schedule(queue, number, tables.groups[number])


def unblock_and_rotate_groups(
    queue: QueueMessages, numbers: Sequence[int], span: MessageRange, *, may_overtake: bool = False
) -> None:
    """Unblock `span` for delivery, and move the groups in `numbers` to the back of the round-robin order.

    `span` has either one message from each group, or any number of messages from a single group. Those need not
    be its first if the queue has priorities, or with `may_overtake`.
    """
    tables, each = queue.ensure_attribute_tables(), span.count // len(numbers)
    assert queue.turns is not None
    groups = [tables.groups[number] for number in numbers]
    queue.unblock(tables, span)
    queue.turns.remove(*groups)
    for number, group in zip(numbers, groups, strict=True):
        if (queue.max_priority or may_overtake) and span.key != group.key_at(group.slots):
            group.retake_slots(span.key, each)
        else:
            group.take_slots(each)
        if group.blocked:
            update_group_schedule(queue, number, group)


def is_within_group_unacked_limit(queue: QueueMessages, key: int) -> bool:
    """Return whether a blocked message's group is below its limit of unacked messages."""
    if queue.turns is None or queue.marked is None:
        return False
    number = queue.marked.group_of(key)
    group, parts = queue.marked.groups[number], _prioritized(queue, number)
    if not (parts and group.deliverable):
        return group.deliverable > 0 and key <= group.key_at(group.slots + group.deliverable - 1)
    if own := queue.priority_of(key):
        older = parts[own].count_blocked_before(key)
    else:
        older = group.count_blocked_before(key) - sum(part.count_blocked_before(key) for part in parts.values())
    return older + sum(part.blocked for priority, part in parts.items() if priority > own) < group.deliverable


def _unblock_first(queue: QueueMessages, tables: MessageAttributeTables, group: MessageGroup) -> None:
    first = group.key_at(0)
    span = tables.blocked.range_or_gap_at(first, first + 1)[1]
    if span is not None:  # Otherwise it is about to leave too.
        queue.unblock(tables, span)
        (queue.level_of(first) if queue.max_priority else queue.levels[0]).returned.add(span)
        group.slots = 1


def leave_groups(queue: QueueMessages, key: int, messages: int) -> None:
    """Remove messages from their groups, and make the next message of each group ready."""
    tables = queue.marked
    if tables is None or not tables.groups:
        return
    for number, start, count in tables.ranges_with_group(key, key + messages):
        if (group := tables.groups.remove_messages(number, start, count)) is None:
            continue
        if queue.turns is not None and (group.keys or group.ticket or queue.group_limits is not None):
            update_group_schedule(queue, number, group)
        elif group.keys and not group.slots:
            _unblock_first(queue, tables, group)


def rebuild_groups(queue: QueueMessages) -> None:
    """Rebuild the index of message groups. It excludes scheduled messages and waiting dead letters."""
    tables = queue.ensure_attribute_tables()
    tables.groups, tables.blocked_by_priority, tables.groups_by_priority = Groups(), {}, {}
    if queue.max_priority:
        for span in tables.blocked:
            queue.index_blocked_by_priority(tables, span)
    if queue.orders_groups and tables.marks.messages:
        tables.groups.load(tables.unscheduled_ranges_with_group(), tables.blocked.extents())
    if tables.groups:
        for key, messages in queue.parked.spans.extents():
            for grouped in tables.ranges_with_group(key, key + messages):
                tables.groups.remove_messages(*grouped)
