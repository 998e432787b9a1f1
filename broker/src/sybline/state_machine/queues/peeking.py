"""Random access to the messages of a queue: peeking in queue order, and finding selected messages."""

from collections.abc import Iterable, Iterator
from heapq import merge
from itertools import repeat

from msgspec import Struct

from sybline.state_machine.commands import PositionRange
from sybline.state_machine.queues.dead_lettering.deaths import DeadLetterInfo
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures import group_slots
from sybline.state_machine.queues.structures.key_table import END
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.queues.structures.states import (
    BLOCKED,
    BUSY_STATES,
    DELAYED,
    LEASED,
    PARKED,
    READY,
    SCHEDULED,
)
from sybline.state_machine.timing.calendar import LogTimeConverter


class PeekedMessage(Struct, frozen=True):
    """One message as a listing shows it."""

    key: int  # The order key in the queue.
    position: int  # The message id that clients see.
    state: str
    size_bytes: int
    failures: int  # failed attempts
    acquired_count: int  # leases granted
    entered_ms: int  # log time, to the second
    dead_letter_info: DeadLetterInfo | None  # The dead-letter metadata, if any.
    holder: bytes  # The consumer that leases it, or b"".
    ready_at_ms: int = 0  # The wall time at which a delayed or scheduled message is ready.
    expires_at_ms: int = 0  # The wall time at which it expires, or 0.
    error: str = ""  # The latest error text of a nack or reject.
    leased_ms: int = 0  # The log time at which a leased message was delivered.
    earlier_failures: int = 0  # Those before its last redrive, which count toward no limit.


def peek(queue: Queue, calendar: LogTimeConverter, after: int, holder: bytes = b"") -> Iterator[PeekedMessage]:
    """Yield the messages with a key above `after`. The queue must not change meanwhile.

    With `holder`, only the messages that this consumer leases are yielded.
    """
    leased = ((span, LEASED) for span in queue.leased.overlapping(after + 1, END) if span.holder == holder)
    for span, state in leased if holder else _merge_ranges_of_all_states(queue, after + 1):
        for key in range(max(span.key, after + 1), span.end):
            moved = queue.moves.get(key)
            expiry = None if queue.marked is None else queue.marked.expiries.at(key)
            yield PeekedMessage(
                key,
                key if moved is None else moved.position,
                READY if state == BLOCKED and group_slots.is_within_group_unacked_limit(queue, key) else state,
                queue.body_bytes(key, 1, span.size_bytes),
                span.failures,
                span.acquired_count,
                span.entered_s * 1000,
                None if moved is None else moved.dead_letter_info,
                span.holder if state == LEASED else b"",
                calendar.timer_to_wall(span.deadline_ms) if state in (DELAYED, SCHEDULED) else 0,
                0 if expiry is None else calendar.timer_to_wall(expiry[2]),
                queue.error_of(key),
                span.since_ms if state == LEASED else 0,
                0 if moved is None else queue.moves.earlier_failures_of(key),
            )


def ranges_by_state(queue: Queue, start: int, end: int) -> list[tuple[Iterator[MessageRange], str]]:
    """Return the ranges that overlap [start, end) in each of the queue's lists, with the state of that list."""
    lists: list[tuple[Iterator[MessageRange], str]] = [
        (queue.leased.overlapping(start, end), LEASED),
        (queue.delayed.overlapping(start, end), DELAYED),
        (queue.parked.spans.overlapping(start, end), PARKED),
    ]
    for fresh, returned in queue.levels:
        lists += (fresh.between(start, end), READY), (returned.overlapping(start, end), READY)
    if (tables := queue.marked) is not None:
        lists += (tables.scheduled(start, end), SCHEDULED), (tables.blocked.overlapping(start, end), BLOCKED)
    return lists


def _merge_ranges_of_all_states(queue: Queue, start: int) -> Iterator[tuple[MessageRange, str]]:
    lists = ranges_by_state(queue, start, END)
    return merge(*(zip(spans, repeat(state)) for spans, state in lists), key=lambda each: each[0].key)


def messages_at(queue: Queue, positions: Iterable[PositionRange]) -> Iterator[MessageRange]:
    """Yield the queue's messages at these positions, one by one. The caller may remove each one while iterating."""
    for position in (each.position + number for each in positions for number in range(each.count)):
        key = queue.moves.key_of(position)
        if key >= 0 and (span := next(queue.ranges(key, key + 1), None)) is not None:
            span.key, span.count = key, 1
            yield span


def pending_messages_at(queue: Queue, positions: Iterable[PositionRange]) -> Iterator[MessageRange]:
    """Like `messages_at`, for the messages that are ready, blocked or scheduled."""
    busy = queue.range_sets_in(BUSY_STATES)
    return (span for span in messages_at(queue, positions) if all(spans.at(span.key) is None for spans in busy))
