"""`sybline jobs …`: the jobs of all queues, in a job team's words."""

import sys
import time
from argparse import SUPPRESS, Namespace
from collections.abc import Sequence
from functools import partial
from typing import Final

from sybline.cli.arguments import choice_kwargs, integer_parser, require_utf8
from sybline.cli.command_groups import AdminCommand, CommandGroup, argument, mutually_exclusive
from sybline.cli.commands import job_figures, job_history, job_page
from sybline.cli.commands.job_changes import CANCEL, RETRY, RUN_NOW, ChangeCommand
from sybline.cli.commands.job_selection import JobSelection, add_job_filter, parse_queue_name, read_job_filter
from sybline.cli.commands.job_summary import summarise
from sybline.cli.commands.queue_messages import format_queue_command, tabulate_counts
from sybline.cli.commands.queue_texts import format_time_until
from sybline.cli.commands.queues import QUEUES
from sybline.cli.commands.schedules import SCHEDULES
from sybline.cli.member_client import MemberClient
from sybline.cli.output import (
    CommandResult,
    as_dict,
    format_body_preview,
    format_duration,
    format_table,
    without_empty_columns,
)
from sybline.client.job_views.operations import FoundJob, select_places
from sybline.client.job_views.queues import JOB_STATES, effective_options, routes_failures_elsewhere
from sybline.client.job_views.scans import PAGE_SIZE, Counts, Scan
from sybline.queue_options import count_messages
from sybline.util.text import escape_controls
from sybline.v1 import queues_pb2 as pb

JOBS: Final = CommandGroup(
    """\
Without a command, it shows each job queue: its jobs by state, its workers, and why jobs wait.

examples:
  sybline jobs                                             what waits, and why
  sybline jobs orders --tenant acme                        why one tenant's jobs wait
  sybline jobs list --state failed --since 1h              recent failures with their errors
  sybline jobs list --state failed --by error              count the failures by cause
  sybline jobs show JOB_ID                                 what happened to one job
  sybline jobs retry --tenant acme                         run a tenant's failed jobs again
  sybline jobs figures                                     which job is slow or failing
  sybline jobs update orders --tenant acme --max-running 8 --rate-limit 50/s
  sybline jobs pause orders --tenant acme                  until `sybline jobs resume`
  sybline jobs schedules list                              when each periodic job runs

Exit status: 0 on success, 1 if the request failed or a change is incomplete, 2 for invalid arguments.
""",
    alone=AdminCommand(
        summarise,
        (
            argument("--queue", dest="name", type=parse_queue_name, help=SUPPRESS),
            argument("--tenant", "--group", type=require_utf8, metavar="NAME", help="say only why its jobs wait"),
        ),
        may_watch=True,
    ),
)
_CELL_CHARACTERS: Final = 60
_CELL_BYTES: Final = 4 * _CELL_CHARACTERS
_OUTCOMES: Final = {each: each for each in ("done", "retried", "failed", "cancelled", "unknown")} | {
    "retrying": "retried"
}
_FIELDS: Final = {"job": "job", "tenant": "group", "error": "cause"}  # The API's names, by those of --by.
_QUEUE: Final = argument(
    "name", nargs="?", type=parse_queue_name, metavar="QUEUE", help="only this queue (default: all with jobs)"
)
_COUNT: Final = mutually_exclusive(
    argument("--count", type=integer_parser(1), default=20, help="most jobs to show (default: %(default)s)"),
    argument("--all", dest="count", action="store_const", const=sys.maxsize, help="show every match"),
)


@JOBS.command(
    "list",
    "list the jobs that wait, run or have failed",
    _QUEUE,
    _COUNT,
    argument("--by", **choice_kwargs(tuple(_FIELDS)), help="count the jobs by this field, in place of listing them"),
    partial(add_job_filter, states=JOB_STATES),
)
async def _list(client: MemberClient, arguments: Namespace) -> CommandResult:
    selection = await JobSelection.load(client, arguments, covers_failed=arguments.state in (None, "failed"))
    found: list[tuple[str, pb.StoredMessage]] = []
    wanted = read_job_filter(arguments, job_state=arguments.state)
    if arguments.by:
        return await _count(selection, wanted, arguments)
    for queue, place in selection.list_scans(arguments.state):
        with selection.noting(place):
            left, is_failed = arguments.count + 1 - len(found), place != queue.name or arguments.state == "failed"
            request = pb.FindMessagesRequest(name=place, filter=wanted, page_size=PAGE_SIZE, newest_first=is_failed)
            request.body_bytes_max = 0 if arguments.output == "json" else _CELL_BYTES
            found += [(queue.name, each) for each in (await selection.jobs.run(Scan(request, left))).messages]
        if len(found) > arguments.count:
            del found[arguments.count :]
            selection.notes.append(f"More than {arguments.count:,} jobs match; narrow the filter, or use --all.")
            break
    rows = [_describe_job(*each, now_ms=time.time_ns() // 1_000_000) for each in found]
    none = "no job matches; finished ones are in `sybline jobs history`"
    data = {"jobs": [{"queue": queue, **job_page.job_as_dict(each)} for queue, each in found]}
    return selection.report(data, format_table(without_empty_columns(rows)) if rows else [none])


async def _count(selection: JobSelection, wanted: pb.MessageFilter, arguments: Namespace) -> CommandResult:
    counts = Counts([field := _FIELDS[arguments.by]])
    for _, place in selection.list_scans(arguments.state):
        with selection.noting(place):
            await selection.jobs.add_to(counts, place, wanted)
    names = {field: arguments.by}
    return selection.report(*tabulate_counts(counts, names, arguments.count, top_flag="--count", noun="job"))


def _describe_job(queue: str, job: pb.StoredMessage, *, now_ms: int) -> dict[str, str]:
    return {
        "QUEUE": queue,
        "JOB": job.job,
        "JOB ID": job.job_id,
        "TENANT": job.group,
        "STATE": job.job_state,
        "AGE": format_duration(job.age_ms),
        "DUE": format_time_until(job.ready_at_ms, now_ms),
        "WORKER": job.running.worker,
        "FAILURES": str(job.failed_attempts or ""),
        "CALL": format_body_preview(job.call.encode() or job.body, _CELL_CHARACTERS),
        "ERROR": " at ".join([format_body_preview(job.error.encode(), _CELL_CHARACTERS), *job.frames[:1]]),
    }


@JOBS.command(
    "show",
    "show what happened to one job: its state, error, worker and attempts",
    _QUEUE,
    argument("job_id", metavar="JOB_ID", help="the id that its framework has given it, such as a Celery task's"),
    may_watch=True,
)
async def _show(client: MemberClient, arguments: Namespace) -> CommandResult:
    selection, ended = await JobSelection.load(client, arguments), list[tuple[FoundJob, str]]()
    # The smallest queues come first, so that a backlog delays only its own jobs.
    for queue in sorted(selection.queues, key=lambda each: count_messages(each.counts)):
        places: list[str] | None = selection.list_places(queue)
        if routes_failures_elsewhere(queue):  # Only without a named queue have all others been listed.
            places = None if arguments.name else select_places(queue.name, selection.visible.values())
        with selection.noting(queue.name):
            job = await selection.jobs.find_job(queue, arguments.job_id, places)
            if job.messages or job.state == "done":
                return await job_page.describe_job(selection.jobs, job, queue=queue.name)
            ended += [(job, queue.name)] if job.history.runs or job.result else []  # Its retry may be in another queue.
            selection.notes += job.notes
    missing = FoundJob([], pb.FindJobRunsResponse(), []), ""
    job, name = max(ended, key=lambda each: [run.ended_at_ms for run in each[0].history.runs[:1]], default=missing)
    return await job_page.describe_job(selection.jobs, job._replace(notes=selection.notes), queue=name)


def _declare(name: str, text: str, change: ChangeCommand, states: Sequence[str], question: str) -> None:
    JOBS.command(
        name,
        text,
        _QUEUE,
        change.add_flags,
        partial(add_job_filter, states=states),
        confirm=question,
        preview=change.preview,
    )(change.run)


_declare("retry", "run failed jobs again", RETRY, ("failed",), "Retry them?")
_declare("run-now", "end the wait of scheduled and retrying jobs", RUN_NOW, ("scheduled", "retrying"), "Run them now?")
_declare(
    "cancel",
    "cancel jobs that have not started; with --job-id, --state or --terminate also running or failed ones",
    CANCEL,
    JOB_STATES,
    "This cannot be undone. Cancel them?",
)
JOBS.command(
    "figures",
    "show outcomes, wait and run time of each job name in the last hour",
    _QUEUE,
    argument(
        "--job", type=require_utf8, metavar="NAME", help="only the job with this name, with or without its module"
    ),
    may_watch=True,
)(job_figures.list_jobs)


@JOBS.command(
    "history", "show finished runs, newest first", _QUEUE, _COUNT, partial(add_job_filter, states=tuple(_OUTCOMES))
)
async def _history(client: MemberClient, arguments: Namespace) -> CommandResult:
    selection, runs = await JobSelection.load(client, arguments, resolves_job=False), list[tuple[str, pb.JobRun]]()
    wanted, outcomes = read_job_filter(arguments), [_OUTCOMES[arguments.state]] if arguments.state else []
    begins_ms = 0
    for queue in selection.queues:
        if not effective_options(queue).job_history_ms:
            command = format_queue_command(arguments, "update", queue.name, "--job-history", "7d", under="jobs")
            selection.notes.append(f"Queue {queue.name} has no job history; turn it on with `{command}`.")
            continue
        with selection.noting(queue.name):
            found = await selection.jobs.history(queue.name, wanted, arguments.count + 1, outcomes=outcomes, loose=True)
            runs += [(queue.name, each) for each in found.runs]
            runs = sorted(runs, key=lambda each: -each[1].ended_at_ms)[: arguments.count + 1]
            selection.notes += [f"Queue {queue.name}: {each.text}" for each in found.gaps]
            begins_ms = max(begins_ms, found.since_ms)
    rows = [{"QUEUE": queue, **job_history.describe_run(each)} for queue, each in runs[: arguments.count]]
    lines = format_table(without_empty_columns(rows)) if rows else ["no run matches"]
    if len(runs) > arguments.count:
        selection.notes.append(f"More than {arguments.count:,} runs match; narrow the filter, or use --all.")
    elif begins_ms > (arguments.since or 0):
        lines.append(f"Runs before {job_history.format_time(begins_ms)} may not be recorded.")
    shown = [{"queue": queue, "tenant": each.group, **as_dict(each)} for queue, each in runs[: arguments.count]]
    return selection.report({"runs": shown, "since_ms": begins_ms}, [*map(escape_controls, lines)])


JOBS.share(QUEUES, "update", "pause", "resume", "overrides")
JOBS.nest("schedules", "list, pause, run and forget periodic jobs", SCHEDULES)
