"""`sybline schedules …`: lists, pauses, runs and forgets the periodic jobs that schedulers send."""

import asyncio
from argparse import Namespace
from datetime import UTC, datetime
from typing import Final

from sybline.cli.command_groups import CommandGroup, argument
from sybline.cli.commands.removals import delete_if_exists, describe_current_vhost
from sybline.cli.member_client import PAUSE_S, CommandFailed, MemberClient
from sybline.cli.output import CommandResult, format_duration, format_table
from sybline.client.listing import list_all
from sybline.util.text import escape_controls
from sybline.v1 import queues_pb2 as pb

SCHEDULES: Final = CommandGroup("""\
examples:
  sybline schedules list                      show the status and the next run of each periodic job
  sybline schedules pause reports nightly     skip the runs of nightly in the queue reports
  sybline schedules run-now reports nightly   send one extra run, and wait until it is in the queue
  sybline schedules forget reports nightly    after it was removed from the code

Schedulers such as Celery's beat create the schedules. More: docs/periodic-jobs.md
""")
_NAMES: Final = argument("name", metavar="QUEUE"), argument("schedule", metavar="SCHEDULE")
_LAST_POLL_S: Final = 1.0  # This much of the timeout is left for it.
_HEAD: Final = ("QUEUE", "SCHEDULE", "LAST SENT", "NEXT RUN", "RUNS", "SKIPPED", "GAPS", "STATUS")


@SCHEDULES.command(
    "list",
    "list the periodic jobs, with their status, when they were last sent, and their next runs",
    argument("name", nargs="?", default="", metavar="QUEUE", help="list only those of this queue"),
)
async def _list(client: MemberClient, arguments: Namespace) -> CommandResult:
    request = pb.ListSchedulesRequest(name=arguments.name)
    listed = await list_all(client.call_with_retries, "Queues.ListSchedules", request, pb.ListSchedulesResponse())
    table = format_table([_HEAD, *map(_describe, listed.schedules)])
    return CommandResult(listed, "\n".join(table) if listed.schedules else "no schedules")


def _describe(schedule: pb.Schedule) -> tuple[str, ...]:
    times = map(_format_time, (schedule.last_run_at_ms, schedule.next_run_at_ms))
    counts = (f"{each:,}" for each in (schedule.runs, schedule.skipped, schedule.gaps))
    return schedule.queue, schedule.name, *times, *counts, _status(schedule)


def _format_time(at_ms: int) -> str:
    return f"{datetime.fromtimestamp(at_ms // 1000, UTC):%Y-%m-%dT%H:%M:%SZ}" if at_ms else "-"


def _status(schedule: pb.Schedule) -> str:
    if schedule.paused:
        return "paused"
    if schedule.overdue_ms:
        return f"overdue by {format_duration(schedule.overdue_ms)}"
    if schedule.missed_at_ms:
        return f"missed {_format_time(schedule.missed_at_ms)}"
    if schedule.skipped_in_a_row:
        return f"skipping ({schedule.skipped_in_a_row:,} in a row)"
    return "on time" if schedule.next_run_at_ms else "no next run"


@SCHEDULES.command("pause", "skip the runs of a periodic job", *_NAMES)
async def _pause(client: MemberClient, arguments: Namespace) -> CommandResult:
    return await _configure(client, arguments, "is paused; its runs are skipped", paused=True)


@SCHEDULES.command("resume", "end the pause of a periodic job, or clear its status skipping or missed", *_NAMES)
async def _resume(client: MemberClient, arguments: Namespace) -> CommandResult:
    return await _configure(client, arguments, "runs again at its next time", paused=False)


async def _configure(client: MemberClient, arguments: Namespace, result: str, *, paused: bool) -> CommandResult:
    request = pb.ConfigureScheduleRequest(name=arguments.name, schedule=arguments.schedule, paused=paused)
    response = await client.call_with_retries("Queues.ConfigureSchedule", request)
    return CommandResult(response, escape_controls(f"schedule {request.schedule} {result}"))


@SCHEDULES.command("run-now", "have a scheduler send one extra run of a periodic job", *_NAMES)
async def _run_now(client: MemberClient, arguments: Namespace) -> CommandResult:
    request = pb.RunScheduleRequest(name=arguments.name, schedule=arguments.schedule)
    response = await client.call_at_most_once("Queues.RunSchedule", request)
    request.due_at_ms = response.due_at_ms
    while response.status == "waiting" and client.remaining_s > _LAST_POLL_S:
        await asyncio.sleep(PAUSE_S)
        try:
            response = await client.call_with_retries("Queues.RunSchedule", request)
        except CommandFailed as error:
            raise CommandFailed(f"the extra run was requested, but its outcome is unknown: {error}") from error
    text = escape_controls(f"schedule {request.schedule}: {response.text}")
    return CommandResult(response, text, 0 if response.status == "sent" else 1)


@SCHEDULES.command("forget", "delete the record of a periodic job that no scheduler sends any more", *_NAMES)
async def _forget(client: MemberClient, arguments: Namespace) -> CommandResult:
    request = pb.ForgetScheduleRequest(name=arguments.name, schedule=arguments.schedule)
    done = f"schedule {request.schedule} is forgotten; a scheduler that still has it adds it again"
    missing = f"queue {request.name} has no schedule {request.schedule} in {describe_current_vhost(client)}"
    return await delete_if_exists(
        client, "Queues.ForgetSchedule", request, done=escape_controls(done), missing=escape_controls(missing)
    )
