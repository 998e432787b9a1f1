"""Batches the commands of all connections between two flushes into a few log entries.

A flush proposes the publishes first, then the acks, then the leases. So a lease can take a message that is published in
the same commit, and can use the prefetch credit that an ack in that commit frees.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final, TypeAlias

from sybline import limits
from sybline.clock import Clock
from sybline.delivery.alarm_windows import AlarmWindows
from sybline.delivery.batcher import BATCH_BYTES_MAX, BATCH_WEIGHT_MAX, Batcher, OnOutcome, Outcome, forward_outcome
from sybline.delivery.exchange_traffic import ExchangeTraffic
from sybline.delivery.job_counter import ETA_MARGIN_MS, JobCounter, JobReader
from sybline.delivery.rows import Rows, split_rows
from sybline.delivery.scheduler import LeaseScheduler, ready_counts_by_destination
from sybline.errors import SyblineError
from sybline.replication.interface import AddProposal, ReplicatedLog
from sybline.state_machine import versions
from sybline.state_machine.commands import (
    UNBATCHED_PUBLISHES,
    Ack,
    AnyCommand,
    Caller,
    ConsumerBatch,
    ConsumerCommand,
    Enqueue,
    EnqueueBatch,
    EnqueueFrame,
    EnqueueMigrated,
    FreeUniqueKeys,
    LeaseMessages,
    MarkEnding,
    MarkHeld,
    Nack,
    Reject,
    StoreResults,
)
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.metadata.header_values import UNIQUE_KEY_NAME
from sybline.state_machine.metadata.unique_rules import has_replacements
from sybline.state_machine.replies import AnyReply
from sybline.state_machine.vhosts.names import QueueKey
from sybline.util.memory_room import MemoryRoom
from sybline.util.tasks import ignore

ACK_LINGER_S: Final = 0.01  # An ack waits this long for a commit that it can share.
_NAMES_MESSAGES: Final = (Ack, Nack, Reject, FreeUniqueKeys)
_DEADLINE_S: Final = limits.CALL_DEADLINE_S_DEFAULT
_PUBLISH_OVERHEAD_BYTES: Final = 128
_OPTIONS_BYTES: Final = 32  # The encoded options of a run, without the group.
# In half units of a batch's weight: what a run's options, and routing a key through an exchange, add to applying it.
_OPTIONS_WEIGHT: Final = 2
_EXCHANGE_WEIGHT: Final = 2
_STEPS_PER_WEIGHT: Final = 20  # A batch holds no more routing steps than one frame may have.
# The member is busy while it has this many consumers, and they submit this many commands in each period.
_BUSY_CONSUMERS: Final = 5
_BUSY_COMMANDS: Final = 50
_BUSY_PERIOD_S: Final = 0.5
# A routing key and an exchange, and the header set if the route depends on it.
_Destination: TypeAlias = tuple[str, str] | tuple[str, str, bytes]


class Multiplexer:
    """Batches the commands of this member's clients. It is the `CommandSource` of the log."""

    def __init__(
        self,
        log: ReplicatedLog,
        machine: Callable[[], StateMachine],
        clock: Clock,
        reader: JobReader,
        room: MemoryRoom | None = None,
    ) -> None:
        self._log = log
        self._machine = machine
        self._clock = clock
        self._publishes = Batcher(EnqueueBatch)
        self._commands = Batcher(ConsumerBatch)
        self.room = room or MemoryRoom()
        self.windows = AlarmWindows(log, machine, self.room)
        self.scheduler = LeaseScheduler(machine, log.now_ms, self.request_flush, self.submit, self.windows)
        self.traffic = ExchangeTraffic()
        self._reader = reader
        self.jobs = JobCounter(log, machine, clock, reader)
        # The queues, a run's cost, and whether any has job figures, by virtual host and destination, since the flush.
        self._routes: dict[tuple[int, _Destination], tuple[tuple[QueueKey, ...], int, bool]] = {}
        self._deferred: list[Callable[[], None]] = []
        self._replies: list[object] = []  # In log order, which may differ from the order of proposal (O-5).
        self._linger: asyncio.TimerHandle | None = None
        self._linger_s = 0.0
        self._is_due = False  # Commands are about to enter the log.
        self._is_flushing = False
        self._submitted = 0  # Commands of consumers since `_counted_since_s`.
        self._counted_since_s = self._busy_until_s = 0.0
        log.add_command_source(self)
        log.on_applied(self._on_applied, is_awaited=self.scheduler.has_consumers)

    # --- for adapters ---
    @property
    def is_busy(self) -> bool:
        """Return whether consumer load is high enough to favor batching over latency."""
        return self._clock.monotonic_s() < self._busy_until_s

    def publish(self, command: Enqueue, on_outcome: OnOutcome, deadline_s: float = _DEADLINE_S) -> None:
        """Replicate a publish that `MemberPublisher` has admitted."""
        machine = self._machine()
        if self._submit_unbatched_if_upgrade_needed(machine.version, command, on_outcome, deadline_s):
            return
        weight = 1 + len(command.runs)
        size = len(command.bodies) + _PUBLISH_OVERHEAD_BYTES * len(command.routing_keys)
        steps, vhost, is_counted = 0, command.caller.vhost, False
        runs: Sequence[tuple[_Destination, int]] = ready_counts_by_destination(command)
        if isinstance(command, EnqueueFrame):
            if type(command) in UNBATCHED_PUBLISHES:
                size += BATCH_BYTES_MAX  # It gets an entry of its own.
                if isinstance(command, EnqueueMigrated):
                    runs = [(command.destination(0)[::-1], run.count) for run in command.runs]
            size += len(command.sizes)
            # Loops instead of `sum`, because most publishes have at most one of each.
            for delivery_options in command.delivery_options:
                weight, size = weight + _OPTIONS_WEIGHT, size + _OPTIONS_BYTES + len(delivery_options.group)
            for exchange in command.exchanges:
                weight, size = weight + _EXCHANGE_WEIGHT, size + len(exchange)
            for stored in (sets := command.headers.sets):
                size += len(stored)
            if sets and sets[-1].find(UNIQUE_KEY_NAME) >= 0:
                weight += _weigh_unique_keys(command)
            if command.exchanges:
                on_outcome = partial(self.traffic.count, command, on_outcome)
            if sets and machine.may_route_by_headers(vhost, sets):
                runs = self._add_routing_headers(command, runs)
        for destination, messages in runs:
            route = self._routes.get((vhost, destination))
            if route is None:
                routes = machine.vhost(vhost)
                if any(destination[1:]):
                    if steps > limits.FRAME_ROUTE_STEPS_MAX:
                        break  # Apply rejects the other keys without routing them.
                    steps += routes.routing_cost(*destination)
                queues = routes.queues_of(*destination) or ()
                cost = routes.enqueue_cost_per_run(*destination, is_marked=False) if len(queues) > 1 else len(queues)
                route = self._routes[vhost, destination] = queues, cost, any(map(machine.counted_queue, queues))
            queues, cost, has_figures = route
            is_counted |= has_figures
            weight += cost
            if messages:
                self.scheduler.adjust_expected_messages(queues, messages)
        if is_counted:
            on_outcome = self.jobs.watch_publish(command, on_outcome)
        self._publishes.add(command, on_outcome, deadline_s, (weight + steps // _STEPS_PER_WEIGHT) // 2, size)
        self.request_flush()

    def store_results(self, command: StoreResults, on_outcome: OnOutcome, deadline_s: float) -> None:
        """Replicate results in the next batch of publishes."""
        if not self._submit_unbatched_if_upgrade_needed(self._machine().version, command, on_outcome, deadline_s):
            size = len(command.bodies) + _PUBLISH_OVERHEAD_BYTES * len(command.runs)
            self._publishes.add(command, on_outcome, deadline_s, 2 * len(command.runs), size)
            self.request_flush()

    def _add_routing_headers(
        self, command: EnqueueFrame, runs: Sequence[tuple[_Destination, int]]
    ) -> list[tuple[_Destination, int]]:
        headers = self._machine().vhost(command.caller.vhost).destinations(command).headers
        return [
            ((*destination[:2], headers.get(run.key_number, b"")), messages)
            for run, (destination, messages) in zip(command.runs, runs, strict=True)
        ]

    def submit(
        self, command: ConsumerCommand, on_outcome: OnOutcome, deadline_s: float = _DEADLINE_S, *, weight: int = 0
    ) -> None:
        """Replicate a consumer's command, such as a lease or an ack, in the next batch.

        `weight` is extra apply cost that the command's fields do not show, such as the message ranges that CloseSession
        requeues.
        """
        if self._submit_unbatched_if_upgrade_needed(self._machine().version, command, on_outcome, deadline_s):
            return
        if type(command) is LeaseMessages:
            weight += command.amount
        elif type(command) is MarkEnding:
            weight += len(command.ranges)
        elif isinstance(command, _NAMES_MESSAGES):
            weight += len(command.ranges)
            if self.jobs.running and not isinstance(command, FreeUniqueKeys):
                on_outcome = self.jobs.watch_settlement(command, on_outcome)
        self._commands.add(command, on_outcome, deadline_s, 1 + weight)
        self._submitted += 1
        if self._submitted == _BUSY_COMMANDS:
            now_s = self._clock.monotonic_s()
            if 0 < now_s - self._counted_since_s < _BUSY_PERIOD_S and self.scheduler.consumers >= _BUSY_CONSUMERS:
                self._busy_until_s = now_s + _BUSY_PERIOD_S
            self._submitted, self._counted_since_s = 0, now_s
        self.request_flush()

    def on_sent(
        self,
        queue: QueueKey,
        holder: Caller,
        rows: Rows,
        on_held: OnOutcome = ignore,
        starts_ms: Mapping[int, int] | None = None,
    ) -> None:
        """Count the jobs that a consumer is about to receive, and mark those that it will merely hold (N-12).

        If a mark is lost, its job counts as running, and only its probation keeps it from stopping others.
        """
        self.jobs.on_sent(queue, holder.consumer, rows, starts_ms)
        machine, reader = self._machine(), self._reader
        if not machine.tracks_held_jobs(queue):
            return
        if timed := [row for row in rows.rows if reader.may_have_eta(row.bodies, row.headers)]:
            soon_ms = machine.log_time_converter.wall_ms_at(self._log.now_ms()) + ETA_MARGIN_MS
            etas_ms = [(row.position, reader.read_start(row.bodies, row.headers)[1]) for row in split_rows(timed)]
            waits_ms = tuple((position, eta_ms - soon_ms) for position, eta_ms in etas_ms if eta_ms > soon_ms)
            for at in range(0, len(waits_ms), BATCH_WEIGHT_MAX):
                part = waits_ms[at : at + BATCH_WEIGHT_MAX]
                self.submit(MarkHeld(holder, rows.queue, part), on_held, weight=len(part))

    def submit_unbatched(self, command: AnyCommand, on_outcome: OnOutcome, deadline_s: float = _DEADLINE_S) -> None:
        """Replicate a command that is never batched."""
        forward_outcome(self._log.propose_nowait(command, deadline_s=deadline_s), on_outcome)

    async def propose(self, command: AnyCommand, *, deadline_s: float) -> AnyReply:
        """Like `ReplicatedLog.propose`, for a call that waits. Acks and nacks are batched."""
        if not isinstance(command, _NAMES_MESSAGES):
            return await self._log.propose(command, deadline_s=deadline_s)
        reply: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        self.submit(command, partial(set_outcome, reply), deadline_s)
        return reply_or_raise(await reply)

    def _submit_unbatched_if_upgrade_needed(
        self, version: int, command: AnyCommand, on_outcome: OnOutcome, deadline_s: float
    ) -> bool:
        """Submit a command unbatched and return True if it needs a newer state version than the cluster has.

        The log then waits briefly for the upgrade, or rejects the command.
        """
        if not versions.needs_upgrade(command, version):
            return False
        self.submit_unbatched(command, on_outcome, deadline_s)
        return True

    def defer(self, submit: Callable[[], None], linger_s: float = 0.0) -> None:
        """Call `submit` at the start of the next flush, at the latest after `linger_s` or else ACK_LINGER_S.

        This is for acks: clients rarely wait for them, and a separate commit would cost as much as a publish.
        """
        self._deferred.append(submit)
        linger_s = linger_s or ACK_LINGER_S
        if not self._is_due and (self._linger is None or linger_s < self._linger_s):
            if self._linger is not None:
                self._linger.cancel()
            self._linger, self._linger_s = asyncio.get_running_loop().call_later(linger_s, self.end_linger), linger_s

    def end_linger(self) -> None:
        """Commit the deferred acks now, because a client waits for them."""
        if self._deferred:
            self.request_flush()

    def flush_if_stalled(self, queue: QueueKey) -> None:
        """Flush without a linger delay if all local consumers of a queue are waiting for the next flush's leases.

        This happens only while no consumer command is in flight, so it adds at most one commit per round trip.
        """
        if self.scheduler.is_stalled(queue) and not (self._commands.has_in_flight or self._is_flushing):
            self._log.request_flush(is_urgent=True)

    def request_flush(self) -> None:
        """Have the log call `flush` soon."""
        if not self._is_flushing:
            self._is_due = True
            self._log.request_flush()

    # --- for the log ---
    def _on_applied(self) -> None:
        """Run the callbacks of just-applied commands, one event loop iteration earlier than their futures would."""
        replies, self._replies = self._replies, []
        for reply in replies:
            self._publishes.complete(reply)
            self._commands.complete(reply)
        self.scheduler.scan()

    def on_replied(self, reply: object) -> None:
        """Buffer an applied command's future, to be handled after the current batch of entries is applied."""
        self._replies.append(reply)

    def on_proposed(self, command: AnyCommand) -> None:
        """Notify the lease scheduler of a proposed command that will precede this member's next batch in the log."""
        self._is_due = True
        self.scheduler.observe(command)

    def flush(self, add: AddProposal) -> None:
        """Propose everything that was submitted, and lease what the waiting consumers can take."""
        if not self._is_due:
            return
        self._is_due, self._is_flushing = False, True
        if self._linger is not None:  # It would cut short the wait of later acks.
            self._linger.cancel()
            self._linger = None
        deferred, self._deferred = self._deferred, []
        for submit in deferred:
            submit()
        self.scheduler.distribute_leases()
        self._is_flushing = False
        self._routes.clear()
        self._publishes.flush(add)
        self._commands.flush(add)


def set_outcome(reply: "asyncio.Future[Outcome]", outcome: Outcome) -> None:
    """Resolve `reply` with a command's outcome, unless its waiter was cancelled (C-4)."""
    if not reply.done():
        reply.set_result(outcome)


def reply_or_raise(outcome: Outcome) -> AnyReply:
    """Return the reply, or raise the error."""
    if isinstance(outcome, SyblineError):
        raise outcome.with_traceback(None)  # All callers of a batch share it.
    return outcome


def _weigh_unique_keys(command: EnqueueFrame) -> int:
    if has_replacements(command.headers.sets):
        return limits.REPLACEMENT_RUNS * sum([run.count for run in command.runs])
    return len(command.headers.sets) - 1
