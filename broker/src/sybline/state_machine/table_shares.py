"""The tables that grow with the rate of calls, and their shares of a member's spare memory (Z-9, ADR-0019).

Their rows outlive the messages that made them, so no consumer could clear an alarm that they raise. The leader
replicates its spare memory as a cluster setting, so every member stops at the same row, whatever its own memory is.
"""

from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from sybline import limits
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.replies import Reason, Rejected
from sybline.state_machine.vhosts.names import QueueKey

SPARE_BYTES_SETTING: Final = "spare_memory_bytes"  # Its name among the adopted settings.
_SPARE_BYTES_MIN: Final = 32 * limits.MIB  # A member with the lowest watermark has none, and must still work.
_UNLIMITED: Final = 1 << 53


class TableShare(NamedTuple):
    """A table's part of the spare memory."""

    what: str  # It is part of replicated replies.
    percent: int
    row_bytes: int
    most: Callable[[], int] = lambda: _UNLIMITED  # Its limit with any amount of memory.

    def rows_max(self, spare_bytes: int | None) -> int:
        """Return how many rows the table may have. `spare_bytes` is None until a leader has replicated it."""
        if spare_bytes is None:
            return self.most()
        return min(self.most(), max(spare_bytes, _SPARE_BYTES_MIN) * self.percent // 100 // self.row_bytes)


# These numbers are rules of the state machine.
IDEMPOTENCY_KEYS: Final = TableShare("idempotency keys", 10, 52, lambda: limits.IDEMPOTENCY_KEYS_MAX)
TIMED_UNIQUE_KEYS: Final = TableShare("timed unique keys", 20, 60)
REMEMBERED_ACKS: Final = TableShare("remembered acks", 5, 45)
PRODUCERS: Final = TableShare("producers", 7, 95, lambda: limits.PRODUCERS_MAX)
SESSIONS: Final = TableShare("sessions", 15, 1_000, lambda: limits.SESSIONS_MAX)
ENDED_SESSIONS: Final = TableShare("ended sessions", 10, 370, lambda: limits.ENDED_SESSIONS_MAX)
GROUP_RATES: Final = TableShare("group rate states", 15, 400)
SCHEDULES: Final = TableShare("schedules", 10, 600, lambda: limits.SCHEDULES_MAX)
DELETED_RANGES: Final = TableShare("deleted unacked ranges", 2, 130)
ORPHANS: Final = TableShare("orphans", 3, 250)

_REJECTING: Final = (IDEMPOTENCY_KEYS, TIMED_UNIQUE_KEYS, SESSIONS, ENDED_SESSIONS, GROUP_RATES, SCHEDULES)
# The tables of which each queue has a part, with the size of that part.
OF_QUEUES: Final[Mapping[TableShare, Callable[[Queue], int]]] = {
    TIMED_UNIQUE_KEYS: lambda queue: 0 if queue.unique is None else queue.unique.timed_count,
    GROUP_RATES: lambda queue: 0 if queue.group_limits is None else queue.group_limits.bucket_count,
    DELETED_RANGES: lambda queue: len(queue.deleted),
    ORPHANS: lambda queue: len(queue.orphans),
}


def is_table_full(rejected: Rejected) -> bool:
    """Return whether a rejection comes from one of these tables, so that it ends when rows expire."""
    return rejected.reason is Reason.LIMIT and rejected.subject.startswith(tuple(each.what for each in _REJECTING))


class QueueRowTotals:
    """Sums the rows of the tables in `OF_QUEUES`. A query counts only the queues that have changed since the last."""

    __slots__ = ("_counted", "_queues", "_totals", "changed")

    def __init__(self, queues: Mapping[QueueKey, Queue]) -> None:
        self._queues = queues
        self.changed: dict[QueueKey, None] = {}  # One of `State.watchers`.
        self._counted: dict[TableShare, dict[QueueKey, int]] = {table: {} for table in OF_QUEUES}
        self._totals = dict.fromkeys(OF_QUEUES, 0)

    def _record(self, key: QueueKey, queue: Queue | None) -> None:
        for table, count in OF_QUEUES.items():
            counted = self._counted[table]
            self._totals[table] += (rows := 0 if queue is None else count(queue)) - counted.pop(key, 0)
            if rows:
                counted[key] = rows

    def forget(self, key: QueueKey) -> None:
        """Subtract a deleted queue."""
        self.changed.pop(key, None)
        self._record(key, None)

    def total(self, table: TableShare) -> int:
        """Return the rows of a table in all queues. Do not call this between a queue's `mark_dirty` and its change."""
        while self.changed:
            key, _ = self.changed.popitem()
            self._record(key, self._queues.get(key))
        return self._totals[table]
