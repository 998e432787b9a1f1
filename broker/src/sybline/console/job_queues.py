"""What the pages show of job queues. The words and the rules are those of `sybline jobs`."""

import asyncio
from collections import Counter
from collections.abc import Sequence
from typing import Any, Final

import grpc

from sybline.client.job_views import queues as job_queues
from sybline.console.gateway import CALL_S, UserSession
from sybline.console.history import ShownQueue
from sybline.v1 import queues_pb2 as pb

_BUSIEST_MAX: Final = 20
_HIDDEN: Final = (grpc.StatusCode.PERMISSION_DENIED, grpc.StatusCode.NOT_FOUND)


def add_job_fields(rows: Sequence[ShownQueue], queues: Sequence[pb.Queue]) -> None:
    """Add `jobs` to the rows of job queues, `failed_of` to those of their failed jobs, and `is_celerys` to Celery's."""
    by_name = {queue.name: (queue, row) for queue, row in zip(queues, rows, strict=True)}
    for queue, row in by_name.values():
        if job_queues.is_celerys_own(queue.name):
            row["is_celerys"] = True
        elif job_queues.is_job_queue(queue):
            failed_in, failed_row = by_name.get(job_queues.name_failed_queue(queue), (None, {}))
            failed_row["failed_of"] = queue.name
            row |= _describe(queue, failed_in)


def _describe(queue: pb.Queue, failed_in: pb.Queue | None) -> ShownQueue:
    return {
        "jobs": job_queues.count_jobs(queue, failed_in),
        "failed_in": job_queues.name_failed_queue(queue),
        "waits": [
            {"kind": each.kind, "text": each.text, "tenant": each.group, "policy": each.policy}
            for each in job_queues.list_waits(queue)
        ],
        "omitted_tenants": queue.waits.omitted_groups,
        "may_hold_tenants": job_queues.may_hold_tenants(queue),
    }


def summarise_jobs(rows: Sequence[ShownQueue]) -> dict[str, Any]:
    """Return the number of job queues, the sums of their counts, and the busiest ones."""
    found = [row for row in rows if "jobs" in row]
    found.sort(key=lambda row: job_queues.rank(row["jobs"], is_held=bool(row["waits"] or row["may_hold_tenants"])))
    sums = {state: sum(row["jobs"][state] or 0 for row in found) for state in job_queues.JOB_STATES}
    lacks_failed = any(row["jobs"]["failed"] is None for row in found)
    return {"total": len(found), "jobs": sums, "lacks_failed": lacks_failed, "busiest": found[:_BUSIEST_MAX]}


async def fetch_job_queue(session: UserSession, name: str, tenants: Sequence[str], *, is_brief: bool) -> ShownQueue:
    """Return the fields of `add_job_fields` for any queue. `waits` covers these tenants, or else some held ones."""
    most = job_queues.TENANTS_NAMED if is_brief else job_queues.TENANTS_NAMED_ALONE
    queue = await _get_queue(session, name, with_waits=True, groups=tenants, groups_max=most)
    described = _describe(queue, await _find_failed_queue(session, queue))
    return {"name": name, "vhost": session.vhost, "is_job_queue": job_queues.is_job_queue(queue), **described}


async def fetch_retries(session: UserSession, name: str, turn: asyncio.Lock) -> dict[str, Any]:
    """Return how a short scan corrects the counts of a queue. Open pages take turns, as a member runs few scans."""
    try:
        async with asyncio.timeout(CALL_S), turn:
            return (await job_queues.count_retries(session.call, await _get_queue(session, name)))._asdict()
    except TimeoutError:
        return job_queues.Retries(Counter(), is_complete=False)._asdict()


async def _get_queue(session: UserSession, name: str, **fields: Any) -> pb.Queue:
    request = pb.GetQueueRequest(name=name, **fields)
    queue: pb.Queue = (await session.call("Queues.GetQueue", request)).queue
    return queue


async def _find_failed_queue(session: UserSession, queue: pb.Queue) -> pb.Queue | None:
    try:
        return await _get_queue(session, name) if (name := job_queues.name_failed_queue(queue)) else None
    except grpc.aio.AioRpcError as error:
        if error.code() not in _HIDDEN:
            raise
        return None
