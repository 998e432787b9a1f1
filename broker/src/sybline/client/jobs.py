"""The clients' methods that list, count, redrive and delete jobs, and read their history."""

import secrets
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from functools import partial
from typing import Any, Literal, Unpack

from sybline import limits
from sybline.client.connection import IDEMPOTENCY_KEY, Connection
from sybline.client.errors import BrokerError, PermissionDeniedError, as_members_too_old_error
from sybline.client.filters import HistoryFilter, JobFilter, build_filter
from sybline.client.idempotent_publish import keyed_timeout_s
from sybline.client.job_search import NotSearchedError, find_job
from sybline.client.job_values import JobChange, JobCounts, JobHistory, JobInfo, StoredJob, read_stored_job
from sybline.client.listing import Calling
from sybline.client.scans import PAGE_SIZE, Counts, Scan
from sybline.client.status import log
from sybline.jobs.frameworks import DRAMATIQ_FAILED
from sybline.v1 import queues_pb2 as pb


class JobMethods(ABC):
    """The mixin with these methods of `BaseBroker`."""

    _connection: Connection

    @abstractmethod
    def _timeout_s(self, timeout: float | None) -> float: ...

    def _calling(self, timeout: float | None, **options: Any) -> Calling:
        timeout_s = self._timeout_s(timeout)
        return partial(self._connection.call, timeout_s=timeout_s, rejection=as_members_too_old_error, **options)

    async def _aim_at_dead_letters(self, scan: Scan, timeout: float | None) -> None:
        """Let a scan read its queue's own dead-letter queue instead, if that has one."""
        found = (await self._calling(timeout)("Queues.GetQueue", pb.GetQueueRequest(name=scan.request.name))).queue
        options = found.effective_options if found.HasField("effective_options") else found.options
        if options.dead_letter_routing_key == found.name + DRAMATIQ_FAILED:  # dramatiq gives each queue its own.
            scan.request.name = options.dead_letter_routing_key
            return
        if (options.dead_letter_exchange or options.dead_letter_routing_key) and not found.counts.dead_letters:
            log.warning("queue %s routes its dead letters elsewhere; name the queue that holds them", found.name)
        scan.request.name = found.dead_letter_queue or scan.request.name

    async def _aim(self, scan: Scan, timeout: float | None) -> None:
        """Look for failed jobs where they are. With states, the caller may mean the parked ones of this very queue."""
        if scan.request.filter.job_state == "failed" and not (scan.request.filter.states or scan.request.cursor):
            await self._aim_at_dead_letters(scan, timeout)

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
        await self._aim(scan, timeout)
        page = await scan.step(call := self._calling(timeout))
        return [job for each in page.messages if (job := await read_stored_job(call, scan.request.name, each))]

    async def count_jobs(self, /, queue: str, *, timeout: float | None = None, **conditions: Unpack[JobFilter]) -> int:
        """Return how many messages of a queue match.

        Args:
            queue: The name of the queue.
            timeout: Seconds for each step of the scan.
            **conditions: See `JobFilter`.
        """
        scan = Scan(pb.CountMessagesRequest(name=queue, filter=build_filter(conditions)))
        await self._aim(scan, timeout)
        return int((await scan.collect(self._calling(timeout))).matched)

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
        scan = Scan(pb.CountMessagesRequest(name=queue, filter=build_filter(conditions), by=[field]))
        await self._aim(scan, timeout)
        counts = Counts([field])
        while not scan.is_over:
            counts.add(await scan.step(self._calling(timeout)))
            counts.values[field] = Counter(dict(counts.values[field].most_common(limits.COUNTED_VALUES_MAX)))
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

        async def move(method: str, request: Any) -> Any:
            key = IDEMPOTENCY_KEY, secrets.token_hex()
            return await self._calling(keyed_timeout_s(self._timeout_s(timeout)), more=(key,))(method, request)

        request = pb.RedriveMatchingRequest(name=queue, filter=_require_condition(conditions), target=to)
        await self._aim_at_dead_letters(scan := Scan(request, _check_limit(limit)), timeout)
        return await _change(scan, move, "redriven")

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
        request = pb.PurgeMatchingRequest(
            name=queue, filter=_require_condition(conditions), leased=unacked, decode=True
        )
        await self._aim(scan := Scan(request, _check_limit(limit)), timeout)
        return await _change(scan, self._calling(timeout, is_idempotent=False), "deleted")

    async def job_info(self, queue: str, job_id: str, *, timeout: float | None = None) -> JobInfo:
        """Return the state, the messages and the attempts of one job. Its dead letters are searched too.

        Args:
            queue: The queue that it was sent to.
            job_id: The id that its framework has given it.
            timeout: Seconds for each step of the search.
        """

        async def search(method: str, request: Any) -> Any:
            try:
                return await call(method, request)
            except BrokerError as error:
                if isinstance(error, PermissionDeniedError) or error.reason in ("QUEUE_NOT_FOUND", "MEMBERS_TOO_OLD"):
                    raise NotSearchedError(error) from error
                raise

        call = self._calling(timeout)
        found = await find_job(call, search, queue, build_filter({"job_id": job_id}).job_id)
        messages = [job for each in found.messages if (job := await read_stored_job(call, *each))]
        history = JobHistory.from_proto(found.history)
        older = ["The history was not searched for older attempts."] if history.cursor else []
        return JobInfo(found.state, tuple(messages), history.runs, (*found.notes, *history.gaps, *older))

    async def job_history(
        self,
        /,
        queue: str,
        *,
        outcomes: Sequence[Literal["done", "retried", "failed", "unknown"]] = (),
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
        wanted = build_filter(conditions, HistoryFilter.__annotations__)
        request = pb.FindJobRunsRequest(
            name=queue, filter=wanted, outcomes=outcomes, cursor=cursor, page_size=PAGE_SIZE
        )
        found = await Scan(request, _check_limit(limit)).collect(self._calling(timeout))
        if not found.enabled:
            info = (await self._calling(timeout)("Queues.GetQueue", pb.GetQueueRequest(name=queue))).queue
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


async def _change(scan: Scan, call: Calling, verb: str) -> JobChange:
    try:
        total = await scan.collect(call)
    except BrokerError as error:
        if scan.done:
            error.args = (f"{error}; at least {scan.done:,} were {verb} before that",)
            error.retryable &= scan.limit is None
        raise
    return JobChange(scan.done, total.kept, total.progress.complete and not total.kept)
