"""Lets the jobs of AMQP workers end before a member closes their connections (C-6, ADR-0044).

Every member runs the same rounds: it pauses its connections of the workers that are connected to a stopping member,
and reports what they hold. The stopping member closes its connections of each worker that holds nothing anywhere.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import islice
from typing import Final

import structlog

from sybline.amqp.connection import AmqpConnection
from sybline.amqp.context import AmqpContext
from sybline.amqp.drain_reports import CALLS_MAX, AwaitedQueues, DrainReports, PausedWorker, WorkerLoad
from sybline.amqp.drain_turns import DrainTurns, awaits_turn
from sybline.amqp.pause import ConnectionPause, request_reconnect
from sybline.amqp.staying import ReasonToStay
from sybline.errors import SyblineError
from sybline.jobs.workers import WorkerId

log = structlog.get_logger(__name__)

_WATCH_S: Final = 1.0  # How often a member asks the leader whether another one stops.
_ROUND_S: Final = 0.2
_REPORT_S: Final = 3.0  # A member that has not reported after this time may be dead.
# A worker may notice a closed connection only when it next writes to it, and would then drop a newly delivered job.
_LINGER_S: Final = 5.0
_LOGGED_WORKERS_MAX: Final = 10


@dataclass(slots=True)
class _Worker:
    """A worker that has a connection to a stopping member."""

    since_s: float = 0.0  # When this member learned of the latest of those stops.
    stops: dict[bytes, float] = field(default_factory=dict)  # Those processes, with when it was last connected there.
    sessions: set[bytes] = field(default_factory=set)  # Its connections to all members that were open then.
    pauses: dict[bytes, ConnectionPause] = field(default_factory=dict)  # Those to this member, by session.
    reports: list[PausedWorker] = field(default_factory=list)

    def measure_local_load(self) -> WorkerLoad:
        return max((each.measure_load() for each in self.pauses.values()), default=WorkerLoad.IDLE)


class WorkerDrain:
    """This member's part in its own drain, and in those of other members."""

    def __init__(self, context: AmqpContext, list_connections: Callable[[], Mapping[bytes, AmqpConnection]]) -> None:
        """`list_connections` returns this member's connections by their sessions."""
        self._context = context
        self._list_connections = list_connections
        self._reports = DrainReports(context.activity)
        self._now_s = context.api_context.clock.monotonic_s
        self._process = context.gate.multiplexer.scheduler.process
        self._process_bytes = len(self._process)  # Each session's id ends with its process.
        self._stops: set[bytes] = set()
        self._announced: dict[bytes, WorkerId | None] = {}  # The stops and their turns in the last round.
        self._turns: DrainTurns | None = None  # While this member drains.
        self._workers: dict[WorkerId, _Worker] = {}
        self._awaited: list[AwaitedQueues] = []
        self._unmoved_sessions: set[bytes] = set()

    def count_paused_connections(self) -> int:
        return sum([len(each.pauses) for each in self._workers.values()])

    async def follow_other_members(self) -> None:
        """Pause the workers that other stopping members wait for. Runs until cancelled."""
        while True:
            await asyncio.sleep(_ROUND_S if self._workers else _WATCH_S)
            if self._workers or (self._has_other_processes() and self._list_connections()):
                await self._run_round()

    async def wait_for_request(self) -> None:
        """Wait until this member has connections, and is asked to drain them before its removal."""
        while True:
            await asyncio.sleep(_WATCH_S)
            with suppress(SyblineError):  # Without a leader, no member is removed.
                if self._list_connections() and await self._context.activity.is_drain_requested(_WATCH_S):
                    return

    async def wait_until_request_expires(self) -> None:
        """Wait until the leader has forgotten the request and this member's stop, which would pause its new workers."""
        while True:
            await asyncio.sleep(_WATCH_S)
            with suppress(SyblineError):  # A removed member has no leader, unless it is added again.
                is_requested = await self._context.activity.is_drain_requested(_WATCH_S)
                if not is_requested and self._process not in await self._reports.list_stops():
                    return

    async def move_workers(self, within_s: float, turns: int) -> None:
        """Close each worker's connections to this member once it is idle. Cancel `follow_other_members` first.

        The turns share `within_s`, after which the caller cancels this.
        """
        self._turns = DrainTurns(turns, self._now_s(), within_s)
        try:
            if self._advance(self._turns):
                log.info("amqp_drain_started", workers=len(self._list_waiting()), timeout_s=within_s)
                await self._run_round()
                while self._advance(self._turns):
                    await asyncio.sleep(_ROUND_S)
                    await self._run_round()
        finally:
            self._turns = None

    def list_reasons(self) -> list[ReasonToStay]:
        return [] if self._turns is None else [ReasonToStay.BUSY_WORKERS]

    def warn_of_timeout(self) -> None:
        if self._turns is not None:
            first = [f"{each.user}@{each.host}" for each in islice(self._list_waiting(), _LOGGED_WORKERS_MAX)]
            advice = "they have unacked messages, which may be delivered again; raise amqp.drain_s"
            log.warning("amqp_drain_timed_out", workers=len(self._list_waiting()), first=first, advice=advice)

    def _advance(self, turns: DrainTurns) -> bool:
        """Begin a turn if it is time, close the paused workers that are idle, and return whether any is left."""
        # A stop outlasts its last paused worker by `_LINGER_S`, in which that one gets back to work.
        if turns.next_worker is not None and (self._process not in self._stops or self._now_s() >= turns.next_s):
            leaseholders = self._list_leaseholders(self._context.machine().connected_processes())
            turns.begin_next(name for name, own in self._list_workers_of(self._process).items() if own & leaseholders)
            self._add_stop(self._process, turns.next_worker)
            self._update_workers()
            for connection in self._list_connections().values():
                if connection.client.pause is None and not awaits_turn(_worker_of(connection), turns.next_worker):
                    request_reconnect(connection)  # Its session has just ended.
        return self._close_idle_workers() or turns.next_worker is not None

    def _list_waiting(self) -> dict[WorkerId, _Worker]:
        """Return the workers that have an open connection to this member."""
        return {
            name: worker
            for name, worker in self._workers.items()
            if any(each.connection.is_open for each in worker.pauses.values())
        }

    def _close_idle_workers(self) -> bool:
        """Close the connections of the workers that hold nothing on any member, and return whether others are left."""
        leaseholders = self._list_remote_leaseholders()
        unmoved, busy = self._name_workers(self._unmoved_sessions), self._name_workers(leaseholders)
        for name, worker in self._list_waiting().items():
            if self._measure_load(worker, leaseholders) is WorkerLoad.IDLE:
                for pause in worker.pauses.values():
                    # A running job may send. Only our own senders reconnect, and only if they can reach a member.
                    is_needed = name in unmoved or (name in busy and pause.is_plain_sender)
                    if pause.connection.is_resumable or not is_needed:
                        request_reconnect(pause.connection)
        return bool(self._list_waiting())

    # --- a round ---
    async def _run_round(self) -> None:
        with suppress(SyblineError):  # Without a leader nothing is leased or acked, so the last reports still hold.
            if self._has_other_processes():
                await self._exchange_reports()
            else:
                self._awaited = [self._find_awaited_queues()]
        self._update_workers()
        leaseholders = self._list_remote_leaseholders()
        awaited = {each for own in self._awaited for each in own.awaited}
        reply_queues = {reply for own in self._awaited for reply, _ in own.calls}
        for worker in self._workers.values():
            load = self._measure_load(worker, leaseholders) if worker.pauses else WorkerLoad.IDLE
            for pause in worker.pauses.values():
                pause.admit(replies=load is WorkerLoad.HAS_JOB, awaited=awaited, reply_queues=reply_queues)
                pause.close_if_withholding(self._now_s(), is_worker_busy=load >= WorkerLoad.BUSY)

    def _has_other_processes(self) -> bool:
        return any(each != self._process for each in self._context.machine().connected_processes())

    async def _exchange_reports(self) -> None:
        if self._turns is not None:  # In each round, because a new leader knows none.
            await self._reports.announce_stop(self._process, self._turns.next_worker)
        before, self._announced = self._announced, await self._reports.list_stops()
        for process, next_worker in self._announced.items():
            is_new = process not in self._stops or next_worker != before.get(process)
            if is_new and self._add_stop(process, next_worker):
                log.info("amqp_workers_paused", stopping_member=self._context.machine().member_of_process(process))
        self._update_workers()
        if not self._workers:
            return
        own = {
            name: PausedWorker(self._process, frozenset(worker.stops), worker.measure_local_load())
            for name, worker in self._workers.items()
            if worker.pauses and len(worker.sessions) > len(worker.pauses)
        }
        reports, awaited = await self._reports.exchange(own, self._find_awaited_queues())
        self._awaited = [each for each in awaited if each.stops & self._stops]
        for name, worker in self._workers.items():
            worker.reports = reports.get(name, [])

    # --- which workers are paused ---
    def _list_workers_of(self, process: bytes) -> dict[WorkerId, set[bytes]]:
        """Return the workers that are connected to a member process, with their sessions on all members."""
        machine, sessions = self._context.machine(), defaultdict[WorkerId, set[bytes]](set)
        if machine.connections_of_process(process):
            for listed in filter(None, map(machine.connection_of, machine.connections())):
                sessions[WorkerId.of(listed.info.address, listed.user)].add(listed.session)
        return {name: own for name, own in sessions.items() if any(each.endswith(process) for each in own)}

    def _add_stop(self, process: bytes, next_worker: WorkerId | None) -> bool:
        """Add the workers whose turn has come, and return whether there are new ones.

        A turn is never taken back, because the stopping member may act on an earlier report that the worker is idle.
        """
        has_added = False
        for name, own in self._list_workers_of(process).items():
            if awaits_turn(name, next_worker):
                continue
            worker = self._workers.setdefault(name, _Worker())
            if process not in worker.stops:
                worker.since_s = worker.stops[process] = self._now_s()
                worker.sessions |= own
                has_added = True
        return has_added

    def _update_workers(self) -> None:
        """Pause the workers' connections to this member, until the worker has left the stopping members."""
        machine, local, now_s = self._context.machine(), self._list_connections(), self._now_s()
        for name, worker in list(self._workers.items()):
            worker.sessions = {each for each in worker.sessions if machine.has_connection(each)}
            worker.stops |= dict.fromkeys(worker.stops.keys() & map(self._process_of, worker.sessions), now_s)
            worker.stops = {each: seen_s for each, seen_s in worker.stops.items() if now_s - seen_s < _LINGER_S}
            wanted = worker.sessions & local.keys() if worker.stops else set()
            for session in worker.pauses.keys() - wanted:
                worker.pauses.pop(session).end()
            for session in wanted - worker.pauses.keys():
                worker.pauses[session] = ConnectionPause(local[session])
            if not worker.stops:
                del self._workers[name]
        self._stops = {each for worker in self._workers.values() for each in worker.stops}

    def _process_of(self, session: bytes) -> bytes:
        return session[-self._process_bytes :]

    # --- what they hold and wait for ---
    def _measure_load(self, worker: _Worker, leaseholders: set[bytes]) -> WorkerLoad:
        """Return a worker's load on all members."""
        reported = {each.process: each.load for each in worker.reports if each.stops.issuperset(worker.stops)}
        silent = WorkerLoad.UNKNOWN if self._now_s() - worker.since_s < _REPORT_S else WorkerLoad.IDLE
        remote = [
            reported.get(process, WorkerLoad.HAS_JOB if session in leaseholders else silent)
            for session in worker.sessions
            if (process := self._process_of(session)) != self._process
        ]
        return max([worker.measure_local_load(), *remote])

    def list_own_leaseholders(self) -> set[bytes]:
        """Return the sessions of the connections to this member that lease messages, also of closed ones."""
        return self._list_leaseholders((self._process,))

    def _name_workers(self, sessions: Iterable[bytes]) -> set[WorkerId]:
        listed = filter(None, map(self._context.machine().connection_of, sessions))
        return {WorkerId.of(each.info.address, each.user) for each in listed}

    def set_unmoved_sessions(self, sessions: set[bytes]) -> None:
        """Set the sessions whose resumable jobs this member still waits for. Their workers may send and return."""
        self._unmoved_sessions = sessions

    def has_unmoved_worker(self, connection: AmqpConnection) -> bool:
        """Return whether a connection that has no session yet may belong to a worker with an unmoved session."""
        user, unmoved = connection.username, self._name_workers(self._unmoved_sessions)
        return any(each == WorkerId.of(connection.wire.address, user or each.user) for each in unmoved)

    def _list_remote_leaseholders(self) -> set[bytes]:
        others = self._context.machine().connected_processes().keys() - {self._process}
        return self._list_leaseholders(others if self._workers else ())

    def _list_leaseholders(self, processes: Iterable[bytes]) -> set[bytes]:
        """Return the sessions of the connections to these member processes that lease messages."""
        machine = self._context.machine()
        holders = [holder.consumer for process in processes for holder, _ in machine.leases_of_process(process)]
        return {each.session for each in filter(None, map(machine.connection_of, holders))}

    def _find_awaited_queues(self) -> AwaitedQueues:
        """Match the calls of paused workers with the jobs that wait for replies. Both may be on different members."""
        calls = frozenset(islice(self._list_waiting_calls(), CALLS_MAX))
        pauses = [each for worker in self._workers.values() for each in worker.pauses.values()]
        known = calls.union(*(each.calls for each in self._awaited))
        replies = {queue for each in pauses for queue in each.list_reply_queues()} if known else ()
        awaited = islice({queue for reply, queue in known if reply in replies}, CALLS_MAX)
        return AwaitedQueues(frozenset(self._stops), calls, frozenset(awaited))

    def _list_waiting_calls(self) -> Iterable[tuple[int, int]]:
        machine, now_ms = self._context.machine(), self._context.api_context.log.now_ms()
        connections = self._list_connections().values()
        clients = [each.client for each in connections if each.is_open and _worker_of(each) in self._workers]
        return {
            (machine.queue_number(reply), machine.queue_number(queue))
            for client in clients
            for reply, queue in client.requests.list_calls(client.vhost())
            if machine.has_leasable_messages(queue, b"", now_ms)
        }


def _worker_of(connection: AmqpConnection) -> WorkerId:
    return WorkerId.of(connection.client.wire.address, connection.client.login.account)
