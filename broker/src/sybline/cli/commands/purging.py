"""`sybline queues purge`, which deletes no more than its user has confirmed."""

from argparse import Namespace

from sybline.cli.arguments import UsageError, print_diagnostics
from sybline.cli.commands.filter_flags import check_ids_stand_alone, list_conditions, read_filter
from sybline.cli.commands.queue_messages import get_queue
from sybline.cli.commands.scans import Counted, Jobs, describe_purged, note_others, read_limit
from sybline.cli.member_client import CallFailed, MemberClient
from sybline.cli.output import CommandResult
from sybline.queue_options import count_messages
from sybline.queue_options.advice import JOB_MAY_RUN
from sybline.util.text import format_count
from sybline.v1 import queues_pb2 as pb


async def preview_deletion(client: MemberClient, arguments: Namespace) -> str:
    """Return how many messages are in a queue that is about to be deleted or purged."""
    try:
        queue = await get_queue(client, arguments.name)
    except CallFailed as error:
        if error.reason != "QUEUE_NOT_FOUND":
            raise
        return f"There is no queue {arguments.name}. "
    return _describe_size(queue.counts)


def _describe_size(counts: pb.QueueCounts) -> str:
    return f"Messages in the queue: {count_messages(counts):,}, of which {counts.leased:,} are unacked. "


def _count_deletable(counts: pb.QueueCounts, arguments: Namespace) -> int:
    return count_messages(counts) - (0 if arguments.unacked else counts.leased)


def _read_purge_filter(arguments: Namespace) -> pb.MessageFilter | None:
    wanted = read_filter(arguments)
    check_ids_stand_alone(arguments)
    is_unacked = wanted.session or pb.MESSAGE_STATE_LEASED in wanted.states or wanted.job_state == "running"
    if is_unacked and not arguments.unacked:
        raise UsageError("the filter selects unacked messages; add --unacked to delete them")
    return wanted if list_conditions(wanted) else None


async def preview_purge(client: MemberClient, arguments: Namespace) -> str | None:
    """Return what a purge would delete. The purge then covers only the messages that were there for this count."""
    wanted = _read_purge_filter(arguments)
    if arguments.id:
        return f"Messages to delete: {', '.join(map(str, arguments.id))}. "
    most = f"At most {arguments.count:,} are deleted. " if arguments.count else ""
    if wanted is None:
        cursor, queue = await _mark_tail(client, arguments.name), await get_queue(client, arguments.name)
        arguments.counted = Counted(_count_deletable(queue.counts, arguments), cursor)
        return _describe_size(queue.counts) + most
    counts = await Jobs(client, arguments).count(arguments.name, wanted, ["state"])
    unacked = counts.values["state"]["unacked"]
    staying = 0 if arguments.unacked else unacked
    arguments.counted = Counted(counts.matched - staying, counts.first_cursor)
    held = f", of which {unacked:,} are unacked{'' if arguments.unacked else ' and stay'}" if unacked else ""
    return f"Messages that match: {counts.matched:,}{held}. {most}" if counts.matched else None


async def _mark_tail(client: MemberClient, name: str) -> str:
    """Return a cursor that spares later messages, or "" if the user may not peek."""
    nothing = pb.MessageFilter(states=[pb.MESSAGE_STATE_RETAINED])  # So the scan has nothing to visit.
    try:
        response = await client.call_with_retries(
            "Queues.CountMessages", pb.CountMessagesRequest(name=name, filter=nothing)
        )
    except CallFailed as error:
        if error.code.name != "PERMISSION_DENIED":
            raise
        return ""
    return str(response.progress.first_cursor)


async def purge(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Delete all messages, those with the given ids, or those that match."""
    wanted, (most, _) = _read_purge_filter(arguments), read_limit(arguments)
    if wanted is not None:
        return await _purge_matching(client, arguments, wanted, most)
    if most is None:
        return await _purge_at_once(client, arguments)
    return await _purge_oldest(client, arguments, most)


async def _purge_in_steps(
    client: MemberClient, arguments: Namespace, wanted: pb.MessageFilter | None, most: int | None, *, decode: bool
) -> pb.PurgeMatchingResponse:
    jobs, (_, cursor) = Jobs(client, arguments), read_limit(arguments)
    done = await jobs.delete(arguments.name, wanted, most, unacked=arguments.unacked, decode=decode, cursor=cursor)
    if arguments.unacked and done.purged:
        print_diagnostics([JOB_MAY_RUN], kind="note: ")
    return done


async def _purge_oldest(client: MemberClient, arguments: Namespace, most: int) -> CommandResult:
    async def count_left() -> int:
        return _count_deletable((await get_queue(client, arguments.name)).counts, arguments)

    purged = (await _purge_in_steps(client, arguments, None, most, decode=False)).purged
    note_others(await count_left())
    return CommandResult(pb.PurgeQueueResponse(purged=purged), describe_purged(client, purged))


async def _purge_matching(
    client: MemberClient, arguments: Namespace, wanted: pb.MessageFilter, most: int | None
) -> CommandResult:
    is_confirmed = most is not None
    done = await _purge_in_steps(client, arguments, wanted, most, decode=is_confirmed)
    if is_confirmed:
        left = await Jobs(client, arguments).count(arguments.name, wanted, ["state"])
        if not arguments.unacked:  # The purge may have stopped before it met them.
            done.kept = left.values["state"]["unacked"]
        note_others(left.matched - done.kept)
    if done.kept_encoded:
        text = f"{done.kept_encoded:,} more have the text only in their decoded body, and stay"
        print_diagnostics(
            [f"{text}; to delete them, add --count {done.kept_encoded} or leave out --yes"], kind="warning: "
        )
    kept = f"\n{format_count(done.kept, 'matching message')} kept: {_why_kept(arguments)}" if done.kept else ""
    shown = {"purged": done.purged, "kept": done.kept}
    return CommandResult(shown, describe_purged(client, done.purged) + kept, status=int(bool(kept)))


def _why_kept(arguments: Namespace) -> str:
    return "a consumer has taken it meanwhile" if arguments.unacked else "add --unacked if a consumer has it"


async def _purge_at_once(client: MemberClient, arguments: Namespace) -> CommandResult:
    request = pb.PurgeQueueRequest(
        name=arguments.name, ids=arguments.id, leased=arguments.unacked, all=not arguments.id
    )
    response = await client.call("Queues.PurgeQueue", request)
    lines = [f"{format_count(response.purged, 'message')} deleted"]
    if arguments.unacked and response.purged:
        print_diagnostics([JOB_MAY_RUN], kind="note: ")
    lines += [f"message {each} is still in the queue: {_why_kept(arguments)}" for each in response.kept_ids]
    if (missing := len(set(arguments.id)) - response.purged - len(response.kept_ids)) > 0:
        lines.append(f"{format_count(missing, 'message')} not found in the queue")
    return CommandResult(response, "\n".join(lines), status=int(len(lines) > 1))
