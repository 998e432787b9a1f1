"""The unique keys that are taken in a queue: by its messages, or for a time after their publish (F-19, ADR-0049)."""

from collections.abc import Iterable
from itertools import islice
from typing import Final

from sybline.state_machine.checkpoints.pages import Capture, Paged, PageReader
from sybline.state_machine.checkpoints.rows import Expand
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.queues.structures.digest_table import INDEXED, DigestTable
from sybline.state_machine.queues.structures.key_table import DueTimeTable, KeyTable
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.versions import Stored
from sybline.util.binary import KEYS

_SLOTS: Final = 1 << 20  # Each millisecond has this many row numbers in `recent`. A row takes the first free one.
_LINGER_MS: Final = 1_000  # Expired keys are ignored at once, and deleted in batches.
_OWN_WINDOW_COST: Final = 10  # Deleting a key with its own time takes as long as deleting this many others.
EXPIRED: Final = 1 << 62  # In `expiries`, in place of a time that has passed.
_UNTILS: Final = (None, "delivery", "ack", "")  # A message's own rule, by the upper bits of its row's flags.


def row_flags(until: str | None, *, is_taken: bool) -> int:
    """Return the flags of a message's row. `until` is its own rule, or None if it follows its queue."""
    return _UNTILS.index(until) << 1 | is_taken


def own_until(flags: int) -> str | None:
    """Return the `until` that `row_flags` was given."""
    return _UNTILS[flags >> 1]


_TAKEN_UNTIL_ACK: Final = row_flags("ack", is_taken=True)


class UniqueKeysPages(Stored, frozen=True):
    """The checkpoint record of `UniqueKeys`."""

    of_messages: bytes
    recent: bytes
    next_number: int
    live_from: int
    shift_ms: int


class UniqueKeys:
    """The digests of a queue's unique keys. All times are timer time."""

    __slots__ = (
        "_live_from",
        "_next_number",
        "_shift_ms",
        "by_route",
        "carried",
        "expiries",
        "of_messages",
        "own_ends",
        "own_windows",
        "recent",
    )

    def __init__(self, owner: Paged) -> None:
        """Start empty. `owner` is the parent object, whose checkpoint page references this object's pages."""
        # By sort key. A row is indexed while its message takes the key. The others serve a redrive or a cancel.
        self.of_messages = DigestTable(owner)
        self.recent = DigestTable(owner)  # The publishes within `unique_for_ms`, by time.
        self.own_windows = DigestTable(owner)  # The publishes with a time of their own, numbered in their order.
        self.own_ends = DueTimeTable(owner)  # When each of those frees its key.
        # By sort key, the messages that count as a publish to the queue into which they expire (F-22). The value is
        # their own `for_ms` plus one, or 0.
        self.carried = KeyTable(owner, KEYS)
        # Only in a holding queue: the rows of its scheduled messages again, with the digests of key and route.
        self.by_route = DigestTable(owner)
        self.expiries = DueTimeTable(owner)  # By sort key, when a message stops taking its key while it waits.
        self._next_number = 0
        self._live_from = 0  # The rows of `recent` below this had expired when `unique_for_ms` last changed.
        self._shift_ms = 0  # The steps back of the clock, which the times in `recent` do not follow.

    @property
    def count(self) -> int:
        """The number of keys that count toward the limit."""
        return max(self.of_messages.indexed, self.timed_count)

    @property
    def timed_count(self) -> int:
        """The number of keys that are taken for a time, and so outlive their messages."""
        return self.recent.indexed + self.own_windows.indexed

    @property
    def has_own_until_ack(self) -> bool:
        """Whether a message takes its key until its ack by its own rule."""
        return self.of_messages.indexed_by_flags[_TAKEN_UNTIL_ACK] > 0

    def is_taken(self, digest: bytes, options: QueueFeatures, timer_ms: int) -> bool:
        """Return whether a publish with this key is a duplicate."""
        for _, _, flags in self.of_messages.find_all(digest):
            if options.unique_until or own_until(flags):
                return True
        if self.own_windows.indexed and (own := self.own_windows.find(digest)) is not None:
            row = self.own_ends.at(own)
            if row is not None and row[2] > timer_ms:
                return True
        number = self.recent.find(digest) if options.unique_for_ms else None
        return number is not None and number >= self._first_live(options.unique_for_ms, timer_ms)

    def free(self, spans: Iterable[MessageRange]) -> None:
        """Free the keys of messages that stay in the queue."""
        for span in spans:
            self.of_messages.remove(span.key, span.end, keeps_rows=True)
            if self.by_route:
                self.by_route.remove(span.key, span.end)

    def may_free_on_delivery(self, queue_until: str) -> bool:
        """Return whether `free_delivered` would free the key of any message."""
        by_flags = self.of_messages.indexed_by_flags
        return self.of_messages.indexed > by_flags[_TAKEN_UNTIL_ACK] + (
            by_flags[INDEXED] if queue_until == "ack" else 0
        )

    def free_delivered(self, spans: Iterable[MessageRange], queue_until: str) -> None:
        """Free the keys of delivered messages, unless they are taken until the ack."""
        table = self.of_messages
        if queue_until != "ack" and not self.has_own_until_ack:
            self.free(spans)
        elif table.indexed > table.indexed_by_flags[INDEXED]:  # Some have rules of their own.
            for key, _, flags in [row for span in spans for row in table.between(span.key, span.end)]:
                if (own_until(flags) or queue_until) != "ack":
                    table.remove(key, key + 1, keeps_rows=True)

    def free_expired(self, spans: Iterable[MessageRange]) -> None:
        """Free the keys that have expired during the leases of these messages."""
        rows = [row for span in spans for row in self.expiries.between(span.key, span.end)]
        self.free(MessageRange(key, count, 0, 0) for key, count, due_ms in rows if due_ms == EXPIRED)

    def record_own_window(self, digest: bytes, ends_ms: int) -> None:
        """Take a key until this time."""
        number = self.own_ends.end
        self.own_windows.append(number, digest, INDEXED)
        self.own_ends.append(number, 1, ends_ms)

    def end_windows(self, digest: bytes) -> None:
        """Free a key as far as it is taken for a time."""
        while (number := self.recent.find(digest)) is not None:
            self.recent.remove(number, number + 1)
        while (number := self.own_windows.find(digest)) is not None:
            self.own_windows.remove(number, number + 1)
            self.own_ends.remove(number, number + 1)

    def _first_live(self, for_ms: int, timer_ms: int) -> int:
        """Return the number from which the rows of `recent` have not expired."""
        if not for_ms:
            return self._next_number
        return max(self._live_from, (timer_ms + self._shift_ms - for_ms + 1) * _SLOTS)

    def record_publish(self, digest: bytes, timer_ms: int) -> None:
        """Take a key for `unique_for_ms` from now."""
        self.recent.owner.mark_dirty()
        self._shift_ms = max(self._shift_ms, self._next_number // _SLOTS - timer_ms)
        number = max(self._next_number, (timer_ms + self._shift_ms) * _SLOTS)
        self.recent.append(number, digest, INDEXED)
        self._next_number = number + 1

    def end_expired(self, for_ms: int, timer_ms: int) -> None:
        """Make the keys that have expired under `for_ms` stay free under any later value of the option."""
        self._live_from = min(self._next_number, self._first_live(for_ms, timer_ms))

    def deletion_due_ms(self, for_ms: int) -> int | None:
        """Return when to free or delete expired keys next, or None."""
        due_ms = self.own_ends.earliest_ms()
        if (first := self.recent.first_number()) is not None:
            common_ms = first // _SLOTS - self._shift_ms + (0 if first < self._live_from else for_ms)
            due_ms = common_ms if due_ms is None else min(due_ms, common_ms)
        due_ms = min(EXPIRED if due_ms is None else due_ms + _LINGER_MS, self.expiries.earliest_ms() or EXPIRED)
        return None if due_ms == EXPIRED else due_ms

    def delete_expired(self, for_ms: int, timer_ms: int, budget: int) -> int:
        """Delete up to `budget` expired keys, and return the budget used."""
        expired = list(islice(self.recent.between(0, self._first_live(for_ms, timer_ms)), budget))
        self.recent.remove(0, expired[-1][0] + 1 if expired else 0)
        own = self.own_ends.take_due(timer_ms, 1 + (budget - len(expired)) // _OWN_WINDOW_COST)
        for number, _, _ in own:
            self.own_windows.remove(number, number + 1)
        return len(expired) + _OWN_WINDOW_COST * len(own)

    # --- checkpoints ---
    @property
    def _newer_tables(self) -> tuple[DigestTable | KeyTable, ...]:
        """The tables that state version 7 does not know, in the order in which releases have added them."""
        return self.own_windows, self.own_ends, self.carried, self.by_route, self.expiries

    @property
    def _rule_tables(self) -> tuple[DigestTable | KeyTable, ...]:
        """Those tables without the empty ones at their end, which an earlier release would not store."""
        if self.expiries.messages:
            return self._newer_tables
        return self._newer_tables[: 4 if self.by_route else 3 if self.own_windows or self.carried.messages else 0]

    def add_rules_to_checkpoint(self, capture: Capture) -> tuple[bytes, ...]:
        """Add the tables that `UniqueKeysPages` has no field for, and return their page numbers."""
        return tuple(table.add_to_checkpoint(capture) for table in self._rule_tables)

    def add_to_checkpoint(self, capture: Capture) -> UniqueKeysPages:
        """Add the keys to a checkpoint, and return their page references."""
        pages = self.of_messages.add_to_checkpoint(capture), self.recent.add_to_checkpoint(capture)
        return UniqueKeysPages(*pages, self._next_number, self._live_from, self._shift_ms)

    def load_pages(self, saved: UniqueKeysPages, rules: tuple[bytes, ...], reader: PageReader) -> None:
        """Fill the empty tables from checkpoint pages."""
        self.of_messages.load_pages(saved.of_messages, reader)
        self.recent.load_pages(saved.recent, reader)
        for table, pages in zip(self._newer_tables, rules, strict=False):
            table.load_pages(pages, reader)
        self._next_number, self._live_from, self._shift_ms = saved.next_number, saved.live_from, saved.shift_ms

    def dump(self, expand: Expand) -> tuple[object, ...]:
        """Return the contents in a canonical form, for comparing states."""
        numbers = self._next_number, self._live_from, self._shift_ms
        return expand(self.of_messages), expand(self.recent), *numbers, *map(expand, self._rule_tables)
