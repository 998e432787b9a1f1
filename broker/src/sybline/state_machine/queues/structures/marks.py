"""Per-message attributes ("marks"): delay, TTL, priority and group (ADR-0020).

They are indexed by sort key, apart from the ready and unacked lists, so they survive requeues. The tables are created
lazily.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

from sybline.state_machine.checkpoints.pages import Capture, Paged, PageReader
from sybline.state_machine.checkpoints.rows import Expand, expand_rows
from sybline.state_machine.queues.structures.groups import Groups
from sybline.state_machine.queues.structures.key_table import END, OBJECTS, DueTimeTable, KeyTable
from sybline.state_machine.queues.structures.ranges import MessageRange, RangeSet
from sybline.util.binary import KEYS, NUMBERS


class MessageAttributes(NamedTuple):
    """The delivery attributes, such as priority and group, that consecutive messages share."""

    ttl_ms: int = 0  # The message's own TTL. It is stored only while the message is scheduled.
    priority: int = 0
    group: int = 0
    routing_key: str | None = None  # It is stored only if dead letters keep their routing key (D-8).
    header_bytes: int = 0  # What the headers of each add to the bytes of the virtual host (V-4).


UNMARKED: Final = MessageAttributes()


class MessageAttributeTables:
    """A queue's tables of per-message attributes (marks), and its lists of scheduled and blocked messages."""

    __slots__ = (
        "blocked",
        "blocked_by_priority",
        "expiries",
        "groups",
        "groups_by_priority",
        "header_sizes",
        "marks",
        "overdue",
        "schedule",
    )

    def __init__(self, owner: Paged) -> None:
        """Start empty. `owner` is the parent object, whose checkpoint page references this object's pages."""
        self.marks = KeyTable(
            owner, KEYS + "B" + KEYS + OBJECTS
        )  # The values are `MessageAttributes`, but for the last.
        self.header_sizes = KeyTable(owner, NUMBERS)
        self.expiries = DueTimeTable(owner)  # When messages expire, in timer time.
        self.overdue = RangeSet(owner)  # Messages whose TTL ended while they were leased (F-4).
        self.schedule = DueTimeTable(owner, NUMBERS + NUMBERS)  # Delayed publishes: due time, size, second of entry.
        self.blocked = RangeSet(owner)  # Messages that have none of the slots of their group.
        self.blocked_by_priority: dict[int, RangeSet] = {}  # The same, derived, in a queue with priorities (F-7).
        self.groups = Groups()
        self.groups_by_priority: dict[int, Groups] = {}  # Only blocked messages, of the priorities above 0 (F-17).

    def attributes_of(self, key: int) -> MessageAttributes:
        """Return a message's delivery attributes, such as priority and group."""
        row = self.marks.at(key)
        marks = UNMARKED if row is None else MessageAttributes(*row[2:])
        return marks._replace(header_bytes=self.header_bytes(key, key + 1)) if self.header_sizes.messages else marks

    def group_of(self, key: int) -> int:
        """Return the hash of a message's group, or 0 if it has none."""
        row = self.marks.at(key)
        return 0 if row is None else int(row[4])

    def header_bytes(self, key: int, end: int) -> int:
        """Return the header bytes of the messages in [key, end) that count toward limits."""
        return sum([count * size for _, count, size in self.header_sizes.between(key, end)])

    def ranges_with_group(self, key: int, end: int) -> Iterator[tuple[int, int, int]]:
        """Yield group, key and count of the messages in [key, end) that have a group."""
        for keys, counts, _, _, groups, _ in self.marks.columns_between(key, end):
            for first, count, group in zip(keys, counts, groups, strict=True):
                if group:
                    start = first if first > key else key
                    yield group, start, (first + count if first + count < end else end) - start

    def count_ranges_with_group(self, key: int, end: int) -> int:
        """Return the number of message ranges in [key, end) that belong to a group."""
        return sum(1 for _ in self.ranges_with_group(key, end))

    def unscheduled_ranges_with_group(self) -> Iterator[tuple[int, int, int]]:
        """Yield key, count and group of all messages that have a group and are not scheduled."""
        for keys, counts, _, _, groups, _ in self.marks.columns_between(0, END):
            scheduled = {key for each in self.schedule.columns_between(keys[0], keys[-1] + 1) for key in each[0]}
            yield from [row for row in zip(keys, counts, groups, strict=True) if row[2] and row[0] not in scheduled]

    def scheduled(self, key: int, end: int) -> Iterator[MessageRange]:
        """Yield the scheduled messages in [key, end), with their due time in `deadline_ms`."""
        for first, count, due_ms, size_bytes, entered_s in self.schedule.between(key, end):
            yield MessageRange(first, count, size_bytes, entered_s, deadline_ms=due_ms)

    def forget(self, key: int, end: int) -> None:
        """Drop the attributes, such as priority and TTL, of the removed messages in [key, end)."""
        if self.marks.messages:
            self.marks.remove(key, end)
        if self.expiries.messages:
            self.expiries.remove(key, end)
        for span in self.expired_while_leased_between(key, end) if self.overdue.messages else ():
            self.overdue.remove(span)

    def expired_while_leased_between(self, key: int, end: int) -> list[MessageRange]:
        """Return the messages in [key, end) whose TTL expired while they were leased."""
        found = []
        while self.overdue.messages and key < end:
            key, span = self.overdue.range_or_gap_at(key, end)
            if span is not None:
                found.append(span)
        return found

    def keep_only(self, kept: list[tuple[int, int]]) -> None:
        """Drop all entries outside these [key, end) ranges. The caller must then rebuild the group index."""
        for table in (self.marks, self.expiries, self.header_sizes):
            table.keep_only(kept)
        overdue = [span for key, end in kept for span in self.expired_while_leased_between(key, end)]
        self.overdue.clear()
        for span in overdue:
            self.overdue.add(span)

    # --- checkpoints ---
    @property
    def _parts(self) -> tuple[KeyTable | RangeSet, ...]:
        later = (self.header_sizes,) if self.header_sizes.messages else ()  # Earlier versions do not know it.
        return self.marks, self.expiries, self.overdue, self.schedule, self.blocked, *later

    def add_to_checkpoint(self, capture: Capture) -> tuple[bytes, ...]:
        """Add all tables to a checkpoint, and return their page numbers."""
        return tuple(part.add_to_checkpoint(capture) for part in self._parts)

    def load_pages(self, pages: tuple[bytes, ...], reader: PageReader) -> None:
        """Fill these empty tables from checkpoint pages. The groups must be rebuilt afterwards."""
        for part, column in zip((*self._parts, self.header_sizes)[: len(pages)], pages, strict=True):
            part.load_pages(column, reader)

    def dump(self, expand: Expand = expand_rows) -> list[list[object]]:
        """Return the contents in a canonical form, for comparing states."""
        return [expand(part) for part in self._parts]
