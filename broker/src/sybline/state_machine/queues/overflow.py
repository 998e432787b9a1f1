"""Whether a queue has room for more messages, and how one with the policy `drop_oldest` makes room (Q-2, F-7).

Such a queue stores first and drops afterwards. What it dead-letters is parked until the end of the log entry, because
moved messages need keys above those of all messages that the entry publishes.
"""

from array import array
from bisect import bisect_left
from collections.abc import Iterator
from heapq import merge
from operator import attrgetter
from typing import Final

from msgspec import Struct

from sybline import limits
from sybline.state_machine.queues import removal, storing
from sybline.state_machine.queues.deaths import OVERFLOW
from sybline.state_machine.queues.key_table import END
from sybline.state_machine.queues.marks import MessageMarks
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.ranges import MessageRange
from sybline.state_machine.sizes import OWN_SIZES
from sybline.state_machine.state import State

SKIPPED: Final = "skipped"
TRIMMED_PER_ENTRY_MAX: Final = 100  # The messages that a queue above its limits drops besides those that it replaces.
_key = attrgetter("key")


class Load(Struct, frozen=True, gc=False):
    """Messages that are about to enter one queue."""

    messages: int = 0
    body_bytes: int = 0
    largest_bytes: int = 0  # Of the messages that are ready at once.
    scheduled: int = 0  # The part of `messages` that cannot be dropped.
    scheduled_bytes: int = 0

    @classmethod
    def of(cls, messages: int, body_bytes: int, largest_bytes: int, *, is_scheduled: bool) -> "Load":
        """Return the load of messages that are all scheduled, or all ready at once."""
        if is_scheduled:
            return cls(messages, body_bytes, 0, messages, body_bytes)
        return cls(messages, body_bytes, largest_bytes if messages else 0)

    def __add__(self, other: "Load") -> "Load":
        if not self.messages:
            return other
        return Load(
            self.messages + other.messages,
            self.body_bytes + other.body_bytes,
            max(self.largest_bytes, other.largest_bytes),
            self.scheduled + other.scheduled,
            self.scheduled_bytes + other.scheduled_bytes,
        )


NO_LOAD: Final = Load()


def _excess(state: State, queue: Queue, load: Load) -> tuple[int, int]:
    """Return how many messages and bytes of the load exceed the limits.

    A queue that is above a lowered limit (Q-9) drops only as much as it takes in, which bounds the work of a publish.
    """
    config = queue.config
    leaving, leaving_bytes = state.overflowed.get(queue, (0, 0))
    free_bytes = config.max_bytes - queue.bytes + queue.excluded_bytes + leaving_bytes
    over_bytes = load.body_bytes - max(0, free_bytes) if config.max_bytes else 0
    return load.messages - max(0, config.size - queue.total + queue.excluded + leaving), over_bytes


def accepts(state: State, queue: Queue, load: Load) -> bool:
    """Return whether the load fits, or the queue can drop enough for it. A queue that skips never rejects."""
    if queue.policy.overflow == "skip":
        return True
    over, over_bytes = _excess(state, queue, load)
    if over <= 0 and over_bytes <= 0:
        return True
    return queue.policy.overflow == "drop_oldest" and _can_drop(state, queue, load, over, over_bytes)


def fitting(state: State, queue: Queue, load: Load, messages: int, size_bytes: int, *, is_scheduled: bool) -> int:
    """Return how many of some equal messages the queue accepts besides the load."""

    def is_too_many(count: int) -> bool:
        return not accepts(
            state, queue, load + Load.of(count, count * size_bytes, size_bytes, is_scheduled=is_scheduled)
        )

    return bisect_left(range(1, messages + 1), True, key=is_too_many)


def _can_drop(state: State, queue: Queue, load: Load, over: int, over_bytes: int) -> bool:
    dropped = dropped_bytes = 0
    first_key = END
    for span in _droppable(queue):
        if dropped >= over and dropped_bytes >= over_bytes:
            break
        first_key = min(first_key, span.key)
        count = _needed(queue, span, over - dropped, over_bytes - dropped_bytes)
        dropped, dropped_bytes = dropped + count, dropped_bytes + queue.body_bytes(span.key, count, span.size_bytes)
    if dropped < over or dropped_bytes < over_bytes:
        # Later messages of the load replace its earlier ones, provided that each of them would fit alone.
        ready, ready_bytes = load.messages - load.scheduled, load.body_bytes - load.scheduled_bytes
        if over - dropped >= ready or over_bytes - dropped_bytes > ready_bytes - load.largest_bytes:
            return False
        dropped += ready - 1 if dropped_bytes < over_bytes else over - dropped
        dropped_bytes = max(dropped_bytes, over_bytes)
    return not queue.has_dead_letter_target or _can_dead_letter(state, queue, first_key, dropped, dropped_bytes)


def _can_dead_letter(state: State, queue: Queue, key: int, messages: int, body_bytes: int) -> bool:
    """Return whether dropped messages can move at the end of this entry. Parked ones would free no room."""
    leaving, leaving_bytes = state.overflowed.get(queue, (0, 0))
    if queue.parked.messages > leaving or leaving + messages > limits.MOVES_PER_COMMAND_MAX:
        return False
    load = Load(leaving + messages, leaving_bytes + body_bytes)
    targets = removal.dead_letter_targets(state, queue, key)
    may_leave = bool(targets) or key == END or queue.policy.drop_unroutable_dead_letters
    return may_leave and all(each.policy.overflow != "reject" or accepts(state, each, load) for each in targets)


def _droppable(queue: Queue) -> Iterator[MessageRange]:
    """Yield the ready messages, the lowest level first. Blocked ones count as the lowest level."""
    blocked = () if queue.marked is None else queue.marked.blocked
    yield from merge(queue.levels[0].in_order(), blocked, key=_key)
    for level in queue.levels[1:]:
        if level.fresh.messages or level.returned.messages:
            yield from level.in_order()


def _needed(queue: Queue, span: MessageRange, over: int, over_bytes: int) -> int:
    """Return how many leading messages of a range cover an excess, or all if they do not."""
    count = max(1, over)
    if over_bytes > 0 and span.size_bytes >= OWN_SIZES:
        sizes = range(span.count)
        count = max(count, bisect_left(sizes, over_bytes, key=lambda n: queue.body_bytes(span.key, n, span.size_bytes)))
    elif over_bytes > 0:
        count = max(count, -(-over_bytes // span.size_bytes) if span.size_bytes else span.count)
    return min(count, span.count)


def store(
    state: State,
    queue: Queue,
    span: MessageRange,
    own_sizes: "array[int] | None",
    marks: MessageMarks,
    due_ms: int = 0,
) -> None:
    """Like `storing.store`, and then drop what exceeds the limits if the queue's policy says so."""
    over = over_bytes = 0
    if queue.policy.overflow == "drop_oldest":
        body_bytes = span.count * span.size_bytes if own_sizes is None else sum(own_sizes)
        over, over_bytes = _excess(state, queue, Load(span.count, body_bytes))
    last_key = queue.last_key
    storing.store(state, queue, span, own_sizes, marks, due_ms)
    if over <= 0 and over_bytes <= 0:
        return
    _drop(state, queue, over, over_bytes)
    if queue.excludes_leased and last_key // limits.BATCH_MESSAGES_MAX < span.key // limits.BATCH_MESSAGES_MAX:
        _trim(state, queue, last_key)  # Only for the first messages of a log entry, which bounds the entry's work.


def _drop(state: State, queue: Queue, over: int, over_bytes: int) -> None:
    while (over > 0 or over_bytes > 0) and (span := next(_droppable(queue), None)) is not None:
        span.count = _needed(queue, span, over, over_bytes)
        over, over_bytes = over - span.count, over_bytes - _drop_range(state, queue, span)


def _trim(state: State, queue: Queue, last_key: int) -> None:
    """Bring a queue that requeues took above its limits back to them, by dropping messages up to `last_key`."""
    config, (used, used_bytes) = queue.config, queue.usage
    leaving, leaving_bytes = state.overflowed.get(queue, (0, 0))
    over = used - leaving - config.size
    over_bytes = used_bytes - leaving_bytes - config.max_bytes if config.max_bytes else 0
    left = TRIMMED_PER_ENTRY_MAX
    while left and (over > 0 or over_bytes > 0):
        span = next(_droppable(queue), None)
        if span is None or span.key > last_key:
            return
        span.count = min(_needed(queue, span, over, over_bytes), left, last_key + 1 - span.key)
        left -= span.count
        over, over_bytes = over - span.count, over_bytes - _drop_range(state, queue, span)


def _drop_range(state: State, queue: Queue, span: MessageRange) -> int:
    """Remove ready messages, or park them as dead letters, and return their bytes."""
    body_bytes = queue.body_bytes(span.key, span.count, span.size_bytes)
    queue.take(span)
    if not queue.has_dead_letter_target:
        removal.remove(state, queue, span, OVERFLOW)
        return body_bytes
    leaving, leaving_bytes = state.overflowed.get(queue, (0, 0))
    state.overflowed[queue] = leaving + span.count, leaving_bytes + body_bytes
    span.last_failed_ms = state.now_ms
    removal.park(state, queue, span, OVERFLOW)
    return body_bytes
