"""Tells the tables beside a queue's lists what happens to each message. Rules report here, and to no single table.

A new table needs its name in `SIDE_TABLE_SLOTS` and a `SideTable` here, or this module fails at its import.
`docs/internals/how-to-add.md` has the recipe. Messages are given as ranges [key, end) of sort keys.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Sequence
from operator import attrgetter
from typing import Any, Final, Literal, TypeAlias

from sybline.state_machine.queues import error_budget, uniqueness
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures import group_slots
from sybline.state_machine.queues.structures.error_texts import ErrorTexts
from sybline.state_machine.queues.structures.group_limits import HeldGroups
from sybline.state_machine.queues.structures.marks import MessageAttributeTables
from sybline.state_machine.queues.structures.messages import SIDE_TABLE_SLOTS
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.queues.structures.states import LEASED, PARKED, READY
from sybline.state_machine.queues.structures.suspects import Suspects
from sybline.state_machine.queues.structures.unique_keys import UniqueKeys
from sybline.state_machine.state import State

# Why messages get new sort keys. Only scheduled messages that are due stay in their queue, and come several at once.
Transfer: TypeAlias = Literal["due", "dead_letter", "redrive"]
Arrival: TypeAlias = Callable[[State, Queue, int], None]  # It adds copied rows to a queue, from this sort key on.


class SideTable[T](ABC):
    """How one table follows its messages. The methods are called only for a queue that has the table."""

    @abstractmethod
    def on_move(self, queue: Queue, table: T, spans: Sequence[MessageRange], to: str) -> None:
        """Messages were delivered (LEASED), requeued (READY), or have become DELAYED or PARKED.

        A requeue with a delay is reported twice: as DELAYED, and as READY when the delay ends.
        """

    @abstractmethod
    def on_remove(self, queue: Queue, table: T, key: int, end: int) -> None:
        """Messages have left the queue, or have given up these sort keys in a transfer."""

    @abstractmethod
    def on_clear(self, queue: Queue, table: T, kept: list[tuple[int, int]]) -> None:
        """All messages outside these ranges have left the queue."""

    @abstractmethod
    def copy_rows(self, table: T, key: int, end: int, why: Transfer) -> Arrival | None:
        """Return what follows messages to their new sort keys. `on_remove` may come before or after the arrival."""

    @abstractmethod
    def may_have_scheduled_rows(self, table: T) -> bool:
        """Return whether scheduled messages may have rows. If none has, they become due in bulk, without a transfer."""

    @abstractmethod
    def list_keys(self, table: T) -> Iterable[int]:
        """Return the sort keys that have rows, for the invariant that no row outlives its message."""


class _Errors(SideTable[ErrorTexts]):
    def on_move(self, queue: Queue, table: ErrorTexts, spans: Sequence[MessageRange], to: str) -> None:
        """A text stays through all states (N-10)."""

    def on_remove(self, queue: Queue, table: ErrorTexts, key: int, end: int) -> None:
        table.forget(key, end)

    def on_clear(self, queue: Queue, table: ErrorTexts, kept: list[tuple[int, int]]) -> None:
        table.keep_only(kept)

    def copy_rows(self, table: ErrorTexts, key: int, end: int, why: Transfer) -> Arrival | None:
        if why != "dead_letter" or not (text := table.of(key)):  # A redriven message starts afresh.
            return None
        return lambda state, target, new_key: error_budget.set_error(state, target, new_key, 1, text)

    def may_have_scheduled_rows(self, table: ErrorTexts) -> bool:
        return False

    def list_keys(self, table: ErrorTexts) -> Iterable[int]:
        return table.keys()


class _Suspects(SideTable[Suspects]):
    def on_move(self, queue: Queue, table: Suspects, spans: Sequence[MessageRange], to: str) -> None:
        """A suspect stays one until a worker acks, nacks or rejects it (N-11). A hold ends with its lease."""
        if table.held.messages and to != LEASED:
            for span in spans:
                table.forget(span.key, span.end, only=table.held)

    def on_remove(self, queue: Queue, table: Suspects, key: int, end: int) -> None:
        table.forget(key, end)
        queue.suspects = table or None

    def on_clear(self, queue: Queue, table: Suspects, kept: list[tuple[int, int]]) -> None:
        table.keep_only(kept)

    def copy_rows(self, table: Suspects, key: int, end: int, why: Transfer) -> None:
        """A message starts afresh in its next queue."""

    def may_have_scheduled_rows(self, table: Suspects) -> bool:
        return False

    def list_keys(self, table: Suspects) -> Iterable[int]:
        return (key for rows in table.tables for row in rows for key in (row.key, row.end - 1))


class _UniqueKeys(SideTable[UniqueKeys]):
    def on_move(self, queue: Queue, table: UniqueKeys, spans: Sequence[MessageRange], to: str) -> None:
        if to == PARKED:
            table.free(spans)
        elif to == LEASED:
            table.free_delivered(spans, queue.options.unique_until)
            if table.carried.messages:  # From now on, an expiry is a failure, and no end of a delay.
                for span in spans:
                    table.carried.remove(span.key, span.end)
        elif table.expiries.messages:
            table.free_expired(spans)

    def on_remove(self, queue: Queue, table: UniqueKeys, key: int, end: int) -> None:
        table.of_messages.remove(key, end)
        if table.carried.messages:
            table.carried.remove(key, end)
        if table.expiries.messages:
            table.expiries.remove(key, end)
        if table.by_route:
            table.by_route.remove(key, end)

    def on_clear(self, queue: Queue, table: UniqueKeys, kept: list[tuple[int, int]]) -> None:
        table.of_messages.keep_only(kept)
        table.carried.keep_only(kept)
        table.expiries.keep_only(kept)
        table.by_route.keep_only(kept)

    def copy_rows(self, table: UniqueKeys, key: int, end: int, why: Transfer) -> Arrival:
        rows = list(table.of_messages.between(key, end))
        carried = list(table.carried.between(key, end)) if why == "due" else []
        expiries = list(table.expiries.between(key, end)) if table.expiries.messages else []

        def arrive(state: State, target: Queue, new_key: int) -> None:
            for former, digest, flags in rows:
                new_flags = flags if why == "due" else uniqueness.flags_after_move(target, flags)
                target.ensure_unique_keys().of_messages.append(new_key + former - key, digest, new_flags)
            for former, *values in carried:
                table.carried.append(new_key + former - key, *values)
            for former, count, due_ms in expiries:
                uniqueness.set_expiry(state, target, new_key + former - key, count, due_ms)

        return arrive

    def may_have_scheduled_rows(self, table: UniqueKeys) -> bool:
        return bool(table.of_messages)

    def list_keys(self, table: UniqueKeys) -> Iterable[int]:
        return (row[0] for row in (*table.of_messages.dump(), *table.carried, *table.expiries))


class _Attributes(SideTable[MessageAttributeTables]):
    """Groups, TTLs, priorities, routing keys and header sizes."""

    def on_move(self, queue: Queue, table: MessageAttributeTables, spans: Sequence[MessageRange], to: str) -> None:
        if to == PARKED:
            for span in spans:
                group_slots.leave_groups(queue, span.key, span.count)
        elif to == READY and queue.group_limits is not None:
            for span in spans:
                group_slots.return_slots(queue, span.key, span.end)

    def on_remove(self, queue: Queue, table: MessageAttributeTables, key: int, end: int) -> None:
        if table.marks.messages:
            group_slots.leave_groups(queue, key, end - key)
        table.forget(key, end)
        if table.header_sizes.messages:
            queue.shared.bytes -= table.header_bytes(key, end)
            table.header_sizes.remove(key, end)

    def on_clear(self, queue: Queue, table: MessageAttributeTables, kept: list[tuple[int, int]]) -> None:
        queue.shared.bytes -= queue.count_header_bytes()
        table.keep_only(kept)
        queue.shared.bytes += queue.count_header_bytes()
        group_slots.rebuild_groups(queue)

    def copy_rows(self, table: MessageAttributeTables, key: int, end: int, why: Transfer) -> None:
        """They decide which list a message enters, so they are an argument of `storing.store_messages`."""

    def may_have_scheduled_rows(self, table: MessageAttributeTables) -> bool:
        return bool(table.marks.messages or table.header_sizes.messages)

    def list_keys(self, table: MessageAttributeTables) -> Iterable[int]:
        rows = (*table.marks, *table.expiries, *table.header_sizes)
        return (key for row in rows for key in (row[0], row[0] + row[1] - 1))


_TABLES: Final[dict[str, SideTable[Any]]] = {
    "errors": _Errors(),
    "suspects": _Suspects(),
    "unique": _UniqueKeys(),
    "marked": _Attributes(),
}
assert tuple(_TABLES) == SIDE_TABLE_SLOTS, "each side table needs its rules"
_RULES: Final = tuple(_TABLES.values())
# Every lease and ack compares these two first, which spares a plain queue all calls.
read_slots = attrgetter(*SIDE_TABLE_SLOTS)
NO_TABLES: Final = (None,) * len(_TABLES)


def _tables_of(queue: Queue) -> Iterable[tuple[SideTable[Any], Any]]:
    return [each for each in zip(_RULES, read_slots(queue), strict=True) if each[1] is not None]


def on_move(queue: Queue, spans: Sequence[MessageRange], to: str) -> None:
    """Report messages that have just entered the list of a state. Renewals and the slots of groups are no moves."""
    for rules, table in zip(_RULES, read_slots(queue)):  # noqa: B905 - as `_tables_of`, which costs every lease more
        if table is not None:
            rules.on_move(queue, table, spans, to)


def on_remove(queue: Queue, key: int, end: int) -> None:
    """Report messages that are in no list any more."""
    for rules, table in zip(_RULES, read_slots(queue)):  # noqa: B905 - likewise for every ack
        if table is not None:
            rules.on_remove(queue, table, key, end)


def on_clear(queue: Queue) -> None:
    """Report that only leased messages are left."""
    for rules, table in _tables_of(queue):
        rules.on_clear(queue, table, [(span.key, span.end) for span in queue.leased])
    if queue.turns is not None:  # These two have rows by group, which `group_slots.py` maintains otherwise.
        queue.turns.clear()
    if queue.group_limits is not None:
        queue.group_limits.held = HeldGroups()


def copy_rows(queue: Queue, key: int, end: int, why: Transfer) -> list[Arrival]:
    """Return what follows messages to new sort keys. Call each for each target, before it stores the messages."""
    return [arrive for rules, table in _tables_of(queue) if (arrive := rules.copy_rows(table, key, end, why))]


def may_have_scheduled_rows(queue: Queue) -> bool:
    """Return whether any table must learn of the scheduled messages that become due."""
    return any(rules.may_have_scheduled_rows(table) for rules, table in _tables_of(queue))


def check_invariants(queue: Queue) -> None:
    """Raise AssertionError if a row has outlived its message."""
    for rules, table in _tables_of(queue):
        assert all(map(queue.holds_key, rules.list_keys(table))), f"a row of {type(table).__name__} has no message"
