"""`sybline queues job`: what happened to one job, as its page in the console shows it."""

import codecs
import time
from argparse import Namespace
from datetime import UTC, datetime
from typing import Any

from sybline.cli.commands.filter_flags import STATE_LABELS
from sybline.cli.commands.job_history import format_runs
from sybline.cli.commands.job_summary import describe_waits
from sybline.cli.commands.scans import Jobs
from sybline.cli.member_client import MemberClient
from sybline.cli.output import CommandResult, as_dict, format_duration, format_table
from sybline.client.job_views.operations import FoundJob
from sybline.client.job_views.queues import DUE
from sybline.util.text import escape_controls
from sybline.v1 import queues_pb2 as pb
from sybline.v1.results_pb2 import Result


async def show_job(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Show the job's messages, in its queue or as dead letters, and its attempts."""
    jobs = Jobs(client, arguments)
    return await describe_job(jobs, await jobs.find_job(arguments.name, arguments.job_id))


def job_as_dict(message: pb.StoredMessage) -> dict[str, Any]:
    """Return a message for the JSON of `sybline jobs`, where `state` and `failures` are those of the job."""
    shown = as_dict(message)
    own = {"state": message.job_state or shown["state"], "failures": message.failed_attempts}
    return shown | own | {"tenant": message.group, "message_state": shown["state"]}


async def _explain_wait(jobs: Jobs, job: FoundJob) -> list[dict[str, str]]:
    for place, message in job.messages[:1]:
        if message.state in DUE and message.job_state != "failed":
            queue = await jobs.get_queue(place, with_waits=True, groups=[message.group])
            return [each for each in describe_waits(queue, jobs.arguments) if each["remedy"]]
    return []


def _number_attempts(job: FoundJob) -> None:
    """Count on after a retry by hand, which resets the counters of the message."""
    number = failed = 0
    for run in reversed(job.history.runs):
        run.attempt = number = max(run.attempt, number + 1)
        failed = number if run.outcome in ("failed", "retried") else failed
    for _, message in job.messages:
        message.failed_attempts = max(message.failed_attempts, failed)


async def describe_job(jobs: Jobs, job: FoundJob, *, queue: str = "") -> CommandResult:
    """The status is 1 if nothing was found. With `queue`, the page names that in place of the stored message."""
    (found, history, notes, result), waits = job, await _explain_wait(jobs, job)
    _number_attempts(job)
    if found:
        blocks = [_describe_message(*each, job_queue=queue) for each in found]
        rows = [row for each in waits for row in (("why it waits", each["text"]), ("remedy", each["remedy"]))]
        blocks += [_format_rows(rows)] if rows else []
    elif history.runs:
        last = history.runs[0]
        rows = [("job", last.job), ("tenant", last.group), ("state", job.state), *_error_rows(last)]
        rows += [("worker", last.worker), ("ended", _format_moment(last.ended_at_ms)), ("queue", queue)]
        blocks = [_format_rows(rows)]
    elif result is not None:
        blocks = [_format_rows([("state", job.state), ("queue", queue)])]
    else:
        blocks = [escape_controls(f"job {jobs.arguments.job_id} was not found")]
    attempts = format_runs(history, "No finished run is recorded.") if history.enabled else ""
    blocks += [_describe_result(result) if result else "", attempts, "\n".join(map(escape_controls, notes))]
    messages = [{"queue": place, **(job_as_dict if queue else as_dict)(each)} for place, each in found]
    data = {"state": job.state, "messages": messages, "waits": waits, "history": as_dict(history), "notes": notes}
    data |= {"result": as_dict(result)} if result else {}
    data |= {"queue": queue} if queue else {}
    return CommandResult(data, "\n\n".join(filter(None, blocks)), status=int(not (found or history.runs or result)))


def _describe_message(queue: str, message: pb.StoredMessage, *, job_queue: str) -> str:
    running, stored = message.running, f"{message.id} in {queue}, {STATE_LABELS[message.state]}"
    return _format_rows(
        [
            ("call", message.call),
            ("tenant", message.group),
            ("state", message.job_state),
            ("job", message.job),
            ("failed attempts", str(message.failed_attempts or "")),
            *_error_rows(message),
            ("failed" if message.job_state == "failed" else "queued", _format_moment(message.at_ms)),
            ("due", _format_moment(message.ready_at_ms)),
            ("worker", running.worker),
            ("running since", _format_moment(running.since_ms)),
            ("to stop it", running.stop_command or running.stop_advice),
            ("", running.stop_command and running.stop_advice),
            ("queue", job_queue) if job_queue else ("message", stored),
        ]
    )


def _describe_result(result: Result) -> str:
    if result.cancelled_by:
        return _format_rows([("cancelled by", result.cancelled_by)])
    is_cut = len(result.value) < result.value_bytes
    try:  # A cut may split the last character.
        text = codecs.getincrementaldecoder("utf-8")().decode(result.value, final=not is_cut)
        text += f"… ({result.value_bytes:,} bytes)" * is_cut
    except UnicodeDecodeError:
        text = f"{result.value_bytes:,} bytes of {result.content_type or 'binary data'}"
    rows = [("progress" if result.status == "running" else "result", result.state or result.status), ("value", text)]
    return _format_rows([*rows, ("kept until", _format_moment(result.expires_at_ms))])


def _error_rows(failed: pb.StoredMessage | pb.JobRun) -> list[tuple[str, str]]:
    return [("error", failed.error), *(("", f"at {each}") for each in failed.frames)]


def _format_rows(rows: list[tuple[str, str]]) -> str:
    return "\n".join(format_table([(label, escape_controls(text)) for label, text in rows if text]))


def _format_moment(at_ms: int) -> str:
    if not at_ms:
        return ""
    ahead_ms = at_ms - time.time_ns() // 1_000_000
    distance = f"in {format_duration(ahead_ms)}" if ahead_ms > 0 else f"{format_duration(-ahead_ms)} ago"
    return f"{datetime.fromtimestamp(at_ms // 1000, UTC):%Y-%m-%dT%H:%M:%SZ} ({distance})"
