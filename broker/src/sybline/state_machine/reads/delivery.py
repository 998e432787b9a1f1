"""Read-only queries for leasing, delivering and acking messages."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby

from msgspec import Struct, structs

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.accounts import listing
from sybline.state_machine.commands import Caller, PositionRange
from sybline.state_machine.queues import options, peeking
from sybline.state_machine.queues.dead_lettering.deaths import DeadLetterInfo
from sybline.state_machine.queues.leases import isolation, renewal, requeuing, subscriptions, workers
from sybline.state_machine.queues.structures.moves import COPY
from sybline.state_machine.reads.results import DeliveryAllowance, LeaseSupply
from sybline.state_machine.replies import AckFailure, Delivery, Reason
from sybline.state_machine.state import State
from sybline.state_machine.vhosts.names import QueueKey
from sybline.util.ranges import join_ranges, subranges_in_set, subranges_not_in_set


class CountedQueue(Struct, gc=False):
    """A queue with job figures or a job history."""

    number: int
    attempts: int  # Its limit, or 0.
    has_moves: bool
    has_figures: bool
    history: int  # The number of that stream, or 0.


class DeliveryReads:
    """These queries are mixed into `StateMachine`; see `state.py`."""

    _state: State

    def has_leasable_messages(
        self,
        queue: QueueKey,
        consumer: bytes,
        now_ms: int | None = None,
        *,
        is_repeated: bool = False,
        is_held: bool = False,
    ) -> bool | None:
        """Return whether a lease command could lease or renew anything (Q-8), or None if the queue is unknown.

        `now_ms` is this member's estimate of log time. Without it, messages that the consumer has just nacked and may
        not get again yet (N-6) also count as leasable. For `is_repeated`, see `LeaseMessages`.
        With `is_held`, the member allows no new lease.
        """
        found = self._state.queues.get(queue)
        if found is None:
            return None
        holding = found.holdings.get(consumer)
        renews = is_repeated and holding is not None and holding.messages > 0
        at_ms, throttle = self._state.now_ms if now_ms is None else now_ms, found.throttle
        if is_held or (
            throttle is not None and not throttle.allowed_deliveries(found.options, found.leased.messages, at_ms)
        ):
            return renews or subscriptions.must_log_fetch(found, at_ms)
        if renews or found.fresh.messages > 0 or (found.turns is not None and found.turns.deliverable):
            return True
        if subscriptions.must_log_fetch(found, at_ms):
            return True
        if now_ms is None or not found.ready:
            return found.ready > 0
        return not all(span.is_withheld_from(consumer, now_ms) for span in found.ready_in_order())

    def is_held_by_suspects(self, queue: QueueKey, consumer: bytes, login: bytes = b"") -> bool:
        """Return whether a lease command may get nothing although messages are ready (N-11)."""
        found = self._state.queues.get(queue)
        return found is not None and (
            isolation.has_suspects(found) or isolation.is_worker_reserved(self._state, found, consumer, login)
        )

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

    def may_lease_ahead(self, queue: QueueKey) -> bool:
        """Return whether a queue has jobs, and nothing but a free slot decides when one of them starts (T-19)."""
        found = self._state.queues.get(queue)
        if found is None or not found.has_job_defaults or self._state.version < versions.LOOKAHEAD:
            return False
        own = found.options
        if found.unique is not None and found.unique.may_free_on_delivery(own.unique_until):
            return False  # A job that returns would have lost its key.
        is_limited = own.paused or own.rate_limit or own.max_unacked or own.group_max_unacked < limits.JOB_GROUP_UNACKED
        return not (is_limited or found.group_limits or own.single_active_consumer or isolation.has_suspects(found))

    def allowed_deliveries(self, queue: QueueKey, now_ms: int) -> DeliveryAllowance:
        """Return what the flow control of an existing queue allows at this log time."""
        found = self._state.queues[queue]
        if (throttle := found.throttle) is None:
            return DeliveryAllowance(limits.QUEUE_NUMBER_MAX, 0)
        if (rate := found.options.rate) is not None and (wait_ms := throttle.next_batch_ms(rate) - now_ms) > 0:
            return DeliveryAllowance(0, wait_ms)
        return DeliveryAllowance(throttle.allowed_deliveries(found.options, found.leased.messages, now_ms), 0)

    def consumer_timeout_ms(self, queue: QueueKey) -> int:
        """Return a queue's consumer timeout, or 0 if it has none or is unknown (L-11)."""
        found = self._state.queues.get(queue)
        return 0 if found is None else options.consumer_timeout_ms(found, found.policies)

    def attempts_before_removal(self, queue: QueueKey) -> int:
        """Return after how many expired leases a message may leave its queue, or 0 if it is always delivered again."""
        if (found := self._state.queues.get(queue)) is None:
            return 0
        has_ttls = found.marked is not None and (found.marked.expiries.messages or found.marked.overdue.messages)
        if has_ttls or found.options.overflow == "drop_oldest":
            return 1
        return (requeuing.delivery_limit(self._state, found) or 0) if found.has_dead_letter_target else 0

    def fetch_lease_ms(self, queue: QueueKey, setting_ms: int) -> int:
        """Return how long a fetch leases a message: `queues.lease_s`, or a shorter consumer timeout."""
        return min(setting_ms, self.consumer_timeout_ms(queue) or setting_ms)

    def has_endless_leases(self, consumer: bytes) -> bool:
        """Return whether a renewal that names no timeout extends a consumer's leases without a limit (L-5)."""
        session = self._state.sessions.get(consumer)
        return session is not None and renewal.has_endless_leases(self._state, session)

    def leases_of_process(self, process: bytes) -> Iterator[tuple[Caller, int]]:
        """Yield each consumer of a broker process that has unacked messages, with its number of message ranges."""
        for session, _, holding in renewal.lease_records_of_process(self._state, process):
            if session.tokens:
                yield Caller(session.user, session.consumer), len(holding.deadlines)

    def resumable_lease_starts(self) -> Iterator[tuple[int, int]]:
        """Yield the member and the start in log time of each range that is leased by a worker that resumes (T-16)."""
        for session, queue, holding in renewal.lease_records_of_process(self._state, b""):
            listed = listing.connection_of(self._state, session.consumer)
            if listed is not None and subscriptions.find_worker(self._state, listed.session):
                spans = filter(None, map(queue.leased.at, holding.deadlines))
                yield from ((listed.info.member, each.since_ms) for each in spans)

    def body_position(self, queue: QueueKey, message_id: int) -> int | None:
        """Return the log position of a message's body.

        Return None if the id belongs to an extra dead-letter copy that has left the queue (D-10).
        """
        if message_id < COPY:
            return message_id
        found = self._state.queues.get(queue)
        key = -1 if found is None else found.moves.key_of(message_id)
        return found.moves.body_position(key) if found is not None and 0 <= key < COPY else None

    def with_dead_letter_info(
        self, queue: QueueKey, deliveries: Sequence[Delivery]
    ) -> tuple[Sequence[Delivery], Mapping[int, DeadLetterInfo | None]]:
        """Return the deliveries, and their dead-letter metadata keyed by each delivery's first message id.

        A delivery is a range of messages. It is split wherever the metadata changes. In a queue with job defaults,
        messages that were moved in without metadata, as by a redrive, have the entry None.
        """
        found = self._state.queues.get(queue)
        if found is None or not found.read_only_counters.moved_in or not len(found.moves):
            return deliveries, {}
        cut: list[Delivery] = []
        reasons: dict[int, DeadLetterInfo | None] = {}

        def origin_of(position: int) -> tuple[DeadLetterInfo | None, bool]:
            record = found.moves.get(found.moves.key_of(position))
            return (None, False) if record is None else (record.dead_letter_info, found.has_job_defaults)

        for delivery in deliveries:
            positions = range(delivery.position, delivery.position + delivery.count)
            for (dead_letter_info, is_moved_job), group in groupby(positions, origin_of):
                first, *others = group
                cut.append(structs.replace(delivery, position=first, count=1 + len(others)))
                if dead_letter_info is not None or is_moved_job:
                    reasons[first] = dead_letter_info
        return cut, reasons

    def count_leased(self, queue: QueueKey, consumer: bytes) -> int:
        """Return how many messages of a queue a consumer leases; 0 also for an unknown queue."""
        found = self._state.queues.get(queue)
        return found.holdings[consumer].messages if found is not None and consumer in found.holdings else 0

    def is_paused(self, queue: QueueKey, message_id: int) -> bool:
        """Return whether a message's queue or its group is paused."""
        if (found := self._state.queues.get(queue)) is None or found.options.paused:
            return found is not None
        if found.group_limits is None or found.marked is None:
            return False
        own = found.group_limits.exceptions.get(found.marked.group_of(found.moves.key_of(message_id)))
        return own is not None and own.paused_at_ms > 0

    def lease_starts_ms(self, queue: QueueKey, consumer: bytes) -> dict[int, int]:
        """Map the ids of the messages that `count_leased` counts to the log times at which their leases began."""
        found, starts_ms = self._state.queues.get(queue), dict[int, int]()
        if found is None or consumer not in found.holdings:
            return starts_ms
        for first in found.holdings[consumer].deadlines:
            span = found.leased.at(first)
            assert span is not None, "a holding names only leased ranges"
            starts_ms |= dict.fromkeys(map(found.moves.message_id_of, range(first, span.end)), span.since_ms)
        return starts_ms

    def spares_lost_messages(self, queue: QueueKey, consumer: bytes, messages: int) -> bool:
        """Return whether the loss of a consumer with this many running messages would fail none of them (N-11)."""
        state = self._state
        if (found := state.queues.get(queue)) is None or not workers.isolates_suspects(state, found):
            return False
        return messages > 1 or any(
            each.link.shares_loss
            if each.consumer == consumer
            else any(workers.list_running(state, workers.list_leases(state, (each,))))
            for each in workers.list_sessions(state, consumer)
        )

    def tracks_held_jobs(self, queue: QueueKey) -> bool:
        """Return whether a queue must learn which of its leased jobs wait for an ETA (N-12)."""
        state, found = self._state, self._state.queues.get(queue)
        return found is not None and workers.isolates_suspects(state, found)

    def has_job_figures(self, queue: QueueKey) -> bool:
        """Return whether a queue exists, and has job figures."""
        found = self._state.queues.get(queue)
        return found is not None and found.options.job_figures == "always"

    def counted_queue(self, queue: QueueKey) -> CountedQueue | None:
        """Return what is needed to follow the runs of a queue, or None if it has neither job figures nor a history."""
        found = self._state.queues.get(queue)
        if found is None or not ((options := found.options).job_figures == "always" or options.job_history_ms):
            return None
        history = self._state.job_history_of(found) if options.job_history_ms else None
        return CountedQueue(
            found.number,
            requeuing.delivery_limit(self._state, found) or 0,
            len(found.moves) > 0,
            options.job_figures == "always",
            0 if history is None else history.number,
        )

    def has_delivered(self, queue: QueueKey) -> bool:
        """Return whether a queue exists, and has ever delivered a message."""
        found = self._state.queues.get(queue)
        return found is not None and found.read_only_counters.delivered > 0

    def last_move(self, queue: QueueKey, message_id: int) -> tuple[int, int] | None:
        """Return the log index and the second at which a leased message moved to the tail of an existing queue.

        Return None if it is where its publish has put it.
        """
        found = self._state.queues[queue]
        key = found.moves.key_of(message_id)
        span = found.leased.at(key) if key >= 0 and key != message_id else None
        return None if span is None else (key // limits.BATCH_MESSAGES_MAX, span.entered_s)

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
        return self.missing_among(queue, parts)  # A remembered range may span messages that are still there.

    def missing_among(self, queue: QueueKey, ranges: Sequence[PositionRange]) -> list[PositionRange]:
        """Return those of the given messages that are not in a queue."""
        present = join_ranges((id_, id_ + 1) for id_ in self.existing_message_ids(queue, ranges))
        return [
            PositionRange(start, end - start)
            for each in ranges
            for start, end in subranges_not_in_set(present, each.position, each.position + each.count)
        ]
