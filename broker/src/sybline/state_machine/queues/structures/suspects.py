"""The messages that were unacked when a consumer was lost, and so may have killed it (N-11)."""

from collections.abc import Iterable
from typing import Final

from sybline.state_machine.checkpoints.pages import Paged
from sybline.state_machine.queues.structures.key_table import END
from sybline.state_machine.queues.structures.ranges import MessageRange, RangeSet

ALONE: Final = 0  # The limit of a suspect whose worker may have no other message at all.


class Suspects:
    """By sort key. Neighbours in any list of the queue that share a range also share their row here."""

    __slots__ = ("limited", "lost_once")

    def __init__(self, owner: Paged) -> None:
        """Start empty. `owner`'s checkpoint page references this object's pages."""
        self.lost_once = RangeSet(owner)
        self.limited = RangeSet(owner)  # `failures` has the number of suspects that a worker may have with this one.

    @property
    def tables(self) -> tuple[RangeSet, RangeSet]:
        return self.lost_once, self.limited

    def __bool__(self) -> bool:
        return bool(self.lost_once.messages or self.limited.messages)

    def limit_of(self, key: int) -> int | None:
        """Return the limit of a suspect, or None for another message."""
        row = self.limited.at(key)
        return None if row is None else row.failures

    def lost_at_ms(self, key: int) -> int:
        """Return when a suspect last lost its worker."""
        row = self.limited.at(key)
        assert row is not None
        return row.since_ms

    def put(self, span: MessageRange, limit: int | None, now_ms: int) -> None:
        """Note a loss of messages, and their new limit unless it is their first."""
        self.forget(span.key, span.end)
        row = MessageRange(span.key, span.count, 0, 0, limit or 0, since_ms=now_ms)
        (self.lost_once if limit is None else self.limited).add(row)

    def forget(self, start: int, end: int) -> None:
        """Remove the rows in [start, end)."""
        for table in self.tables:
            key = start
            while table.messages and key < end:
                key, row = table.range_or_gap_at(key, end)
                if row is not None:
                    table.remove(row)

    def keep_only(self, kept: Iterable[tuple[int, int]]) -> None:
        """Remove the rows outside these ascending [start, end) ranges."""
        key = 0
        for start, end in (*kept, (END, END)):
            self.forget(key, start)
            key = end
