"""Removes messages whose TTL has ended, wherever they are in their queue (F-4). `storing.py` sets the times."""

from typing import Final

from sybline.state_machine.queues import dead_letters
from sybline.state_machine.queues.deaths import EXPIRED
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.ranges import MessageRange
from sybline.state_machine.state import State

EXPIRED_PER_ENTRY_MAX: Final = 300  # A unit is a range or a dead letter. Each takes up to 100 us.


def has_expired(state: State, queue: Queue) -> bool:
    """Return whether the queue may have expired messages among its ready ones."""
    due_ms = queue.expiry_due_ms()
    return due_ms is not None and due_ms <= state.timer_ms


def expire_due(state: State) -> None:
    """Remove expired messages of all queues, by (time, queue, key), as far as the entry's budget goes."""
    while (
        state.expired_units < EXPIRED_PER_ENTRY_MAX
        and (queue := state.timers.expiries.first_due(state.timer_ms)) is not None
    ):
        _expire_first(state, queue)


def expire_in(state: State, queue: Queue) -> None:
    """Like `expire_due`, for one queue."""
    while state.expired_units < EXPIRED_PER_ENTRY_MAX and has_expired(state, queue):
        _expire_first(state, queue)


def _expire_first(state: State, queue: Queue) -> None:
    tables = queue.mark_tables()
    row = tables.expiries.first_due(state.timer_ms)
    assert row is not None
    key, end = row[0], row[0] + row[1]
    if queue.has_dead_letter_target or len(queue.moves):  # Each message then costs work of its own.
        end = min(end, key + EXPIRED_PER_ENTRY_MAX - state.expired_units)
        state.expired_units += end - key - 1
    state.expired_units += 1
    tables.expiries.remove(key, end)
    expired = []
    for span in sorted(queue.ranges(key, end), key=lambda span: span.key):
        first = max(key, span.key)
        span.key, span.count = first, min(end, span.end) - first
        if queue.leased.at(first) is not None:
            tables.overdue.add(MessageRange(first, span.count, 0, 0))
        elif queue.parked.spans.at(first) is None:
            expired.append(span)
    for span in expired:  # All are taken first, so that none of them becomes the first of its group meanwhile.
        queue.take(span)
    for span in expired:
        dead_letters.discard(state, queue, span, EXPIRED)
    dead_letters.room_made(state, queue)
