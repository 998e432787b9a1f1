"""Counts the jobs that this member delivers from queues with `job_figures`, outside the log (ADR-0056).

A delivery starts a run. Its ack, nack or reject ends the run, which a job history then gets a record of.
"""

import math
from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from types import MappingProxyType
from typing import Final, Protocol, TypeAlias

from msgspec import Struct

from sybline import limits
from sybline.clock import Clock
from sybline.delivery.batcher import OnOutcome, Outcome
from sybline.delivery.job_recorder import JobRecorder
from sybline.delivery.job_records import ACKED_BLINDLY, Copy, RetryRecord, RunOutcome, RunRecord
from sybline.delivery.rows import Row, Rows, split_rows
from sybline.jobs.cancelling import describe_canceller
from sybline.replication.calls.codec import decode_header
from sybline.replication.interface import ReplicatedLog
from sybline.state_machine.commands import (
    Ack,
    Enqueue,
    EnqueueFrame,
    EnqueueMigrated,
    Nack,
    PositionRange,
    Reject,
    uniform_size_runs,
)
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.metadata.headers import NO_HEADERS, HeaderRows
from sybline.state_machine.replies import AckResult, Done, Enqueued, PartlyEnqueued, Reason
from sybline.state_machine.vhosts.names import QueueKey
from sybline.telemetry.job_counts import (
    ACKED,
    CANCELLED,
    FAILED,
    REPUBLISHED,
    REQUEUED,
    RUN,
    UNKNOWN,
    WAIT,
    JobCounts,
    observe,
)
from sybline.telemetry.job_metrics import OTHERS, CountedJob
from sybline.util.text import escape_controls

# A job may be running this long before its ETA, since clocks differ and commits take time.
ETA_MARGIN_MS: Final = 2_000
NO_STARTS: Final[Mapping[int, int]] = MappingProxyType({})
_RUNS_MAX: Final = 20_000  # Each takes about 200 bytes, or 700 with a record. The outcomes of further runs are unknown.
_ROWS_MAX: Final = 2 * limits.JOB_NAMES_MAX  # With the rows for other names, of which each queue may need one.
_Holder: TypeAlias = tuple[QueueKey, bytes]
_OUTCOMES: Final[dict[int, RunOutcome]] = {ACKED: "done", REQUEUED: "retried", FAILED: "failed", UNKNOWN: "unknown"}
# The errors of runs whose workers have reported none.
_LEASE_ENDED: Final = "The lease ended without an ack through the member that had delivered the job"
_WORKER_LOST: Final = "The connection to the worker was lost"
_WORKER_LEFT: Final = "The worker stopped consuming without an ack"
_EXPIRED: Final = "The job was delivered after its expiry"
_TOO_MANY: Final = "The member had too many running jobs to follow this one"
_STOPPED: Final = "The member that had delivered the job was stopped"
_ACK_ERRORS: Final = {ACKED: "", FAILED: _EXPIRED, UNKNOWN: ACKED_BLINDLY}  # By what the ack counts as.


class _Run(Struct, gc=False):
    """A delivery that has not ended."""

    totals: list[int]  # Of its name.
    began_s: float
    acked: int  # What an ack and a nack count as.
    nacked: int
    acquired_count: int
    history: int
    is_resumable: bool  # Another member may take it over, so only a committed command ends it here (T-16).
    record: RunRecord | None = None
    ended_s: float | None = None  # When its ack, nack or reject arrived, if that waits for a commit to share.


class JobReader(Protocol):
    """Reads what frameworks write into messages."""

    def read_start(self, body: memoryview, headers: bytes) -> tuple[str, int, int]:
        """Return a job's name, and the Unix times in ms before and after which its worker does not run it, or 0."""

    def acks_failures(self, body: memoryview, headers: bytes) -> bool:
        """Return whether every worker that runs this job over AMQP acks it after a failure too."""

    def may_have_eta(self, bodies: memoryview, headers: bytes) -> bool:
        """Return False if a quick search shows that no message of a row has an ETA."""

    def may_have_retries(self, command: Enqueue) -> bool:
        """Return False if a quick search shows that a publish has no retry."""

    def read_identity(self, body: memoryview, headers: bytes) -> tuple[str, Copy]:
        """Return a job's id, and which of its messages this is."""

    def read_retry(self, body: memoryview, headers: bytes, at_ms: int) -> tuple[str, RetryRecord] | None:
        """Return a job's name and a record if the message is a framework's retry."""


class QueueJobs:
    """The counts of one queue."""

    __slots__ = ("names", "number", "since_s")

    def __init__(self, number: int, since_s: float) -> None:
        self.number = number
        self.since_s = since_s
        self.names: dict[str | None, JobCounts] = {}  # None stands for all names beyond the limit.


class JobCounter:
    """The counts and the running jobs of one member."""

    def __init__(
        self, log: ReplicatedLog, machine: Callable[[], StateMachine], clock: Clock, reader: JobReader
    ) -> None:
        self._log = log
        self._machine = machine
        self._clock = clock
        self._reader = reader
        self.queues: dict[QueueKey, QueueJobs] = {}
        self.running: dict[_Holder, dict[int, _Run]] = {}  # By message id.
        self._runs = self._rows = 0
        self._is_crowded = False  # A name got no row of its own since the last `tidy`.
        self.overflowed_s: float | None = None  # When a job was last not counted at all.
        self._uncounted = JobCounts()  # For the queues that have only a history.
        self.recorder = JobRecorder(log, machine, self._list_busy_histories)
        self.name_worker: Callable[[QueueKey, bytes], str] = lambda _queue, _holder: ""  # The services set it.

    def list_jobs(self) -> Iterator[CountedJob]:
        return ((key, name, counts) for key, queue in self.queues.items() for name, counts in queue.names.items())

    # --- deliveries ---
    def on_sent(self, queue: QueueKey, holder: bytes, rows: Rows, starts_ms: Mapping[int, int] | None = None) -> None:
        """Start the runs of the messages that a consumer is about to receive.

        A resumable consumer has `starts_ms`, with the log times at which the leases began that it has resumed.
        """
        machine = self._machine()
        if (counted := machine.counted_queue(queue)) is None:
            return
        jobs = self._open_queue(queue, counted.number) if counted.has_figures else None
        runs = self.running.setdefault((queue, holder), {})
        worker = self._expect_records(queue, holder, counted.history)
        to_wall = machine.log_time_converter.wall_ms_at  # Log time leaves out a downtime of the cluster.
        now_ms, now_s, read_start = to_wall(self._log.now_ms()), self._clock.monotonic_s(), self._reader.read_start
        published_ms, ready_ms, is_amqp = -1, 0, machine.connection_of(holder) is not None
        for row in rows.rows if len(rows.rows) == rows.messages else split_rows(rows.rows):
            position, delivery = row.position, row.delivery
            if position in runs and not self._end_earlier_run(runs, position, delivery.acquired_count):
                continue
            name, eta_ms, expires_ms = read_start(row.bodies, row.headers)
            totals = (self._uncounted if jobs is None else jobs.names.get(name) or self._add_name(jobs, name)).totals
            if counted.has_moves:
                ready_ms = to_wall(self._ready_ms(queue, row))
            elif row.published_ms != published_ms:
                ready_ms = to_wall(published_ms := row.published_ms)
            due_ms = max(ready_ms, eta_ms)  # Until its ETA, the job neither waits nor runs.
            sent_ms = to_wall(starts_ms[position]) if starts_ms else now_ms
            started_ms = max(sent_ms, eta_ms)
            if delivery.acquired_count == 1 and not starts_ms:
                observe(totals, WAIT, now_ms - due_ms)
            acked = FAILED if 0 < expires_ms <= sent_ms else ACKED  # The worker will ack it without a run.
            if is_amqp and self._reader.acks_failures(row.bodies, row.headers):
                acked = UNKNOWN
            nacked = FAILED if 0 < counted.attempts <= delivery.failures + 1 else REQUEUED
            began_s = now_s + (started_ms - now_ms) / 1000
            run = _Run(totals, began_s, acked, nacked, delivery.acquired_count, counted.history, starts_ms is not None)
            if counted.history:
                run.record = self._begin_record(row, name, worker, due_ms, started_ms)
            if self._runs + len(runs) < _RUNS_MAX:  # A consumer takes at most half of the room that others leave.
                self._runs += 1
                runs[position] = run
            else:
                self._end(run, UNKNOWN, _TOO_MANY)

    def _end_earlier_run(self, runs: dict[int, _Run], position: int, acquired_count: int) -> bool:
        """End the run of an expired lease. Return False if the same delivery is merely sent again."""
        if runs[position].acquired_count == acquired_count:
            return False
        self._runs -= 1
        self._end(runs.pop(position), UNKNOWN, _LEASE_ENDED)
        return True

    def _ready_ms(self, queue: QueueKey, row: Row) -> int:
        """Return the log time of the publish, or of the end of a delay, a redrive or another move."""
        if (move := self._machine().last_move(queue, row.position)) is None:
            return row.published_ms
        index, second = move
        if self._log.is_in_memory(index):  # The state has only the second, which is too coarse for a short wait.
            with suppress(KeyError):
                if (moved_ms := decode_header(self._log.payload(index)).now_ms) // 1000 == second:
                    return moved_ms
        return second * 1000 + 999

    def _open_queue(self, queue: QueueKey, number: int) -> QueueJobs:
        if (jobs := self.queues.get(queue)) is None or jobs.number != number:
            jobs = self.queues[queue] = QueueJobs(number, self._clock.monotonic_s())
        return jobs

    def _add_name(self, jobs: QueueJobs, name: str) -> JobCounts:
        key: str | None = name
        if len(name) > limits.JOB_NAME_CHARACTERS_MAX or name == OTHERS or escape_controls(name) != name:
            key = None
        elif len(jobs.names) >= limits.JOB_NAMES_PER_QUEUE_MAX or self._rows >= limits.JOB_NAMES_MAX:
            key, self._is_crowded = None, True
        if key not in jobs.names:
            if self._rows >= _ROWS_MAX:
                self.overflowed_s = self._clock.monotonic_s()
                return JobCounts()
            self._rows += 1
            jobs.names[key] = JobCounts()
        return jobs.names[key]

    # --- outcomes ---
    def note_ended(self, queue: QueueKey, holder: bytes, ranges: Sequence[PositionRange]) -> None:
        """Stop the clocks of the runs in these sorted ranges."""
        if runs := self.running.get((queue, holder)):
            now_s = self._clock.monotonic_s()
            for position in _list_candidates(ranges, runs):
                if (run := runs.get(position)) is not None:
                    run.ended_s = now_s

    def watch_settlement(self, command: Ack | Nack | Reject, on_outcome: OnOutcome) -> OnOutcome:
        """End the runs that a command names, and return its callback.

        If it is never committed, the next run of those jobs counts as well. Resumable runs therefore await the commit.
        """
        if runs := self.running.get((command.caller.queue_key(command.queue), command.caller.consumer)):
            if _are_resumable(runs):
                return partial(_call_if_committed, partial(self._end_settled, command, runs), on_outcome)
            self._end_settled(command, runs)
        return on_outcome

    def _end_settled(self, command: Ack | Nack | Reject, runs: dict[int, _Run]) -> None:
        is_ack, is_reject = type(command) is Ack, isinstance(command, Reject)
        now_s, has_run = self._clock.monotonic_s(), not (isinstance(command, Nack) and command.undelivered)
        for position in _list_candidates(command.ranges, runs):
            if (run := runs.pop(position, None)) is not None:
                self._runs -= 1
                if has_run:
                    if is_ack:
                        self._end(run, run.acked, _ACK_ERRORS[run.acked])
                    else:
                        self._end(run, FAILED if is_reject else run.nacked, getattr(command, "error", ""))
                    observe(run.totals, RUN, int(((run.ended_s or now_s) - run.began_s) * 1000))

    def _end(self, run: _Run, outcome: int, error: str) -> None:
        run.totals[outcome] += 1
        if run.history:
            self._record(run, outcome, error)

    def watch_close(self, queue: QueueKey, holder: bytes, on_closed: OnOutcome, *, is_broken: bool) -> OnOutcome:
        """End the runs of a consumer whose messages are requeued, and return the callback of that command.

        Only a broken connection fails them (N-5).
        """
        if not (runs := self.running.pop((queue, holder), None)):
            return on_closed
        due_s = (
            self._clock.monotonic_s() + ETA_MARGIN_MS / 1000 if self._machine().tracks_held_jobs(queue) else math.inf
        )
        started = sum([run.began_s <= due_s for run in runs.values()])
        are_spared = is_broken and self._machine().spares_lost_messages(queue, holder, started)

        def end() -> None:
            self._runs -= len(runs)
            for run in runs.values():
                if is_broken:
                    self._end(run, REQUEUED if are_spared or run.began_s > due_s else run.nacked, _WORKER_LOST)
                else:
                    self._record(run, UNKNOWN, _WORKER_LEFT)

        if _are_resumable(runs):
            return partial(_call_if_committed, end, on_closed)
        end()
        return on_closed

    def on_resume(self, queue: QueueKey, former: bytes, holder: bytes) -> None:
        """Let the runs of a consumer's earlier session continue."""
        if (runs := self.running.pop((queue, former), None)) is not None:
            self.running.setdefault((queue, holder), {}).update(runs)

    # --- cancelled jobs ---
    def forget_runs(self, queue: QueueKey, holder: bytes, ids: Iterable[int]) -> None:
        """Drop the runs of cancelled jobs. The member that has cancelled them counts and records them."""
        runs = self.running.get((queue, holder), {})
        self._runs -= sum([runs.pop(each, None) is not None for each in ids])

    def on_cancelled(self, queue: QueueKey, record: RunRecord, by: str) -> None:
        """Count and record a cancelled job, which may never have started."""
        if (counted := self._machine().counted_queue(queue)) is None:
            return
        if counted.has_figures:
            jobs = self._open_queue(queue, counted.number)
            (jobs.names.get(record.job) or self._add_name(jobs, record.job)).totals[CANCELLED] += 1
        if counted.history:
            record.outcome, record.error, record.ended_ms = "cancelled", describe_canceller(by), self.recorder.now_ms()
            record.started_ms = min(record.started_ms or record.ended_ms, record.ended_ms)
            self.recorder.add(counted.history, record)

    # --- the job history ---
    def _expect_records(self, queue: QueueKey, holder: bytes, history: int) -> str:
        """Prepare for the records of a delivery, if the queue has a history, and return the worker's name for them."""
        if not history:
            return ""
        self.recorder.expect(history)
        return self.name_worker(queue, holder)

    def _begin_record(self, row: Row, name: str, worker: str, due_ms: int, started_ms: int) -> RunRecord:
        job_id, copy = self._reader.read_identity(row.bodies, row.headers)
        due_ms = due_ms if row.delivery.acquired_count == 1 else 0
        return RunRecord(name, job_id, row.routing.group, worker, copy, row.delivery.failures, due_ms, started_ms)

    def note_ack_error(self, queue: QueueKey, holder: bytes, position: int, error: str) -> None:
        """Have a run recorded as failed although it is acked, as Celery does with a revoked task."""
        if (run := self.running.get((queue, holder), {}).get(position)) is not None and run.record is not None:
            run.record.error = error

    def _record(self, run: _Run, outcome: int, error: str) -> None:
        if (record := run.record) is not None:
            if record.error:
                outcome, error = FAILED, record.error
            record.outcome, record.error, record.ended_ms = _OUTCOMES[outcome], error, self.recorder.now_ms()
            if run.ended_s is not None:
                record.ended_ms -= int((self._clock.monotonic_s() - run.ended_s) * 1000)
            record.started_ms = min(record.started_ms, record.ended_ms)  # It may end before its eta.
            self.recorder.add(run.history, record)

    def _list_busy_histories(self) -> set[int]:
        return {run.history for runs in self.running.values() for run in runs.values()} - {0}

    async def stop(self) -> None:
        """Record the runs that outlast this member, and append all records."""
        while self.running:
            for run in self.running.popitem()[1].values():
                if not run.is_resumable:
                    self._record(run, UNKNOWN, _STOPPED)
        await self.recorder.stop()

    # --- the retries of frameworks ---
    def watch_publish(self, command: Enqueue, on_outcome: OnOutcome) -> OnOutcome:
        """Return the callback that counts the retries in a publish to a queue with figures."""
        if type(command) is EnqueueMigrated or not self._reader.may_have_retries(command):
            return on_outcome
        return partial(self._count_retries, command, on_outcome)

    def _count_retries(self, command: Enqueue, on_outcome: OnOutcome, outcome: Outcome) -> None:
        if type(outcome) is PartlyEnqueued or (type(outcome) is Enqueued and not outcome.duplicate):
            # A dropped duplicate says nothing about the other messages of its key.
            keys = getattr(outcome, "keys", ())
            rejected = {each.key_number for each in keys if each.refused.reason is not Reason.DUPLICATE}
            vhost = self._machine().vhost(command.caller.vhost)
            destinations = vhost.destinations(command)
            for number, retries in self._read_retries(command).items():
                exchange, routing_key, headers = destinations.of(number)
                for queue in () if number in rejected else vhost.queues_of(routing_key, exchange, headers) or ():
                    self._add_retries(queue, retries)
        on_outcome(outcome)

    def _read_retries(self, command: Enqueue) -> dict[int, list[tuple[str, RetryRecord]]]:
        """Return the job name and the record of each retry in a publish, by key number."""
        rows = HeaderRows(command.headers if isinstance(command, EnqueueFrame) else NO_HEADERS)
        bodies, first, start = memoryview(command.bodies), 0, 0
        retries: dict[int, list[tuple[str, RetryRecord]]] = {}
        now_ms = self.recorder.now_ms()
        for run in uniform_size_runs(command):
            for count, headers in rows.header_runs(first, run.count):
                for _ in range(count):
                    if retry := self._reader.read_retry(bodies[start : start + run.size_bytes], headers, now_ms):
                        retries.setdefault(run.key_number, []).append(retry)
                    start += run.size_bytes
            first += run.count
        return retries

    def _add_retries(self, queue: QueueKey, retries: Iterable[tuple[str, RetryRecord]]) -> None:
        if (counted := self._machine().counted_queue(queue)) is None:
            return
        for name, record in retries:
            if counted.has_figures:
                jobs = self._open_queue(queue, counted.number)
                (jobs.names.get(name) or self._add_name(jobs, name)).totals[REPUBLISHED] += 1
            if counted.history and record.job_id:
                self.recorder.add(counted.history, record)

    # --- periodic work ---
    def tidy(self) -> None:
        """End the runs whose leases are gone, and forget the queues without figures. Make room for new names."""
        machine = self._machine()
        for (queue, holder), runs in list(self.running.items()):
            if _are_resumable(runs) and machine.session_caller(holder) is None:
                runs.clear()  # The member to which their worker has moved records them.
            elif len(runs) > machine.count_leased(queue, holder):
                for position in runs.keys() - machine.lease_starts_ms(queue, holder):
                    self._end(runs.pop(position), UNKNOWN, _LEASE_ENDED)
            if not runs:
                del self.running[queue, holder]
        for queue, jobs in list(self.queues.items()):
            if not machine.has_job_figures(queue) or machine.queue_number(queue) != jobs.number:
                del self.queues[queue]
        if self._is_crowded:
            self._forget_idle_names()
        self._runs = sum(map(len, self.running.values()))
        self._rows = sum([len(each.names) for each in self.queues.values()])

    def _forget_idle_names(self) -> None:
        """Only a lack of room ends a series, because Prometheus misses the first increase of a new one."""
        self._is_crowded = False
        busy = {id(run.totals) for runs in self.running.values() for run in runs.values()}
        for jobs in self.queues.values():
            jobs.names = {
                name: each for name, each in jobs.names.items() if not each.is_idle or id(each.totals) in busy
            }


def _are_resumable(runs: dict[int, _Run]) -> bool:
    return bool(runs) and next(iter(runs.values())).is_resumable


def _call_if_committed(call: Callable[[], None], on_outcome: OnOutcome, outcome: Outcome) -> None:
    if isinstance(outcome, AckResult | Done):
        call()
    on_outcome(outcome)


def _list_candidates(ranges: Sequence[PositionRange], runs: dict[int, _Run]) -> Iterable[int]:
    """Return the ids in these sorted ranges. A client may name far more than it holds, and then only those count."""
    if len(ranges) == 1 and ranges[0].count <= len(runs):
        return range(ranges[0].position, ranges[0].position + ranges[0].count)
    if sum([each.count for each in ranges]) <= len(runs):
        return [position for each in ranges for position in range(each.position, each.position + each.count)]
    bounds = [bound for each in ranges for bound in (each.position, each.position + each.count)]
    return [position for position in runs if bisect_right(bounds, position) % 2]
