"""One queue: its settings and counters. `messages.py` holds its messages, and `queue_page.py` checkpoints it.

Call `mark_dirty` before modifying one of its fields directly.
"""

from array import array
from collections.abc import Sequence
from itertools import chain

from msgspec import Struct, structs

from sybline import limits
from sybline.queue_options.job_limits import JobLimits
from sybline.state_machine.checkpoints.pages import NUMBERS as PAGE_NUMBERS
from sybline.state_machine.checkpoints.pages import Capture, Paged
from sybline.state_machine.commands import HistoryGap
from sybline.state_machine.declared.declared_queue import Declared
from sybline.state_machine.declared.stored_options import DEFAULT_FEATURES, QueueFeatures
from sybline.state_machine.queues.structures.group_limits import CommonLimits
from sybline.state_machine.queues.structures.messages import QueueMessages
from sybline.state_machine.queues.structures.orphan import Orphan
from sybline.state_machine.queues.structures.schedule_table import ScheduleTable
from sybline.state_machine.queues.structures.subscribers import Announcement, Subscribers
from sybline.state_machine.queues.structures.throttle import Throttle
from sybline.state_machine.streams.history import StreamHistory
from sybline.state_machine.versions import Stored
from sybline.state_machine.vhosts.names import DEFAULT_VHOST, QueueKey, queue_key
from sybline.state_machine.vhosts.policies import NO_MATCH


class QueueCounters(Struct, array_like=True, forbid_unknown_fields=True):
    """A queue's cumulative counters since its creation. They are exact, and the same on every member."""

    published: int = 0
    moved_in: int = 0  # by dead-lettering or redrive
    merged: int = 0  # Moved here although the message was here already (P-6).
    delivered: int = 0  # leases granted; renewals do not count
    redelivered: int = 0  # leases granted of messages that were leased before
    settled: int = 0
    returned: int = 0  # Leases that ended without an ack, reject or purge.
    over_limit: int = 0  # Requeued at the attempt limit, because there is no dead-letter queue (N-3).
    redriven: int = 0  # moved out by redrive, or routed by a delayed exchange
    dead_lettered: dict[str, int] = {}  # moved to the dead-letter queue, by reason; parked ones do not count yet
    removed: dict[str, int] = {}  # removed without an ack, by reason
    refused: dict[str, int] = {}  # Messages of rejected publishes, by reason.

    def copied(self) -> "QueueCounters":
        """Return a copy that no later command changes."""
        return structs.replace(
            self, dead_lettered=dict(self.dead_lettered), removed=dict(self.removed), refused=dict(self.refused)
        )


def add_count(counters: dict[str, int], reason: str, messages: int) -> None:
    """Add `messages` to the counter for `reason`."""
    counters[reason] = counters.get(reason, 0) + messages


class PendingOverflowDrops(Stored, frozen=True):
    """The overflow drops that a full queue has deferred, because they exceeded one log entry's work limit (F-7)."""

    since_ms: int
    messages: int
    body_bytes: int


class HistoryCoverage(Stored, frozen=True):
    """Which runs a job history can have (Q-20)."""

    since_ms: int  # The Unix time at which it was turned on, or of the last batch that retention has deleted.
    gaps: tuple[HistoryGap, ...]


class Queue(QueueMessages):
    """A queue with all its messages."""

    __slots__ = (
        "_counters",
        "_pages",
        "announced",
        "config",
        "consumers",
        "coverage",
        "dead_letter_of",
        "dead_letters",
        "declared",
        "default_history_ms",
        "delays_for",
        "deleted",
        "found_keys",
        "has_job_defaults",
        "is_plain",
        "job_limits",
        "key",
        "keys",
        "keys_kept_from",
        "last_rejected_ms",
        "last_vhost_full_ms",
        "name",
        "number",
        "options",
        "orphans",
        "policies",
        "producers",
        "schedules",
        "source",
        "subscribers",
        "surplus",
        "throttle",
        "vhost",
        "watchers",
    )

    def __init__(
        self,
        number: int,
        name: str,
        declared: Declared,
        dead_letter_of: str,
        vhost: int = DEFAULT_VHOST,
    ) -> None:
        config, options = declared.own
        self.watchers: Sequence[dict[QueueKey, None]] = ()  # Those of the state, once it is in the state.
        super().__init__(options.max_priority, orders_groups=not dead_letter_of)
        self.number = number  # A queue that is recreated with this name gets a new number.
        self.name = name
        self.vhost = vhost
        self.key = queue_key(vhost, name)
        self.declared = declared
        self.policies = NO_MATCH
        self.has_job_defaults = False  # See `job_defaults.py`.
        self.default_history_ms = 0  # The `job_history_ms` of its job defaults.
        self.job_limits: JobLimits | None = None  # They are empty, and not None, once a deployment has removed them.
        self.orphans: dict[int, Orphan] = {}  # By position, oldest first; see `orphans.py`.
        self.coverage: HistoryCoverage | None = None  # Only the stream with a job history has it.
        self.config = config  # Like `options`, it has the effective options, which are derived from those two.
        if declared.is_stream:
            self.history = StreamHistory()
            self.config = self.history.effective_limits(config)
        self.dead_letter_of = dead_letter_of  # The name of the queue it was created for, or "" for an ordinary queue.
        self.delays_for = ""  # For a holding queue, its delayed exchange; see `holding_queues.py`.
        self.source: Queue | None = None  # For a dead-letter queue, its source queue while that exists.
        self.dead_letters: Queue | None = None  # its dead-letter queue
        self.keys: dict[str, None] = {}  # routing keys bound to it
        self.producers: frozenset[str] | None = None  # None means no restriction
        self.consumers: frozenset[str] | None = None
        self.set_options(options)
        self.subscribers: Subscribers | None = None  # They exist once its options have tracked consumers.
        self.keys_kept_from = 0  # Only the log has the routing keys of earlier positions without that mark (D-8).
        self.found_keys: dict[int, tuple[str, bytes]] = {}  # See `RouteDeadLetters`.
        self.surplus: PendingOverflowDrops | None = None
        self.schedules: ScheduleTable | None = None  # Of periodic jobs.
        self.deleted: tuple[tuple[int, int], ...] = ()  # Ranges of ids, the oldest first; see `deleted_messages.py`.
        self.throttle: Throttle | None = None  # Only with an option of flow control, or with `turns`.
        # The log time of the last publish rejected for lack of room. It is for display only, and is not checkpointed.
        self.last_rejected_ms: int | None = None
        self.last_vhost_full_ms: int | None = None  # Likewise, for lack of room in its virtual host.
        # The consumers, time and priority of each process's last `AnnounceConsumers`. It is not checkpointed either.
        self.announced: dict[bytes, Announcement] = {}
        self._counters = QueueCounters()
        self._pages = array(PAGE_NUMBERS)  # The pages that its own page references.

    def mark_dirty(self) -> None:
        """Mark the queue as dirty before any change to it or its messages, and notify the watchers."""
        for changed in self.watchers:
            changed[self.key] = None
        if self.page:
            Paged.mark_dirty(self)

    @property
    def counters(self) -> QueueCounters:
        """Mark the queue as dirty, and return its counters for an update."""
        self.mark_dirty()
        return self._counters

    @property
    def read_only_counters(self) -> QueueCounters:
        """Return the counters, for reading them only."""
        return self._counters

    def set_options(self, options: QueueFeatures) -> None:
        """Replace the effective options. Those in FIXED_FIELDS must be unchanged."""
        self.options = options
        # Unmarked messages need no rule but the limits.
        self.is_plain = options == DEFAULT_FEATURES and self.history is None
        self.exclude_leased_from_usage(excludes=options.limits_exclude_unacked)

    @property
    def label(self) -> str:
        """Return its name for reports that also list job histories."""
        return self.name if self.coverage is None else f"{self.name} (job history)"

    @property
    def has_dead_letter_target(self) -> bool:
        return self.config.dead_letter or self.options.routes_dead_letters

    @property
    def keeps_only_failures(self) -> bool:
        """Return whether it has a dead-letter queue that is no target for expiry or overflow (D-13)."""
        return self.dead_letters is not None and not self.config.dead_letter

    @property
    def tracks_consumers(self) -> bool:
        """Return whether consumers are registered in the replicated state.

        Otherwise that state knows only the consumers that have leased messages.
        """
        return self.options.single_active_consumer or self.options.is_temporary or not self.config.size

    @property
    def has_pause(self) -> bool:
        """Return whether the queue or one of its groups is paused."""
        return self.options.paused or (self.group_limits is not None and self.group_limits.pauses[0] > 0)

    @property
    def slots_per_group(self) -> int:
        """Return how many slots a group without an exception has, or 0 if groups take no turns."""
        return self.options.group_max_unacked or int(self.group_limits is not None)

    def common_group_limits(self) -> tuple[CommonLimits, CommonLimits]:
        """Return the effective limits for all groups, and those of the operator policy, which no exception exceeds."""
        return CommonLimits.of(structs.asdict(self.options)), CommonLimits.of(self.policies.operator_flow_options())

    # --- room ---
    def free_capacity(self, size_bytes: int) -> int:
        """Return how many messages of this size fit."""
        config = self.config
        room = config.size - self.total + self.excluded
        if config.max_bytes and size_bytes:
            room = min(room, (config.max_bytes - self.bytes + self.excluded_bytes) // size_bytes)
        return room if room > 0 else 0

    def has_room(self, size_bytes: int) -> bool:
        """Return whether one more message fits."""
        config = self.config
        if self.total - self.excluded >= config.size:
            return False
        return config.max_bytes == 0 or self.bytes - self.excluded_bytes + size_bytes <= config.max_bytes

    @property
    def is_capped_by_low_disk(self) -> bool:
        """Return whether this is a stream that is capped at the size that it had when disk space ran low."""
        return self.history is not None and self.history.held_at is not None

    def count_rejected(self, reason: str, messages: int, now_ms: int) -> None:
        """Count published messages that were rejected because the queue or its virtual host was full."""
        add_count(self.counters.refused, reason, messages)
        self.last_rejected_ms = now_ms

    def next_key(self, first: int, messages: int = 1) -> int | None:
        """Return the first of `messages` consecutive sort keys at the queue's tail, at least `first`.

        Return None if they would exceed the key range reserved for the current log entry.
        """
        key = max(self.last_key + 1, first)
        return key if (key + messages - 1) // limits.BATCH_MESSAGES_MAX == first // limits.BATCH_MESSAGES_MAX else None

    # --- when it has work ---
    def delay_due_ms(self) -> int | None:
        span = self.delayed.earliest()
        return None if span is None else span.deadline_ms

    def schedule_due_ms(self) -> int | None:
        return None if self.marked is None else self.marked.schedule.earliest_ms()

    def expiry_due_ms(self) -> int | None:
        return None if self.marked is None else self.marked.expiries.earliest_ms()

    def subscribers_due_ms(self) -> int | None:
        return None if self.subscribers is None else self.subscribers.next_due_ms()

    def deferred_drop_due_ms(self) -> int | None:
        return None if self.surplus is None else self.surplus.since_ms

    def group_limit_change_due_ms(self) -> int | None:
        return None if self.turns is None or self.turns.sweep is None else self.turns.sweep.due_ms

    def group_token_due_ms(self) -> int | None:
        return None if self.group_limits is None else self.group_limits.next_wake_ms()

    def unique_keys_due_ms(self) -> int | None:
        return None if self.unique is None else self.unique.deletion_due_ms(self.options.unique_for_ms)

    def trim_due_ms(self) -> int | None:
        return None if self.history is None else self.history.trim_due_ms(self.options, self.retained_bytes)

    # --- checkpoints ---
    def add_to_checkpoint(self, capture: Capture) -> int:
        """Add the queue with all its messages to a checkpoint, and return its page number."""
        if capture.has_damaged_page(chain((self.page,), self._pages)):
            self.mark_dirty()
        if self.page:
            capture.include_stored_pages(self._pages)
        return capture.include(self)
