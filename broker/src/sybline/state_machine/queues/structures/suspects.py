"""The messages that were unacked when a consumer was lost, and so may have killed it (N-11, N-12)."""

from collections.abc import Iterable
from typing import Final

from sybline.state_machine.checkpoints.pages import Paged
from sybline.state_machine.queues.structures.key_table import END
from sybline.state_machine.queues.structures.ranges import MessageRange, RangeSet

ALONE: Final = 0  # The limit of a suspect whose worker may have no other message at all.
PROBATION_MS: Final = 10_000  # A worker that survives a suspect for this long is no longer restricted by it.
_ALLOWED_PER_ACK: Final = 10


class Suspects:
    """By sort key. Neighbours in any list of the queue that share a range also share their row here."""

    __slots__ = ("_acked", "_etas_ms", "held", "limited", "lost_once")

    def __init__(self, owner: Paged, acked: int = 0) -> None:
        """Start empty. `owner`'s checkpoint page references this object's pages."""
        self.lost_once = RangeSet(owner)
        # `failures` has the number of suspects that a worker may have with this one, `deadline_ms` a longer probation.
        self.limited = RangeSet(owner)
        self.held = RangeSet(owner)  # Leased jobs that cannot be suspected before their ETA, which is `deadline_ms`.
        self._etas_ms: dict[int, int] | None = None
        self._acked = acked

    @property
    def acked(self) -> int:
        """The number of suspects that were acked since the last loss, as long as others remain."""
        return self._acked if self.limited.messages else 0

    def note_ack(self, span: MessageRange) -> None:
        """Count acked messages if they are suspects."""
        if self.limited.at(span.key) is not None:
            self._acked += span.count

    @property
    def tables(self) -> tuple[RangeSet, ...]:
        return self.lost_once, self.limited, self.held

    @property
    def stored_tables(self) -> tuple[RangeSet, ...]:
        """The tables of a checkpoint. State version 9 has only the first two."""
        return self.tables if self.held.messages else self.tables[:2]

    def __bool__(self) -> bool:
        return bool(self.lost_once.messages or self.limited.messages or self.held.messages)

    def limit_of(self, key: int) -> int | None:
        """Return the limit of a suspect, or None for another message."""
        row = self.limited.at(key)
        return None if row is None else row.failures

    def allowance_of(self, key: int) -> int | None:
        """Like `limit_of`, but raised by the acks of other suspects, unless it must run alone (N-14)."""
        limit = self.limit_of(key)
        return limit and max(limit, _ALLOWED_PER_ACK * self._acked)

    def lost_at_ms(self, key: int) -> int:
        """Return when a suspect last lost its worker."""
        row = self.limited.at(key)
        assert row is not None
        return row.since_ms

    def probation_ms(self, key: int) -> int:
        """Return how long a worker must survive a message to be rid of its restrictions."""
        row = self.limited.at(key)
        return (0 if row is None else row.deadline_ms) or PROBATION_MS

    @property
    def etas_ms(self) -> dict[int, int]:
        """An index of `held`, whose rows have one message each. One lease command may look up thousands."""
        if self._etas_ms is None:
            self._etas_ms = {row.key: row.deadline_ms for row in self.held}
        return self._etas_ms

    def put(self, span: MessageRange, limit: int | None, now_ms: int, probation_ms: int) -> None:
        """Note a loss of messages, and their new limit unless it is their first."""
        self._acked = 0
        self.forget(span.key, span.end)
        longer_ms = 0 if probation_ms == PROBATION_MS else probation_ms
        row = MessageRange(span.key, span.count, 0, 0, limit or 0, deadline_ms=longer_ms, since_ms=now_ms)
        (self.lost_once if limit is None else self.limited).add(row)

    def hold(self, key: int, eta_ms: int) -> None:
        """Note that a message is not due yet. So it has not caused its earlier losses either."""
        self.forget(key, key + 1)
        self.etas_ms[key] = eta_ms
        self.held.add(MessageRange(key, 1, 0, 0, deadline_ms=eta_ms))

    def forget(self, start: int, end: int, only: RangeSet | None = None) -> None:
        """Remove the rows in [start, end), from all tables or from one."""
        for table in self.tables if only is None else (only,):
            key = start
            while table.messages and key < end:
                key, row = table.range_or_gap_at(key, end)
                if row is not None:
                    table.remove(row)
                    self.etas_ms.pop(row.key, None)

    def keep_only(self, kept: Iterable[tuple[int, int]]) -> None:
        """Remove the rows outside these ascending [start, end) ranges."""
        key = 0
        for start, end in (*kept, (END, END)):
            self.forget(key, start)
            key = end
