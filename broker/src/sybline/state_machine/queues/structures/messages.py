"""A queue's messages, in one list per state, and the operations that move them between states.

`states.py` names the states. Each priority has two lists of ready messages. `fresh` is a FIFO. `returned` allows
inserts anywhere, and holds requeued messages and the first message of each ordering group.

These operations change only the lists. Rules report each move to `side_tables.py`, for what is kept beside them.
"""

from array import array
from bisect import bisect_left
from collections.abc import Iterable, Iterator
from heapq import merge
from operator import attrgetter, mul
from typing import Final, NamedTuple

from sybline.state_machine.checkpoints.pages import Paged
from sybline.state_machine.metadata.sizes import OWN_SIZES, PerMessageSizes
from sybline.state_machine.queues.structures.delays import DelayedRanges
from sybline.state_machine.queues.structures.error_texts import ErrorTexts
from sybline.state_machine.queues.structures.group_limits import GroupLimits
from sybline.state_machine.queues.structures.groups import Groups
from sybline.state_machine.queues.structures.holding import ConsumerLeases
from sybline.state_machine.queues.structures.key_table import END, KeyTable
from sybline.state_machine.queues.structures.marks import UNMARKED, MessageAttributes, MessageAttributeTables
from sybline.state_machine.queues.structures.moves import MoveRecords
from sybline.state_machine.queues.structures.parking import ParkedMessages, ParkedRange
from sybline.state_machine.queues.structures.ranges import MessageRange, RangeSet
from sybline.state_machine.queues.structures.runs import Runs
from sybline.state_machine.queues.structures.states import BLOCKED, DELAYED, LEASED, PARKED, READY
from sybline.state_machine.queues.structures.suspects import Suspects
from sybline.state_machine.queues.structures.turns import GroupRoundRobin
from sybline.state_machine.queues.structures.unique_keys import UniqueKeys
from sybline.state_machine.streams.history import StreamHistory

SECOND_MAX: Final = (1 << 32) - 1
# The attributes of a queue that `side_tables.py` keeps in step with the lists. Each is None until it is needed.
SIDE_TABLE_SLOTS: Final = ("errors", "suspects", "unique", "marked")
_key = attrgetter("key")


class PriorityLevel(NamedTuple):
    """The ready messages of one priority."""

    fresh: Runs
    returned: RangeSet

    def in_order(self) -> Iterator[MessageRange]:
        """Yield the messages by key. Do not modify the lists meanwhile."""
        fresh = self.fresh.iterate()
        return merge(self.returned, fresh, key=_key) if self.returned.messages else fresh


_UNUSED_LEVEL: Final = PriorityLevel(Runs(Paged()), RangeSet(Paged()))


class SharedByteCounter:
    """A byte counter that all queues of a virtual host share."""

    __slots__ = ("bytes",)

    def __init__(self) -> None:
        self.bytes = 0


class QueueMessages(Paged):
    """A queue's messages, in one list per state. `Queue` adds the settings and counters."""

    __slots__ = (
        "bytes",
        "delayed",
        "excluded",
        "excluded_bytes",
        "excludes_leased",
        "fresh",
        "group_limits",
        "history",
        "holdings",
        "last_key",
        "leased",
        "levels",
        "max_priority",
        "moves",
        "orders_groups",
        "own_sizes",
        "parked",
        "parked_bytes",
        "priorities",
        "range_sets",
        "ranks_groups",
        "retained",
        "retained_bytes",
        "returned",
        "shared",
        "turns",
        *SIDE_TABLE_SLOTS,
    )

    def __init__(self, max_priority: int, *, orders_groups: bool) -> None:
        super().__init__()
        self.orders_groups = orders_groups  # A dead-letter queue only keeps the groups, for a redrive.
        self.max_priority = max_priority
        self.ranks_groups = False  # Whether priorities can count within a group. The state sets it by its version.
        self.levels: tuple[PriorityLevel, ...] = (
            PriorityLevel(Runs(self), RangeSet(self)),
        )  # Those used so far, the lowest first.
        self.priorities: tuple[int, ...] = (0,)  # That of each level.
        self.fresh, self.returned = self.levels[0]
        self.leased = RangeSet(self)
        self.delayed = DelayedRanges(self)
        self.parked = ParkedMessages(self)
        self.parked_bytes = 0  # It is derived, and not checkpointed.
        self.marked: MessageAttributeTables | None = None
        self.errors: ErrorTexts | None = None  # It is created for the first error text.
        self.suspects: Suspects | None = None
        self.turns: GroupRoundRobin | None = None  # Only with `group_max_unacked` or `group_limits`.
        self.group_limits: GroupLimits | None = None  # Only with `group_rate_limit`, or with exceptions.
        self.unique: UniqueKeys | None = None  # It exists from the first message with a unique key on.
        self.own_sizes = PerMessageSizes()  # The sizes of messages in runs with mixed sizes.
        self.moves = MoveRecords(self)
        self.history: StreamHistory | None = (
            None  # Only a stream has one. Its other lists are empty, except the schedule.
        )
        self.retained = self.retained_bytes = 0  # The messages in the history, and their part of `bytes`.
        self.holdings: dict[bytes, ConsumerLeases] = {}
        self.bytes = 0  # of the bodies of all messages
        self.shared = SharedByteCounter()  # That of its virtual host, once it is in the state. It includes `bytes`.
        self.excludes_leased = False
        # The messages and bytes that do not count toward the limits. They are derived, and not checkpointed.
        self.excluded = self.excluded_bytes = 0
        self.last_key = -1  # largest key ever given
        # Every message is in one of these, in `fresh` of a level, or in the schedule. Compaction deletes the body
        # of a message in any other list, unless `live_bodies.py` learns of it.
        self.range_sets: tuple[RangeSet, ...] = (self.returned, self.leased, self.delayed, self.parked.spans)

    def ensure_attribute_tables(self) -> MessageAttributeTables:
        """Return the tables of per-message attributes, creating them on first use."""
        if self.marked is None:
            self.mark_dirty()
            self.marked = MessageAttributeTables(self)
            self.range_sets += (self.marked.blocked,)
        return self.marked

    def error_of(self, key: int) -> str:
        """Return a message's error text, or "" if it has none."""
        return "" if self.errors is None else self.errors.of(key)

    def ensure_unique_keys(self) -> UniqueKeys:
        """Return the unique keys, creating their tables on first use."""
        if self.unique is None:
            self.mark_dirty()
            self.unique = UniqueKeys(self)
        return self.unique

    def break_reference_cycles(self) -> None:
        """Clear a deleted queue's back references, so that it is freed without the cyclic garbage collector."""
        for slot in {*SIDE_TABLE_SLOTS, "turns", "group_limits"} - {"marked"}:  # That one has lists too.
            setattr(self, slot, None)
        nobody, marked = Paged(), self.marked
        tables = (
            ()
            if marked is None
            else (marked.marks, marked.expiries, marked.overdue, marked.schedule, marked.header_sizes)
        )
        lists: list[RangeSet | Runs | MoveRecords | KeyTable | ParkedMessages] = [
            *self.range_sets,
            self.moves,
            self.parked,
            *tables,
        ]
        lists += [level.fresh for level in self.levels]
        for each in lists:
            each.owner = nobody

    # --- counts ---
    @property
    def ready(self) -> int:
        """The number of messages that are ready for delivery."""
        if not self.max_priority:
            return self.fresh.messages + self.returned.messages
        return sum([fresh.messages + returned.messages for fresh, returned in self.levels])

    @property
    def deliverable(self) -> int:
        """The number of ready messages, plus the grouped messages that `group_max_unacked` allows to be delivered.

        The value can differ between members, so commands must not depend on it.
        """
        return self.ready + (0 if self.turns is None else self.turns.deliverable)

    @property
    def scheduled(self) -> int:
        return 0 if self.marked is None else self.marked.schedule.messages

    @property
    def blocked(self) -> int:
        return 0 if self.marked is None else self.marked.blocked.messages

    @property
    def total(self) -> int:
        """The number of messages in all states."""
        busy = self.leased.messages + self.delayed.messages + self.parked.spans.messages + self.retained
        if self.marked is None:
            return busy + self.fresh.messages + self.returned.messages
        return busy + self.ready + self.marked.schedule.messages + self.marked.blocked.messages

    @property
    def usage(self) -> tuple[int, int]:
        """The messages and bytes that count toward the limits (Q-2)."""
        return self.total - self.excluded, self.bytes - self.excluded_bytes

    def count_header_bytes(self) -> int:
        """Return the header bytes that this queue adds to its virtual host's byte count."""
        retained = 0 if self.history is None else self.history.count_header_bytes()
        return retained + (
            0
            if self.marked is None
            else sum([sum(map(mul, *each[1:])) for each in self.marked.header_sizes.columns_between(0, END)])
        )

    def body_bytes(self, key: int, messages: int, size_bytes: int) -> int:
        """Return the total body size of consecutive messages.

        `size_bytes` is the size of each message, unless its OWN_SIZES bit says that the sizes vary.
        """
        return sum(self.own_sizes.sizes_of(key, messages)) if size_bytes >= OWN_SIZES else messages * size_bytes

    # --- finding messages ---
    def ranges(self, key: int = 0, end: int = END) -> Iterator[MessageRange]:
        """Yield the ranges in every state that overlap [key, end), list by list."""
        for fresh, _ in self.levels:
            if fresh.messages:
                yield from fresh.between(key, end)
        for spans in self.range_sets:
            if spans.messages:
                yield from spans.overlapping(key, end)
        if self.marked is not None:
            yield from self.marked.scheduled(key, end)

    def range_sets_in(self, states: Iterable[str]) -> list[RangeSet]:
        """Return the lists of these states that can hold a message after its first delivery."""
        lists: dict[str, list[RangeSet]] = {
            READY: [returned for _, returned in self.levels],
            LEASED: [self.leased],
            DELAYED: [self.delayed],
            PARKED: [self.parked.spans],
            BLOCKED: [] if self.marked is None else [self.marked.blocked],
        }
        return [spans for state in states for spans in lists[state]]

    def mixed_size_ranges(self) -> Iterator[tuple[int, int]]:
        """Yield (first key, count) for each range that stores per-message sizes in `own_sizes`."""
        return ((span.key, span.count) for span in self.ranges() if span.size_bytes >= OWN_SIZES)

    def holds_position(self, position: int) -> bool:
        """Return whether a message in any state has this position as its id (P-6)."""
        key = self.moves.key_of(position)
        if key != position:
            return key >= 0
        if len(self.moves) == self.total:
            return False
        return self.holds_key(key)

    def holds_key(self, key: int) -> bool:
        """Return whether a message with this key is here in any state."""
        return next(self.ranges(key, key + 1), None) is not None

    def attributes_of(self, key: int) -> MessageAttributes:
        """Return a message's delivery attributes, such as priority and group."""
        return UNMARKED if self.marked is None else self.marked.attributes_of(key)

    def priority_of(self, key: int) -> int:
        """Return the priority of a message in this queue. All messages of a range have the same."""
        return self.max_priority and min(self.attributes_of(key).priority, self.max_priority)

    def level_of(self, key: int) -> PriorityLevel:
        """Return the ready lists for a message's priority."""
        return self.level(self.priority_of(key)) if self.max_priority else self.levels[0]

    def level(self, priority: int) -> PriorityLevel:
        """Return the ready lists for a priority, creating them on first use."""
        at = bisect_left(self.priorities, priority)
        if at == len(self.priorities) or self.priorities[at] != priority:
            level = PriorityLevel(Runs(self), RangeSet(self))
            self.priorities = (*self.priorities[:at], priority, *self.priorities[at:])
            self.levels = (*self.levels[:at], level, *self.levels[at:])
            self.range_sets += (level.returned,)
        return self.levels[at]

    def priority_levels_above_zero(self) -> Iterator[PriorityLevel]:
        """Yield every priority level above 0, including unused ones, for a checkpoint. Do not modify them."""
        used = dict(zip(self.priorities, self.levels, strict=True))
        return (used.get(priority, _UNUSED_LEVEL) for priority in range(1, self.max_priority + 1))

    def ready_in_order(self) -> Iterator[MessageRange]:
        """Yield the ready messages in delivery order (F-6). Do not modify the lists meanwhile."""
        for level in reversed(self.levels):
            if level.fresh.messages or level.returned.messages:
                yield from level.in_order()

    # --- in ---
    def append_without_delivery_options(
        self, key: int, messages: int, size_bytes: int, entered_s: int, own_sizes: "array[int] | None" = None
    ) -> None:
        """Append messages without delivery options.

        With the OWN_SIZES bit in `size_bytes`, `own_sizes` has their sizes.
        """
        self.fresh.append(key, messages, size_bytes, entered_s)
        self.account_for_added(key, messages, size_bytes, own_sizes)

    def account_for_added(self, key: int, messages: int, size_bytes: int, own_sizes: "array[int] | None") -> None:
        """Update the sizes, byte counts and `last_key` after messages were appended."""
        if own_sizes is not None:
            self.own_sizes.add(key, own_sizes)
        self.add_bytes(messages * size_bytes if own_sizes is None else sum(own_sizes))
        self.last_key = key + messages - 1

    def add_bytes(self, change: int) -> None:
        """Add `change`, which may be negative, to the byte counts of the queue and its virtual host."""
        self.bytes += change
        self.shared.bytes += change

    def account_for_retained(self, messages: int, body_bytes: int, header_bytes: int) -> None:
        """Account for messages that a stream retains, or deletes if the numbers are negative."""
        assert self.history is not None
        self.history.header_bytes += header_bytes
        self.retained += messages
        self.retained_bytes += body_bytes
        self.bytes += body_bytes
        self.shared.bytes += body_bytes + header_bytes

    # --- blocked ---

    def block(self, tables: MessageAttributeTables, span: MessageRange) -> None:
        tables.blocked.add(span)
        if self.max_priority:
            self.index_blocked_by_priority(tables, span)

    def index_blocked_by_priority(self, tables: MessageAttributeTables, span: MessageRange) -> None:
        priority = self.priority_of(span.key)
        self.level(priority)
        if priority not in tables.blocked_by_priority:
            tables.blocked_by_priority[priority] = RangeSet(Paged())
        tables.blocked_by_priority[priority].add(span)
        if priority:
            groups = tables.groups_by_priority.setdefault(priority, Groups())
            for grouped in tables.ranges_with_group(span.key, span.end):
                groups.insert_messages(*grouped)

    def unblock(self, tables: MessageAttributeTables, span: MessageRange) -> None:
        tables.blocked.remove(span)
        if self.max_priority:
            priority = self.priority_of(span.key)
            tables.blocked_by_priority[priority].remove(span)
            if priority:
                for grouped in tables.ranges_with_group(span.key, span.end):
                    tables.groups_by_priority[priority].remove_messages(*grouped)

    def blocked_with_priority(self, priority: int) -> RangeSet | None:
        """Return the blocked messages of a priority, or None if it never had any."""
        if self.marked is None:
            return None
        return self.marked.blocked_by_priority.get(priority) if self.max_priority else self.marked.blocked

    # --- parked ---
    def park(self, span: MessageRange, reason: str) -> None:
        """Add messages that are in no list to the pending dead letters. Only `removal.park` calls this."""
        self.parked.add(ParkedRange(span, reason))
        self.parked_bytes += self.body_bytes(span.key, span.count, span.size_bytes)

    def take_parked(self, key: int, messages: int) -> None:
        """Remove the first messages of a parked range from the parked list."""
        span = self.parked.take(key, messages)
        self.parked_bytes -= self.body_bytes(span.key, messages, span.size_bytes)

    # --- leased ---
    def exclude_leased_from_usage(self, *, excludes: bool) -> None:
        """Set whether leased messages are left out of `usage`, including those that are leased now."""
        self.excludes_leased = excludes
        self.excluded = self.excluded_bytes = 0
        if excludes:
            for span in self.leased:
                self._adjust_excluded_usage(span, 1)

    def _adjust_excluded_usage(self, span: MessageRange, sign: int) -> None:
        self.excluded += sign * span.count
        self.excluded_bytes += sign * self.body_bytes(span.key, span.count, span.size_bytes)

    def lease(self, holding: ConsumerLeases, span: MessageRange) -> None:
        """Record `span` as leased to the consumer of `holding`."""
        self.leased.add(span)
        holding.add(span)
        if self.excludes_leased:
            self._adjust_excluded_usage(span, 1)

    def leased_ranges(self, holding: ConsumerLeases) -> Iterator[MessageRange]:
        """Yield one consumer's leased ranges in key order. A range may be changed once it was yielded."""
        for key in holding.sorted_keys():
            span = self.leased.at(key)
            assert span is not None
            yield span

    def renew(self, span: MessageRange, messages: int, deadline_ms: int) -> None:
        """Renew the lease of the first messages of a range, and shorten `span` to those messages."""
        if messages < span.count:
            span.count = messages
            self.end_lease(span)
            span.deadline_ms = deadline_ms
            self.lease(self.holdings[span.holder], span)
        else:
            self.renew_alike(span, 1, deadline_ms)

    def renew_alike(self, span: MessageRange, most: int, deadline_ms: int) -> int:
        """Renew a range and following ones with the same history, up to `most` in all, and return their number."""
        from_ms, span.deadline_ms = span.deadline_ms, deadline_ms
        keys, messages = self.leased.replace_alike(span, most)
        self.holdings[span.holder].postpone(keys, messages, from_ms, deadline_ms)
        return len(keys)

    def end_lease(self, part: MessageRange) -> None:
        """Remove messages from a leased range. The caller must move them to another state or out of the queue."""
        self.holdings[part.holder].remove(part, is_rest_left=self.leased.remove(part))
        if self.excludes_leased:
            self._adjust_excluded_usage(part, -1)

    # --- out ---
    def detach_range(self, span: MessageRange) -> None:
        """Remove messages of one range that is neither leased nor parked. The caller moves them to another state."""
        level, tables = self.level_of(span.key), self.marked
        for spans in (level.returned, self.delayed):
            if spans.messages and spans.at(span.key) is not None:
                spans.remove(span)
                return
        if tables is not None and tables.blocked.messages and tables.blocked.at(span.key) is not None:
            self.unblock(tables, span)
        elif tables is not None and tables.schedule.messages and tables.schedule.at(span.key) is not None:
            tables.schedule.remove(span.key, span.end)
        else:
            level.fresh.remove(span.key, span.count)

    def account_for_removed(self, key: int, messages: int, size_bytes: int) -> None:
        """Forget the sizes and ids of removed messages. Prefer `removal.remove`, which does everything else too."""
        self.add_bytes(
            -(self.own_sizes.remove_messages(key, messages) if size_bytes >= OWN_SIZES else messages * size_bytes)
        )
        self.moves.forget(key, messages)

    def clear(self, *, keeps_leased: bool) -> int:
        """Remove all messages, or all that are not leased, and return how many."""
        before = self.total
        if self.history is not None:
            self.mark_dirty()
            self.account_for_retained(-self.retained, -self.retained_bytes, -self.history.count_header_bytes())
            self.history.segments.clear()
        if not keeps_leased:
            self.leased.clear()
            self.holdings = {consumer: ConsumerLeases(holding.due_ms) for consumer, holding in self.holdings.items()}
            self.excluded = self.excluded_bytes = 0
        for fresh, returned in self.levels:
            fresh.clear()
            returned.clear()
        self.delayed.clear()
        self.parked.clear()
        self.parked_bytes = 0
        if self.marked is not None:
            self.marked.blocked.clear()
            self.marked.schedule.keep_only(())
        self.own_sizes.keep_only(self.mixed_size_ranges())
        self.add_bytes(sum(self.body_bytes(span.key, span.count, span.size_bytes) for span in self.leased) - self.bytes)
        self.moves.keep_only((span.key, span.count) for span in self.leased)
        return before - self.total
