"""`sybline jobs` alone: each job queue with its jobs by state, its workers, and the member's reasons why they wait."""

import asyncio
import contextlib
from argparse import Namespace
from collections.abc import Iterator, Sequence
from typing import Any, Final

from sybline.cli.commands.job_selection import JobSelection, map_concurrently
from sybline.cli.commands.queue_messages import format_queue_command
from sybline.cli.member_client import MemberClient
from sybline.cli.output import CommandResult, format_table
from sybline.client.job_views import queues as job_queues
from sybline.client.job_views.queues import JOB_STATES, Retries
from sybline.util.shell import flag_words
from sybline.util.text import escape_controls, format_count
from sybline.v1 import queues_pb2 as pb

_SCANNED_FULLY_MAX: Final = 2_500  # With more jobs than this, the scans for retries end after `_SCANNING_S`.
_SCANNING_S: Final = 0.2
_JOBS_PER_CALL: Final = 250  # The cost of a scan's call, in jobs.
_QUEUES_SHOWN: Final = 25
_QUEUES_EXPLAINED: Final = 10
_LIMIT_FLAGS: Final = {"max_running": ("--max-running", "N"), "rate_limit": ("--rate-limit", "RATE")}
_ADVICE: Final = {
    "no_worker": "start a worker for this queue",
    "single_worker": "raise that worker's concurrency",
    "busy": "add workers",
    "suspects": "add workers",
}
_NONE: Final = "no queue has jobs; a queue appears with its first Celery or dramatiq job, or its first worker"

_Row = dict[str, Any]


async def summarise(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Show a table of the job queues, and below it each reason for a wait with its remedy."""
    selection, tenant = await JobSelection.load(client, arguments, with_waits=True), arguments.tenant
    if arguments.name and (failed := job_queues.name_failed_queue(selection.queues[0])):
        with selection.noting(failed):
            selection.visible[failed] = await selection.jobs.get_queue(failed)

    def count(queue: pb.Queue) -> dict[str, int | None]:
        return job_queues.count_jobs(queue, selection.visible.get(job_queues.name_failed_queue(queue)))

    def rank(queue: pb.Queue) -> tuple[int, ...]:
        return job_queues.rank(count(queue), is_held=bool(queue.waits.reasons) or job_queues.may_hold_tenants(queue))

    queues = sorted(selection.queues, key=rank)
    shown = len(queues) if tenant or arguments.output == "json" else _QUEUES_SHOWN
    queues[:shown] = await map_concurrently(lambda each: _explain(selection, each), queues[:shown])
    retries, rows = await _count_retries(selection, [] if tenant else queues[:shown]), list[_Row]()
    for queue in queues:
        changes, is_exact = retries.get(queue.name, Retries({}, not job_queues.count_due_or_later(queue)))
        rows.append(
            {
                "queue": queue.name,
                **{state: n if n is None else max(0, n + changes.get(state, 0)) for state, n in count(queue).items()},
                "retrying_is_exact": is_exact,
                "workers": queue.waits.workers if queue.HasField("waits") else None,
                "waits": describe_waits(queue, arguments),
                "omitted_tenants": queue.waits.omitted_groups,
            }
        )
    if not all(each.HasField("waits") for each in queues[:shown]) and not selection.notes:
        selection.notes.append("Only a member of release 0.12.0 or later counts workers, and says why jobs wait.")
    if tenant:
        rows = [row for row in rows if any(wait["tenant"] for wait in row["waits"])]
        none = "no reason is known" if selection.notes else f"tenant {tenant} has no due job, and is not paused"
        lines = [*_format_waits(rows)][1:] or [escape_controls(none)]
    else:
        selection.notes += _list_gaps(rows[:shown])
        lines = [*_format_counts(rows), *_format_waits(rows)] if rows else [_NONE]
    return selection.report({"queues": sorted(rows, key=lambda row: row["queue"])}, lines)


async def _explain(selection: JobSelection, queue: pb.Queue) -> pb.Queue:
    """Return a queue with the reasons of its tenants, which a listing lacks."""
    arguments = selection.jobs.arguments
    tenants = [arguments.tenant] if arguments.tenant and (queue.counts.ready or queue.flow.paused_groups) else []
    if queue.HasField("waits") and not (tenants or job_queues.may_hold_tenants(queue)):
        return queue
    most = job_queues.TENANTS_NAMED_ALONE if arguments.name else job_queues.TENANTS_NAMED
    with selection.noting(queue.name):
        queue = await selection.jobs.get_queue(queue.name, with_waits=True, groups=tenants, groups_max=most)
    return queue


async def _count_retries(selection: JobSelection, queues: Sequence[pb.Queue]) -> dict[str, Retries]:
    """Scan the smallest queues first, since only these scans make the summary slow."""
    found, size = {}, job_queues.count_due_or_later
    queues = sorted(filter(size, queues), key=size)
    is_unlimited = (
        selection.jobs.arguments.name or sum(size(each) + _JOBS_PER_CALL for each in queues) <= _SCANNED_FULLY_MAX
    )
    with contextlib.suppress(TimeoutError):  # The summary marks the counts that it has not corrected.
        async with asyncio.timeout(None if is_unlimited else _SCANNING_S):
            for queue in queues:
                with selection.noting(queue.name):
                    found[queue.name] = await job_queues.count_retries(selection.jobs.call, queue)
    return found


def describe_waits(queue: pb.Queue, arguments: Namespace) -> list[dict[str, str]]:
    """Return the reasons of a queue, each with its remedy."""
    return [
        {"kind": each.kind, "tenant": each.group, "text": each.text, "remedy": _name_remedy(each, queue, arguments)}
        for each in job_queues.list_waits(queue)
    ]


def _name_remedy(wait: pb.Wait, queue: pb.Queue, arguments: Namespace) -> str:
    tenant = flag_words("--tenant", wait.group)
    if wait.policy:
        return f"change the {wait.policy}"
    if wait.kind == "paused":
        return format_queue_command(arguments, "resume", queue.name, *tenant, under="jobs")
    if wait.kind in _LIMIT_FLAGS:
        return format_queue_command(arguments, "update", queue.name, *tenant, *_LIMIT_FLAGS[wait.kind], under="jobs")
    return _ADVICE.get(wait.kind, "")


def _list_gaps(rows: Sequence[_Row]) -> Iterator[str]:
    if omitted := sum(row["omitted_tenants"] for row in rows):
        yield f"{format_count(omitted, 'held tenant')} went unnamed; `sybline jobs --tenant NAME` explains any one."
    if inexact := sum(not row["retrying_is_exact"] for row in rows):
        text = f"Retries were not all counted in {format_count(inexact, 'queue')} (+), and may count as waiting"
        yield f"{text} or scheduled."
    if unknown := sum(row["failed"] is None for row in rows):
        text = f"The failed jobs of {format_count(unknown, 'queue')} (?) are in a shared queue, or one that you may"
        yield f"{text} not see."


def _format_counts(rows: Sequence[_Row]) -> list[str]:
    def format_cell(row: _Row, key: str) -> str:
        return "?" if row[key] is None else f"{row[key]:,}" + "+" * (key == "retrying" and not row["retrying_is_exact"])

    keys, others = (*JOB_STATES, "workers"), rows[_QUEUES_SHOWN:]
    cells = sorted((row["queue"], *(format_cell(row, key) for key in keys)) for row in rows[:_QUEUES_SHOWN])
    lines = format_table([("QUEUE", *map(str.upper, keys)), *cells])
    if others:
        waiting, failed = (sum(row[key] or 0 for row in others) for key in ("waiting", "failed"))
        text = f"and {format_count(len(others), 'more queue')} with {waiting:,} waiting and {failed:,} failed jobs"
        lines.append(f"{text}; --output json lists all")
    return lines


def _format_waits(rows: Sequence[_Row]) -> Iterator[str]:
    held = [row for row in rows if row["waits"] or row["omitted_tenants"]]
    for row in held[:_QUEUES_EXPLAINED]:
        for wait in row["waits"]:
            yield from ("", escape_controls(f"{row['queue']}: {wait['text']}"))
            if wait["remedy"]:
                yield escape_controls(f"  Remedy: {wait['remedy']}")
        if row["omitted_tenants"]:
            more = format_count(row["omitted_tenants"], "more tenant")
            yield from ("", escape_controls(f"{row['queue']}: Pauses or limits hold back {more}."))
    if others := len(held[_QUEUES_EXPLAINED:]):
        yield from ("", f"Jobs wait in at least {format_count(others, 'more queue')}; `sybline jobs QUEUE` says why.")
