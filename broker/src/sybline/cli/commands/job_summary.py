"""`sybline jobs` alone: each job queue with its jobs by state, its workers, and why its jobs wait."""

import asyncio
from argparse import Namespace
from typing import Any, Final

from sybline.cli.commands.job_selection import JobSelection, map_concurrently
from sybline.cli.commands.queue_messages import format_queue_command
from sybline.cli.member_client import MemberClient
from sybline.cli.output import CommandResult, format_table
from sybline.client.job_views import queues as job_queues
from sybline.client.job_views.queues import JOB_STATES, Wait
from sybline.util.shell import flag_words
from sybline.util.text import escape_controls, format_count
from sybline.v1 import queues_pb2 as pb

_SCANNING_S: Final = 3.0  # After this time, no further queue is scanned for retries.
_LIMIT_FLAGS: Final = {"max_running": "max-running N", "rate_limit": "rate-limit RATE"}
_NONE: Final = "no queue has jobs; a queue appears with its first Celery or dramatiq job, or its first worker"


async def summarise(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Show a table of the job queues, and below it each reason for a wait with its remedy."""
    selection, now_s = await JobSelection.load(client, arguments), asyncio.get_running_loop().time
    ends_s, one_scan = now_s() + _SCANNING_S, asyncio.Lock()

    async def describe(queue: pb.Queue) -> dict[str, Any]:
        call, workers, tenants = selection.jobs.call, None, []
        retries = job_queues.Retries({}, is_complete=False)
        with selection.noting(queue.name):
            queue = (await call("Queues.GetQueue", pb.GetQueueRequest(name=queue.name, with_consumers=True))).queue
            workers = job_queues.count_workers(queue)
            tenants = await job_queues.list_tenants(call, queue)
            async with one_scan:
                if now_s() < ends_s or not (queue.counts.ready or queue.counts.scheduled or queue.counts.delayed):
                    retries = await job_queues.count_retries(call, queue)
        counts = job_queues.count_jobs(queue, selection.visible.get(job_queues.name_failed_queue(queue)))
        waits = job_queues.explain_waits(queue, workers, tenants)
        return {
            "queue": queue.name,
            **{state: n if n is None else max(0, n + retries.changes.get(state, 0)) for state, n in counts.items()},
            "retrying_is_exact": retries.is_complete,
            "workers": workers,
            "waits": [_describe_wait(each, queue.name, arguments) for each in waits],
        }

    rows = await map_concurrently(describe, selection.queues)
    if inexact := sum(not row["retrying_is_exact"] for row in rows):
        text = f"Retries were not all counted in {format_count(inexact, 'queue')} (+), and may count as waiting"
        selection.notes.append(f"{text} or scheduled.")
    if unknown := sum(row["failed"] is None for row in rows):
        text = f"The failed jobs of {format_count(unknown, 'queue')} (?) are in a shared queue, or one that you may"
        selection.notes.append(f"{text} not see.")
    return selection.report({"queues": rows}, _format(rows) if rows else [_NONE])


def _describe_wait(wait: Wait, queue: str, arguments: Namespace) -> dict[str, str]:
    tenant = flag_words("--tenant", wait.tenant)
    is_common = wait.is_per_tenant and not wait.tenant
    if wait.kind == "paused":
        remedy = format_queue_command(arguments, "overrides" if is_common else "resume", queue, *tenant)
    elif wait.kind in _LIMIT_FLAGS:
        limit = f"--{'tenant-' * is_common}{_LIMIT_FLAGS[wait.kind]}"
        remedy = format_queue_command(arguments, "update", queue, *tenant, *limit.split())
    else:
        remedy = "start a worker for this queue" if wait.kind == "no_worker" else "add workers"
    return {"kind": wait.kind, "tenant": wait.tenant, "text": wait.text, "remedy": remedy}


def _format(rows: list[dict[str, Any]]) -> list[str]:
    def format_cell(row: dict[str, Any], key: str) -> str:
        return "?" if row[key] is None else f"{row[key]:,}" + "+" * (key == "retrying" and not row["retrying_is_exact"])

    keys = (*JOB_STATES, "workers")
    cells = [(row["queue"], *(format_cell(row, key) for key in keys)) for row in rows]
    lines = format_table([("QUEUE", *map(str.upper, keys)), *cells])
    for row in rows:
        for wait in row["waits"]:
            lines += ["", *map(escape_controls, (f"{row['queue']}: {wait['text']}", f"  Remedy: {wait['remedy']}"))]
    return lines
