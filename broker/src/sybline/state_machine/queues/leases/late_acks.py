"""Finds the messages whose lease has expired, and which their former holder may still ack, nack or reject (L-6)."""

from sybline.state_machine import versions
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.ranges import MessageRange, RangeSet
from sybline.state_machine.state import State


def lists_with_former_holders(state: State, queue: Queue) -> list[RangeSet]:
    """Return the lists in which a late ack counts."""
    lists = [returned for _, returned in queue.levels]
    if state.version >= versions.LATE_ACKS_WHILE_WAITING:
        lists += [queue.delayed] if queue.marked is None else [queue.delayed, queue.marked.blocked]
    return lists


def find_formerly_held(
    state: State, queue: Queue, consumer: bytes, key: int, end: int
) -> tuple[int, MessageRange | None]:
    """Return where the range or the gap at `key` stops, and the range if this consumer is its former holder."""
    for spans in lists_with_former_holders(state, queue):
        end, span = spans.range_or_gap_at(key, end)
        if span is not None:
            return end, span if span.holder == consumer and not span.avoid_until_ms else None
    return end, None
