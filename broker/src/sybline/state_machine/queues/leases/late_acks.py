"""Finds the messages whose lease has expired, and which their former holder may still ack, nack or reject (L-6)."""

from sybline.state_machine import versions
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.ranges import MessageRange, RangeSet, range_or_gap_in
from sybline.state_machine.queues.structures.states import LATE_ACK_STATES, READY
from sybline.state_machine.state import State


def lists_with_former_holders(state: State, queue: Queue) -> list[RangeSet]:
    """Return the lists in which a late ack counts."""
    return queue.range_sets_in(LATE_ACK_STATES if state.version >= versions.LATE_ACKS_WHILE_WAITING else (READY,))


def find_formerly_held(
    state: State, queue: Queue, consumer: bytes, key: int, end: int
) -> tuple[int, MessageRange | None]:
    """Return where the range or the gap at `key` stops, and the range if this consumer is its former holder."""
    stop, span = range_or_gap_in(lists_with_former_holders(state, queue), key, end)
    return stop, span if span is not None and span.holder == consumer and not span.avoid_until_ms else None
