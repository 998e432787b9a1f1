"""Opens and closes this member's consumers and connection sessions, and renews their leases (T-5, T-9, S-13).

Leases are short, so a dead member does not hold messages for long. The ids of this process's consumers share a suffix,
so one small command renews them all.
"""

import asyncio
from collections import Counter, deque
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import Final
from weakref import WeakValueDictionary

from sybline import limits
from sybline.auth.tokens import new_consumer_id
from sybline.clock import Clock
from sybline.conventions.user_grants import RPC_QUEUE_NAME
from sybline.delivery.batcher import BATCH_WEIGHT_MAX, OnOutcome, Outcome
from sybline.delivery.consumer import LEASE_MS, Consumer, ConsumerIdentity
from sybline.delivery.cutting import split_by_consumers, split_by_keys
from sybline.delivery.multiplexer import Multiplexer, reply_or_raise, set_outcome
from sybline.delivery.resumption import ConsumerResumeState
from sybline.delivery.shared_credit import SharedCredit
from sybline.delivery.vhost_counts import VhostResourceCounts
from sybline.errors import Overloaded
from sybline.queue_options.advice import is_near_timeout
from sybline.replication.interface import ReplicatedLog
from sybline.state_machine.cancelling.tables import CancelledLeases
from sybline.state_machine.commands import (
    Caller,
    CloseSession,
    OpenIdentitySession,
    OpenSession,
    RenewAll,
    RenewSubscriptions,
    ResumeConsumer,
    Subscribe,
    Unsubscribe,
)
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.replies import Done, Leased, Reason, Rejected
from sybline.state_machine.vhosts.names import QueueKey

RENEW_S: Final = 4.0
_NOTICES_MAX: Final = 1_000


class Consumers:
    """All open consumers of this member."""

    def __init__(
        self, multiplexer: Multiplexer, log: ReplicatedLog, machine: Callable[[], StateMachine], clock: Clock
    ) -> None:
        self._multiplexer = multiplexer
        self._log = log
        self._machine = machine
        self._clock = clock
        self._process = multiplexer.scheduler.process
        self._open: dict[bytes, Consumer] = {}
        self.counts = VhostResourceCounts("consumers", machine)  # Without the pollers.
        self._subscribing: set[bytes] = set()  # Open consumers whose Subscribe has no outcome yet.
        self._connected: set[bytes] = set()  # The sessions of connections, those being opened included.
        self._suspended: dict[bytes, float] = {}  # When each consumer closed whose leases wait for its client (T-12).
        self._slots: WeakValueDictionary[tuple[str, str], SharedCredit] = WeakValueDictionary()
        self.resumes = 0
        # The latest notices for the consumers of all members, whose workers may resume here without having got them.
        self.notices: deque[CancelledLeases] = deque(maxlen=_NOTICES_MAX)
        self._timer: asyncio.TimerHandle | None = None
        self._had_leader = True  # at the last renewal

    async def open(
        self,
        login: Caller,
        queue: str,
        on_change: Callable[[], None],
        subscription: str = "",
        *,
        is_sole: bool = False,
        id_prefix: bytes = b"",
    ) -> Consumer | Rejected:
        """Return a new consumer without credit, or a rejection. The adapter must `close` the consumer.

        If the queue's subscriptions are replicated, the consumer takes over any existing one named `subscription`. With
        `is_sole`, it is an exclusive consumer (F-13).

        Raises:
            SyblineError: there is no leader.
        """
        self._multiplexer.room.admit("consumers")
        holder = Caller(login.principal, self.new_id(id_prefix))
        # A partitioned member must not accept consumers, and a lagging one may not know the queue yet.
        await self._log.barrier(deadline_s=limits.CALL_DEADLINE_S_DEFAULT)
        if (rejected := self.counts.check_share(login.vhost, limits.AMQP_CONSUMERS_MAX)) is not None:
            return rejected
        if holder.consumer in self._open:  # The client has repeated the number of an attempt to resume.
            return Rejected(Reason.UNAUTHENTICATED)
        subscribes = is_sole or self._machine().tracks_consumers(login.queue_key(queue))
        if not subscribes and (rejected := self._machine().check_fetch(login.queue_key(queue))) is not None:
            return rejected
        consumer = self._register_consumer(ConsumerIdentity(queue, login, holder, subscription), on_change)
        self._multiplexer.scheduler.adjust_consumer_count(login.queue_key(queue), 1)
        self.counts.add(login.vhost, 1)
        if subscribes:
            return await self._subscribe(consumer, is_sole=is_sole) or consumer
        return consumer

    async def resume(self, consumer: Consumer, resumption: ConsumerResumeState) -> Rejected | None:
        """Transfer an earlier RPC's leases to a newly opened consumer, and close the consumer on failure.

        Raises:
            SyblineError: there is no leader, or the outcome is unknown. The client may try again.
        """
        former, held, login = resumption.former, resumption.held, consumer.login.consumer
        if not held and self._machine().session_caller(former) is None:  # An idle consumer costs the log nothing.
            consumer.adopt_leases(())
            return None
        timeout_ms = consumer.renewal_timeout_ms if consumer.adapter_timeout_ms is None else limits.TTL_MS_MAX
        command = ResumeConsumer(consumer.holder, consumer.queue, login, former, held, LEASE_MS, timeout_ms)
        with ExitStack() as undo:
            undo.callback(self.suspend, consumer, _ignore_outcome)
            reply = await self._log.propose(command, deadline_s=limits.CALL_DEADLINE_S_DEFAULT)
            if isinstance(reply, Rejected):
                return reply
            assert isinstance(reply, Leased), reply
            consumer.adopt_leases(reply.deliveries, held)
            self._multiplexer.jobs.on_resume(consumer.key, former, consumer.holder.consumer)
            undo.pop_all()
        return None

    def on_cancelled(self, notice: CancelledLeases) -> None:
        """End the runs of cancelled jobs, and notify their consumer if it is on this member."""
        self.notices.append(notice)
        self._multiplexer.jobs.forget_runs(notice.queue, notice.holder, notice.ids)
        if (consumer := self._open.get(notice.holder)) is not None:
            consumer.notify_cancelled(notice)

    def join_slots(self, consumer: Consumer, name: str) -> SharedCredit:
        """Have a consumer share its credit with those of its user that give the same name (T-14)."""
        shared = self._slots.setdefault((consumer.login.principal, name), SharedCredit())
        consumer.share_credit(shared)
        return shared

    def count_near_timeout(self) -> Counter[QueueKey]:
        """Return how many of this member's consumers are about to lose a message to their timeout, by queue (L-11)."""
        machine, now_ms, found = self._machine(), self._log.now_ms(), Counter[QueueKey]()
        for queue in {each.key for each in self._open.values() if each.unacked}:
            for held in machine.unacked(queue):
                consumer = self._open.get(held.consumer)
                if consumer is not None and is_near_timeout(now_ms - held.since_ms, consumer.timeout_ms):
                    found[queue] += 1
        return found

    def suspend(self, consumer: Consumer, on_closed: OnOutcome) -> None:
        """Close a consumer but keep its messages leased, so that its client can resume on a new RPC.

        If the client does not resume in time, the leases expire.
        """
        self._suspended[consumer.holder.consumer] = self._clock.monotonic_s()
        consumer.may_resume = True
        consumer.keep_leases_on_close()
        self.close(consumer, on_closed, is_broken=False)

    def close_after_grace(self, consumer: Consumer) -> None:
        """Close a consumer whose connection has broken, once its client has had time to resume (T-12).

        Its leases are renewed meanwhile. If this member exits first, they expire like those of a crashed member.
        """

        def close() -> None:
            has_resumed = self._machine().session_caller(consumer.holder.consumer) is None
            self.close(consumer, _ignore_outcome, is_broken=not has_resumed)

        consumer.stop_leasing()
        asyncio.get_running_loop().call_later(limits.RESUME_GRACE_S_DEFAULT, close)

    def open_poller(self, login: Caller, queue: str, on_change: Callable[[], None], id_prefix: bytes = b"") -> Consumer:
        """Open a fetch-only consumer whose leases are renewed automatically. The caller must `close` it.

        Raises:
            Overloaded: another attempt to resume the same consumer is under way on this member.
        """
        holder = Caller(login.principal, self.new_id(id_prefix))
        if holder.consumer in self._open:
            raise Overloaded("attempts to resume a consumer")
        self._suspended.pop(holder.consumer, None)  # Such an attempt has failed.
        return self._register_consumer(ConsumerIdentity(queue, login, holder, is_poller=True), on_change)

    def open_reader[C: Consumer](
        self, login: Caller, queue: str, on_change: Callable[[], None], build: Callable[..., C]
    ) -> C:
        """Open a stream reader, which `build` creates from a consumer's arguments. The caller must `close` it."""
        identity = ConsumerIdentity(queue, login, self._new_caller(login.principal))
        reader = build(self._multiplexer, self._machine, self._clock, identity, on_change)
        self._open[identity.holder.consumer] = reader
        self.counts.add(login.vhost, 1)
        self._start_renewing()
        return reader

    def _new_caller(self, principal: str) -> Caller:
        return Caller(principal, self.new_id())

    def new_id(self, prefix: bytes = b"") -> bytes:
        """Return a new session or named reader id: `prefix`, random bytes, and this process's suffix."""
        return prefix + new_consumer_id()[len(prefix) + len(self._process) :] + self._process

    def _register_consumer(self, identity: ConsumerIdentity, on_change: Callable[[], None]) -> Consumer:
        consumer = Consumer(self._multiplexer, self._machine, self._clock, identity, on_change)
        self._open[identity.holder.consumer] = consumer
        self._start_renewing()
        return consumer

    def _start_renewing(self) -> None:
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(RENEW_S, self._renew)

    async def _subscribe(self, consumer: Consumer, *, is_sole: bool) -> Rejected | None:
        """Subscribe a newly opened consumer, and close it on failure."""
        command = Subscribe(consumer.login, consumer.queue, consumer.holder.consumer, consumer.subscription, is_sole)
        outcome: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        self._subscribing.add(command.consumer)
        try:
            self._multiplexer.submit(command, partial(set_outcome, outcome))
            reply = reply_or_raise(await outcome)
            consumer.is_subscribed = not isinstance(reply, Rejected)
        finally:
            self._subscribing.discard(command.consumer)
            if not consumer.is_subscribed:  # If it has subscribed after all, the next renewal ends that.
                self.close(consumer, _ignore_outcome, is_broken=True)
        return reply if isinstance(reply, Rejected) else None

    def unsubscribe(self, consumer: Consumer, on_done: OnOutcome) -> None:
        """End the subscription of a draining consumer, if it has one. It keeps its messages, and may still ack them."""
        if not consumer.is_subscribed:
            on_done(Done(changed=False))
            return
        consumer.is_subscribed = False
        self._multiplexer.submit(Unsubscribe(consumer.key, consumer.holder.consumer, 0), on_done)

    def close(self, consumer: Consumer, on_closed: OnOutcome, *, is_broken: bool) -> None:
        """End a consumer and requeue its messages. With `is_broken`, they are treated like expired leases (N-5)."""
        del self._open[consumer.holder.consumer]
        if not consumer.is_poller:
            if consumer.uses_leases:
                self._multiplexer.scheduler.adjust_consumer_count(consumer.key, -1)
            self.counts.add(consumer.login.vhost, -1)
        if not consumer.is_subscribed:
            consumer.close(on_closed, is_broken=is_broken)
            return
        # The same entry first commits its acks, because the end of the subscription may delete the queue.
        consumer.close(_ignore_outcome, is_broken=is_broken)
        command = Unsubscribe(
            consumer.key, consumer.holder.consumer, self._reconnect_grace_ms(consumer, is_broken=is_broken)
        )
        self._multiplexer.submit(command, on_closed)

    def _reconnect_grace_ms(self, consumer: Consumer, *, is_broken: bool) -> int:
        """Return how long a closed consumer's subscription is kept for its client to reconnect.

        After a broken connection, the subscription is normally kept only on exclusive and auto-delete queues. On other
        queues it ends at once, so that a standby can become the single active consumer.
        """
        features = self._machine().queue_options(consumer.key)
        if features.auto_delete and RPC_QUEUE_NAME.fullmatch(consumer.queue):  # Celery's caller cannot say so itself.
            return limits.REPLY_QUEUE_KEPT_MS
        may_return = consumer.may_resume or consumer.is_draining or consumer.failure is not None
        may_return |= is_broken and (features.exclusive or features.auto_delete)
        return limits.SUBSCRIPTION_LINGER_MS if may_return and consumer.subscription else 0

    # --- connections (S-13) ---
    async def connect(self, build: Callable[[bytes], OpenSession | OpenIdentitySession]) -> Caller | Rejected:
        """Open the session of a connection, under a new id. The adapter must `disconnect` it.

        Raises:
            SyblineError: there is no leader.
        """
        consumer = self._new_caller("").consumer
        self._connected.add(consumer)
        self._start_renewing()
        with ExitStack() as undo:
            undo.callback(self._connected.remove, consumer)  # If it has opened after all, a renewal ends it.
            reply = await self._log.propose(build(consumer), deadline_s=limits.CALL_DEADLINE_S_DEFAULT)
            if isinstance(reply, Rejected):
                return reply
            if (login := self._machine().session_caller(consumer)) is None:
                return Rejected(Reason.UNAUTHENTICATED)
            undo.pop_all()
        return login

    def disconnect(self, login: Caller, on_closed: OnOutcome) -> None:
        """End the session of a connection, and so delete its exclusive queues. Close its consumers first."""
        self._connected.remove(login.consumer)
        self._multiplexer.submit(CloseSession(login), on_closed)

    def drain_all(self) -> None:
        """Ask all consumers to move to another member. Stream readers would otherwise keep reading a stale state."""
        for consumer in list(self._open.values()):
            consumer.drain()

    # --- renewal ---
    def _renew(self) -> None:
        """Renew the leases, and drain the consumers that this member can no longer serve."""
        self._timer = None
        if self._open or self._connected:
            self._start_renewing()
        has_leader = self._log.status().leader is not None
        for consumer in self._open.values():
            if not (has_leader or self._had_leader):
                consumer.drain()  # A partitioned member would never learn of a new message.
            elif not consumer.is_draining:
                consumer.check_access()
        self._had_leader = has_leader
        self._renew_leases()
        self._renew_subscriptions()

    def _renew_subscriptions(self) -> None:
        """Renew or create the subscriptions of open consumers, and drain consumers whose subscription has ended."""
        machine = self._machine()
        subscribed = machine.subscriptions_of_process(self._process)
        for holder, (queue, has_gone) in subscribed.items():
            consumer = self._open.get(holder)
            if not has_gone and (consumer is None or consumer.is_draining):
                self._multiplexer.submit(Unsubscribe(queue, holder, limits.SUBSCRIPTION_LINGER_MS), _ignore_outcome)
        for login in machine.connections_of_process(self._process):
            if login.consumer not in self._connected:
                self._multiplexer.submit(CloseSession(login), _ignore_outcome)
        if subscribed or self._connected or any(each.is_named for each in self._open.values()):
            self._multiplexer.submit_unbatched(RenewSubscriptions(self._process), _ignore_outcome, RENEW_S)
        for holder, consumer in self._open.items():
            if holder in subscribed or holder in self._subscribing or consumer.is_draining or consumer.is_poller:
                continue
            if consumer.is_subscribed:
                consumer.drain()  # Its subscription has lapsed or was taken over.
            elif machine.tracks_consumers(
                consumer.key
            ):  # Its options have changed. A drain would end an AMQP consumer.
                self._subscribing.add(holder)
                command = Subscribe(consumer.login, consumer.queue, holder, consumer.subscription)
                self._multiplexer.submit(command, partial(self._on_running_consumer_subscribed, consumer), RENEW_S)

    def _on_running_consumer_subscribed(self, consumer: Consumer, outcome: Outcome) -> None:
        """Handle the outcome of a running consumer's Subscribe. The next renewal retries or cancels it if needed."""
        self._subscribing.discard(consumer.holder.consumer)
        if consumer.holder.consumer in self._open and not consumer.is_draining:
            consumer.is_subscribed = isinstance(outcome, Done)
            if isinstance(outcome, Rejected):
                consumer.drain()

    def _renew_leases(self) -> None:
        machine, held, renewals = self._machine(), [], []
        suspended, since_s = self._suspended, self._clock.monotonic_s() - LEASE_MS / 1000
        self._suspended = {holder: at_s for holder, at_s in suspended.items() if at_s > since_s}
        for holder, ranges in machine.leases_of_process(self._process):
            if holder.consumer in suspended:  # Its leases are neither renewed nor requeued.
                self._suspended[holder.consumer] = suspended[holder.consumer]
                held.append((holder.consumer, 0))
            elif holder.consumer not in self._open:  # Its CloseSession failed, or overtook its last lease command.
                self._multiplexer.submit(CloseSession(holder), _ignore_outcome, weight=ranges)
            elif ranges > BATCH_WEIGHT_MAX:
                consumer = holder.consumer
                intervals = split_by_keys(machine.leased_keys(self._open[consumer].key, consumer))
                renewals += [self._build_renewal([consumer], *keys) for keys in intervals]
                held.append((consumer, 0))
            else:
                held.append((holder.consumer, ranges))
        renewals += map(self._build_renewal, split_by_consumers(sorted(held)))
        self._submit_staggered_renewals(renewals)

    def _build_renewal(self, holders: list[bytes], first_key: int = 0, end_key: int = 0) -> RenewAll:
        """Return the command that renews the leases of open consumers, whose ids are sorted."""
        timeouts_ms = tuple((each, ms) for each in holders if (ms := self._open[each].renewal_timeout_ms))
        return RenewAll(self._process, holders[0], holders[-1], LEASE_MS, first_key, end_key, timeouts_ms)

    def _submit_staggered_renewals(self, renewals: list[RenewAll]) -> None:
        """Spread the renewal commands over half of RENEW_S, so that client commands are applied between them."""
        for number, command in enumerate(renewals):
            begin = partial(self._multiplexer.submit_unbatched, command, _ignore_outcome, RENEW_S)
            if number:
                asyncio.get_running_loop().call_later(RENEW_S / 2 * number / len(renewals), begin)
            else:
                begin()


def _ignore_outcome(_outcome: Outcome) -> None:
    """Ignore a command's result. The next renewal round retries a failure; if no round follows, the leases expire."""
