"""`sybline queues history`: the finished runs of a queue's jobs."""

from argparse import Namespace
from datetime import UTC, datetime
from typing import Any, Final

from sybline.cli.arguments import choice_kwargs, integer_parser, require_utf8
from sybline.cli.commands.filter_flags import parse_time_ms, spell_flag
from sybline.cli.commands.queue_messages import format_queue_command
from sybline.cli.commands.scans import Jobs
from sybline.cli.member_client import CommandFailed, MemberClient
from sybline.cli.output import CommandResult, format_duration, format_table, without_empty_columns
from sybline.util.text import escape_controls
from sybline.v1 import queues_pb2 as pb

_TEXTS: Final = {
    "job": ("NAME", "the job has this name, with or without its module"),
    "job_id": ("ID", "the job has this id"),
    "group": ("NAME", "the job is of this group, or tenant"),
    "error": ("TEXT", "the run's error contains this text"),
}


def add_flags(parser: Any) -> None:
    """Add the command's flags to its parser."""
    for name, (metavar, text) in _TEXTS.items():
        parser.add_argument(*spell_flag(name), type=require_utf8, metavar=metavar, help=text)
    since = "the run ended at this time or later: an age such as 2h, or a time such as 2030-01-31T08:00Z"
    parser.add_argument("--since", type=parse_time_ms, metavar="TIME", help=since)
    parser.add_argument("--until", type=parse_time_ms, metavar="TIME", help="the run ended before this time")
    parser.add_argument(
        "--outcome",
        action="append",
        default=[],
        **choice_kwargs(("done", "retried", "failed", "unknown")),
        help="the run had this outcome; repeat it for any of several",
    )
    parser.add_argument("--count", type=integer_parser(1), default=20, help="most runs to show (default: %(default)s)")


async def list_runs(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Show the newest runs that match."""
    texts = {name: getattr(arguments, name) for name in _TEXTS}
    wanted = pb.MessageFilter(since_ms=arguments.since, until_ms=arguments.until, **texts)
    jobs = Jobs(client, arguments)
    found = await jobs.history(arguments.name, wanted, arguments.count, outcomes=arguments.outcome, loose=True)
    if not found.enabled:
        if source := (await jobs.get_queue(arguments.name)).dead_letters_of:
            command = format_queue_command(arguments, "history", source)
            raise CommandFailed(f"the jobs of {arguments.name} have run in queue {source}; use `{command}`")
        command = format_queue_command(arguments, "update", arguments.name, "--job-history", "7d")
        raise CommandFailed(f"queue {arguments.name} has no job history; turn it on with `{command}`")
    return CommandResult(found, format_runs(found))


def format_runs(found: pb.FindJobRunsResponse, if_none: str = "no run matches") -> str:
    """Return a table of the runs, and what the search has not covered."""
    rows = [describe_run(each) for each in found.runs]
    lines = format_table(without_empty_columns(rows)) if rows else [if_none]
    if found.progress.complete:
        lines.append(f"The history begins at {format_time(found.since_ms)}.")
    else:
        lines.append(f"The search stopped at the newest {len(found.runs):,}, so older runs may match too.")
    return "\n".join([*lines, *(escape_controls(each.text) for each in found.gaps)])


def describe_run(run: pb.JobRun) -> dict[str, str]:
    """Return the cells of a run, by column."""
    cells = {
        "ENDED": format_time(run.ended_at_ms),
        "JOB": run.job,
        "JOB ID": run.job_id,
        "TENANT": run.group,
        "ATTEMPT": str(run.attempt),
        "OUTCOME": run.outcome,
        "RAN": format_duration(run.ended_at_ms - run.started_at_ms),
        "WORKER": run.worker,
        "ERROR": " at ".join([run.error, *run.frames[:1]]),
    }
    return {name: escape_controls(text) for name, text in cells.items()}


def format_time(at_ms: int) -> str:
    """Return a Unix time in UTC, to the second."""
    return f"{datetime.fromtimestamp(at_ms // 1000, UTC):%Y-%m-%dT%H:%M:%SZ}"
