"""The replicated state as plain data, which the command handlers read and change.

It holds the log clock, the settings, the accounts, the sessions, the virtual hosts with their queues, and the
deduplication tables.
"""

from collections import Counter, deque
from collections.abc import Iterable
from heapq import heapify, heappop, heappush
from typing import Any, Final

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.accounts.accounts import Accounts
from sybline.state_machine.accounts.outside import Revocations
from sybline.state_machine.accounts.sessions import Sessions
from sybline.state_machine.cancelling.tables import Cancellations, CancelledArrival, CancelledLeases
from sybline.state_machine.commands import Caller
from sybline.state_machine.declared.declared_queue import Declared
from sybline.state_machine.dedup.idempotency import IdempotencyKeys
from sybline.state_machine.dedup.producers import Producers
from sybline.state_machine.dedup.requests import ReplyCache
from sybline.state_machine.dedup.retries import RecentOutcomes
from sybline.state_machine.meta import NO_GAPS, LogGaps, Meta, TermStart
from sybline.state_machine.owners.ownership import Ownership
from sybline.state_machine.queues.dead_lettering.wait_lists import WaitLists
from sybline.state_machine.queues.losses import DeletedQueues, Losses
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.queue_page import PagedQueue
from sybline.state_machine.queues.routing.route_cache import RouteCaches
from sybline.state_machine.queues.structures.error_texts import ErrorMemory
from sybline.state_machine.queues.structures.messages import SECOND_MAX, SharedByteCounter
from sybline.state_machine.queues.structures.subscribers import PROCESS_BYTES
from sybline.state_machine.queues.timers import QueueTimers
from sybline.state_machine.results.table import ResultTable
from sybline.state_machine.settings.common_settings import CommonSettings
from sybline.state_machine.table_shares import SPARE_BYTES_SETTING, QueueRowTotals, TableShare
from sybline.state_machine.timing.calendar import LogTimeConverter
from sybline.state_machine.vhosts.names import DEFAULT_VHOST, QueueKey, job_history_key, split_principal
from sybline.state_machine.vhosts.totals import Corrections
from sybline.state_machine.vhosts.vhost import Vhost

_STALE_DUES: Final = 1024
_PERMITTED_MAX: Final = 1024
_CANCEL_EVENTS_MAX: Final = 10_000  # A member takes them after each batch of entries.
_CHANGED_RESULTS_MAX: Final = 4096


class LeaseDeadlines:
    """Schedules lease expiry: a heap with one due time per consumer and queue, plus stale entries.

    An entry is valid only if its lease record has the same `due_ms`. The heap is derived, and not checkpointed.
    """

    __slots__ = ("_heap",)

    def __init__(self) -> None:
        self._heap: list[tuple[int, int, bytes]] = []

    def add(self, due_ms: int, queue: Queue, consumer: bytes) -> None:
        """Schedule an expiry check of a consumer's leases in a queue."""
        heappush(self._heap, (due_ms, queue.number, consumer))

    def first(self, numbers: dict[int, Queue]) -> tuple[int, Queue, bytes] | None:
        """Return the earliest lease expiry check, ordered by (time, queue, consumer)."""
        heap = self._heap
        while heap:
            due_ms, number, consumer = heap[0]
            queue = numbers.get(number)
            holding = queue.holdings.get(consumer) if queue is not None else None
            if queue is not None and holding is not None and holding.due_ms == due_ms:
                return due_ms, queue, consumer
            heappop(heap)
        return None

    def rebuild(self, queues: Iterable[Queue]) -> None:
        """Rebuild the heap from the lease records of the queues."""
        self._heap = [
            (holding.due_ms, queue.number, consumer) for queue in queues for consumer, holding in queue.holdings.items()
        ]
        heapify(self._heap)

    def compact(self, queues: Iterable[Queue], holdings: int) -> None:
        """Rebuild the heap when most of its entries are stale."""
        if len(self._heap) > 2 * holdings + _STALE_DUES:
            self.rebuild(queues)


class State:
    """The replicated state: everything that a checkpoint contains, plus derived indexes and caches."""

    __slots__ = (
        "_settings",
        "accounts",
        "buckets_swept_ms",
        "busy_vhosts",
        "calendar",
        "cancellations",
        "cancelled_arrivals",
        "cancelled_leases",
        "changed_results",
        "connection_queues",
        "corrections",
        "defers_policies",
        "deleted_messages",
        "deleted_queues",
        "dropped_ranges",
        "dues",
        "error_memory",
        "expired_units",
        "first_free_key",
        "gaps",
        "grown_streams",
        "holders",
        "holdings",
        "idempotency",
        "index",
        "internal_errors",
        "is_expiry_suspended",
        "losses",
        "moved_dead_letters",
        "named_vhosts",
        "next_number",
        "next_vhost",
        "now_ms",
        "numbers",
        "orphans_swept_ms",
        "outside",
        "overflowed",
        "ownership",
        "permitted",
        "producers",
        "queue_rows",
        "queues",
        "requests",
        "results",
        "retired_queues",
        "retries",
        "route_caches",
        "sessions",
        "spare_bytes",
        "stream_appends",
        "streams",
        "subscribed",
        "subscribed_at",
        "subscribing",
        "table_rejections",
        "term",
        "term_starts",
        "timers",
        "unparking",
        "version",
        "vhosts",
        "waits",
        "watchers",
    )

    def __init__(self) -> None:
        self.index = 0  # of the entry being applied, or applied last
        self.now_ms = 0  # log time, never goes back
        self.version = versions.FIRST  # The state version, which never decreases.
        self.term = 0  # The term of the last of `term_starts`.
        self.term_starts: tuple[TermStart, ...] = ()
        self.gaps: LogGaps = NO_GAPS
        self.buckets_swept_ms = self.orphans_swept_ms = 0  # See `flow_control.sweep_buckets` and `orphans.sweep`.
        self.calendar = LogTimeConverter()
        self._settings = CommonSettings()
        self.is_expiry_suspended = False  # See `suspension.py`.
        self.accounts = Accounts()
        self.sessions = Sessions()
        self.outside = Revocations()
        self.queues: dict[QueueKey, Queue] = {}  # Those of all virtual hosts, and their job histories.
        self.next_number = 1  # of the next queue
        self.vhosts: dict[int, Vhost] = {}  # By number, including the deleted ones that still have queues.
        self.next_vhost = DEFAULT_VHOST
        self.ownership = Ownership()
        self.idempotency = IdempotencyKeys()
        self.producers = Producers()
        self.cancellations: dict[int, Cancellations] = {}  # By virtual host, for those that have any.
        self.retries = RecentOutcomes()
        self.requests = ReplyCache()
        self.results = ResultTable()
        # The messages that were deleted together with their queues, and the commands that failed while deciding (C-9).
        self.deleted_messages = self.internal_errors = 0
        self.corrections = Corrections()
        self.losses = Losses()
        self.deleted_queues = DeletedQueues()
        self.waits = WaitLists()
        # For the readers of this member, and no part of the state: the number of appends, and the streams of the last.
        self.stream_appends = 0
        self.grown_streams: deque[int] = deque(maxlen=limits.STREAM_APPENDS_KEPT)
        self.watchers: list[dict[QueueKey, None]] = []  # Likewise local; see `StateMachine.watch_queues`.
        self.changed_results: list[bytes] | None = None  # Likewise local; see `note_result_change`.
        self.table_rejections = Counter[TableShare]()  # Likewise local, for the metrics.
        self.cancelled_leases: deque[CancelledLeases] = deque(maxlen=_CANCEL_EVENTS_MAX)  # These two are local too.
        self.cancelled_arrivals: deque[CancelledArrival] = deque(maxlen=_CANCEL_EVENTS_MAX)
        self.subscribing: dict[bytes, int] = {}  # When the subscriptions of each member process end (T-9).
        # Computed from the above:
        self.spare_bytes: int | None = None  # Of the smallest member; see `table_shares.py`.
        self.numbers: dict[int, Queue] = {}
        self.streams: dict[int, Queue] = {}  # The queues that are streams, by number.
        self.holders: dict[bytes, dict[int, Queue]] = {}  # consumer -> queues with a holding of it
        self.holdings = 0
        self.error_memory = ErrorMemory()
        self.queue_rows = QueueRowTotals(self.queues)
        self.watchers.append(self.queue_rows.changed)
        self.dues = LeaseDeadlines()
        self.timers = QueueTimers.of(self.numbers)
        self.subscribed: dict[bytes, Queue] = {}  # The queue of each consumer that has a subscription.
        self.subscribed_at: dict[bytes, set[bytes]] = {}  # These consumers by their member process.
        self.connection_queues: dict[bytes, dict[int, Queue]] = {}  # The exclusive queues of each connection.
        self.unparking: dict[int, Queue] = {}  # Before version 4: the queues whose parked messages ticks poll.
        self.named_vhosts: dict[str, Vhost] = {}  # Those that are not deleted.
        self.busy_vhosts: set[int] = set()  # Those that are deleted or have stale queues, so that ticks have work.
        self.route_caches = RouteCaches()
        # Recent permission checks of publishes, leases and acks, with their queues. `machine.py` says what empties it.
        self.permitted: dict[object, Any] = {}
        self.add_vhost(DEFAULT_VHOST, "")
        # Only while an entry is applied:
        self.first_free_key = 0  # The first key for messages that it moves.
        self.defers_policies = False  # Queues follow changed policies only at the end of a `ChangeBatch`.
        # The work that it has done, which is limited.
        self.moved_dead_letters = self.expired_units = self.dropped_ranges = self.retired_queues = 0
        self.overflowed: dict[Queue, tuple[int, int]] = {}  # The messages and bytes that it has yet to dead-letter.

    def begin_entry(self, meta: Meta) -> None:
        """Prepare for applying a log entry."""
        self.index = meta.index
        self.now_ms = max(self.now_ms, meta.now_ms)
        if meta.term != self.term and self.version >= versions.TERM_STARTS:
            start = TermStart(meta.index, meta.term, meta.now_ms, meta.origin or meta.sequence)
            self.term, self.term_starts = meta.term, (*self.term_starts, start)[-limits.TERM_STARTS_MAX :]
        self.first_free_key = meta.index * limits.BATCH_MESSAGES_MAX
        self.moved_dead_letters = self.expired_units = self.dropped_ranges = self.retired_queues = 0

    def vhost_name(self, number: int) -> str | None:
        """Return the name of the virtual host with this number ("" for the default), or None if there is none."""
        return self.vhosts[number].name if number in self.vhosts else None

    def vhost_of(self, caller: Caller) -> Vhost:
        """Return the virtual host of an authenticated caller."""
        return self.vhosts[caller.vhost]

    def find_queue(self, caller: Caller, name: str) -> Queue | None:
        """Return the queue with this name in an authenticated caller's virtual host."""
        return self.vhosts[split_principal(caller.principal)[1]].queues.get(name)

    def cache_permission_check(self, key: object, value: object) -> None:
        """Cache the result of a permission check. The cache is local, so a hit and a miss must give the same reply."""
        if len(self.permitted) >= _PERMITTED_MAX:
            self.permitted.clear()
        self.permitted[key] = value

    def note_result_change(self, hashed: bytes) -> None:
        """Have this member wake the calls that wait for a result. After too many changes, it wakes all."""
        if self.changed_results is not None:
            self.changed_results.append(hashed)
            if len(self.changed_results) > _CHANGED_RESULTS_MAX:
                self.changed_results = None

    def add_vhost(self, number: int, name: str, *, is_deleted: bool = False) -> Vhost:
        """Create a virtual host whose number and name are free."""
        vhost = self.vhosts[number] = Vhost(number, name, self.route_caches, self.version)
        self.next_vhost = max(self.next_vhost, number + 1)
        if not is_deleted:
            self.named_vhosts[name] = vhost
        return vhost

    def set_version(self, version: int) -> None:
        """Enable the rules of a state version."""
        self.version = version
        self.idempotency.are_hashed = version >= versions.HASHED_IDEMPOTENCY_KEYS
        self._share_memory()
        self.producers.set_version(version)
        for vhost in self.vhosts.values():
            vhost.exchanges.set_version(version)
        for queue in self.queues.values():
            self._set_queue_rules(queue)

    @property
    def settings(self) -> CommonSettings:
        return self._settings

    @settings.setter
    def settings(self, settings: CommonSettings) -> None:
        self._settings = settings
        self._share_memory()

    def _share_memory(self) -> None:
        spare = self.settings.adopted.get(SPARE_BYTES_SETTING) if self.version >= versions.TABLE_SHARES else None
        self.spare_bytes = self.producers.spare_bytes = self.retries.spare_bytes = int(spare) if spare else None
        self.requests.spare_bytes = self.spare_bytes

    def rows_max(self, table: TableShare) -> int:
        """Return how many rows a table that grows with the rate of calls may have."""
        return table.rows_max(self.spare_bytes)

    def _set_queue_rules(self, queue: Queue) -> None:
        queue.ranks_groups = self.version >= versions.PRIORITIES_IN_GROUPS

    @property
    def timer_ms(self) -> int:
        """Return the time that delays, backoff and TTLs use; see `calendar.py`."""
        return self.now_ms + self.calendar.timer_offset_ms

    @property
    def entered_s(self) -> int:
        """Return the time that a message records when it enters a queue now, in seconds of log time."""
        second = self.now_ms // 1000
        if second < self.calendar.up_since_s and self.version >= versions.SECONDS_AFTER_DOWNTIME:
            second += 1  # Rounded down, the time would lie before the downtime, and the message would seem that old.
        return min(second, SECOND_MAX)

    def add_queue(self, vhost: int, name: str, declared: Declared, *, dead_letter_of: str) -> Queue:
        """Create a queue whose name is not in use."""
        queue = PagedQueue(self.next_number, name, declared, dead_letter_of, vhost)
        self.next_number += 1
        self.index_queue(queue)
        return queue

    def index_queue(self, queue: Queue) -> None:
        """Index a queue by name, key and number, and add its bytes to its virtual host's usage."""
        self._set_queue_rules(queue)
        if queue.coverage is not None:
            assert queue.history is not None
            queue.key, queue.history.is_merged = job_history_key(queue.vhost, queue.name), True
            self.queues[queue.key] = self.numbers[queue.number] = self.streams[queue.number] = queue
            return
        vhost = self.vhosts[queue.vhost]
        vhost.queues[queue.name] = self.queues[queue.key] = self.numbers[queue.number] = queue
        if queue.history is not None:
            self.streams[queue.number] = queue
            queue.history.counts_headers = self.version >= versions.RETAINED_HEADERS
        queue.shared, queue.watchers = vhost.stored, self.watchers
        self.queue_rows.changed[queue.key] = None
        vhost.stored.bytes += queue.bytes + queue.count_header_bytes()
        vhost.schedules += len(queue.schedules or ())
        if queue.errors is not None:
            queue.errors.count_in(self.error_memory)

    def job_history_of(self, queue: Queue) -> Queue | None:
        """Return the stream with a queue's job history, if it has one."""
        return None if queue.history is not None else self.queues.get(job_history_key(queue.vhost, queue.name))

    def remove_job_history(self, queue: Queue) -> None:
        """Delete a queue's job history, if it has one."""
        if (stream := self.job_history_of(queue)) is not None:
            stream.clear(keeps_leased=False)
            self.timers.trims.served.pop(stream.number, None)
            del self.queues[stream.key], self.numbers[stream.number], self.streams[stream.number]
            stream.break_reference_cycles()

    def add_subscription(self, consumer: bytes, queue: Queue) -> None:
        """Index a subscription of a queue."""
        self.subscribed[consumer] = queue
        self.subscribed_at.setdefault(consumer[-PROCESS_BYTES:], set()).add(consumer)

    def drop_subscription(self, consumer: bytes) -> Queue:
        """Remove a subscription from the indexes, and return its queue."""
        process = consumer[-PROCESS_BYTES:]
        self.subscribed_at[process].remove(consumer)
        if not self.subscribed_at[process]:
            del self.subscribed_at[process]
        return self.subscribed.pop(consumer)

    def drop_lease_record(self, queue: Queue, consumer: bytes) -> None:
        """Remove a consumer's lease record that is empty, or whose queue is being deleted."""
        queue.mark_dirty()
        del queue.holdings[consumer]
        self.holdings -= 1
        queues = self.holders[consumer]
        del queues[queue.number]
        if not queues:
            del self.holders[consumer]

    def drop_cancelled_orphans(self, queue: Queue) -> None:
        """Stop keeping the bodies of a queue's cancelled jobs for its workers."""
        if (table := self.cancellations.get(queue.vhost)) is not None:
            table.subtract_orphans(table.orphans.pop(queue.name, ()))

    def count_copies(self, vhost: int, copies: int) -> None:
        """Note how many more messages the queues of a publish have counted than it had."""
        if self.version >= versions.LASTING_TOTALS:
            self.corrections.subtract_copies(vhost, copies)

    def remove_queue(self, queue: Queue) -> None:
        """Remove a queue that has no bindings, lease records or messages left."""
        self.remove_job_history(queue)
        self.deleted_queues.add(queue.number, queue.read_only_counters)
        if self.version >= versions.LASTING_TOTALS:
            self.corrections.keep_deleted_queue(queue)
        self.waits.set_awaited_events(queue.number, ())
        for timers in self.timers:
            timers.served.pop(queue.number, None)
        self.ownership.release_queue(queue.key)
        self.vhosts[queue.vhost].schedules -= len(queue.schedules or ())
        del self.vhosts[queue.vhost].queues[queue.name], self.queues[queue.key], self.numbers[queue.number]
        queue.shared.bytes -= queue.bytes  # Before version 4, what it has just dropped may still be in it.
        queue.shared = SharedByteCounter()
        if queue.errors is not None:
            queue.errors.count_in(ErrorMemory())
        self.queue_rows.forget(queue)
        queue.break_reference_cycles()
        self.streams.pop(queue.number, None)
        self.unparking.pop(queue.number, None)
