"""The tables that grow with the rate of calls, and their shares of a member's spare memory (Z-9, ADR-0019).

Their rows outlive the messages that made them, so no consumer could clear an alarm that they raise. The spare memory of
the smallest member is a replicated setting, so every member stops at the same row, whatever its own memory is.
"""

from collections import Counter
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from sybline import limits
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.replies import Reason, Rejected
from sybline.state_machine.vhosts.names import QueueKey

SPARE_BYTES_SETTING: Final = "spare_memory_bytes"  # Its name among the adopted settings.
# The spare memory under a limit of 256Mi. Full caches and 100 connections leave the tables 38 MiB of it.
SMALL_SPARE_BYTES: Final = 148 * limits.MIB
_UNLIMITED: Final = 1 << 53


class TableShare(NamedTuple):
    """A table's part of the spare memory."""

    what: str  # It is part of replicated replies.
    row_bytes: int
    small_rows: int  # Its limit with SMALL_SPARE_BYTES. With less, that falls in proportion, but only to a half.
    percent: int  # Of the spare memory beyond.
    most: Callable[[], int] = lambda: _UNLIMITED  # Its limit with any amount of memory.

    def rows_max(self, spare_bytes: int | None) -> int:
        """Return how many rows the table may have. `spare_bytes` is None while no member has a watermark."""
        if spare_bytes is None:
            return self.most()
        rows = max(self.small_rows // 2, self.small_rows * min(spare_bytes, SMALL_SPARE_BYTES) // SMALL_SPARE_BYTES)
        rows += max(0, spare_bytes - SMALL_SPARE_BYTES) * self.percent // 100 // self.row_bytes
        return min(self.most(), rows)


# These numbers are rules of the state machine.
IDEMPOTENCY_KEYS: Final = TableShare("idempotency keys", 52, 180_000, 7, lambda: limits.IDEMPOTENCY_KEYS_MAX)
TIMED_UNIQUE_KEYS: Final = TableShare("timed unique keys", 60, 100_000, 10)
REMEMBERED_ACKS: Final = TableShare("remembered acks", 45, 30_000, 3)
PRODUCERS: Final = TableShare("producers", 95, 100_000, 0, lambda: limits.PRODUCERS_MAX)
CACHED_REPLIES: Final = TableShare("cached replies", 120, 10_000, 1)
SESSIONS: Final = TableShare("sessions", 1_000, 8_000, 15, lambda: limits.SESSIONS_MAX)
ENDED_SESSIONS: Final = TableShare("ended sessions", 370, 3_000, 3, lambda: limits.ENDED_SESSIONS_MAX)
GROUP_RATES: Final = TableShare("group rate states", 400, 5_000, 4)
SCHEDULES: Final = TableShare("schedules", 600, 2_500, 5, lambda: limits.SCHEDULES_MAX)
DELETED_RANGES: Final = TableShare("deleted unacked ranges", 130, 2_000, 1)
CANCELLATIONS: Final = TableShare("cancellations", 50, 13_000, 6)
ORPHANS: Final = TableShare("orphans", 250, 2_000, 1)

REJECTING: Final = (
    IDEMPOTENCY_KEYS,
    TIMED_UNIQUE_KEYS,
    PRODUCERS,
    SESSIONS,
    ENDED_SESSIONS,
    GROUP_RATES,
    SCHEDULES,
    CANCELLATIONS,
)
# The tables of which each queue has a part, with the size of that part.
OF_QUEUES: Final[Mapping[TableShare, Callable[[Queue], int]]] = {
    TIMED_UNIQUE_KEYS: lambda queue: 0 if queue.unique is None else queue.unique.timed_count,
    GROUP_RATES: lambda queue: 0 if queue.group_limits is None else queue.group_limits.bucket_count,
    DELETED_RANGES: lambda queue: len(queue.deleted),
    ORPHANS: lambda queue: len(queue.orphans),
}


def find_full_table(rejected: Rejected) -> TableShare | None:
    """Return the table from which a rejection comes, if any."""
    candidates = REJECTING if rejected.reason is Reason.LIMIT else ()
    return next((each for each in candidates if rejected.subject.startswith(each.what)), None)


def is_table_full(rejected: Rejected) -> bool:
    """Return whether a rejection comes from one of these tables, so that it ends when rows expire."""
    return find_full_table(rejected) is not None


class QueueRowTotals:
    """Sums the rows of the tables in `OF_QUEUES`. A query counts only the queues that have changed since the last.

    So there must be no query between a queue's `mark_dirty` and its change.
    """

    __slots__ = ("_counted", "_queues", "_totals", "_watched", "changed")

    def __init__(self, queues: Mapping[QueueKey, Queue]) -> None:
        self._queues = queues
        self.changed: dict[QueueKey, None] = {}  # One of `State.watchers`.
        self._counted: dict[TableShare, dict[Queue, int]] = {table: {} for table in OF_QUEUES}
        self._watched: set[Queue] = set()
        self._totals = Counter[tuple[TableShare, int | None]]()  # By virtual host, and under None for all.

    def _record(self, queue: Queue, table: TableShare, rows: int) -> None:
        counted = self._counted[table]
        if added := rows - counted.pop(queue, 0):
            self._totals[table, queue.vhost] += added
            self._totals[table, None] += added
        if rows:
            counted[queue] = rows

    def _count_changed(self) -> None:
        for key in self.changed:
            if (queue := self._queues.get(key)) is None:
                continue
            # This runs after every entry, and most queues have never had any of these tables.
            if queue.unique is not None or queue.group_limits is not None or queue.deleted or queue.orphans:
                self._watched.add(queue)
            if queue in self._watched:
                for table, count in OF_QUEUES.items():
                    self._record(queue, table, count(queue))
        self.changed.clear()

    def forget(self, queue: Queue) -> None:
        """Subtract a deleted queue."""
        self.changed.pop(queue.key, None)
        self._watched.discard(queue)
        for table in OF_QUEUES:
            self._record(queue, table, 0)

    def total(self, table: TableShare, vhost: int | None = None) -> int:
        """Return the rows of a table in all queues, or in those of one virtual host."""
        self._count_changed()
        return self._totals[table, vhost]

    def list_queues(self, table: TableShare) -> list[Queue]:
        """Return the queues that have rows of a table, in the order of their creation."""
        self._count_changed()
        return sorted(self._counted[table], key=lambda queue: queue.number)
