"""The counts that metrics and listings show."""

from collections.abc import Iterator
from itertools import islice
from typing import Final

from msgspec import Struct

from sybline import limits
from sybline.queue_options.job_limits import JobLimits
from sybline.state_machine.declared.declared_queue import Declared
from sybline.state_machine.declared.queue_definition import QueueDefinition
from sybline.state_machine.declared.stored_options import DEFAULT_FEATURES, QueueConfig, QueueFeatures, StoredOptions
from sybline.state_machine.queues.leases import isolation
from sybline.state_machine.queues.queue import Queue, QueueCounters
from sybline.state_machine.queues.structures.group_limits import GroupLimits
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.queues.structures.throttle import Throttle
from sybline.state_machine.queues.uniqueness import DUPLICATE, count_possible_keys
from sybline.state_machine.state import State
from sybline.state_machine.streams.history import StreamHistory
from sybline.state_machine.vhosts.names import DEFAULT_VHOST, QueueKey, queue_key
from sybline.state_machine.vhosts.policies import NO_MATCH, PolicyMatch
from sybline.state_machine.vhosts.totals import MessageTotals, totals_of

_HEADS_MAX: Final = 16  # The ranges of each list among which `_oldest_due_ms` looks.


class StreamStats(Struct, frozen=True):
    """Stream-specific statistics. `first_offset` is also the number of messages that retention has deleted."""

    first_offset: int
    next_offset: int
    first_ms: int | None  # When its oldest message entered, in timer time.
    readers: int  # The named ones.
    is_held: bool  # It may not grow, because disk space is low.


class GroupStats(Struct, frozen=True):
    """What the rates and the exceptions of a queue's groups hold back."""

    exceptions: int = 0
    paused: int = 0
    paused_at_ms: int | None = None  # When the longest pause began.
    paused_messages: int = 0  # The blocked messages of the paused groups.
    waiting: int = 0  # The groups that lack only a token for their next delivery.
    waiting_backlog: int = 0  # The blocked messages that the rates of groups will soon let through.


class QueueStats(Struct, frozen=True):
    """One queue as metrics and listings show it; `counters` is a copy."""

    name: str
    size: int
    retry_limit: int
    max_bytes: int
    dead_letters: str  # The name of its dead-letter queue, or "".
    source: str  # The queue whose dead letters it receives, or "".
    keys: tuple[str, ...]  # sorted
    ready: int
    leased: int
    delayed: int
    parked: int
    bytes: int
    consumers: int  # Its subscriptions, or else the sessions that fetched here recently.
    oldest_ms: int | None  # When its oldest message entered, to the second, or None if it is empty.
    counters: QueueCounters
    # The limits and `options` are the effective options that follow from this and from `policies`.
    declared: Declared = Declared.of(QueueDefinition())
    number: int = 0  # Identifies this incarnation. A recreated queue gets a new number.
    oldest_unacked_ms: int | None = None  # when the message that has been leased longest was delivered
    last_rejected_ms: int | None = None  # when it last rejected a publish; a loaded checkpoint does not have that
    last_vhost_full_ms: int | None = None  # likewise, when its full virtual host rejected a publish to it
    options: QueueFeatures = DEFAULT_FEATURES
    scheduled: int = 0
    blocked: int = 0  # the part of `ready` that waits for an earlier message of its group
    excluded_bytes: int = 0  # the part of `bytes` that does not count toward `max_bytes`
    dead_letters_held: int = 0  # the messages, in any state, that it has received as dead letters
    vhost: int = DEFAULT_VHOST
    policies: PolicyMatch = NO_MATCH
    has_job_defaults: bool = False
    default_history_ms: int = 0
    job_limits: JobLimits | None = None
    retained: int = 0  # The messages of a stream. They are not `ready`, because they are no backlog.
    delays_for: str = ""  # For a holding queue, its delayed exchange.
    stream: StreamStats | None = None
    throttle: Throttle | None = None
    expiring: int = 0  # The messages that have a TTL.
    oldest_due_ms: int | None = None  # When the oldest message that awaits its first delivery became ready.
    unique_keys: int = 0  # Those that are taken.
    unique_keys_max: int = limits.UNIQUE_KEYS_MAX  # It is lower if timed keys have little memory left.
    groups: GroupStats = GroupStats()
    error_text_bytes: int = 0  # Its part of ALL_ERRORS_BYTES_MAX.
    trimmed_error_texts: int = 0  # Those that were shortened or dropped for that budget.
    suspects: int = 0  # The messages that have lost two workers (N-11).
    is_held_by_suspects: bool = False

    @property
    def key(self) -> QueueKey:
        return queue_key(self.vhost, self.name)

    @property
    def is_overridden(self) -> bool:
        """Whether a policy or the job defaults apply to it, which may be those of its source."""
        return any(self.policies) or self.has_job_defaults or self.options != self.declared.own.features

    @property
    def has_default_dead_letter_queue(self) -> bool:
        """Whether it has its dead-letter queue without having declared one."""
        return bool(self.dead_letters) and not self.declared.own.config.dead_letter

    @property
    def keeps_only_failures(self) -> bool:
        """Whether it has its dead-letter queue only because a message has failed (D-13)."""
        return self.has_default_dead_letter_queue and not self.has_job_defaults

    @property
    def effective_options(self) -> StoredOptions:
        has_target = bool(self.dead_letters) and not self.keeps_only_failures
        return StoredOptions(QueueConfig(self.size, self.retry_limit, has_target, self.max_bytes), self.options)

    @property
    def has_unique_jobs(self) -> bool:
        """Whether the queue has an option of unique jobs, or messages have brought their own rules."""
        return self.options.is_unique or self.unique_keys > 0 or DUPLICATE in self.counters.refused


class StatisticsReads:
    """These queries are mixed into `StateMachine`; see `state.py`."""

    _state: State

    def queue(self, queue: QueueKey) -> QueueStats | None:
        """Return one queue, or None if it is unknown."""
        found = self._state.queues.get(queue)
        return None if found is None else _stats(self._state, found)

    def queue_stats(self) -> Iterator[QueueStats]:
        """Yield all queues in the order of their creation."""
        return (_stats(self._state, each) for each in self._state.queues.values() if each.coverage is None)

    def queue_count(self) -> int:
        """Return the number of queues."""
        return sum([len(each.queues) for each in self._state.vhosts.values()])

    def exchange_count(self) -> int:
        """Return the number of named exchanges."""
        return sum([len(each.exchanges.named) for each in self._state.vhosts.values()])

    def binding_count(self) -> int:
        """Return the number of bindings, including the routing keys of queues."""
        return sum([each.routing.bindings + len(each.exchanges.bindings) for each in self._state.vhosts.values()])

    def message_totals(self) -> dict[int, MessageTotals]:
        """Return each queue's (published, delivered, acked, redelivered) counts, by queue number."""
        return {queue.number: totals_of(queue.read_only_counters) for queue in self._state.queues.values()}

    def vhost_message_totals(self) -> dict[int, MessageTotals]:
        """Return the totals of each virtual host by its number, and those of `WHOLE_CLUSTER`."""
        state = self._state
        return state.corrections.apply_to({number: each.queues.values() for number, each in state.vhosts.items()})

    def traffic_by_vhost(self) -> dict[int, int]:
        """Return an activity counter per virtual host, which grows with publishes and acks.

        Return {} if fewer than two virtual hosts have queues.
        """
        used = [each for each in self._state.vhosts.values() if each.queues]
        if len(used) <= 1:
            return {}
        return {
            vhost.number: sum(
                [queue.last_key + 1 + queue.read_only_counters.settled for queue in vhost.queues.values()]
            )
            for vhost in used
        }

    def body_bytes(self) -> int:
        """Return the total body bytes of all queues. A body that several queues share counts once per queue."""
        return sum(queue.bytes for queue in self._state.queues.values())

    @property
    def deleted_messages(self) -> int:
        """Return how many messages were deleted together with their queues."""
        return self._state.deleted_messages

    @property
    def internal_errors(self) -> int:
        """Return how many commands raised an unexpected exception during validation, before changing state (C-9)."""
        return self._state.internal_errors


def _stats(state: State, queue: Queue) -> QueueStats:
    config, counters = queue.config, queue.read_only_counters
    return QueueStats(
        name=queue.name,
        size=config.size,
        retry_limit=config.retry_limit,
        delays_for=queue.delays_for,
        max_bytes=config.max_bytes,
        dead_letters=queue.dead_letters.name if queue.dead_letters is not None else "",
        source=queue.source.name if queue.source is not None else "",
        keys=tuple(sorted(queue.keys)),
        ready=queue.ready + queue.blocked,
        leased=queue.leased.messages,
        delayed=queue.delayed.messages,
        parked=queue.parked.messages,
        bytes=queue.bytes,
        consumers=len(queue.subscribers.line if queue.subscribers and queue.subscribers.line else queue.holdings),
        oldest_ms=_oldest_ms(queue),
        oldest_due_ms=_oldest_due_ms(queue),
        counters=counters.copied(),
        number=queue.number,
        oldest_unacked_ms=min(queue.leased.earliest_since_ms().values(), default=None),
        last_rejected_ms=queue.last_rejected_ms,
        last_vhost_full_ms=queue.last_vhost_full_ms,
        declared=queue.declared,
        options=queue.options,
        scheduled=queue.scheduled,
        blocked=queue.blocked - (0 if queue.turns is None else queue.turns.deliverable),
        throttle=queue.throttle,
        expiring=0 if queue.marked is None else queue.marked.expiries.messages,
        groups=GroupStats() if queue.group_limits is None else _group_stats(queue.group_limits),
        suspects=0 if queue.suspects is None else queue.suspects.limited.messages,
        is_held_by_suspects=isolation.is_holding_back(state, queue),
        unique_keys=0 if queue.unique is None else queue.unique.count,
        unique_keys_max=count_possible_keys(state, queue),
        error_text_bytes=0 if queue.errors is None else queue.errors.memory_bytes,
        trimmed_error_texts=queue.errors.trimming.texts if queue.errors and queue.errors.trimming else 0,
        excluded_bytes=queue.excluded_bytes,
        has_job_defaults=queue.has_job_defaults,
        default_history_ms=queue.default_history_ms,
        job_limits=queue.job_limits,
        dead_letters_held=queue.moves.dead_letters,
        vhost=queue.vhost,
        retained=queue.retained,
        stream=None if queue.history is None else _stream_stats(queue.history),
        policies=queue.policies,
    )


def _group_stats(own: GroupLimits) -> GroupStats:
    held = own.held
    backlog = held.beyond_burst + (max(1, round(held.waiting_backlog)) if held.waiting_groups else 0)
    return GroupStats(len(own.exceptions), *own.pauses, held.paused_messages, held.waiting_groups, backlog)


def _stream_stats(history: StreamHistory) -> StreamStats:
    first_ms = history.segments[0].summary.first_ms if history.segments else None
    return StreamStats(history.first_offset, history.next_offset, first_ms, len(history.readers), bool(history.held_at))


def _oldest_ms(queue: Queue) -> int | None:
    """Return when the oldest message was enqueued, or None. Delayed publishes count only once they are due."""
    firsts = (*(level.fresh.first() for level in queue.levels), *(spans.first() for spans in queue.range_sets))
    return min((first.entered_s * 1000 for first in firsts if first is not None), default=None)


def _oldest_due_ms(queue: Queue) -> int | None:
    """A requeued message does not count, because the state does not say when its backoff has ended."""
    heads = [level.fresh.first() for level in queue.levels]
    lists: list[Iterator[MessageRange | None]] = [iter(level.returned) for level in queue.levels]
    for spans in [*lists, _list_unpaused_blocked(queue)]:
        heads.append(next((each for each in islice(spans, _HEADS_MAX) if each and not each.acquired_count), None))
    return min((each.entered_s * 1000 for each in heads if each is not None), default=None)


def _list_unpaused_blocked(queue: Queue) -> Iterator[MessageRange | None]:
    """Yield the blocked messages. While a group is paused, yield only the next one of each group that awaits a turn."""
    if queue.marked is None:
        return
    if queue.turns is None or queue.group_limits is None or not queue.group_limits.held.paused_messages:
        yield from queue.marked.blocked
        return
    for line in queue.turns.lines.values():
        for group in (queue.marked.groups[row[2]] for row in line):
            yield queue.marked.blocked.at(group.key_at(group.slots)) if group.blocked else None
