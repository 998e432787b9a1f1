"""`sybline jobs figures` and `sybline queues jobs`: the last hour of each job name."""

from argparse import Namespace
from typing import Final

from sybline.cli.commands.queue_messages import format_queue_command
from sybline.cli.member_client import MemberClient
from sybline.cli.output import NO_VALUE, CommandResult, format_duration, format_table, without_empty_columns
from sybline.util.text import escape_controls, is_short_for
from sybline.v1 import queues_pb2 as pb

_PRECISE_MS: Final = range(1_000, 120_000)  # Whole seconds or minutes would hide too much of these times.


async def list_jobs(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Show the figures of one queue, or of all, and what they lack."""
    request = pb.ListJobFiguresRequest(name=arguments.name, with_warnings=True)
    response: pb.ListJobFiguresResponse = await client.call_with_retries("Queues.ListJobFigures", request)
    if not (response.queues or response.jobs):
        subject = f"queue {arguments.name} has no" if arguments.name else "no queue that you may peek at has"
        command = format_queue_command(
            arguments, "update", arguments.name or "QUEUE", "--job-figures", "always", under="jobs"
        )
        return CommandResult(response, f"{subject} job figures; turn them on with `{command}`")
    unlisted = response.total - len(response.jobs)
    if job := getattr(arguments, "job", None):
        names = {each.job for each in response.jobs if is_short_for(job, each.job or NO_VALUE)}
        for other in [each for each in response.jobs if each.job not in ({job} & names or names)]:
            response.jobs.remove(other)
    none = f"no job {job} was counted in the last hour" if job else "no jobs were counted in the last hour"
    rows = [_describe(each, with_queue=not arguments.name) for each in response.jobs]
    lines = format_table(without_empty_columns(rows)) if rows else [escape_controls(none)]
    if unlisted > 0:
        lines.append(f"and {unlisted:,} more")
    return CommandResult(response, "\n".join([*lines, *(escape_controls(each.text) for each in response.gaps)]))


def _describe(job: pb.JobFigures, *, with_queue: bool) -> dict[str, str]:
    return {
        "QUEUE": job.queue if with_queue else "",
        "JOB": "(others)" if job.others else job.job or NO_VALUE,
        "DONE": f"{job.done:,}",
        "RETRIED": f"{job.retried:,}",
        "FAILED": f"{job.failed:,}",
        "CANCELLED": f"{job.cancelled:,}" if job.cancelled else "",
        "UNKNOWN": f"{job.unknown:,}" if job.unknown else "",
        "WAIT P50": _format_time(job.wait, job.wait.p50_ms),
        "WAIT P95": _format_time(job.wait, job.wait.p95_ms),
        "RUN P50": _format_time(job.run, job.run.p50_ms),
        "RUN P95": _format_time(job.run, job.run.p95_ms),
        "NOW": "; ".join(each.text for each in job.warnings),
    }


def _format_time(times: pb.JobTimes, time_ms: int) -> str:
    if not times.count:
        return "-"
    if time_ms in _PRECISE_MS:
        return f"{time_ms / 1000:.1f} s"
    return format_duration(time_ms) if time_ms < _PRECISE_MS.start else f"{round(time_ms / 60_000):,} min"
