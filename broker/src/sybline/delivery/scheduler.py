"""Decides which of this member's waiting consumers lease how many messages.

Leasing a message only after its publish is applied would cost a second Raft commit. So the scheduler also counts
pending publishes as available, and appends speculative lease commands right after them, in the same commit. This is
safe, because a lease command leases whatever is ready when it is applied. If it finds nothing, because the publish was
rejected or another member was faster, its consumer keeps waiting, and asks again only when the state shows ready
messages.
"""

import asyncio
from collections.abc import Callable, Iterable
from functools import partial
from heapq import heappop, heappush
from typing import Final

from sybline import limits
from sybline.auth.tokens import new_consumer_id
from sybline.delivery.alarm_windows import AlarmWindows
from sybline.delivery.batcher import OnOutcome, Outcome
from sybline.delivery.fair_share import YIELD_S, FairShare
from sybline.delivery.takers import LeaseRequester, Takers
from sybline.state_machine.commands import (
    AnnounceConsumers,
    AnnouncePriority,
    AnyCommand,
    ConsumerBatch,
    ConsumerCommand,
    Enqueue,
    EnqueueBatch,
    EnqueueFrame,
    LeaseMessages,
)
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.metadata.routing import exchanges_of
from sybline.state_machine.queues.structures.subscribers import PROCESS_BYTES
from sybline.state_machine.replies import Leased, Reason, Rejected
from sybline.state_machine.vhosts.names import QueueKey, name_of

_WINDOW_CHECK_MS: Final = 250
_REFILL_SLACK_S: Final = 0.005  # Estimates of log time differ by about this much.


def ready_counts_by_destination(command: Enqueue) -> list[tuple[tuple[str, str], int]]:
    """Return ((routing key, exchange), message count) for each run of a publish. Delayed runs have the count 0.

    Raises:
        IndexError: the command is malformed.
    """
    keys = command.routing_keys
    if not isinstance(command, EnqueueFrame) or not (command.exchanges or command.delivery_options):
        return [((keys[run.key_number], ""), run.count) for run in command.runs]
    if not command.delivery_options:
        return [((keys[run.key_number], command.exchanges[run.key_number]), run.count) for run in command.runs]
    exchanges = exchanges_of(command)
    return [
        (
            (keys[run.key_number], exchanges[run.key_number]),
            0 if delivery_options.delay_ms or delivery_options.deliver_at_ms else run.count,
        )
        for run, delivery_options in zip(command.runs, command.delivery_options, strict=False)
    ]


class _QueueConsumers:
    """This member's consumers of one queue."""

    __slots__ = (
        "consumers",
        "fair_share",
        "in_flight",
        "is_yielding",
        "queue",
        "refill",
        "reminder_ms",
        "requested",
        "standby",
        "takers",
    )

    def __init__(self, queue: QueueKey, fair_share: FairShare) -> None:
        self.queue = queue
        self.fair_share = fair_share
        self.consumers = 0  # The open consumers, whether or not they wait. Long polls are only takers.
        self.takers = Takers()
        self.standby: dict[bytes, LeaseRequester] = {}  # Consumers that wait to become the active one (F-9), by id.
        self.in_flight = 0  # Lease commands without an outcome.
        self.requested = 0  # Ready messages that they have asked for.
        self.is_yielding = False  # Messages are left to other members, and a timer will check on them.
        self.reminder_ms: int | None = None  # The log time at which to check whether an announcement is due.
        self.refill: asyncio.TimerHandle | None = None  # It fires when the rate limit allows the next lease.


class LeaseScheduler:
    """Shares the messages of each queue among the waiting consumers, round-robin."""

    def __init__(
        self,
        machine: Callable[[], StateMachine],
        log_time_ms: Callable[[], int],
        request_flush: Callable[[], None],
        submit: Callable[[ConsumerCommand, OnOutcome], None],
        windows: AlarmWindows,
    ) -> None:
        """`request_flush` and `submit` are those of the multiplexer."""
        self._machine = machine
        self._log_time_ms = log_time_ms
        self._request_flush = request_flush
        self._submit = submit
        self._windows = windows
        self.process = new_consumer_id()[:PROCESS_BYTES]  # Identifies this member process in the log.
        self.consumers = 0  # The open consumers of all queues.
        self._demands: dict[QueueKey, _QueueConsumers] = {}
        # The queues to serve in the next flush, each with the messages that it gains or loses ahead of that flush.
        self._due: dict[QueueKey, int] = {}
        self._changed: dict[QueueKey, None] = {}  # The queues to check in the next scan.
        self._reminders: list[tuple[int, QueueKey]] = []  # A heap of `reminder_ms`, with stale entries.

    def has_consumers(self) -> bool:
        """Return whether this member has any consumers, including those without credit.

        A member with consumers needs prompt commit notifications from the leader.
        """
        return bool(self._demands)

    def count_waiting_consumers(self, queue: QueueKey) -> int:
        """Return how many consumers wait for a queue."""
        demand = self._demands.get(queue)
        return 0 if demand is None else demand.takers.count

    def count_leasable(self, queue: QueueKey) -> int:
        """Return how many messages a queue may deliver now, beyond those that this member has asked for."""
        demand, machine = self._demands.get(queue), self._machine()
        supply = machine.lease_scheduling_info(queue)
        if demand is None or supply is None or supply.ready <= demand.requested:
            return 0
        return min(supply.ready - demand.requested, self._flow_control_allowance(demand, machine))

    def is_stalled(self, queue: QueueKey) -> bool:
        """Return whether all local consumers of a queue are waiting for messages that the next flush would lease."""
        demand = self._demands.get(queue)
        return demand is not None and demand.takers.count >= demand.consumers and queue in self._due

    def adjust_consumer_count(self, queue: QueueKey, change: int) -> None:
        """Count a consumer that opens (1) or closes (-1)."""
        demand = self._get_or_create_queue_consumers(queue)
        demand.consumers += change
        self.consumers += change
        self._drop_if_idle(demand)

    def register_waiting_consumer(self, queue: QueueKey, taker: LeaseRequester) -> None:
        """Register a consumer for available messages, until it wants no more or is withdrawn."""
        demand = self._get_or_create_queue_consumers(queue)
        demand.takers.add(taker)
        if queue in self._due:  # Queues are served in the order of the offers, so takers that share credit take turns.
            self._due[queue] = self._due.pop(queue)
        self._schedule_if_messages_ready(demand, self._machine())

    def register_standby(self, queue: QueueKey, consumer: bytes, taker: LeaseRequester | None) -> None:
        """Register a standby consumer, to be scheduled once it becomes the active one. None unregisters it."""
        if taker is not None:
            self._demands[queue].standby[consumer] = taker
        elif queue in self._demands:
            self._demands[queue].standby.pop(consumer, None)

    def withdraw(self, queue: QueueKey, taker: LeaseRequester) -> None:
        """Unregister a consumer. It still gets the outcomes of its lease commands in flight."""
        demand = self._demands.get(queue)
        if demand is not None:
            demand.takers.discard(taker)
            self._changed[queue] = None  # The highest priority may have changed.
            self._drop_if_idle(demand)

    def _get_or_create_queue_consumers(self, queue: QueueKey) -> _QueueConsumers:
        demand = self._demands.get(queue)
        if demand is None:
            supply = self._machine().lease_scheduling_info(queue)
            fair_share = FairShare(self.process, 0 if supply is None else supply.delivered)
            demand = self._demands[queue] = _QueueConsumers(queue, fair_share)
        return demand

    def _drop_if_idle(self, demand: _QueueConsumers) -> None:
        if not (demand.consumers or demand.takers.count or demand.in_flight):
            self._demands.pop(demand.queue, None)
            if demand.refill is not None:
                demand.refill.cancel()

    # --- messages that are ready ---
    def scan(self) -> None:
        """Request a flush if a queue with waiting consumers has ready messages. Runs after log entries are applied.

        It checks only the queues that have changed, so idle ones cost nothing.
        """
        machine, changed, reminders = self._machine(), self._changed, self._reminders
        if machine.watch_queues(changed):  # The state is new, for example from a snapshot.
            changed.update(dict.fromkeys(self._demands))
        while reminders and reminders[0][0] <= machine.now_ms:
            due_ms, queue = heappop(reminders)
            if (demand := self._demands.get(queue)) is not None and demand.reminder_ms == due_ms:
                demand.reminder_ms = changed[queue] = None
        for queue in changed:
            if (demand := self._demands.get(queue)) is not None:
                if demand.standby:
                    self._activate_standby(demand, machine.active_consumer(queue))
                if demand.takers.count:
                    self._schedule_if_messages_ready(demand, machine)
        changed.clear()

    def _activate_standby(self, demand: _QueueConsumers, active: bytes | None) -> None:
        for consumer in list(demand.standby) if active is None else (active,):
            if (taker := demand.standby.pop(consumer, None)) is not None:
                demand.takers.add(taker)

    def _schedule_if_messages_ready(self, demand: _QueueConsumers, machine: StateMachine) -> None:
        supply = machine.lease_scheduling_info(demand.queue)
        if supply is None or (
            supply.ready > demand.requested
            and (
                not (supply.is_throttled or self._windows.has_alarm())
                or self._flow_control_allowance(demand, machine) > 0
            )
        ):
            self._due.setdefault(demand.queue, 0)
            self._request_flush()
        if supply is None or demand.in_flight:
            return  # With lease commands in flight, it is not yet known whose leases the queue has counted.
        self._announce_consumers_if_due(demand, supply.delivered, machine)

    def _flow_control_allowance(self, demand: _QueueConsumers, machine: StateMachine) -> int:
        """Return how many more messages flow control and a memory alarm let this member ask for.

        If the rate limit or the alarm's window is used up, also set a timer, because no log entry signals a refill.
        """
        allowed, wait_ms = machine.allowed_deliveries(demand.queue, self._log_time_ms())
        if (window := self._windows.allowance(demand.queue)) < allowed:
            allowed, wait_ms = window, _WINDOW_CHECK_MS
        if wait_ms:
            loop = asyncio.get_running_loop()
            due_s = loop.time() + wait_ms / 1000
            if demand.refill is not None and demand.refill.when() > due_s + _REFILL_SLACK_S:  # The rate was raised.
                demand.refill.cancel()
                demand.refill = None
            demand.refill = demand.refill or loop.call_at(due_s, self._on_rate_limit_refill, demand)
        return max(0, allowed - demand.requested)

    def _on_rate_limit_refill(self, demand: _QueueConsumers) -> None:
        demand.refill = None
        if demand.takers.count:
            self._schedule_if_messages_ready(demand, self._machine())

    def _announce_consumers_if_due(self, demand: _QueueConsumers, delivered: int, machine: StateMachine) -> None:
        priority = demand.takers.top_priority()
        due_ms = demand.fair_share.announcement_due_ms(delivered, priority)
        if due_ms is not None and due_ms <= machine.now_ms:
            demand.fair_share.record_announcement(delivered, machine.now_ms, priority)
            fields = self.process, demand.queue, max(demand.consumers, demand.takers.count)
            command = AnnouncePriority(*fields, priority) if priority else AnnounceConsumers(*fields)
            self._submit(command, lambda _outcome: None)  # If it fails, another one follows within ANNOUNCE_MS.
            due_ms = demand.fair_share.announcement_due_ms(delivered, priority)
        if due_ms is not None and (demand.reminder_ms is None or due_ms < demand.reminder_ms):
            demand.reminder_ms = due_ms
            heappush(self._reminders, (due_ms, demand.queue))

    # --- messages that are about to enter the log ---
    def adjust_expected_messages(self, queues: Iterable[QueueKey], messages: int) -> None:
        """Adjust the number of messages that these queues are expected to have by the next flush.

        `messages` may be negative.
        """
        for queue in queues:
            if queue in self._demands:
                self._due[queue] = self._due.get(queue, 0) + messages

    def observe(self, command: AnyCommand) -> None:
        """Adjust each queue's predicted ready count for a publish or lease that precedes the next flush in the log."""
        if not self._demands:
            return
        published: dict[tuple[int, tuple[str, str]], int] = {}  # By virtual host and destination.
        for each in command.commands if isinstance(command, EnqueueBatch | ConsumerBatch) else (command,):
            if isinstance(each, Enqueue):
                try:
                    runs = ready_counts_by_destination(each)
                except IndexError:  # A peer's command is not validated yet. Apply rejects a malformed one.
                    continue
                vhost = each.caller.vhost
                for destination, messages in runs:
                    published[vhost, destination] = published.get((vhost, destination), 0) + messages
            elif type(each) is LeaseMessages:
                self.adjust_expected_messages((each.caller.queue_key(each.queue),), -each.amount)
        machine, steps = self._machine(), 0
        for (vhost, destination), messages in published.items():
            if messages and steps <= limits.FRAME_ROUTE_STEPS_MAX:  # Apply routes no further keys either.
                routes = machine.vhost(vhost)
                steps += routes.routing_cost(*destination) if destination[1] else 0
                self.adjust_expected_messages(routes.queues_of(*destination) or (), messages)

    # --- leasing ---
    def distribute_leases(self) -> None:
        """Submit the lease commands of this flush."""
        due, self._due = self._due, {}
        machine = self._machine()
        for queue, coming in due.items():
            demand = self._demands.get(queue)
            if demand is None or not demand.takers.count:
                continue
            supply = machine.lease_scheduling_info(queue)
            if supply is None:
                while demand.takers.count:
                    taker = demand.takers.pop(demand.takers.top_priority())
                    taker.on_lease(0, Rejected(Reason.QUEUE_NOT_FOUND, name_of(queue)))
            else:
                ready = max(0, supply.ready - demand.requested)
                available = ready + coming
                if supply.is_throttled or self._windows.has_alarm():
                    available = min(available, self._flow_control_allowance(demand, machine) + min(0, coming))
                consumers = max(demand.consumers, demand.takers.count)
                own = consumers, demand.takers.top_priority()
                allowed = demand.fair_share.allowance(
                    available, own, supply.delivered, supply.announced, machine.now_ms
                )
                self._share_among_consumers(demand, ready, allowed)
                if allowed < available and demand.takers.count and not demand.is_yielding:
                    demand.is_yielding = True
                    taken = supply.delivered + available
                    asyncio.get_running_loop().call_later(YIELD_S, self._reclaim_reserved_messages, demand, taken)
            self._drop_if_idle(demand)
        # A command that was expected may fail, and so leave its queue unchanged and its messages ready.
        self._changed.update(dict.fromkeys(due | self._due))

    def _reclaim_reserved_messages(self, demand: _QueueConsumers, taken: int) -> None:
        """Offer local consumers the messages that were left as other members' fair share but are still not leased."""
        demand.is_yielding = False
        machine = self._machine()
        supply = machine.lease_scheduling_info(demand.queue)
        if supply is not None and supply.delivered < taken:
            demand.fair_share.ignore_earlier_announcements(machine.now_ms)
        if demand.takers.count:
            self._schedule_if_messages_ready(demand, machine)

    def _share_among_consumers(self, demand: _QueueConsumers, ready: int, messages: int) -> None:
        """Divide `messages` among the waiting consumers: highest priority first, and equally within a priority."""
        takers = demand.takers
        priority: int | None = takers.top_priority()
        while priority is not None:
            for waiting in range(takers.count_with(priority), 0, -1):
                if messages <= 0:
                    return
                taker = takers.pop(priority)
                lease = taker.build_lease_request(-(-messages // waiting), messages)
                if lease is None:
                    continue
                requested = min(lease.amount, ready)
                ready -= requested
                messages -= lease.amount
                demand.requested += requested
                demand.in_flight += 1
                self._submit(lease, partial(self._on_lease, demand, requested, taker, lease.amount))
                if taker.wants_more():
                    takers.add(taker)
            priority = takers.priority_below(priority)

    def _on_lease(
        self, demand: _QueueConsumers, requested: int, taker: LeaseRequester, amount: int, outcome: Outcome
    ) -> None:
        demand.in_flight -= 1
        demand.requested -= requested
        if type(outcome) is Leased:
            demand.fair_share.leased += sum([each.count for each in outcome.deliveries])
        if demand.takers.count and (requested or not demand.in_flight):
            self._schedule_if_messages_ready(demand, self._machine())
        self._drop_if_idle(demand)
        taker.on_lease(amount, outcome)
