"""The clients' methods that list, count, redrive and delete jobs, and read their history."""

import secrets
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, Literal, Unpack

from sybline import limits
from sybline.client.connections.connection import IDEMPOTENCY_KEY, Connection
from sybline.client.connections.status import log
from sybline.client.errors import BrokerError, PermissionDeniedError
from sybline.client.job_views.cancelling import CancelledJobs, build_cancel_requests
from sybline.client.job_views.filters import HistoryFilter, JobFilter, build_filter
from sybline.client.job_views.operations import JobOperations
from sybline.client.job_views.queues import name_failed_queue, routes_failures_elsewhere
from sybline.client.job_views.scans import PAGE_SIZE, Scan, Take
from sybline.client.job_views.values import JobChange, JobCounts, JobHistory, JobInfo, StoredJob, read_stored_job
from sybline.client.publishing.idempotent_publish import keyed_timeout_s
from sybline.v1 import queues_pb2 as pb

_CHANGES: Final = {"RedriveMatching": "redriven", "PurgeMatching": "deleted"}


@dataclass(frozen=True)
class _Operations(JobOperations):
    """The operations on a client's connection, with a timeout for each call."""

    connection: Connection
    timeout_s: float

    async def call(self, method: str, request: Any) -> Any:
        call = partial(self.connection.call, method, request)
        if isinstance(request, pb.RedriveMatchingRequest):
            return await call(timeout_s=keyed_timeout_s(self.timeout_s), more=((IDEMPOTENCY_KEY, secrets.token_hex()),))
        return await call(timeout_s=self.timeout_s, is_idempotent=not isinstance(request, pb.PurgeMatchingRequest))

    def is_unsearchable(self, error: Exception) -> bool:
        is_missing = isinstance(error, BrokerError) and error.reason in ("QUEUE_NOT_FOUND", "MEMBERS_TOO_OLD")
        return is_missing or isinstance(error, PermissionDeniedError)

    async def run(self, scan: Scan, take: Take | None = None) -> Any:
        try:
            return await super().run(scan, take)
        except BrokerError as error:
            if scan.done and scan.method in _CHANGES:
                error.args = (f"{error}; at least {scan.done:,} were {_CHANGES[scan.method]} before that",)
                error.retryable &= scan.limit is None
            raise

    async def locate_dead_letters(self, queue: str) -> str:
        """Return a queue's own dead-letter queue, or else the queue itself."""
        found = await self.get_queue(queue)
        if own := name_failed_queue(found):
            return own
        if routes_failures_elsewhere(found) and not found.counts.dead_letters:
            log.warning("queue %s routes its dead letters elsewhere; name the queue that holds them", found.name)
        return queue

    async def locate(self, queue: str, wanted: pb.MessageFilter) -> str:
        """Look for failed jobs where they are. With states, the caller may mean the parked ones of this very queue."""
        return await self.locate_dead_letters(queue) if wanted.job_state == "failed" and not wanted.states else queue


class JobMethods(ABC):
    """The mixin with these methods of `BaseBroker`."""

    _connection: Connection

    @abstractmethod
    def _timeout_s(self, timeout: float | None) -> float: ...

    def _operations(self, timeout: float | None) -> _Operations:
        return _Operations(self._connection, self._timeout_s(timeout))

    async def jobs(
        self,
        /,
        queue: str,
        *,
        newest_first: bool = False,
        timeout: float | None = None,
        **conditions: Unpack[JobFilter],
    ) -> AsyncIterator[StoredJob]:
        """Iterate over the matching messages of a queue, without leasing them. Later arrivals are left out.

        Args:
            queue: The name of the queue. With `job_state="failed"`, its dead-letter queue is meant.
            newest_first: Begin at the tail of the queue.
            timeout: Seconds for each step of the scan.
            **conditions: See `JobFilter`.
        """
        scan = begin_listing(queue, newest_first, conditions)
        while not scan.is_over:
            for job in await self._read_jobs(scan, timeout):
                yield job

    async def _read_jobs(self, scan: Scan, timeout: float | None) -> list[StoredJob]:
        jobs, request = self._operations(timeout), scan.request
        if not request.cursor:
            request.name = await jobs.locate(request.name, request.filter)
        page = await scan.step(jobs.call)
        return [job for each in page.messages if (job := await read_stored_job(jobs.call, request.name, each))]

    async def count_jobs(self, /, queue: str, *, timeout: float | None = None, **conditions: Unpack[JobFilter]) -> int:
        """Return how many messages of a queue match.

        Args:
            queue: The name of the queue.
            timeout: Seconds for each step of the scan.
            **conditions: See `JobFilter`.
        """
        jobs, wanted = self._operations(timeout), build_filter(conditions)
        return (await jobs.count(await jobs.locate(queue, wanted), wanted)).matched

    async def count_jobs_by(
        self, /, queue: str, field: str, *, timeout: float | None = None, **conditions: Unpack[JobFilter]
    ) -> JobCounts:
        """Count the matching messages of a queue for each of up to 10,000 values of a field.

        Args:
            queue: The name of the queue.
            field: Such as "job", "group", "job_state", "error_type", "cause" or "header:NAME".
            timeout: Seconds for each step of the scan.
            **conditions: See `JobFilter`.
        """
        jobs, wanted = self._operations(timeout), build_filter(conditions)
        counts = await jobs.count(
            await jobs.locate(queue, wanted), wanted, [field], values_max=limits.COUNTED_VALUES_MAX
        )
        return JobCounts(dict(counts.values[field]), counts.matched - counts.values[field].total())

    async def redrive_jobs(
        self,
        /,
        queue: str,
        *,
        to: str = "",
        limit: int | None = None,
        timeout: float | None = None,
        **conditions: Unpack[JobFilter],
    ) -> JobChange:
        """Move the matching dead letters back to where they came from, so that they run again.

        Args:
            queue: The queue that has the dead letters, or the one whose own dead-letter queue has them.
            to: Another queue to move them to.
            limit: The most jobs to move, oldest first.
            timeout: Seconds for each step of the scan.
            **conditions: At least one; see `JobFilter`.
        """
        jobs, wanted, limit = self._operations(timeout), _require_condition(conditions), _check_limit(limit)
        total = await jobs.redrive(await jobs.locate_dead_letters(queue), wanted, limit, to=to)
        return JobChange(total.moved, total.kept, total.progress.complete and not total.kept)

    async def delete_jobs(
        self,
        /,
        queue: str,
        *,
        unacked: bool = False,
        limit: int | None = None,
        timeout: float | None = None,
        **conditions: Unpack[JobFilter],
    ) -> JobChange:
        """Delete the matching messages of a queue.

        Args:
            queue: The name of the queue. With `job_state="failed"`, its dead-letter queue is meant.
            unacked: Also delete those that a worker has. That does not stop it.
            limit: The most jobs to delete.
            timeout: Seconds for each step of the scan.
            **conditions: At least one; see `JobFilter`.

        Raises:
            UnavailableError: with `outcome_unknown`, if a response was lost. A retry could exceed the limit.
        """
        jobs, wanted, limit = self._operations(timeout), _require_condition(conditions), _check_limit(limit)
        total = await jobs.delete(await jobs.locate(queue, wanted), wanted, limit, unacked=unacked, decode=True)
        return JobChange(total.purged, total.kept, total.progress.complete and not total.kept)

    async def cancel_jobs(
        self,
        *job_ids: str,
        stamps: Mapping[str, Any] | None = None,
        terminate: bool = False,
        timeout: float | None = None,
    ) -> CancelledJobs:
        """Cancel jobs in all queues that this user may use. They never start again, also not as a retry.

        Args:
            *job_ids: The ids that their framework has given them.
            stamps: Also cancel Celery's tasks with any of these stamps. Each name has a value, or a list of values.
            terminate: Also have workers stop the jobs that are running.
            timeout: Seconds for each 1,000 ids.
        """
        total, call = CancelledJobs(), self._operations(timeout).call
        for request in build_cancel_requests(job_ids, stamps, terminate=terminate):
            total = total.plus(await call("Queues.CancelJobs", request))
        return total

    async def job_info(self, queue: str, job_id: str, *, timeout: float | None = None) -> JobInfo:
        """Return the state, the messages and the attempts of one job. Its dead letters are searched too.

        Args:
            queue: The queue that it was sent to.
            job_id: The id that its framework has given it.
            timeout: Seconds for each step of the search.
        """
        jobs = self._operations(timeout)
        found = await jobs.find_job(queue, build_filter({"job_id": job_id}).job_id)
        messages = [job for each in found.messages if (job := await read_stored_job(jobs.call, *each))]
        history = JobHistory.from_proto(found.history)
        older = ["The history was not searched for older attempts."] if history.cursor else []
        return JobInfo(found.state, tuple(messages), history.runs, (*found.notes, *history.gaps, *older))

    async def job_history(
        self,
        /,
        queue: str,
        *,
        outcomes: Sequence[Literal["done", "retried", "failed", "cancelled", "unknown"]] = (),
        limit: int = 100,
        cursor: str = "",
        timeout: float | None = None,
        **conditions: Unpack[HistoryFilter],
    ) -> JobHistory:
        """Return the newest finished runs of a queue that match.

        Args:
            queue: The queue in which they ran.
            outcomes: Any of these. Default: all.
            limit: The most runs to return.
            cursor: That of an earlier result with the same conditions, to continue with older runs.
            timeout: Seconds for each step of the search.
            **conditions: See `HistoryFilter`.

        Raises:
            BrokerError: with the reason `NO_JOB_HISTORY`, if the queue keeps none.
        """
        if isinstance(outcomes, str):
            raise TypeError(f"outcomes must be a list, such as [{outcomes!r}]")
        jobs, wanted = self._operations(timeout), build_filter(conditions, HistoryFilter.__annotations__)
        found = await jobs.history(queue, wanted, _check_limit(limit), outcomes=outcomes, cursor=cursor)
        if not found.enabled:
            info = await jobs.get_queue(queue)
            advice = f"its jobs have run in {info.dead_letters_of}" if info.dead_letters_of else "set job_history_ms"
            raise BrokerError(f"queue {queue} has no job history; {advice}", "NO_JOB_HISTORY")
        return JobHistory.from_proto(found)


def begin_listing(queue: str, newest_first: bool, conditions: JobFilter) -> Scan:
    """Return the scan behind the method `jobs`."""
    wanted = build_filter(conditions)
    return Scan(pb.FindMessagesRequest(name=queue, filter=wanted, newest_first=newest_first, page_size=PAGE_SIZE))


def _require_condition(conditions: JobFilter) -> pb.MessageFilter:
    if not conditions:
        raise ValueError('a change needs at least one condition, such as group="acme" or job_state="failed"')
    return build_filter(conditions)


def _check_limit(limit: int | None) -> int | None:
    if limit is not None and (type(limit) is not int or limit < 1):
        raise ValueError(f"limit must be a number of jobs above 0, not {limit!r:.50}")
    return limit
