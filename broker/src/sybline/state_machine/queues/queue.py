"""One queue: its settings, its counters and its checkpoint page. `messages.py` holds its messages.

Call `mark_dirty` before modifying one of its fields directly.
"""

from array import array
from collections.abc import Sequence
from itertools import chain
from typing import Any, ClassVar, TypeAlias

from msgspec import Raw, Struct, msgpack, structs, to_builtins

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.checkpoints.pages import NUMBERS as PAGE_NUMBERS
from sybline.state_machine.checkpoints.pages import Capture, Paged, PageReader
from sybline.state_machine.checkpoints.rows import Expand, expand_rows
from sybline.state_machine.commands import Policy
from sybline.state_machine.declared.declared_queue import Declared
from sybline.state_machine.declared.queue_definition import QueueDefinition
from sybline.state_machine.declared.stored_options import DEFAULT_FEATURES, QueueConfig, QueueFeatures, StoredOptions
from sybline.state_machine.queues.structures.error_texts import ErrorTexts, Trimming
from sybline.state_machine.queues.structures.group_limits import CommonLimits, GroupLimits, GroupLimitsPages
from sybline.state_machine.queues.structures.groups import Groups
from sybline.state_machine.queues.structures.holding import ConsumerLeases
from sybline.state_machine.queues.structures.lanes import LanesPages
from sybline.state_machine.queues.structures.messages import QueueMessages
from sybline.state_machine.queues.structures.parking import ParkingPages
from sybline.state_machine.queues.structures.runs import RunsPages
from sybline.state_machine.queues.structures.subscribers import Announcement, Subscribers, SubscribersPage
from sybline.state_machine.queues.structures.throttle import Throttle
from sybline.state_machine.queues.structures.turns import GroupRoundRobin, RoundRobinPages
from sybline.state_machine.queues.structures.unique_keys import UniqueKeysPages
from sybline.state_machine.streams.history import GracePeriod, HistoryPages, StreamHistory
from sybline.state_machine.versions import Stored, without_trailing_defaults
from sybline.state_machine.vhosts.names import DEFAULT_VHOST, QueueKey, queue_key
from sybline.state_machine.vhosts.policies import NO_MATCH, PolicyMatch
from sybline.util.binary import column_from_bytes

_PageNumbers: TypeAlias = bytes  # a column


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
    redriven: int = 0  # moved out by redrive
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


class AppliedPolicies(Stored, frozen=True):
    """The policies that match a queue, and the options that the queue would have without them."""

    config: QueueConfig
    features: QueueFeatures
    matched_policy: Policy | None
    matched_operator_policy: Policy | None


class QueuePage(Stored, frozen=True):
    """A queue's checkpoint record. Its messages are on other pages, which it references by number."""

    number: int
    name: str
    config: QueueConfig
    dead_letter_of: str
    source: str  # It is empty if there is none.
    producers: list[str] | None  # sorted
    consumers: list[str] | None
    fresh: RunsPages
    returned: bytes
    leased: bytes
    parked: ParkingPages
    moves: bytes
    holdings: list[tuple[bytes, int]]  # consumer, due_ms; sorted
    body_bytes: int  # not `bytes`: from Python 3.14 on, that name would replace the type in this class
    last_key: int
    counters: QueueCounters
    declared: QueueConfig | None = None
    delayed: _PageNumbers = b""
    own_sizes: _PageNumbers = b""
    features: QueueFeatures = DEFAULT_FEATURES
    declared_features: QueueFeatures | None = None
    levels: tuple[tuple[RunsPages, _PageNumbers], ...] = ()  # `fresh` and `returned` of the levels above 0.
    marked: tuple[_PageNumbers, ...] = ()
    subscribers: SubscribersPage | None = None
    declaration: bytes = b""
    keys_kept_from: int = 0
    found_keys: tuple[tuple[int, tuple[str, bytes]], ...] = ()
    surplus: PendingOverflowDrops | None = None
    vhost: int = DEFAULT_VHOST
    policies: AppliedPolicies | None = None
    definitions: tuple[QueueDefinition, ...] = ()  # The current one, and the original if that differs.
    lanes: LanesPages | None = None
    history: HistoryPages | None = None
    discarded: tuple[tuple[int, int], ...] = ()  # See `StreamHistory`.
    grace: GracePeriod | None = None
    throttle: Throttle | None = None
    turns: RoundRobinPages | None = None
    deleted: tuple[tuple[int, int], ...] = ()
    errors: tuple[_PageNumbers, ...] = ()
    unique: UniqueKeysPages | None = None
    group_limits: GroupLimitsPages | None = None
    error_trimming: Trimming | None = None
    fields_since: ClassVar = {
        **dict.fromkeys(("declared", "delayed", "own_sizes"), 2),
        **dict.fromkeys(("features", "declared_features", "levels", "marked", "subscribers", "declaration"), 3),
        **dict.fromkeys(("keys_kept_from", "found_keys", "surplus", "vhost", "policies"), 4),
        "definitions": 5,
        "lanes": versions.DEAD_LETTER_LANES,
        "history": versions.STREAMS,
        "discarded": versions.LOST_MESSAGES,
        "grace": versions.RETENTION_GRACE,
        **dict.fromkeys(("throttle", "turns"), versions.FLOW_CONTROL),
        "deleted": versions.ACKS_OF_DELETED,
        "errors": versions.ERROR_TEXTS,
        "unique": versions.UNIQUE_JOBS,
        "group_limits": versions.GROUP_LIMITS,
        "error_trimming": versions.ERROR_BUDGET,
    }


def sorted_names(names: frozenset[str] | None) -> list[str] | None:
    """Return an access list's entries, sorted for a checkpoint, or None if access is unrestricted."""
    return None if names is None else sorted(names)


class Queue(QueueMessages):
    """A queue with all its messages."""

    __slots__ = (
        "_counters",
        "_pages",
        "announced",
        "config",
        "consumers",
        "dead_letter_of",
        "dead_letters",
        "declared",
        "deleted",
        "found_keys",
        "is_plain",
        "key",
        "keys",
        "keys_kept_from",
        "last_rejected_ms",
        "last_vhost_full_ms",
        "name",
        "number",
        "options",
        "policies",
        "producers",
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
        self.config = config  # Like `options`, it has the effective options, which are derived from those two.
        if declared.is_stream:
            self.history = StreamHistory()
            self.config = self.history.effective_limits(config)
        self.dead_letter_of = dead_letter_of  # The name of the queue it was created for, or "" for an ordinary queue.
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
    def has_dead_letter_target(self) -> bool:
        return self.dead_letters is not None or self.options.routes_dead_letters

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

    def encode(self, capture: Capture) -> bytes:
        below = len(capture.pages())
        page = QueuePage(
            number=self.number,
            name=self.name,
            config=self.config,
            dead_letter_of=self.dead_letter_of,
            source=self.source.name if self.source is not None else "",
            producers=sorted_names(self.producers),
            consumers=sorted_names(self.consumers),
            fresh=self.fresh.add_to_checkpoint(capture),
            returned=self.returned.add_to_checkpoint(capture),
            leased=self.leased.add_to_checkpoint(capture),
            parked=self.parked.add_to_checkpoint(capture),
            lanes=None if self.parked.lanes is None else self.parked.lanes.add_to_checkpoint(capture),
            history=None if self.history is None else self.history.add_to_checkpoint(capture),
            discarded=() if self.history is None else self.history.discarded,
            grace=None if self.history is None else self.history.grace,
            moves=self.moves.add_to_checkpoint(capture),
            holdings=sorted((consumer, holding.due_ms) for consumer, holding in self.holdings.items()),
            body_bytes=self.bytes,
            last_key=self.last_key,
            counters=self._counters,
            delayed=self.delayed.add_to_checkpoint(capture),
            own_sizes=self.own_sizes.add_to_checkpoint(capture),
            features=self.options,
            levels=tuple(
                (fresh.add_to_checkpoint(capture), returned.add_to_checkpoint(capture))
                for fresh, returned in self.priority_levels_above_zero()
            ),
            marked=() if self.marked is None else self.marked.add_to_checkpoint(capture),
            subscribers=None if self.subscribers is None else self.subscribers.to_page(),
            keys_kept_from=self.keys_kept_from,
            found_keys=tuple(self.found_keys.items()),
            surplus=self.surplus,
            throttle=self.throttle,
            turns=None if self.turns is None else self.turns.add_to_checkpoint(capture),
            vhost=self.vhost,
            deleted=self.deleted,
            group_limits=None if self.group_limits is None else self.group_limits.add_to_checkpoint(capture),
            errors=() if self.errors is None else self.errors.add_to_checkpoint(capture),
            error_trimming=None if self.errors is None else self.errors.trimming,
            unique=None if self.unique is None else self.unique.add_to_checkpoint(capture),
            **self._encode_options(),
        )
        self._pages = capture.pages()[below:]
        return _encoder.encode(without_trailing_defaults(page))

    def _encode_options(self) -> dict[str, Any]:
        """Return the checkpoint page fields for the queue's declaration and applied policies."""
        declared = self.declared
        fields: dict[str, Any] = (
            {"policies": AppliedPolicies(*declared.own, *self.policies)} if any(self.policies) else {}
        )
        if declared.definitions:
            return fields | {"definitions": tuple(dict.fromkeys(declared.definitions))}
        first = {"declared": declared.first_config, "declared_features": declared.first_features}
        return fields | first | {"declaration": declared.declaration}

    def dump(self, expand: Expand = expand_rows) -> tuple[object, ...]:
        """Return the contents in a canonical form, for comparing states."""
        saved = self._encode_options().get
        options = self.options, saved("declared_features")
        policies = map(_dump_non_limit_options, options) if expand is expand_rows else options
        return (
            (self.number, self.name, self.config, self.dead_letter_of, self.last_key, self.bytes),
            self.source.name if self.source is not None else "",
            (sorted_names(self.producers), sorted_names(self.consumers)),
            (expand(self.fresh), expand(self.returned), expand(self.leased), expand(self.parked)),
            expand(self.moves),
            sorted((consumer, holding.due_ms) for consumer, holding in self.holdings.items()),
            self._counters,
            # Omitted when unused, so that release 0.1.0 dumps the same bytes.
            *filter(None, (saved("declared"),)),
            *((expand(self.delayed),) if self.delayed.messages else ()),
            *filter(None, (expand(self.own_sizes),)),
            *(() if self.is_plain and options[1] is None else policies),
            *((expand(fresh), expand(returned)) for fresh, returned in self.priority_levels_above_zero()),
            *(() if self.marked is None else self.marked.dump(expand)),
            *(() if self.parked.lanes is None else (self.parked.lanes.dump(expand),)),
            *(() if self.subscribers is None else (self.subscribers.to_page(),)),
            *filter(None, (saved("declaration"), self.keys_kept_from, list(self.found_keys.items()), self.surplus)),
            *filter(None, (self.vhost, saved("policies"), saved("definitions"))),
            *(() if self.history is None else self.history.discarded),
            *(() if self.history is None else self.history.dump(expand)),
            *(() if self.throttle is None else (self.throttle,)),
            *(() if self.turns is None else self.turns.dump(expand)),
            *filter(None, (self.deleted,)),
            *(() if self.errors is None else self.errors.dump(expand)),
            *(() if self.unique is None else self.unique.dump(expand)),
            *(() if self.group_limits is None else self.group_limits.dump(expand)),
        )

    @classmethod
    def decode(cls, page: bytes, reader: PageReader) -> tuple["Queue", str]:
        """Decode a queue from its checkpoint page.

        Also return its source queue's name, if it is a dead-letter queue.
        """
        saved = _page_decoder.decode(page)
        queue = cls(saved.number, saved.name, _decode_declared(saved), saved.dead_letter_of, saved.vhost)
        queue.config, queue.surplus, queue.deleted = saved.config, saved.surplus, saved.deleted
        queue.set_options(saved.features)
        if saved.policies is not None:
            queue.policies = PolicyMatch(saved.policies.matched_policy, saved.policies.matched_operator_policy)
        queue.keys_kept_from, queue.found_keys = saved.keys_kept_from, dict(saved.found_keys)
        queue.subscribers = None if saved.subscribers is None else Subscribers.from_page(saved.subscribers)
        queue.producers = None if saved.producers is None else frozenset(saved.producers)
        queue.consumers = None if saved.consumers is None else frozenset(saved.consumers)
        levels = ((saved.fresh, saved.returned), *saved.levels)
        for priority, (fresh, returned) in enumerate(levels):
            if fresh.pages or returned:
                queue.level(priority).fresh.load_pages(fresh, reader)
                queue.level(priority).returned.load_pages(returned, reader)
        queue.leased.load_pages(saved.leased, reader)
        queue.delayed.load_pages(saved.delayed, reader)
        queue.parked.load_pages(saved.parked, saved.lanes, reader)
        if saved.marked:
            queue.ensure_attribute_tables().load_pages(saved.marked, reader)
            queue.rebuild_groups()
        queue._load_flow_control(saved, reader)
        queue._load_unique_keys(saved.unique, reader)
        if saved.own_sizes:  # Skip the scan of all runs if there are no sizes.
            queue.own_sizes.load(saved.own_sizes, reader)
            queue.own_sizes.keep_only(queue.mixed_size_ranges())
        queue.moves.load_pages(saved.moves, reader)
        if saved.errors or saved.error_trimming:
            queue.errors = ErrorTexts(queue)
            queue.errors.load_pages(saved.errors, saved.error_trimming, reader)
        queue.holdings = {consumer: ConsumerLeases(due_ms) for consumer, due_ms in saved.holdings}
        for span in queue.leased:
            queue.holdings[span.holder].add(span)
        queue.exclude_leased_from_usage(excludes=saved.features.limits_exclude_unacked)
        queue.parked_bytes = sum(queue.body_bytes(each.key, each.count, each.size_bytes) for each in queue.parked.spans)
        if saved.history is not None:
            queue._load_history(saved.history, reader)
        if queue.history is not None:
            queue.history.discarded, queue.history.grace = saved.discarded, saved.grace
        queue.bytes = saved.body_bytes
        queue.last_key = saved.last_key
        queue._counters = saved.counters
        for column in (
            *(column for fresh, returned in levels for column in (fresh.pages, returned)),
            *saved.marked,
            *saved.errors,
            saved.leased,
            saved.delayed,
            saved.own_sizes,
            saved.parked.order,
            saved.parked.spans,
            *(() if saved.lanes is None else (saved.lanes.lanes, saved.lanes.rows)),
            saved.moves,
        ):
            queue._pages.extend(column_from_bytes(PAGE_NUMBERS, column))
        return queue, saved.source

    def _load_flow_control(self, saved: QueuePage, reader: PageReader) -> None:
        self.throttle = saved.throttle
        groups = Groups() if self.marked is None else self.marked.groups
        if (own := saved.group_limits) is not None:
            self.group_limits = GroupLimits(self)
            self.group_limits.load_pages(own, reader, self.common_group_limits(), groups)
            self._pages.extend(column_from_bytes(PAGE_NUMBERS, own.exceptions + own.buckets))
        if saved.turns is not None:
            self.turns = GroupRoundRobin(self, self.slots_per_group)
            self.turns.load_pages(saved.turns, reader, groups, self.group_limits)
            self._pages.extend(column_from_bytes(PAGE_NUMBERS, b"".join(pages for _, pages in saved.turns.lines)))

    def _load_unique_keys(self, saved: UniqueKeysPages | None, reader: PageReader) -> None:
        if saved is not None:
            self.ensure_unique_keys().load_pages(saved, reader)
            self._pages.extend(column_from_bytes(PAGE_NUMBERS, saved.of_messages + saved.recent))

    def _load_history(self, saved: HistoryPages, reader: PageReader) -> None:
        assert self.history is not None
        self.history.load_pages(saved, reader)
        self.retained = sum([each.messages for each in saved.summaries])
        self.retained_bytes = sum([each.body_bytes for each in saved.summaries])
        self._pages.extend(column_from_bytes(PAGE_NUMBERS, saved.segments + saved.readers))


def _decode_declared(saved: QueuePage) -> Declared:
    if saved.definitions:
        return Declared.of(saved.definitions[0], saved.definitions[-1])
    own = saved.policies or saved
    return Declared(
        StoredOptions(own.config, own.features), None, saved.declaration, saved.declared, saved.declared_features
    )


def _dump_non_limit_options(features: QueueFeatures | None) -> Raw:
    """Encode the options as a dict, byte-identical to release 0.3.0.

    msgspec would give a struct of 16 or more fields a longer MessagePack map header.
    """
    return Raw(msgpack.encode(to_builtins(features)))


_encoder = msgpack.Encoder(order="deterministic")
_page_decoder = msgpack.Decoder(QueuePage)
