"""Cancels jobs for every adapter: it finds and reads their messages, proposes the command, and records it (F-27)."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from sybline import limits
from sybline.delivery.job_records import Copy, RunRecord
from sybline.delivery.rows import Row
from sybline.errors import Overloaded
from sybline.service.audit import ScanAudit
from sybline.service.call import Call
from sybline.service.consumers import ConsumerDirectory
from sybline.service.context import ApiContext
from sybline.service.gate import Gate
from sybline.service.job_index import Hits, JobIndex
from sybline.service.job_reader import FrameworkJobReader
from sybline.service.message_content import MessageContent
from sybline.service.scans import Scanner
from sybline.service.validation import check_known_fields, invalid
from sybline.state_machine.cancelling import identity
from sybline.state_machine.cancelling.identity import JobIdentity
from sybline.state_machine.commands import CancelJobs, FoundJob
from sybline.state_machine.permissions.cancelling import CancelAnyJob, CancelJob
from sybline.state_machine.replies import Delivery, JobsCancelled
from sybline.state_machine.results.table import hash_key
from sybline.state_machine.vhosts.names import QueueKey, name_of
from sybline.v1 import queues_pb2 as pb

_BATCH_JOBS: Final = 300  # A command cannot be interrupted, and each job takes about 40 us.
_ROUNDS_MAX: Final = 5
_NOT_STOPPED_MAX: Final = 20
_AUDITED_MAX: Final = 10
_NOT_ANNOUNCED: Final = "its worker has left, or has not said that it can stop jobs, which takes Sybline's package"
type Accepts = Callable[[JobIdentity, Row], bool]
type _Described = dict[int, tuple[FoundJob, RunRecord]]  # By the id of a message.
type Response = pb.CancelJobsResponse | pb.CancelMatchingResponse


class _Job(NamedTuple):
    """A message that can be cancelled."""

    found: FoundJob
    record: RunRecord
    home: QueueKey


class Cancelling:
    """The operations of one member."""

    def __init__(self, api_context: ApiContext, gate: Gate, scanner: Scanner, directory: ConsumerDirectory) -> None:
        self.machine, self._log, self._scanner = api_context.machine, api_context.log, scanner
        self.gate, self.directory, self.counter = gate, directory, gate.multiplexer.jobs
        self.index = JobIndex(api_context, scanner)
        api_context.log.on_applied(self._on_applied)

    async def cancel_jobs(self, call: Call, request: pb.CancelJobsRequest) -> bytes:
        """Cancel jobs by their ids or stamps."""
        check_known_fields(request, "request")
        if not 0 < len(request.job_ids) + len(request.stamps) <= limits.CANCELLED_PER_CALL_MAX:
            raise invalid("job_ids", "give 1 to {} job ids and stamps", limits.CANCELLED_PER_CALL_MAX)
        if not all(request.job_ids):
            raise invalid("job_ids", "a job id must not be empty")
        if malformed := [each for each in request.stamps if "=" not in each]:
            raise invalid("stamps", "the stamp {} is not of the form NAME=VALUE", malformed[0])
        await self.gate.authorize_operation(call, CancelAnyJob())
        job_ids = {hash_key(call.caller.vhost, each): each for each in request.job_ids}
        digests = [*job_ids, *(identity.hash_stamp(call.caller.vhost, each) for each in request.stamps)]
        audit = ScanAudit({"job_ids": request.job_ids[:_AUDITED_MAX], "stamps": request.stamps[:_AUDITED_MAX]})
        change = CancelCall(self, call, pb.CancelJobsResponse(), terminate=request.terminate, audit=audit)
        wanted = set(digests)
        await change.search(digests, lambda job, _: not wanted.isdisjoint(job.digests), job_ids, has_rows=False)
        await change.stop_cancelled(request.job_ids)
        return change.response.SerializeToString()

    async def cancel_waiting(self, call: Call, name: str, key_digest: bytes) -> int:
        """Cancel the waiting jobs with a unique key, and return how many there were."""
        await self.gate.catch_up(call)
        change, before = CancelCall(self, call, pb.CancelJobsResponse(), terminate=False), -1
        while before < change.response.cancelled:
            before, queue = change.response.cancelled, call.caller.queue_key(name)
            await change.cancel_messages(name, list(self.machine().list_waiting_with_key(queue, key_digest)))
        return before

    async def read(
        self, call: Call, name: str, ids: Iterable[int], accepts: Accepts, known: _Described | None = None
    ) -> list[_Job]:
        """Return those of these messages that a queue still has, and that the caller may cancel."""
        machine, queue, described = self.machine(), call.caller.queue_key(name), dict(known or {})
        ids = sorted(ids) if machine.queue_number(queue) else ()
        peeked = {each.position: each for id_ in ids for each in machine.peek_one(queue, id_)}
        if not peeked:  # As in most second rounds.
            return []
        homes = {id_: machine.home_of(queue, each.key) for id_, each in peeked.items()}
        denied = {each for each in set(homes.values()) if machine.decide(call.caller, CancelJob(name_of(each), name))}
        peeked = {id_: each for id_, each in peeked.items() if homes[id_] not in denied}
        deliveries = [Delivery(id_, 1, each.size_bytes, 0, 0) for id_, each in peeked.items() if id_ not in described]
        async for read in self._scanner.bodies.read(queue, deliveries, within_s=call.remaining_s()):
            for row in read.rows:
                if accepts(job := identity.read_identity(call.caller.vhost, row.bodies, row.headers), row):
                    found = FoundJob(name, row.position, job.id, job.has_framework)
                    described[row.position] = found, _begin_record(row.bodies, row.headers, row.routing.group)
        jobs = [_Job(*described[id_], homes[id_]) for id_ in peeked if id_ in described]
        for found, record, _ in jobs:
            record.failures, leased_ms = peeked[found.position].failures, peeked[found.position].leased_ms
            record.started_ms = leased_ms and self._scanner.wall_time()(leased_ms)
        return jobs

    def _on_applied(self) -> None:
        """Every member has these events. That of a consumer notifies it, and the leader records arrivals."""
        leases, arrivals = self.machine().cancel_events()
        while leases:
            self.gate.consumers.on_cancelled(leases.popleft())
        while arrivals:
            queue, body, headers, group, by = arrivals.popleft()
            if self._log.status().role == "leader":
                self.counter.on_cancelled(queue, _begin_record(body, headers, group), by)


def _begin_record(body: memoryview, headers: bytes, group: str) -> RunRecord:
    job_id, copy = FrameworkJobReader().read_identity(body, headers)
    return _new_record(MessageContent(body, headers, group).job(), job_id, group, copy)


def _new_record(name: str, job_id: str, group: str, copy: Copy = (0, 0)) -> RunRecord:
    return RunRecord(name, job_id, group, "", copy, 0, 0, 0)


def _describe(name: str, hits: Hits, job_ids: Mapping[bytes, str]) -> _Described:
    """Return what the index and the request say of the messages that were found by their job's id."""
    return {
        id_: (FoundJob(name, id_, digest, kind.has_framework), _new_record(kind.name, job_ids[digest], kind.group))
        for id_, (digest, kind) in hits.items()
        if kind is not None and digest in job_ids
    }


class CancelCall:
    """The commands of one call."""

    def __init__(
        self, cancelling: Cancelling, call: Call, response: Response, *, terminate: bool, audit: ScanAudit | None = None
    ) -> None:
        self._cancelling, self._call, self._terminate, self._audit = cancelling, call, terminate, audit
        self.response = response

    async def cancel_messages(self, name: str, ids: Sequence[int]) -> bool:
        """Cancel the jobs in messages of a queue. Return False, without a change, if the index needs another call."""
        cancelling, call = self._cancelling, self._call
        jobs = await cancelling.read(call, name, ids, lambda *_: True)
        has_running = any(each.record.started_ms and each.found.digest for each in jobs)
        if has_running and not await cancelling.index.catch_up(call):
            return False
        reply = await self._commit(jobs)
        # A running job publishes its retry before its ack. That is no further job.
        if running := {jobs[number].found.digest for number, _ in reply.holders} - {b""}:
            retries = CancelCall(
                cancelling, call, pb.CancelJobsResponse(), terminate=self._terminate, audit=self._audit
            )
            await retries.search(
                sorted(running), lambda job, row: job.id in running and identity.is_retry(row.bodies, row.headers), {}
            )
        return True

    async def stop_cancelled(self, job_ids: Iterable[str], name: str = "") -> None:
        """With `terminate`, stop the jobs that were cancelled without it, in one queue or in all."""
        caller, machine, jobs = self._call.caller, self._cancelling.machine(), list[_Job]()
        for job_id in set(job_ids) if self._terminate else ():
            for row in machine.list_cancelled_runs(caller.vhost, hash_key(caller.vhost, job_id)):
                if name in ("", row.queue) and machine.decide(caller, CancelJob(row.queue)) is None:
                    found = FoundJob(row.queue, row.message_id, b"", has_framework=False, holder=row.holder)
                    jobs.append(_Job(found, _new_record("", job_id, ""), caller.queue_key(row.queue)))
        await self._commit(jobs)

    async def search(
        self, digests: Sequence[bytes], accepts: Accepts, job_ids: Mapping[bytes, str], *, has_rows: bool = True
    ) -> None:
        """Cancel what the index finds. Once the rows are stored, a further round finds what has come meanwhile."""
        known = 0  # The messages that the previous round has found. They have all left their queues, or are spared.
        unfound = dict.fromkeys(() if has_rows else digests)
        for _ in range(_ROUNDS_MAX):
            is_last, indexed, present = has_rows, 0, 0
            async for found in self._cancelling.index.find(self._call, digests, _BATCH_JOBS):
                jobs: list[_Job] = []
                for name, hits in found.items():
                    jobs += await self._cancelling.read(self._call, name, hits, accepts, _describe(name, hits, job_ids))
                # An id without a job takes a row that cannot be spared, so only the last batch passes those on.
                count = sum(map(len, found.values()))
                passed = tuple(unfound) if count < _BATCH_JOBS else ()
                reply = await self._commit(jobs, passed)
                for digest in (*passed, *(jobs[number].found.digest for number in reply.numbers)):
                    unfound.pop(digest, None)
                has_rows, is_last = True, is_last and len(reply.numbers) == len(jobs)
                indexed, present = indexed + count, present + len(jobs)
            if is_last and indexed - present <= known:  # Otherwise one has left meanwhile, and may have moved.
                return
            known = indexed
        raise Overloaded("attempts to cancel jobs that keep moving between queues")

    async def _commit(self, jobs: Sequence[_Job], digests: Sequence[bytes] = ()) -> JobsCancelled:
        if not (jobs or digests):
            return JobsCancelled((), ())
        call, cancelling = self._call, self._cancelling
        command = CancelJobs(call.caller, tuple(each.found for each in jobs), tuple(digests), self._terminate)
        reply = await cancelling.gate.execute(call, command, self._audit)
        assert isinstance(reply, JobsCancelled)
        for number, holder in reply.holders:
            found, record, _ = jobs[number]
            record.worker = cancelling.directory.client_name(call.caller.queue_key(found.queue), holder)
        for job in map(jobs.__getitem__, reply.numbers):
            cancelling.counter.on_cancelled(job.home, job.record, call.caller.account)
        self.response.cancelled += len(reply.numbers)
        self.response.running += len(reply.holders)
        if self._terminate:
            await self._explain_stops([(jobs[number], holder) for number, holder in reply.holders])
        return reply

    async def _explain_stops(self, running: Sequence[tuple[_Job, bytes]]) -> None:
        ask, call, response = self._cancelling.directory.ask_why_not_stopped, self._call, self.response
        names = {job.found.queue for job, _ in running}
        reasons = {name: await ask(call, call.caller.queue_key(name)) for name in names}
        for job, holder in running:
            if not (why := reasons[job.found.queue].get(holder, _NOT_ANNOUNCED)):
                response.stopped += 1
            elif len(response.not_stopped) < _NOT_STOPPED_MAX:
                response.not_stopped.append(f"Job {job.record.job_id or job.found.position} may run on: {why}.")
