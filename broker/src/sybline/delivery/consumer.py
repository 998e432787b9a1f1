"""One consumer of a queue: its credit and its leases (T-3 to T-5).

Each consumer has a session of its own, so the replicated state records who holds which message. The protocol handler
(gRPC or AMQP) calls the methods, and is notified through `on_change` when there is something to send.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

from msgspec import structs

from sybline import limits
from sybline.clock import Clock
from sybline.delivery import lookahead
from sybline.delivery.batcher import BATCH_WEIGHT_MAX, OnOutcome, Outcome
from sybline.delivery.fetch import Fetch
from sybline.delivery.job_counter import NO_STARTS
from sybline.delivery.multiplexer import Multiplexer
from sybline.delivery.processing_rate import ProcessingRateEstimate
from sybline.delivery.rows import Rows
from sybline.delivery.settlements import Settlements, merge_ranges
from sybline.delivery.shared_credit import SharedCredit
from sybline.errors import NoLeader, Overloaded, SyblineError
from sybline.jobs.endings import Ending
from sybline.state_machine.cancelling.tables import CancelledLeases
from sybline.state_machine.commands import (
    Caller,
    CloseSession,
    LeaseMessages,
    Nack,
    NackUnsent,
    PositionRange,
    Reject,
)
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.replies import AckResult, Delivery, Done, Leased, Reason, Rejected
from sybline.util.tasks import ignore

LEASE_MS: Final = 15_000  # The messages of a dead member are requeued within this time.
LEASE_BYTES: Final = 1 * limits.MIB  # Body bytes per lease, which always has at least one message.
RETRY_S: Final = 0.5  # The delay before retrying a command that was definitely not applied.


class ConsumerIdentity(NamedTuple):
    """The caller and the queue of a consumer."""

    queue: str
    login: Caller  # The client's session, which must stay valid.
    holder: Caller  # The consumer's own session, which holds its leases.
    subscription: str = ""  # The name under which the client's next consumer continues this one (T-9).
    is_poller: bool = False  # It has no credit and no subscription, and leases only with `fetch`.


class Consumer:
    """An open consumer. `Consumers.open` creates it."""

    uses_leases = True  # The reader of a stream does not.
    is_named = False  # It reads a stream under a name.
    may_resume = False  # Its client is expected to continue it on another RPC.
    is_resumable = False  # Its worker may ack its messages through another member, which then counts them (T-16).
    # Why its worker cannot stop a running job, or "" if it can. With None, it gets no notice of cancelled jobs.
    cannot_stop: str | None = None
    adopted: Sequence[Delivery] = ()  # The leases that it has taken over.
    lease_starts_ms: Mapping[int, int] = NO_STARTS  # When those began, by message id, if they are delivered again.

    def __init__(
        self,
        multiplexer: Multiplexer,
        machine: Callable[[], StateMachine],
        clock: Clock,
        identity: ConsumerIdentity,
        on_change: Callable[[], None],
    ) -> None:
        """`on_change` is called after a lease, a commit of acks, a failure, or the start of draining."""
        self._multiplexer = multiplexer
        self._machine = machine
        self._clock = clock
        self.queue, self.login, self.holder, self.subscription, self.is_poller = identity
        self._has_session = False  # The first lease opens the holder's session.
        self.key = self.login.queue_key(self.queue)
        self.priority = 0  # See `LeaseRequester`. The adapter sets it before it grants credit.
        self.own_timeout_ms = 0  # It overrides the queue's consumer timeout. The adapter sets these two as well.
        # If set, the adapter enforces the timeout itself, and this is its default, with 0 for none.
        self.adapter_timeout_ms: int | None = None
        self.is_subscribed = False  # The log has confirmed its subscription.
        self._on_change = on_change
        self.failure: Rejected | SyblineError | None = None  # Once it is set, the adapter must close the consumer.
        self.is_draining = False  # It gets no more leases, and its client should move to a new consumer.
        self._is_leasing = not self.is_poller
        self.kept: list[PositionRange] | None = None  # What it has taken over, if it has resumed (T-12).
        self.is_withheld = False  # It gets no leases for now, because a member waits for its worker to become idle.
        self.cancelled: list[CancelledLeases] = []  # The notices that the adapter has not taken yet.
        # Credit and leases:
        self.credit = 0  # Includes the credit that lease commands in flight have reserved.
        self.credit_bytes: int | None = None  # None means no limit.
        self.unacked = 0
        self._shared: SharedCredit | None = None
        self._reserved = 0
        self._ahead: lookahead.Lookahead | None = None  # Only a worker has one. Its messages take no credit.
        self._lease_max = BATCH_WEIGHT_MAX  # Messages that make about that many ranges, judging by the last lease.
        self._pace = ProcessingRateEstimate(clock)
        self._has_asked = False
        self._pause: asyncio.TimerHandle | None = None  # It asks for no lease until this fires, or an ack commits.
        self._leases: deque[Sequence[Delivery]] = deque()  # Granted, and not yet taken by the adapter.
        self._is_sending = False  # The bytes of the last lease are not yet deducted from the byte credit.
        self.settlements = Settlements(multiplexer, machine, clock, self.holder, self.queue, RETRY_S, LEASE_MS / 1000)

    @property
    def queue_timeout_ms(self) -> int:
        """Return the consumer timeout of its queue or that queue's policy, or 0 if there is none."""
        return self._machine().consumer_timeout_ms(self.key)

    @property
    def timeout_ms(self) -> int:
        """Return how long it may hold a message, or 0 if there is no limit (L-11)."""
        if self.adapter_timeout_ms is not None:
            return self.own_timeout_ms or self.queue_timeout_ms or self.adapter_timeout_ms
        if not self.uses_leases:
            return 0
        is_endless = self._machine().has_endless_leases(self.holder.consumer)  # Its login has a token or certificate.
        return self.renewal_timeout_ms or (0 if is_endless else limits.LEASE_RENEWAL_MS_MAX)

    @property
    def renewal_timeout_ms(self) -> int:
        """Return the timeout that a renewal of its leases must name, or 0 if the state machine's default is right."""
        if self.adapter_timeout_ms is not None:
            return 0
        return self.own_timeout_ms or self.queue_timeout_ms

    # --- credit and leases ---
    def add_credit(self, messages: int, body_bytes: int = 0) -> None:
        """Grant credit for more deliveries. `body_bytes` is ignored unless byte credit (`credit_bytes`) is enabled."""
        self.credit += messages
        if self.credit_bytes is not None:
            self.credit_bytes += body_bytes
        self.schedule_if_ready()
        has_acked_all = self.settlements.acked and not self.unacked
        if has_acked_all and (self.credit == 1 or (self._shared and self._shared.is_idle)):
            self._multiplexer.flush_if_stalled(self.key)  # With prefetch 1 or with slots, it idles until the commit.

    def share_credit(self, shared: SharedCredit) -> None:
        """Share a prefetch limit with other consumers, until this one is closed."""
        self._shared = shared
        shared.add(self)

    @property
    def used_credit(self) -> int:
        """Return how many messages this consumer has leased or requested."""
        return self.unacked + self._reserved

    def count_expected_messages(self) -> int:
        """Return how many messages this consumer is about to lease, if it gets shared credit."""
        if self._pause or self.is_withheld or not (self._is_leasing and self.uses_leases):
            return 0
        if self._machine().active_consumer(self.key) not in (None, self.holder.consumer):
            return 0
        # Once an ack is committed, a limit on unacked messages lets the next one through.
        expected = self.settlements.pending_ranges if self._shared and self._shared.has_order else 0
        expected += self._multiplexer.scheduler.count_leasable(self.key)
        if self._ahead is not None:
            expected += self._ahead.messages + self._ahead.requested
        return max(0, min(expected, self.credit - self._reserved))

    def _free_shared_credit(self) -> None:
        if self._shared is not None:
            self._shared.on_credit_freed()

    @property
    def has_pending_deliveries(self) -> bool:
        """Return whether `take_pending_deliveries` would return messages."""
        return bool(self._leases)

    async def fetch(self) -> Sequence[Delivery] | Rejected:
        """Lease one message for a poller, if one is ready.

        Raises:
            SyblineError: there is no leader, or the outcome is unknown.
        """
        self._has_asked = True
        command = LeaseMessages(self.holder, self.queue, 1, LEASE_BYTES, LEASE_MS, login=self.login.consumer)
        fetch = Fetch(self._multiplexer, command)
        fetch.submit(limits.CALL_DEADLINE_S_DEFAULT)
        deliveries = await fetch.result()
        if not isinstance(deliveries, Rejected):
            self.unacked += len(deliveries)
            self._has_session |= bool(deliveries)
        return deliveries

    def adopt_leases(self, leases: Sequence[Delivery], held: Sequence[PositionRange] = ()) -> None:
        """Take over an earlier consume RPC's leases on messages that the client has already received.

        Those of the messages `held` that were deleted count as kept too, so that their acks succeed (N-9). So do
        those that have become dead letters, which their acks delete (L-6).
        """
        self.adopted = leases
        self.kept = _ranges_of(leases)
        letters = self._machine().dead_letters_awaiting_ack(self.key, self.holder.consumer, held)
        self.kept += dict.fromkeys((*self._machine().deleted_among(self.key, held), *letters))
        self.unacked = sum([each.count for each in self.kept])
        self._has_session = bool(leases or letters)

    def take_pending_deliveries(self) -> Sequence[Delivery]:
        """Return the next messages to deliver, or () if there are none. Then call `update_credit_after_send`.

        The consumer leases nothing more while messages wait to be taken here, so a client that stops reading does not
        withhold further messages from other consumers.
        """
        if not self._leases:
            return ()
        deliveries = self._leases.popleft()
        self._is_sending = True
        self.schedule_if_ready()
        return deliveries

    def on_sent(self, rows: Rows) -> None:
        """Note messages that the adapter is about to send."""
        starts_ms = self.lease_starts_ms if self.is_resumable else None
        self._multiplexer.on_sent(self.key, self.holder, rows, lambda _: self._resume_leasing(), starts_ms)

    def update_credit_after_send(self, body_bytes: int, missing: int) -> None:
        """Update the credit after a delivery. `missing` counts leased messages that were deleted before being sent."""
        self._is_sending = False
        if missing or self.credit_bytes is not None:
            self.unacked = max(0, self.unacked - missing)
            self.add_credit(missing, -body_bytes)
            self._free_shared_credit()

    def schedule_if_ready(self) -> None:
        """Register with the scheduler, if this consumer can accept messages."""
        if self._ahead is not None and self._ahead.messages:
            self._pass_on_leased(self._ahead)
        if self.wants_more() and not self._enter_standby_if_inactive():
            self._multiplexer.scheduler.register_waiting_consumer(self.key, self)

    def set_withheld(self, is_withheld: bool) -> None:
        """Suspend or resume leasing. The scheduler drops a suspended consumer when its turn comes."""
        if is_withheld != self.is_withheld:
            self.is_withheld = is_withheld
            self.schedule_if_ready()

    def _enter_standby_if_inactive(self) -> bool:
        """Register as a standby and return True if another consumer is the queue's single active one (F-9)."""
        active = self._machine().active_consumer(self.key)
        if active is None or active == self.holder.consumer:
            return False
        self._multiplexer.scheduler.register_standby(self.key, self.holder.consumer, self)
        return True

    def wants_more(self) -> bool:
        """Return whether another lease command may be proposed now."""
        if self._leases or self._pause or self.is_withheld or not self._is_leasing:
            return False
        return self._has_room() or self._count_wanted_ahead() > 0

    def _has_room(self) -> bool:
        if self.credit <= self._reserved or (self._ahead is not None and self._ahead.is_used):
            return False
        # The remaining byte credit is known only after the last lease has been sent.
        return self.credit_bytes is None or (self.credit_bytes > 0 and not self._reserved and not self._is_sending)

    def build_lease_request(self, share: int, available: int) -> LeaseMessages | None:
        """Reserve credit and return the lease command; see `LeaseRequester`."""
        if not self.wants_more() or not self.check_access() or self._enter_standby_if_inactive():
            return None
        if not self._has_room():
            return self._request_ahead(share)
        if not (self.unacked or self._reserved):
            share = max(share, min(available, self._pace.messages_per_lease))
            self._pace.on_lease_requested()
        amount = min(share, self.credit - self._reserved, self._lease_max, limits.FETCH_AMOUNT_MAX)
        if self._shared is not None and not (amount := self._shared.take(self, amount)):
            return self._request_ahead(share)
        self._reserved += amount
        self._has_asked = True
        bytes_max = LEASE_BYTES if self.credit_bytes is None else min(LEASE_BYTES, self.credit_bytes)
        return self._build_lease(amount, bytes_max)

    def _build_lease(self, amount: int, bytes_max: int) -> LeaseMessages:
        login = b"" if self._has_session else self.login.consumer
        lease_ms = min(LEASE_MS, self.timeout_ms or LEASE_MS) if self.adapter_timeout_ms is None else LEASE_MS
        return LeaseMessages(self.holder, self.queue, amount, bytes_max, lease_ms, login=login)

    def on_lease(self, amount: int, outcome: Outcome) -> None:
        """Handle the outcome of a lease command; see `LeaseRequester`."""
        if (ahead := self._ahead) is not None and ahead.requested:
            ahead.requested = 0
        else:
            ahead, self._reserved = None, self._reserved - amount
        if type(outcome) is Leased:
            if outcome.deliveries and ahead is not None:
                ahead.add(outcome.deliveries)
                self.schedule_if_ready() if self._is_leasing else self._return_unsent()
            elif outcome.deliveries:
                messages = sum([each.count for each in outcome.deliveries])
                self.credit -= messages
                self._lease_max = BATCH_WEIGHT_MAX * messages // len(outcome.deliveries)
                self._pace.on_lease(messages, is_idle=not self.unacked)
                self.unacked += messages
                self._has_session = True
                self._leases.append(outcome.deliveries)
            elif self._machine().is_held_by_suspects(self.key, self.holder.consumer, self.login.consumer):
                self._pause_leasing()  # Asking again at once would fill the log (N-11).
            else:
                self.schedule_if_ready()
        elif isinstance(outcome, NoLeader | Overloaded):
            self._pause_leasing()
        elif type(outcome) is Rejected and outcome.reason is Reason.FETCH_NOT_ALLOWED:
            self.drain()  # It has lost its subscription. The client's next consumer subscribes again.
        else:
            self._fail(outcome)
        self._free_shared_credit()  # It may have got fewer messages than it asked for.
        if type(outcome) is not Leased or outcome.deliveries or self.is_draining:
            self._on_change()

    # --- leasing ahead (T-19) ---
    def _may_use_lookahead(self) -> bool:
        """An order of queues is decided when a slot becomes free, and byte credit when a lease is sent."""
        is_plain = self.credit_bytes is None and not (self._shared and self._shared.has_order)
        return is_plain and self._machine().may_lease_ahead(self.key)

    def _count_wanted_ahead(self) -> int:
        """Only a backlog is leased ahead, so the next job of a steady flow still goes to a worker with a free slot."""
        if self._ahead is None or self._reserved or not (wanted := self._ahead.count_wanted()):
            return 0
        backlog = self._multiplexer.scheduler.count_leasable(self.key) if self._may_use_lookahead() else 0
        return min(wanted, backlog // 2)

    def _request_ahead(self, share: int) -> LeaseMessages | None:
        if self._ahead is None or not (amount := min(self._count_wanted_ahead(), share // 2, self._lease_max)):
            return None
        self._ahead.requested = amount
        return self._build_lease(amount, lookahead.LEASE_BYTES)

    def _pass_on_leased(self, ahead: lookahead.Lookahead) -> None:
        if (messages := min(self.credit, ahead.messages)) <= 0 or self._leases or self.is_withheld:
            return
        if not self._may_use_lookahead():
            if not ahead.requested:
                self._return_unsent()
        elif self._shared is None or (messages := self._shared.take(self, messages, is_leased=True)):
            if kept := self._without_deleted(ahead.take(messages)):
                self.credit -= (messages := sum([each.count for each in kept]))
                self.unacked += messages
                self._leases.append(kept)
            # The adapter may be in the middle of sending earlier ones.
            asyncio.get_running_loop().call_soon(self._on_change if kept else self.schedule_if_ready)

    def _without_deleted(self, deliveries: list[Delivery]) -> list[Delivery]:
        """Leave out those that were cancelled or purged since their lease."""
        ids = set(self._machine().existing_message_ids(self.key, _ranges_of(deliveries)))
        if len(ids) == sum([each.count for each in deliveries]):
            return deliveries
        return [
            structs.replace(each, position=position, count=1)
            for each in deliveries
            for position in range(each.position, each.position + each.count)
            if position in ids
        ]

    def _return_unsent(self) -> None:
        if self._ahead is not None and self._ahead.messages:
            ranges = merge_ranges(_ranges_of(self._ahead.take(self._ahead.messages)))
            self._buffer_settlement((), (NackUnsent(self.holder, self.queue, ranges, undelivered=True),), len(ranges))
            self._submit_settlement()  # The close of the worker's other consumers must not count them as running.
            self.schedule_if_ready()

    def _pause_leasing(self) -> None:
        self._pause = self._pause or asyncio.get_running_loop().call_later(RETRY_S, self._resume_leasing)

    def _resume_leasing(self) -> None:
        if self._pause is not None:
            self._pause.cancel()
            self._pause = None
            self.schedule_if_ready()

    def check_access(self) -> bool:
        """Return whether the client's session is valid and may consume. If not, drain the consumer."""
        if self._machine().decide(self.login, PerformAction(Action.GET_MESSAGES, (self.queue,))) is None:
            return True
        self.drain()
        return False

    def notify_cancelled(self, notice: CancelledLeases) -> None:
        """Have the adapter pass a notice on, if the worker understands it."""
        if self.cannot_stop is not None:
            self.cancelled.append(notice)
            self._on_change()

    # --- acks and nacks ---
    def note_ack_error(self, position: int, error: str) -> None:
        """Note why a job has not succeeded, right before its ack."""
        self._multiplexer.jobs.note_ack_error(self.key, self.holder.consumer, position, error)

    def note_ending(self, position: int, ending: Ending) -> None:
        """Note how an unacked job has ended, right before its ack or reject."""
        machine = self._machine()
        has_effect = ending is Ending.UNSTORED or getattr(
            machine.lease_scheduling_info(self.key), "is_throttled", False
        )
        if has_effect and self.uses_leases and self._has_session:
            self.settlements.note_ending(position, ending)

    def settle(self, tag: int, acked: Sequence[PositionRange], others: Sequence[Nack | Reject] = ()) -> None:
        """Ack, nack or reject messages.

        `tag` is a sequence number that must increase with each call. Once this call's changes are committed,
        `settlements.committed_tag` is at least `tag`.
        """
        ranges = [*acked, *(each for command in others for each in command.ranges)] if others else acked
        messages = sum([each.count for each in ranges])
        self.unacked = max(0, self.unacked - messages)
        if not self.unacked:
            self._pace.on_idle()
        self._free_shared_credit()
        if not self._has_session:  # It has never leased a message.
            deleted = self._machine().deleted_among(self.key, ranges)
            self.settlements.too_late += messages - sum(each.count for each in deleted)
            self.settlements.committed_tag = tag
            self._on_change()
            return
        if self._ahead is not None:
            self._ahead.note_ended(messages)
        elif self.cannot_stop is not None and self._may_use_lookahead():
            self._ahead = lookahead.Lookahead(self._clock, self._return_unsent)
        if self._multiplexer.jobs.running:
            self._multiplexer.jobs.note_ended(self.key, self.holder.consumer, merge_ranges(list(ranges)))
        self.settlements.last_tag = tag
        self._buffer_settlement(acked, others, len(ranges))

    def _buffer_settlement(self, acked: Sequence[PositionRange], others: Sequence[Nack | Reject], ranges: int) -> None:
        if not self.settlements.is_buffering:
            is_ahead = self._ahead is not None and self._ahead.messages  # Its next lease will need a commit anyway.
            self._multiplexer.defer(self._submit_settlement, lookahead.HOLD_S if is_ahead else 0.0)
        self.settlements.add(acked, others, ranges)
        if others:
            self._multiplexer.request_flush()  # Another consumer may be waiting for these messages.

    @property
    def is_settled(self) -> bool:
        """Return whether all acks and nacks are committed."""
        return not self.settlements.pending_ranges

    def _submit_settlement(self) -> None:
        self.settlements.submit(self._on_settled)

    def _on_settled(self, outcome: Outcome) -> None:
        if isinstance(outcome, AckResult | Done):
            self._resume_leasing()
            self._free_shared_credit()
        else:
            self._fail(outcome)
        self._on_change()

    # --- the end ---
    def stop_leasing(self) -> None:
        """Propose no more lease commands. Acks and nacks are still accepted."""
        self._is_leasing = False
        self._return_unsent()
        self._multiplexer.scheduler.withdraw(self.key, self)
        self._multiplexer.scheduler.register_standby(self.key, self.holder.consumer, None)

    def drain(self) -> None:
        """Stop leasing, and have the protocol handler ask the client to reopen its consumer."""
        self._is_leasing, self.is_draining = False, True  # The scheduler drops it when its turn comes.
        self._return_unsent()
        self._on_change()

    @property
    def is_drained(self) -> bool:
        """Return whether this consumer is draining, and has no requested or leased messages left to deliver."""
        return self.is_draining and not (self._reserved or self._leases or (self._ahead and self._ahead.requested))

    def _fail(self, outcome: Outcome) -> None:
        assert isinstance(outcome, Rejected | SyblineError), outcome
        self.failure = self.failure or outcome
        self.stop_leasing()

    def keep_leases_on_close(self) -> None:
        """Make `close` keep the leases, so that the client's next RPC can resume them."""
        self._has_session = self._has_asked = False

    def close(self, on_closed: OnOutcome, *, is_broken: bool) -> None:
        """Commit the pending acks and requeue the other messages. Only `Consumers.close` calls this."""
        self.stop_leasing()
        self._on_change = ignore
        if self._shared is not None:
            self._shared.remove(self)
        self._submit_settlement()
        # A lease in flight must not be charged. Beside a running job, its loss is free anyway (N-11).
        if self._ahead is not None and not self.unacked:
            is_broken = False
        if self._has_session or self._has_asked:
            on_closed = self._multiplexer.jobs.watch_close(
                self.key, self.holder.consumer, on_closed, is_broken=is_broken
            )
            self._multiplexer.submit(CloseSession(self.holder, is_broken), on_closed, weight=self.unacked)
        else:
            on_closed(Done(changed=False))


def _ranges_of(deliveries: Sequence[Delivery]) -> list[PositionRange]:
    return [PositionRange(each.position, each.count) for each in deliveries]
