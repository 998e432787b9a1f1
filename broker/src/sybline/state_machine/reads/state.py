"""Read-only queries of this member's state, for other packages.

A result may be stale unless the caller has waited for a read barrier. Results are copies, never parts of the state.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby, islice
from typing import Any

from msgspec import Struct, structs

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.commands import Caller, Enqueue, Owner, PositionRange, Redrive
from sybline.state_machine.declared.declared_queue import Declared
from sybline.state_machine.declared.queue_definition import QueueDefinition
from sybline.state_machine.declared.stored_options import DEFAULT_FEATURES, QueueConfig, QueueFeatures, StoredOptions
from sybline.state_machine.permissions import access
from sybline.state_machine.queues import live_bodies, options, peeking
from sybline.state_machine.queues.dead_lettering import dead_letter_routes, redrive, wait_lists
from sybline.state_machine.queues.dead_lettering.deaths import DeadLetterInfo
from sybline.state_machine.queues.enqueue import publishing
from sybline.state_machine.queues.leases import renewal, subscriptions
from sybline.state_machine.queues.live_bodies import LiveRuns
from sybline.state_machine.queues.peeking import PeekedMessage
from sybline.state_machine.queues.queue import Queue, QueueCounters
from sybline.state_machine.queues.routing import destinations
from sybline.state_machine.queues.structures.error_texts import NOT_KEPT
from sybline.state_machine.queues.structures.group_limits import GroupException, GroupLimits
from sybline.state_machine.queues.structures.groups import hash_group_name
from sybline.state_machine.queues.structures.moves import COPY
from sybline.state_machine.queues.structures.throttle import Throttle
from sybline.state_machine.reads.results import AccessList, DeliveryAllowance, LeaseSupply
from sybline.state_machine.reads.vhost import VhostReads
from sybline.state_machine.replies import AckFailure, AnyReply, Delivery, Moved, Reason, Rejected
from sybline.state_machine.settings.common_settings import CommonSettings
from sybline.state_machine.state import State
from sybline.state_machine.streams.history import StreamHistory
from sybline.state_machine.timing import expiry
from sybline.state_machine.timing.calendar import LogTimeConverter
from sybline.state_machine.vhosts.names import DEFAULT_VHOST, QueueKey, queue_key
from sybline.state_machine.vhosts.policies import NO_MATCH, PolicyMatch
from sybline.state_machine.vhosts.totals import MessageTotals, totals_of
from sybline.util.ranges import join_ranges, subranges_in_set, subranges_not_in_set
from sybline.util.text import cut_to_bytes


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
    waiting_backlog: int = 0  # What those will soon deliver.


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
    retained: int = 0  # The messages of a stream. They are not `ready`, because they are no backlog.
    stream: StreamStats | None = None
    throttle: Throttle | None = None
    expiring: int = 0  # The messages that have a TTL.
    unique_keys: int = 0  # Those that are taken.
    groups: GroupStats = GroupStats()
    error_text_bytes: int = 0  # Its part of ALL_ERRORS_BYTES_MAX.
    trimmed_error_texts: int = 0  # Those that were shortened or dropped for that budget.

    @property
    def key(self) -> QueueKey:
        return queue_key(self.vhost, self.name)

    @property
    def effective_options(self) -> StoredOptions:
        return StoredOptions(
            QueueConfig(self.size, self.retry_limit, bool(self.dead_letters), self.max_bytes), self.options
        )


class Unacked(Struct, frozen=True):
    """The messages that one consumer leases in a queue."""

    consumer: bytes
    user: str  # It is empty if the session was removed.
    messages: int
    since_ms: int  # when the oldest lease was granted; renewals do not count


class StateReads:
    """General state queries, mixed into `StateMachine`."""

    _state: State

    @property
    def now_ms(self) -> int:
        """Return the log time of the last applied entry."""
        return self._state.now_ms

    @property
    def log_time_converter(self) -> LogTimeConverter:
        """Return the converter from log time to wall-clock time. Callers must not modify it."""
        return self._state.calendar

    @property
    def applied_index(self) -> int:
        """Return the index of the last applied command."""
        return self._state.index

    @property
    def internal_errors(self) -> int:
        """Return how many commands raised an unexpected exception during validation, before changing state (C-9)."""
        return self._state.internal_errors

    @property
    def settings(self) -> CommonSettings:
        """Return the cluster settings. Each change creates a new object."""
        return self._state.settings

    @property
    def deleted_messages(self) -> int:
        """Return how many messages were deleted together with their queues."""
        return self._state.deleted_messages

    def error_to_propose(self, text: str) -> str:
        """Return what this member puts into the log for a client's error text.

        At state version 7, apply knows no budget, so the members keep it here.
        """
        state = self._state
        if not text or state.version < versions.ERROR_TEXTS:
            return ""
        if state.version < versions.ERROR_BUDGET and state.error_memory.bytes >= limits.ALL_ERRORS_BYTES_MAX:
            return NOT_KEPT
        return cut_to_bytes(text, limits.NACK_ERROR_BYTES_MAX)

    def replies_of(self, origin: int) -> dict[int, AnyReply]:
        """Return the replies cached to deduplicate proposals of process `origin`, by sequence number, in log order."""
        return self._state.requests.replies_of(origin)

    def next_due_ms(self) -> int | None:
        """Return the log time of the earliest timer or deferred work, or None if there is none."""
        return expiry.next_due_ms(self._state)

    def live_bodies(self, start: int, end: int, runs_max: int) -> LiveRuns:
        """Return the position ranges in [start, end) whose bodies are still referenced.

        Beyond about `runs_max` ranges, only a prefix of [start, end) is covered.
        """
        return live_bodies.live_bodies(self._state, start, end, runs_max)

    def needs_body(self, start: int, end: int) -> bool:
        """Return whether a queue still references any message body with a log position in [start, end)."""
        return live_bodies.needs_body(self._state, start, end)

    def has_leasable_messages(
        self, queue: QueueKey, consumer: bytes, now_ms: int | None = None, *, is_repeated: bool = False
    ) -> bool | None:
        """Return whether a lease command could lease or renew anything (Q-8), or None if the queue is unknown.

        `now_ms` is this member's estimate of log time. Without it, messages that the consumer has just nacked and may
        not get again yet (N-6) also count as leasable. For `is_repeated`, see `LeaseMessages`.
        """
        found = self._state.queues.get(queue)
        if found is None:
            return None
        holding = found.holdings.get(consumer)
        can_renew = is_repeated or self._state.version < versions.FETCH_RETURNS_NEW
        renews = can_renew and holding is not None and holding.messages > 0
        at_ms, throttle = self._state.now_ms if now_ms is None else now_ms, found.throttle
        if throttle is not None and not throttle.allowed_deliveries(found.options, found.leased.messages, at_ms):
            return renews or subscriptions.must_log_fetch(found, at_ms)
        if renews or found.fresh.messages > 0 or (found.turns is not None and found.turns.deliverable):
            return True
        if subscriptions.must_log_fetch(found, at_ms):
            return True
        if now_ms is None or not found.ready:
            return found.ready > 0
        return not all(span.is_withheld_from(consumer, now_ms) for span in found.ready_in_order())

    def group_exception_names(self, queue: QueueKey) -> list[str]:
        """Return the sorted names of a queue's groups that are paused or have limits of their own."""
        found = self._state.queues.get(queue)
        own = None if found is None else found.group_limits
        return [] if own is None else sorted(each.name for each in own.exceptions.values())

    def group_exceptions(self, queue: QueueKey, names: Iterable[str]) -> list[tuple[GroupException, int]] | None:
        """Return the exception, which may be empty, and the message count of each group. None: the queue is unknown."""
        if (found := self._state.queues.get(queue)) is None:
            return None
        results = []
        for name in names:
            number = hash_group_name(name)
            exception = None if found.group_limits is None else found.group_limits.exceptions.get(number)
            group = None if found.marked is None else found.marked.groups.get(number)
            results.append((exception or GroupException(name), 0 if group is None else group.slots + group.blocked))
        return results

    def queue_definition(self, queue: QueueKey) -> QueueDefinition:
        """Return the definition of an existing queue."""
        return self._state.queues[queue].declared.definition

    def queue_options(self, queue: QueueKey) -> QueueFeatures:
        """Return the effective options of a queue, or the defaults if the queue is unknown."""
        found = self._state.queues.get(queue)
        return DEFAULT_FEATURES if found is None else found.options

    def consumer_timeout_ms(self, queue: QueueKey) -> int:
        """Return a queue's consumer timeout, or 0 if it has none or is unknown (L-11)."""
        found = self._state.queues.get(queue)
        return 0 if found is None else options.consumer_timeout_ms(found, found.policies)

    def lease_timeout_ms(self, queue: QueueKey) -> int:
        """Like `consumer_timeout_ms`, for consumers other than those of AMQP, which have had it for longer."""
        return self.consumer_timeout_ms(queue) if self._state.version >= versions.CONSUMER_TIMEOUTS else 0

    def fetch_lease_ms(self, queue: QueueKey, setting_ms: int) -> int:
        """Return how long a fetch leases a message: `queues.lease_s`, or a shorter consumer timeout."""
        return min(setting_ms, self.lease_timeout_ms(queue) or setting_ms)

    def has_endless_leases(self, consumer: bytes) -> bool:
        """Return whether a renewal that names no timeout extends a consumer's leases without a limit (L-5)."""
        session = self._state.sessions.get(consumer)
        return session is not None and renewal.has_endless_leases(self._state, session)

    def body_position(self, queue: QueueKey, message_id: int) -> int | None:
        """Return the log position of a message's body.

        Return None if the id belongs to an extra dead-letter copy that has left the queue (D-10).
        """
        if message_id < COPY:
            return message_id
        found = self._state.queues.get(queue)
        key = -1 if found is None else found.moves.key_of(message_id)
        return found.moves.body_position(key) if found is not None and 0 <= key < COPY else None

    def has_dead_letters_awaiting_routing_keys(self) -> bool:
        """Return whether any dead letters are waiting for the leader to read their routing keys from the log (D-8)."""
        return wait_lists.ROUTING_KEYS in self._state.waits.lists

    def dead_letters_awaiting_routing_keys(self, most: int) -> tuple[int, list[tuple[int, int]]]:
        """Return the next queue with dead letters whose routing keys must be read from the log.

        Also return the (sort key, log position) of up to `most` of them.
        """
        number = next(iter(self._state.waits.lists[wait_lists.ROUTING_KEYS]))
        return number, dead_letter_routes.parked_without_routing_data(self._state, self._state.numbers[number], most)

    def ready_messages(self, queue: QueueKey) -> int | None:
        """Return how many messages are deliverable, ignoring pause, rate limit and `max_unacked`.

        Return None if the queue is unknown.
        """
        found = self._state.queues.get(queue)
        return None if found is None else found.ready if found.turns is None else found.deliverable

    def lease_scheduling_info(self, queue: QueueKey) -> LeaseSupply | None:
        """Return the inputs for sharing a queue's deliveries among members, or None if the queue is unknown."""
        found = self._state.queues.get(queue)
        if found is None:
            return None
        ready = found.ready if found.turns is None else found.deliverable
        return LeaseSupply(ready, found.read_only_counters.delivered, found.announced, found.throttle is not None)

    def allowed_deliveries(self, queue: QueueKey, now_ms: int) -> DeliveryAllowance:
        """Return what the flow control of an existing queue allows at this log time."""
        found = self._state.queues[queue]
        if (throttle := found.throttle) is None:
            return DeliveryAllowance(limits.QUEUE_NUMBER_MAX, 0)
        if (rate := found.options.rate) is not None and (wait_ms := throttle.next_batch_ms(rate) - now_ms) > 0:
            return DeliveryAllowance(0, wait_ms)
        return DeliveryAllowance(throttle.allowed_deliveries(found.options, found.leased.messages, now_ms), 0)

    def with_dead_letter_info(
        self, queue: QueueKey, deliveries: Sequence[Delivery]
    ) -> tuple[Sequence[Delivery], Mapping[int, DeadLetterInfo]]:
        """Return the deliveries, and their dead-letter metadata keyed by each delivery's first message id.

        A delivery is a range of messages. It is split wherever the metadata changes.
        """
        found = self._state.queues.get(queue)
        if found is None or not found.read_only_counters.moved_in or not len(found.moves):
            return deliveries, {}
        cut: list[Delivery] = []
        reasons: dict[int, DeadLetterInfo] = {}
        for delivery in deliveries:
            positions = range(delivery.position, delivery.position + delivery.count)
            for dead_letter_info, group in groupby(positions, found.moves.dead_letter_info_of):
                first, *others = group
                cut.append(structs.replace(delivery, position=first, count=1 + len(others)))
                if dead_letter_info is not None:
                    reasons[first] = dead_letter_info
        return cut, reasons

    def reply_to_duplicate(self, command: Enqueue) -> AnyReply | None:
        """Return the reply to a publish whose idempotency key was used before (P-8), or None if the key is new."""
        return publishing.reply_to_duplicate(self._state, command)

    def last_sequence(self, caller: Caller, producer: bytes) -> int:
        """Return the sequence number of a producer's newest stored message, or 0 if it is unknown (T-2)."""
        return self._state.producers.last_sequence(self._state.accounts.dedup_namespace_of(caller), producer)

    def redrive_requires_message_ids(self, queue: QueueKey) -> bool:
        """Return whether a redrive must list message ids, because this ordinary queue holds dead letters (D-7)."""
        found = self._state.queues.get(queue)
        return found is not None and redrive.has_exchange_routed_dead_letters(self._state, found)

    def count_already_moved(self, command: Redrive) -> Moved | Rejected:
        """Return how many messages earlier commands with the same idempotency key have moved (D-7)."""
        return redrive.count_already_moved(self._state, command)

    def vhost(self, number: int) -> VhostReads:
        """Return a read-only view of a virtual host, which is empty if the virtual host does not exist."""
        return VhostReads(self._state, number)

    def vhost_number(self, name: str) -> int | None:
        """Return the number of the virtual host called `name`, or None. The default virtual host's name is ""."""
        found = self._state.named_vhosts.get(name)
        return None if found is None else found.number

    def vhost_names(self) -> dict[int, str]:
        """Map the number of each existing virtual host to its name. The default virtual host's name is ""."""
        return {each.number: name for name, each in self._state.named_vhosts.items()}

    def traffic_by_vhost(self) -> dict[int, int]:
        """Return an activity counter per virtual host, which grows with publishes and acks.

        Return {} if fewer than two virtual hosts have queues.
        """
        used = [each for each in self._state.vhosts.values() if each.queues]
        return {
            vhost.number: sum(
                [queue.last_key + 1 + queue.read_only_counters.settled for queue in vhost.queues.values()]
            )
            for vhost in (used if len(used) > 1 else ())
        }

    def may_route_by_headers(self, vhost: int, sets: Sequence[bytes]) -> bool:
        """Cheaply return whether routing could depend on any of the encoded message headers in `sets`."""
        found = self._state.vhosts.get(vhost)
        return found is not None and destinations.may_route_by_headers(found, sets)

    def exchange_count(self) -> int:
        """Return the number of named exchanges."""
        return sum([len(each.exchanges.named) for each in self._state.vhosts.values()])

    def binding_count(self) -> int:
        """Return the number of bindings, including the routing keys of queues."""
        return sum([each.routing.bindings + len(each.exchanges.bindings) for each in self._state.vhosts.values()])

    def policy_definition(self, queue: QueueKey) -> dict[str, Any]:
        """Return the effective definition of the policies of an existing queue."""
        return self._state.queues[queue].policies.definition()

    def option_sources(self, queue: QueueKey) -> dict[str, str]:
        """Map each option of a queue that a policy has changed to its source: "policy" or "operator policy"."""
        return options.policy_sources_by_option(self._state.queues[queue])

    def access_list(self, queue: QueueKey) -> AccessList | None:
        """Return a queue's access list, or None if the queue is unknown."""
        found = self._state.queues.get(queue)
        if found is None:
            return None
        return AccessList(access.access_list_entries(found.producers), access.access_list_entries(found.consumers))

    def queue_owner(self, queue: QueueKey) -> Owner | None:
        """Return the controller that manages a queue. A dead-letter queue has the controller of its source queue."""
        found = self._state.queues.get(queue)
        return None if found is None else self._state.ownership.queues.get((found.source or found).key)

    def queue_count(self) -> int:
        """Return the number of queues."""
        return len(self._state.queues)

    def queue_stats(self) -> Iterator[QueueStats]:
        """Yield all queues in the order of their creation."""
        return map(_stats, self._state.queues.values())

    def message_totals(self) -> dict[int, MessageTotals]:
        """Return each queue's (published, delivered, acked, redelivered) counts, by queue number."""
        return {queue.number: totals_of(queue.read_only_counters) for queue in self._state.queues.values()}

    def vhost_message_totals(self) -> dict[int, MessageTotals]:
        """Return the totals of each virtual host by its number, and those of `WHOLE_CLUSTER`."""
        state = self._state
        return state.corrections.apply_to({number: each.queues.values() for number, each in state.vhosts.items()})

    def body_bytes(self) -> int:
        """Return the total body bytes of all queues. A body that several queues share counts once per queue."""
        return sum(queue.bytes for queue in self._state.queues.values())

    def queue(self, queue: QueueKey) -> QueueStats | None:
        """Return one queue, or None if it is unknown."""
        found = self._state.queues.get(queue)
        return None if found is None else _stats(found)

    def peek(self, queue: QueueKey, after: int, holder: bytes = b"") -> Iterator[PeekedMessage]:
        """Yield an existing queue's messages with a sort key above `after`. Finish iterating before the next await.

        With `holder`, only the messages that this consumer leases are yielded.
        """
        return peeking.peek(self._state.queues[queue], self._state.calendar, after, holder)

    def peek_one(self, queue: QueueKey, position: int, holder: bytes = b"") -> Iterator[PeekedMessage]:
        """Like `peek`, but yield only the message with this position, if the queue has it."""
        after = self._state.queues[queue].moves.key_of(position) - 1
        return (each for each in islice(self.peek(queue, after, holder), 1) if each.position == position)

    def has_unacked(self, queue: QueueKey, consumer: bytes) -> bool:
        """Return whether a consumer leases messages of a queue; False also for an unknown queue."""
        found = self._state.queues.get(queue)
        return found is not None and consumer in found.holdings and found.holdings[consumer].messages > 0

    def unacked(self, queue: QueueKey) -> Iterator[Unacked]:
        """Yield each consumer's unacked messages in a queue; nothing for an unknown queue."""
        found = self._state.queues.get(queue)
        if found is None:
            return
        since_ms: dict[bytes, int] = {}
        for span in found.leased:
            since_ms[span.holder] = min(span.since_ms, since_ms.get(span.holder, span.since_ms))
        for consumer, earliest_ms in since_ms.items():
            session = self._state.sessions.get(consumer)
            yield Unacked(consumer, session.user if session else "", found.holdings[consumer].messages, earliest_ms)

    def existing_message_ids(self, queue: QueueKey, positions: Iterable[PositionRange]) -> list[int]:
        """Return those of the given message ids that are in a queue."""
        found = self._state.queues.get(queue)
        return (
            [found.moves.message_id_of(each.key) for each in peeking.messages_at(found, positions)]
            if found is not None
            else []
        )

    def without_deleted(self, queue: QueueKey, failed: Sequence[AckFailure]) -> list[AckFailure]:
        """Return the failures of an ack, nack or reject, except for messages that were deleted meanwhile (N-9)."""
        found = self._state.queues.get(queue)
        deleted = join_ranges(found.deleted) if found is not None and failed else ()
        return [
            AckFailure(start, end - start, each.reason)
            for each in failed
            for start, end in subranges_not_in_set(
                deleted if each.reason is Reason.MESSAGE_NOT_FOUND else (), each.position, each.position + each.count
            )
        ]

    def deleted_among(self, queue: QueueKey, ranges: Sequence[PositionRange]) -> list[PositionRange]:
        """Return those of a consumer's messages that were deleted while it had them (N-9)."""
        found = self._state.queues.get(queue)
        if found is None or not found.deleted:
            return []
        deleted = join_ranges(found.deleted)
        parts = [
            PositionRange(start, end - start)
            for each in ranges
            for start, end in subranges_in_set(deleted, each.position, each.position + each.count)
        ]
        # A remembered range may span messages that are still there.
        present = join_ranges((id_, id_ + 1) for id_ in self.existing_message_ids(queue, parts))
        return [
            PositionRange(start, end - start)
            for each in parts
            for start, end in subranges_not_in_set(present, each.position, each.position + each.count)
        ]

    def leases_of_process(self, process: bytes) -> Iterator[tuple[Caller, int]]:
        """Yield each consumer of a broker process that has unacked messages, with its number of message ranges."""
        for session, _, holding in renewal.lease_records_of_process(self._state, process):
            if session.tokens:
                yield Caller(session.user, session.consumer), len(holding.deadlines)


def _stats(queue: Queue) -> QueueStats:
    config, counters = queue.config, queue.read_only_counters
    return QueueStats(
        name=queue.name,
        size=config.size,
        retry_limit=config.retry_limit,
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
        counters=counters.copied(),
        number=queue.number,
        oldest_unacked_ms=queue.leased.earliest_since_ms(),
        last_rejected_ms=queue.last_rejected_ms,
        last_vhost_full_ms=queue.last_vhost_full_ms,
        declared=queue.declared,
        options=queue.options,
        scheduled=queue.scheduled,
        blocked=queue.blocked - (0 if queue.turns is None else queue.turns.deliverable),
        throttle=queue.throttle,
        expiring=0 if queue.marked is None else queue.marked.expiries.messages,
        groups=GroupStats() if queue.group_limits is None else _group_stats(queue.group_limits),
        unique_keys=0 if queue.unique is None else queue.unique.count,
        error_text_bytes=0 if queue.errors is None else queue.errors.memory_bytes,
        trimmed_error_texts=queue.errors.trimming.texts if queue.errors and queue.errors.trimming else 0,
        excluded_bytes=queue.excluded_bytes,
        dead_letters_held=queue.moves.dead_letters,
        vhost=queue.vhost,
        retained=queue.retained,
        stream=None if queue.history is None else _stream_stats(queue.history),
        policies=queue.policies,
    )


def _group_stats(own: GroupLimits) -> GroupStats:
    held = own.held
    backlog = max(1, round(held.waiting_backlog)) if held.waiting_groups else 0
    return GroupStats(len(own.exceptions), *own.pauses, held.paused_messages, held.waiting_groups, backlog)


def _stream_stats(history: StreamHistory) -> StreamStats:
    first_ms = history.segments[0].summary.first_ms if history.segments else None
    return StreamStats(history.first_offset, history.next_offset, first_ms, len(history.readers), bool(history.held_at))


def _oldest_ms(queue: Queue) -> int | None:
    """Return when the oldest message was enqueued, or None. Delayed publishes count only once they are due."""
    firsts = (*(level.fresh.first() for level in queue.levels), *(spans.first() for spans in queue.range_sets))
    return min((first.entered_s * 1000 for first in firsts if first is not None), default=None)
