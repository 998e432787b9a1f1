"""Enforces queue length limits, including the overflow mode `drop_oldest` (Q-2, F-7).

A `drop_oldest` queue stores the new messages first and then drops the excess. Dropped messages are dead-lettered only
after the rest of the log entry is applied, because in the target queue they must follow all messages that the entry
publishes. Drops beyond the work limit of one entry are left to later Tick commands.
"""

from array import array
from bisect import bisect_left
from collections.abc import Iterator
from functools import partial
from heapq import merge
from itertools import islice
from operator import attrgetter
from typing import Final

from msgspec import Struct

from sybline import limits
from sybline.jobs.follow_ups import sends_follow_ups
from sybline.state_machine import versions
from sybline.state_machine.commands import Enqueue, EnqueueNumbered
from sybline.state_machine.metadata.sizes import OWN_SIZES
from sybline.state_machine.queues import removal, uniqueness
from sybline.state_machine.queues.dead_lettering import dead_letter_routes
from sybline.state_machine.queues.dead_lettering.deaths import OVERFLOW
from sybline.state_machine.queues.enqueue import storing
from sybline.state_machine.queues.queue import PendingOverflowDrops, Queue
from sybline.state_machine.queues.structures.key_table import END
from sybline.state_machine.queues.structures.marks import MessageAttributes
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.state import State

SKIPPED: Final = "skipped"
TRIMMED_PER_ENTRY_MAX: Final = 100  # The messages that a queue above its limits drops besides those that it replaces.
DROPPED_PER_ENTRY_MAX: Final = 500  # Ranges, besides one for each run that enters. Each takes about 25 us.
_INSPECTED_MAX: Final = 64  # A decision looks at this many ranges, and takes the others to be of average size.
FOLLOW_UP_MESSAGES: Final = 1_000  # Follow-ups may fill a queue to twice its limits, and this much more.
_FOLLOW_UP_BYTES: Final = limits.MIB
_key = attrgetter("key")


class Load(Struct, frozen=True, gc=False):
    """The count and size of messages that are about to be added to one queue."""

    messages: int = 0
    body_bytes: int = 0
    largest_bytes: int = 0  # Of the messages that are ready at once.
    scheduled: int = 0  # The part of `messages` that cannot be dropped.
    scheduled_bytes: int = 0

    @classmethod
    def of(cls, messages: int, body_bytes: int, largest_bytes: int, *, is_scheduled: bool) -> "Load":
        """Build a Load for messages that are either all delayed (`is_scheduled`) or all ready at once."""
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


def _outgoing_dead_letter_usage(state: State, queue: Queue) -> tuple[int, int]:
    """Return the count and bytes of dead letters that are about to leave, and so do not count toward the limits."""
    if state.version < versions.DEFERRED_DROPS:
        return state.overflowed.get(queue, (0, 0))
    if (
        not queue.parked.messages
        or queue.options.overflow != "drop_oldest"
        or state.waits.has_blocked_dead_letters(queue.number)
    ):
        return 0, 0
    return queue.parked.messages, queue.parked_bytes


def _excess_over_limits(state: State, queue: Queue, load: Load) -> tuple[int, int]:
    """Return by how many messages and bytes the incoming `load` would exceed the queue's limits.

    The result is at most the size of `load`, even if the queue is already above a lowered limit (Q-9). This bounds how
    many messages one publish drops.
    """
    config = queue.config
    leaving, leaving_bytes = _outgoing_dead_letter_usage(state, queue)
    free_bytes = config.max_bytes - queue.bytes + queue.excluded_bytes + leaving_bytes
    over_bytes = load.body_bytes - max(0, free_bytes) if config.max_bytes else 0
    return load.messages - max(0, config.size - queue.total + queue.excluded + leaving), over_bytes


def can_accept(state: State, queue: Queue, load: Load, *, is_move: bool = False) -> bool:
    """Return whether the incoming messages fit, possibly after drops. The overflow mode `skip` never rejects."""
    if queue.options.overflow == "skip":
        return True
    over, over_bytes = _excess_over_limits(state, queue, load)
    if over <= 0 and over_bytes <= 0:
        return True
    if queue.options.overflow != "drop_oldest" or (drop := _plan_drop(state, queue, load, over, over_bytes)) is None:
        return False
    if not queue.has_dead_letter_target:
        return True
    if state.waits.has_blocked_dead_letters(queue.number):
        return False  # What it dropped would be parked, and free no room.
    # A dead letter looks no further than its target, so that it waits for the changes of only one queue.
    return (is_move and state.version >= versions.MOVES_CHECK_ONE_TARGET) or _can_dead_letter(state, queue, *drop)


def waives_limits(state: State, queue: Queue, command: Enqueue) -> bool:
    """Return whether a queue takes a publish even if it is full (T-18).

    Workers that wait for room for their follow-ups consume nothing, so their own queue would stay full forever.
    """
    if type(command) is not EnqueueNumbered or not sends_follow_ups(command.producer):
        return False
    if state.version < versions.FOLLOW_UPS_EXCEED_LIMITS or queue.options.overflow == "drop_oldest":
        return False
    config, (used, used_bytes) = queue.config, queue.usage
    has_bytes = not config.max_bytes or used_bytes < 2 * config.max_bytes + _FOLLOW_UP_BYTES
    return bool(config.size and queue.leased.messages) and used < 2 * config.size + FOLLOW_UP_MESSAGES and has_bytes


def accepts_dead_letter(state: State, target: Queue, size_bytes: int) -> bool:
    """Return whether a queue has room for a dead letter, or can drop enough for it."""
    if target.has_room(size_bytes):
        return True
    may_drop = target.options.overflow == "drop_oldest"
    return may_drop and can_accept(state, target, Load(1, size_bytes, size_bytes), is_move=True)


def count_acceptable(
    state: State, queue: Queue, load: Load, messages: int, size_bytes: int, *, is_scheduled: bool
) -> int:
    """Return how many equally sized messages the queue accepts on top of the pending `load`."""

    def is_too_many(count: int) -> bool:
        return not can_accept(
            state, queue, load + Load.of(count, count * size_bytes, size_bytes, is_scheduled=is_scheduled)
        )

    return bisect_left(range(1, messages + 1), True, key=is_too_many)


def _plan_drop(state: State, queue: Queue, load: Load, over: int, over_bytes: int) -> tuple[int, int, int] | None:
    """Plan which messages to drop so that the incoming `load` fits.

    Return (first sort key, count, bytes), or None if dropping cannot make enough room.
    """
    if not queue.config.size:  # It keeps nothing, so a message need not fit.
        return None if load.scheduled else (END, load.messages, load.body_bytes)
    dropped = dropped_bytes = inspected = 0
    first_key = END
    inspected_max = _INSPECTED_MAX if state.version >= versions.DEFERRED_DROPS else None
    for span in islice(droppable_ranges(state, queue), inspected_max):
        first_key, inspected = min(first_key, span.key), inspected + 1
        count = _count_to_drop(queue, span, over - dropped, over_bytes - dropped_bytes)
        dropped, dropped_bytes = dropped + count, dropped_bytes + queue.body_bytes(span.key, count, span.size_bytes)
        if dropped >= over and dropped_bytes >= over_bytes:
            return first_key, dropped, dropped_bytes
    if inspected == inspected_max and (others := queue.ready + queue.blocked - dropped):
        if 0 < queue.config.max_bytes < load.largest_bytes:
            return None
        average = -(-(queue.bytes - dropped_bytes) // (queue.total - dropped))
        count = _count_to_drop(queue, MessageRange(0, others, average, 0), over - dropped, over_bytes - dropped_bytes)
        dropped, dropped_bytes = dropped + count, dropped_bytes + count * average
    if dropped < over or dropped_bytes < over_bytes:
        # Later messages of the load replace its earlier ones, provided that each of them would fit alone.
        ready, ready_bytes = load.messages - load.scheduled, load.body_bytes - load.scheduled_bytes
        if over - dropped >= ready or over_bytes - dropped_bytes > ready_bytes - load.largest_bytes:
            return None
        dropped += ready - 1 if dropped_bytes < over_bytes else over - dropped
        dropped_bytes = max(dropped_bytes, over_bytes)
    return first_key, dropped, dropped_bytes


def _can_dead_letter(state: State, queue: Queue, key: int, messages: int, body_bytes: int) -> bool:
    """Return whether the messages that a queue would drop could be dead-lettered without being blocked."""
    leaving, leaving_bytes = _outgoing_dead_letter_usage(state, queue)
    if state.version < versions.DEFERRED_DROPS and (
        queue.parked.messages > leaving or leaving + messages > limits.MOVES_PER_COMMAND_MAX
    ):
        return False  # They would have to move at the end of this entry.
    targets = dead_letter_routes.target_queues(state, queue, key)
    if not targets:
        return targets is None or key == END or queue.options.drop_unroutable_dead_letters
    load = Load(leaving + messages, leaving_bytes + body_bytes)
    return all(
        max(_excess_over_limits(state, each, load)) <= 0
        for each in targets
        if _blocks_dead_letters_when_full(state, each)
    )


def _blocks_dead_letters_when_full(state: State, target: Queue) -> bool:
    options = target.options
    if options.overflow == "skip":
        return state.version >= versions.SKIPPING_TARGETS_PARK and not options.skips_dead_letters_when_full
    return options.overflow == "reject"


def droppable_ranges(state: State, queue: Queue) -> Iterator[MessageRange]:
    """Yield the messages that overflow may drop: lowest priority first, then oldest first.

    These are the ready messages, and those blocked behind an earlier message of their ordering group. Before state
    version 4, all blocked messages count as lowest priority.
    """
    for priority, level in zip(queue.priorities, queue.levels, strict=True):
        if state.version >= versions.DROPS_BY_PRIORITY:
            blocked = queue.blocked_with_priority(priority)
        else:
            blocked = None if priority or queue.marked is None else queue.marked.blocked
        if blocked is not None and blocked.messages:
            yield from merge(level.in_order(), blocked, key=_key)
        elif level.fresh.messages or level.returned.messages:
            yield from level.in_order()


def _count_to_drop(queue: Queue, span: MessageRange, over: int, over_bytes: int) -> int:
    """Return how many leading messages of a range must be dropped to remove the excess, at most all of them."""
    count = max(1, over)
    if over_bytes > 0 and span.size_bytes >= OWN_SIZES:
        sizes = range(span.count)
        count = max(count, bisect_left(sizes, over_bytes, key=lambda n: queue.body_bytes(span.key, n, span.size_bytes)))
    elif over_bytes > 0:
        count = max(count, -(-over_bytes // span.size_bytes) if span.size_bytes else span.count)
    return min(count, span.count)


def store_and_drop_excess(
    state: State,
    queue: Queue,
    span: MessageRange,
    own_sizes: "array[int] | None",
    marks: MessageAttributes,
    due_ms: int = 0,
) -> None:
    """Like `storing.store_messages`, and then drop what exceeds the limits if the queue has `drop_oldest`."""
    over = over_bytes = 0
    if not queue.config.size and queue.subscribers is not None and queue.subscribers.line:
        marks = marks._replace(ttl_ms=limits.TTL_MS_MIN)  # Its consumers need a commit to lease the messages.
    elif queue.options.overflow == "drop_oldest":
        body_bytes = span.count * span.size_bytes if own_sizes is None else sum(own_sizes)
        over, over_bytes = _excess_over_limits(state, queue, Load(span.count, body_bytes))
    last_key = queue.last_key
    storing.store_messages(state, queue, span, own_sizes, marks, due_ms)
    if over <= 0 and over_bytes <= 0:
        return
    if state.version < versions.DEFERRED_DROPS:
        _drop_excess(state, queue, over, over_bytes, END)
    else:
        budget = 1 + max(0, DROPPED_PER_ENTRY_MAX - state.dropped_ranges)
        state.dropped_ranges += max(0, _drop_excess(state, queue, over, over_bytes, budget) - 1)
    if state.waits.has_blocked_dead_letters(queue.number):
        return  # It is taking its own dead letter. A trim would count the parked ones, which have just begun to move.
    if queue.excludes_leased and last_key // limits.BATCH_MESSAGES_MAX < span.key // limits.BATCH_MESSAGES_MAX:
        _trim_to_limits(
            state, queue, last_key
        )  # Only for the first messages of a log entry, which bounds the entry's work.


def _drop_excess(state: State, queue: Queue, over: int, over_bytes: int, budget: int) -> int:
    """Drop excess messages and return the number of ranges dropped.

    Work beyond `budget` is deferred to Tick commands.
    """
    used = 0
    while (over > 0 or over_bytes > 0) and (span := next(droppable_ranges(state, queue), None)) is not None:
        if used >= budget:
            owed = queue.surplus or PendingOverflowDrops(state.now_ms, 0, 0)
            queue.surplus = PendingOverflowDrops(
                owed.since_ms, owed.messages + max(0, over), owed.body_bytes + max(0, over_bytes)
            )
            state.timers.surpluses.arm(queue)
            break
        span.count = _count_to_drop(queue, span, over, over_bytes)
        if queue.turns is not None and queue.marked is not None:  # A range may have many groups, and each takes work.
            used += max(0, queue.marked.count_ranges_with_group(span.key, span.end) - 1)
        used += uniqueness.removal_cost(queue, span.key, span.end)
        over, over_bytes, used = over - span.count, over_bytes - _drop_range(state, queue, span), used + 1
    return used


def drop_deferred_overflow(state: State) -> None:
    """Continue the overflow drops that exceeded a log entry's work limit, serving queues round-robin.

    Messages are kept if consumers have made room since.
    """
    state.timers.surpluses.serve_round_robin(
        state.now_ms, DROPPED_PER_ENTRY_MAX, partial(_drop_deferred_in_queue, state)
    )


def _drop_deferred_in_queue(state: State, queue: Queue, budget: int) -> int:
    surplus, (over, over_bytes) = queue.surplus, _usage_above_limits(queue, queue.parked.messages, queue.parked_bytes)
    assert surplus is not None
    queue.mark_dirty()
    queue.surplus = None
    if queue.options.overflow != "drop_oldest":
        return 0
    return _drop_excess(state, queue, min(over, surplus.messages), min(over_bytes, surplus.body_bytes), budget)


def _usage_above_limits(queue: Queue, leaving: int, leaving_bytes: int) -> tuple[int, int]:
    config, (used, used_bytes) = queue.config, queue.usage
    return used - leaving - config.size, used_bytes - leaving_bytes - config.max_bytes if config.max_bytes else 0


def _trim_to_limits(state: State, queue: Queue, last_key: int) -> None:
    """Drop messages up to `last_key` from a queue that requeues have pushed above its limits."""
    over, over_bytes = _usage_above_limits(queue, *_outgoing_dead_letter_usage(state, queue))
    left = TRIMMED_PER_ENTRY_MAX
    while left and (over > 0 or over_bytes > 0) and state.dropped_ranges < DROPPED_PER_ENTRY_MAX:
        span = next(droppable_ranges(state, queue), None)
        if span is None or span.key > last_key:
            return
        span.count = min(_count_to_drop(queue, span, over, over_bytes), left, last_key + 1 - span.key)
        left -= span.count
        state.dropped_ranges += state.version >= versions.DEFERRED_DROPS
        over, over_bytes = over - span.count, over_bytes - _drop_range(state, queue, span)


def _drop_range(state: State, queue: Queue, span: MessageRange) -> int:
    """Remove ready messages, or park them as dead letters, and return their bytes."""
    body_bytes = queue.body_bytes(span.key, span.count, span.size_bytes)
    queue.detach_range(span)
    if not queue.has_dead_letter_target:
        removal.remove(state, queue, span, OVERFLOW)
        return body_bytes
    leaving, leaving_bytes = state.overflowed.get(queue, (0, 0))
    state.overflowed[queue] = leaving + span.count, leaving_bytes + body_bytes
    span.last_failed_ms = state.now_ms
    removal.park(state, queue, span, OVERFLOW)
    return body_bytes
