"""`sybline queues job`: what happened to one job, as its page in the console shows it."""

import time
from argparse import Namespace
from datetime import UTC, datetime
from typing import Final

import grpc

from sybline.cli.commands.filter_flags import STATE_LABELS
from sybline.cli.commands.job_history import find_runs, format_runs
from sybline.cli.commands.queue_messages import get_queue
from sybline.cli.member_client import CallFailed, MemberClient, MemberTooOld
from sybline.cli.output import CommandResult, as_dict, format_duration, format_table
from sybline.util.text import escape_controls
from sybline.v1 import queues_pb2 as pb

_RUNS_MAX: Final = 100
_Found = tuple[str, pb.StoredMessage]  # With the name of its queue.
_STATES_AFTER: Final = {"done": "done", "failed": "failed"}  # By the outcome of the last run.


async def show_job(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Show the job's messages, in its queue or as dead letters, and its attempts. The status is 1 without either."""
    name = (await get_queue(client, arguments.name)).dead_letters_of or arguments.name
    history, why_missing = await _find_history(client, arguments, name)
    last = history.runs[0] if history.runs else None
    found, notes = await _find_messages(client, arguments, name, is_done=last is not None and last.outcome == "done")
    if not history.enabled:
        notes.append(why_missing or f"Queue {name} has no job history, so finished runs are not known.")
    if found:
        state, blocks = found[0][1].job_state or "unknown", [_describe_message(*each) for each in found]
    elif last is not None:
        state = _STATES_AFTER.get(last.outcome, "unknown")
        rows = [("job", last.job), ("tenant", last.group), ("state", state), *_error_rows(last)]
        blocks = [_format_rows([*rows, ("worker", last.worker), ("ended", _format_moment(last.ended_at_ms))])]
    else:
        state, blocks = "unknown", [escape_controls(f"job {arguments.job_id} was not found")]
    attempts = format_runs(history, "No finished run is recorded.") if history.enabled else ""
    blocks += [attempts, "\n".join(map(escape_controls, notes))]
    messages = [{"queue": queue, **as_dict(each)} for queue, each in found]
    data = {"state": state, "messages": messages, "history": as_dict(history), "notes": notes}
    return CommandResult(data, "\n\n".join(filter(None, blocks)), status=int(not (found or history.runs)))


async def _find_history(client: MemberClient, arguments: Namespace, name: str) -> tuple[pb.FindJobRunsResponse, str]:
    """Return the job's runs, or why they cannot be read. Its dead letter is worth showing without them."""
    request = pb.FindJobRunsRequest(name=name, filter={"job_id": arguments.job_id})
    try:
        return await find_runs(client, arguments, request, _RUNS_MAX), ""
    except (CallFailed, MemberTooOld) as error:
        if isinstance(error, CallFailed) and error.code is not grpc.StatusCode.PERMISSION_DENIED:
            raise
        return pb.FindJobRunsResponse(), f"The history was not searched: {error}"


async def _list_places(client: MemberClient, name: str) -> list[str]:
    """Return a queue, and those that may hold its dead letters."""
    places, request = [name], pb.ListQueuesRequest(page_size=1_000)
    while True:
        page: pb.ListQueuesResponse = await client.call("Queues.ListQueues", request)
        places += [
            each.name
            for each in page.queues
            if each.dead_letters_of == name or (each.counts.dead_letters and not each.dead_letters_of)
        ]
        if not page.next_page_token:
            return places
        request.page_token = page.next_page_token


async def _find_messages(
    client: MemberClient, arguments: Namespace, name: str, *, is_done: bool
) -> tuple[list[_Found], list[str]]:
    """Return the job's messages, and what was not searched. Queues take turns, so that a backlog hides no failure."""
    cursors, found, notes = dict.fromkeys(await _list_places(client, name), ""), list[_Found](), list[str]()
    while cursors:
        for place in list(cursors):
            client.extend_deadline(arguments.timeout)
            request = pb.FindMessagesRequest(name=place, filter={"job_id": arguments.job_id}, cursor=cursors.pop(place))
            try:
                page: pb.FindMessagesResponse = await client.call_version_gated("Queues.FindMessages", request)
            except CallFailed as error:
                if error.code not in (grpc.StatusCode.PERMISSION_DENIED, grpc.StatusCode.NOT_FOUND):
                    raise
                notes.append(f"Queue {place} was not searched: {error}")
                continue
            found += [(place, each) for each in page.messages if name in (place, each.dead_letter.queue)]
            if not page.progress.complete:
                cursors[place] = page.progress.cursor
        if found or is_done:
            break
    return found, notes + [f"Queue {place} was not searched to its end for further copies." for place in cursors]


def _describe_message(queue: str, message: pb.StoredMessage) -> str:
    running = message.running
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
            ("message", f"{message.id} in {queue}, {STATE_LABELS[message.state]}"),
        ]
    )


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
