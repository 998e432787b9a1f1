"""`sybline queues cancel`, `free-key`, `reschedule` and `run-now`."""

from argparse import Namespace

from sybline import limits
from sybline.cli.arguments import UsageError
from sybline.cli.commands.filter_flags import check_ids_stand_alone, read_filter
from sybline.cli.commands.scans import Counted, Jobs, describe_released, read_limit
from sybline.cli.member_client import MemberClient
from sybline.cli.output import CommandResult
from sybline.client.job_views.scans import Scan
from sybline.util.durations import parse_duration_ms, write_duration
from sybline.util.text import format_count
from sybline.v1 import queues_pb2 as pb


async def cancel(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Cancel the waiting jobs with a unique key. The status is 1 if there is none, because the job may run."""
    request = pb.CancelByKeyRequest(name=arguments.name, unique_key=arguments.unique_key)
    response = await client.call_with_retries("Queues.CancelByKey", request, repeated_for_s=0)
    if not response.cancelled:
        return CommandResult(response, "no waiting message has this key; its job may have started", status=1)
    return CommandResult(response, f"{format_count(response.cancelled, 'message')} cancelled")


async def free_key(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Free a unique key."""
    request = pb.FreeKeyRequest(name=arguments.name, unique_key=arguments.unique_key)
    response = await client.call_with_retries("Queues.FreeKey", request, repeated_for_s=0)
    return CommandResult(response, "the key is free now" if response.was_taken else "the key was not taken")


async def reschedule(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Change when messages are due. The status is 1 unless all of them were still waiting for their time."""
    if not arguments.id:
        raise UsageError("name the messages with --id")
    if not 0 < (delay_ms := parse_duration_ms(arguments.delay, default_unit="s") or 0) <= limits.DELAY_MS_MAX:
        raise UsageError(f"--delay must be 1ms to {write_duration(limits.DELAY_MS_MAX)}, not {arguments.delay!a:.60}")
    request = pb.RescheduleMessagesRequest(name=arguments.name, ids=arguments.id, delay_ms=delay_ms)
    response = await client.call_with_retries("Queues.RescheduleMessages", request)
    text = f"{format_count(response.rescheduled, 'message')} rescheduled"
    if others := len(set(arguments.id)) - response.rescheduled:
        text += f"; {others:,} gone, or neither scheduled nor delayed"
    return CommandResult(response, text, status=int(others > 0))


async def preview_run_now(client: MemberClient, arguments: Namespace) -> str | None:
    """Return how many delays would end. The command then covers only the messages that were there for this count."""
    check_ids_stand_alone(arguments)
    if arguments.id:
        return f"Messages to run: {', '.join(map(str, arguments.id))}. "
    wanted = read_filter(arguments)
    wanted.states[:] = list(wanted.states) or [pb.MESSAGE_STATE_SCHEDULED, pb.MESSAGE_STATE_DELAYED]
    counts = await Jobs(client, arguments).count(arguments.name, wanted)
    arguments.counted = Counted(counts.matched, counts.first_cursor)
    most = f"; at most {arguments.count:,} become ready" if arguments.count else ""
    return f"Waiting messages that match: {counts.matched:,}{most}. " if counts.matched else None


async def run_now(client: MemberClient, arguments: Namespace) -> CommandResult:
    """End the delay or the backoff of the matching messages."""
    check_ids_stand_alone(arguments)
    jobs, (most, cursor) = Jobs(client, arguments), read_limit(arguments)
    if arguments.id:
        released = (await jobs.run(Scan(pb.RunMatchingRequest(name=arguments.name, ids=arguments.id)))).released
    else:
        released = await jobs.run_now(arguments.name, read_filter(arguments), most, cursor=cursor)
    return CommandResult({"released": released}, describe_released(released))
