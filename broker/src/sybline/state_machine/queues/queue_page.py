"""The checkpoint page of a queue, and the dump by which members compare their queues."""

from typing import Any, ClassVar, TypeAlias

from msgspec import Raw, msgpack, to_builtins

from sybline.queue_options.job_limits import JobLimits
from sybline.state_machine import versions
from sybline.state_machine.checkpoints.pages import NUMBERS as PAGE_NUMBERS
from sybline.state_machine.checkpoints.pages import Capture, PageReader
from sybline.state_machine.checkpoints.rows import Expand, expand_rows
from sybline.state_machine.commands import Policy
from sybline.state_machine.declared.declared_queue import Declared
from sybline.state_machine.declared.queue_definition import QueueDefinition
from sybline.state_machine.declared.stored_options import DEFAULT_FEATURES, QueueConfig, QueueFeatures, StoredOptions
from sybline.state_machine.queues.queue import HistoryCoverage, PendingOverflowDrops, Queue, QueueCounters
from sybline.state_machine.queues.structures import group_slots
from sybline.state_machine.queues.structures.error_texts import ErrorTexts, Trimming
from sybline.state_machine.queues.structures.group_limits import GroupLimits, GroupLimitsPages
from sybline.state_machine.queues.structures.groups import Groups
from sybline.state_machine.queues.structures.holding import ConsumerLeases
from sybline.state_machine.queues.structures.lanes import LanesPages
from sybline.state_machine.queues.structures.orphan import Orphan
from sybline.state_machine.queues.structures.parking import ParkingPages
from sybline.state_machine.queues.structures.runs import RunsPages
from sybline.state_machine.queues.structures.schedule_table import ScheduleTable, decode_rows
from sybline.state_machine.queues.structures.subscribers import Subscribers, SubscribersPage
from sybline.state_machine.queues.structures.suspects import Suspects
from sybline.state_machine.queues.structures.throttle import Throttle
from sybline.state_machine.queues.structures.turns import GroupRoundRobin, RoundRobinPages
from sybline.state_machine.queues.structures.unique_keys import UniqueKeysPages
from sybline.state_machine.streams.history import GracePeriod, HistoryPages
from sybline.state_machine.versions import Stored, without_trailing_defaults
from sybline.state_machine.vhosts.names import DEFAULT_VHOST
from sybline.state_machine.vhosts.policies import PolicyMatch
from sybline.util.binary import column_from_bytes

_PageNumbers: TypeAlias = bytes  # a column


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
    unique_rules: tuple[_PageNumbers, ...] = ()
    has_job_defaults: bool = False
    delays_for: str = ""
    schedules: _PageNumbers = b""
    default_history_ms: int = 0
    coverage: HistoryCoverage | None = None
    suspects: tuple[_PageNumbers, ...] = ()
    job_limits: JobLimits | None = None
    orphans: tuple[Orphan, ...] = ()
    acked_suspects: int = 0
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
        "suspects": versions.SUSPECTS,
        "unique": versions.UNIQUE_JOBS,
        "unique_rules": versions.OWN_UNIQUE_RULES,
        "group_limits": versions.GROUP_LIMITS,
        "delays_for": versions.ROUTING_WHEN_DUE,
        "schedules": versions.SCHEDULES,
        "error_trimming": versions.ERROR_BUDGET,
        **dict.fromkeys(("default_history_ms", "coverage"), versions.JOB_HISTORY),
        "has_job_defaults": versions.JOB_DEFAULTS,
        "job_limits": versions.JOB_LIMITS,
        "orphans": versions.ORPHANS,
        "acked_suspects": versions.GROWING_ALLOWANCE,
    }


def sorted_names(names: frozenset[str] | None) -> list[str] | None:
    """Return an access list's entries, sorted for a checkpoint, or None if access is unrestricted."""
    return None if names is None else sorted(names)


class PagedQueue(Queue):
    """A queue that can write and read its page. All queues of a state have this class."""

    __slots__ = ()

    def encode(self, capture: Capture) -> bytes:
        below = len(capture.pages())
        page = QueuePage(
            number=self.number,
            name=self.name,
            config=self.config,
            dead_letter_of=self.dead_letter_of,
            delays_for=self.delays_for,
            schedules=b"" if self.schedules is None else self.schedules.add_to_checkpoint(capture),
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
            has_job_defaults=self.has_job_defaults,
            default_history_ms=self.default_history_ms,
            coverage=self.coverage,
            job_limits=self.job_limits,
            orphans=tuple(self.orphans.values()),
            deleted=self.deleted,
            group_limits=None if self.group_limits is None else self.group_limits.add_to_checkpoint(capture),
            errors=() if self.errors is None else self.errors.add_to_checkpoint(capture),
            suspects=tuple(each.add_to_checkpoint(capture) for each in self.suspects.stored_tables)
            if self.suspects
            else (),
            acked_suspects=0 if self.suspects is None else self.suspects.acked,
            error_trimming=None if self.errors is None else self.errors.trimming,
            unique=None if self.unique is None else self.unique.add_to_checkpoint(capture),
            unique_rules=() if self.unique is None else self.unique.add_rules_to_checkpoint(capture),
            **_encode_options(self),
        )
        self._pages = capture.pages()[below:]
        return _encoder.encode(without_trailing_defaults(page))

    @classmethod
    def decode(cls, page: bytes, reader: PageReader) -> tuple[Queue, str]:
        """Decode a queue from its checkpoint page.

        Also return its source queue's name, if it is a dead-letter queue.
        """
        saved = _page_decoder.decode(page)
        queue = cls(saved.number, saved.name, _decode_declared(saved), saved.dead_letter_of, saved.vhost)
        queue.config, queue.surplus, queue.deleted = saved.config, saved.surplus, saved.deleted
        queue.set_options(saved.features)
        queue.has_job_defaults, queue.job_limits = saved.has_job_defaults, saved.job_limits
        queue.default_history_ms, queue.coverage = saved.default_history_ms, saved.coverage
        if saved.policies is not None:
            queue.policies = PolicyMatch(saved.policies.matched_policy, saved.policies.matched_operator_policy)
        queue.keys_kept_from, queue.found_keys = saved.keys_kept_from, dict(saved.found_keys)
        queue.delays_for = saved.delays_for
        queue.orphans = {each.position: each for each in saved.orphans}
        queue.subscribers = None if saved.subscribers is None else Subscribers.from_page(saved.subscribers)
        queue.producers = None if saved.producers is None else frozenset(saved.producers)
        queue.consumers = None if saved.consumers is None else frozenset(saved.consumers)
        queue._load_lists(saved, reader)
        queue._load_side_tables(saved, reader)
        queue._load_flow_control(saved, reader)
        if saved.own_sizes:  # Skip the scan of all runs if there are no sizes.
            queue.own_sizes.load(saved.own_sizes, reader)
            queue.own_sizes.keep_only(queue.mixed_size_ranges())
        queue.moves.load_pages(saved.moves, reader)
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
        return queue, saved.source

    def _load_lists(self, saved: QueuePage, reader: PageReader) -> None:
        levels = ((saved.fresh, saved.returned), *saved.levels)
        for priority, (fresh, returned) in enumerate(levels):
            if fresh.pages or returned:
                self.level(priority).fresh.load_pages(fresh, reader)
                self.level(priority).returned.load_pages(returned, reader)
        self.leased.load_pages(saved.leased, reader)
        self.delayed.load_pages(saved.delayed, reader)
        self.parked.load_pages(saved.parked, saved.lanes, reader)
        for column in (
            *(column for fresh, returned in levels for column in (fresh.pages, returned)),
            saved.leased,
            saved.delayed,
            saved.own_sizes,
            saved.parked.order,
            saved.parked.spans,
            *(() if saved.lanes is None else (saved.lanes.lanes, saved.lanes.rows)),
            saved.moves,
        ):
            self._pages.extend(column_from_bytes(PAGE_NUMBERS, column))

    def _load_side_tables(self, saved: QueuePage, reader: PageReader) -> None:
        """Load the tables, and note their pages, which a checkpoint keeps while nothing changes."""
        columns = [*saved.marked, *saved.errors, *saved.suspects, saved.schedules]
        if saved.suspects:
            self.suspects = Suspects(self, saved.acked_suspects)
            for table, pages in zip(self.suspects.tables, saved.suspects, strict=False):
                table.load_pages(pages, reader)
        if saved.schedules:
            self.schedules = ScheduleTable()
            self.schedules.load(saved.schedules, reader, decode_rows)
        if saved.marked:
            self.ensure_attribute_tables().load_pages(saved.marked, reader)
            group_slots.rebuild_groups(self)
        if saved.errors or saved.error_trimming:
            self.errors = ErrorTexts(self)
            self.errors.load_pages(saved.errors, saved.error_trimming, reader)
        if saved.unique is not None:
            self.ensure_unique_keys().load_pages(saved.unique, saved.unique_rules, reader)
            columns += saved.unique.of_messages, saved.unique.recent, *saved.unique_rules
        self._pages.extend(column_from_bytes(PAGE_NUMBERS, b"".join(columns)))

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

    def _load_history(self, saved: HistoryPages, reader: PageReader) -> None:
        assert self.history is not None
        self.history.load_pages(saved, reader)
        self.retained = sum([each.messages for each in saved.summaries])
        self.retained_bytes = sum([each.body_bytes for each in saved.summaries])
        self._pages.extend(column_from_bytes(PAGE_NUMBERS, saved.segments + saved.readers))


def _encode_options(queue: Queue) -> dict[str, Any]:
    """Return the checkpoint page fields for the queue's declaration and applied policies."""
    declared = queue.declared
    fields: dict[str, Any] = (
        {"policies": AppliedPolicies(*declared.own, *queue.policies)} if any(queue.policies) else {}
    )
    if declared.definitions:
        return fields | {"definitions": tuple(dict.fromkeys(declared.definitions))}
    first = {"declared": declared.first_config, "declared_features": declared.first_features}
    return fields | first | {"declaration": declared.declaration}


def dump_queue(queue: Queue, expand: Expand = expand_rows) -> tuple[object, ...]:
    """Return the contents in a canonical form, for comparing states."""
    saved = _encode_options(queue).get
    options = queue.options, saved("declared_features")
    policies = map(_dump_non_limit_options, options) if expand is expand_rows else options
    return (
        (queue.number, queue.name, queue.config, queue.dead_letter_of, queue.last_key, queue.bytes),
        queue.source.name if queue.source is not None else "",
        (sorted_names(queue.producers), sorted_names(queue.consumers)),
        (expand(queue.fresh), expand(queue.returned), expand(queue.leased), expand(queue.parked)),
        expand(queue.moves),
        sorted((consumer, holding.due_ms) for consumer, holding in queue.holdings.items()),
        queue.read_only_counters,
        # Omitted when unused, so that release 0.1.0 dumps the same bytes.
        *filter(None, (saved("declared"),)),
        *((expand(queue.delayed),) if queue.delayed.messages else ()),
        *filter(None, (expand(queue.own_sizes),)),
        *(() if queue.is_plain and options[1] is None else policies),
        *((expand(fresh), expand(returned)) for fresh, returned in queue.priority_levels_above_zero()),
        *(() if queue.marked is None else queue.marked.dump(expand)),
        *(() if queue.parked.lanes is None else (queue.parked.lanes.dump(expand),)),
        *(() if queue.subscribers is None else (queue.subscribers.to_page(),)),
        *filter(None, (saved("declaration"), queue.keys_kept_from, list(queue.found_keys.items()), queue.surplus)),
        *filter(None, (queue.vhost, saved("policies"), saved("definitions"))),
        *(() if queue.history is None else queue.history.discarded),
        *(() if queue.history is None else queue.history.dump(expand)),
        *(() if queue.throttle is None else (queue.throttle,)),
        *(() if queue.turns is None else queue.turns.dump(expand)),
        *filter(None, (queue.deleted, queue.has_job_defaults, queue.delays_for)),
        *filter(None, (queue.default_history_ms, queue.coverage)),
        *(() if queue.job_limits is None else (queue.job_limits,)),
        *queue.orphans.values(),
        *(() if queue.errors is None else queue.errors.dump(expand)),
        *((expand(queue.schedules),) if queue.schedules else ()),
        *(map(expand, queue.suspects.stored_tables) if queue.suspects else ()),
        *((queue.suspects.acked,) if queue.suspects and queue.suspects.acked else ()),
        *(() if queue.unique is None else queue.unique.dump(expand)),
        *(() if queue.group_limits is None else queue.group_limits.dump(expand)),
    )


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
