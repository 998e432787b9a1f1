"""The implementation of `sybline queues …`, one function per command."""

import sys
from argparse import Namespace
from collections.abc import Iterable
from shlex import quote
from typing import Final

from sybline.cli.commands.queue_status import consumer_lines, status_rows
from sybline.cli.connection import UsageError
from sybline.cli.member_client import CallFailed, CommandFailed, MemberClient
from sybline.cli.output import CommandResult, format_bytes, format_duration, format_table, format_text, with_owners
from sybline.client.listing import list_all
from sybline.queue_options import LIMITS, QueueOptions
from sybline.util.text import escape_controls
from sybline.v1 import admin_pb2
from sybline.v1 import queues_pb2 as pb

_BODY_CHARACTERS = 60
_NOBODY: Final = "role:DENY"  # see QueueAccess in queues.proto


async def list_queues(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Return all queues."""
    found = await list_all(
        client.call, "Queues.ListQueues", pb.ListQueuesRequest(prefix=arguments.prefix), pb.ListQueuesResponse()
    )
    rows = [("QUEUE", "READY", "LEASED", "WAITING", "SIZE", "OLDEST", "CONSUMERS")]
    for queue in found.queues:
        counts = queue.counts
        rows.append(
            (
                queue.name,
                f"{counts.ready:,}",
                f"{counts.leased:,}",
                f"{counts.waiting + counts.delayed:,}",
                format_bytes(counts.bytes),
                format_duration(counts.oldest_ms) if counts.oldest_ms else "-",
                str(counts.consumers),
            )
        )
    table = format_table(with_owners(rows, found.queues))
    return CommandResult(found, "\n".join(table) if found.queues else "no queues")


async def show(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Return one queue."""
    response = await client.call("Queues.GetQueue", pb.GetQueueRequest(name=arguments.name, with_consumers=True))
    return CommandResult(response.queue, _describe(response.queue))


async def create(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Create a queue. A limit without a flag has the cluster's default, or stays as the existing queue has it."""
    options, defaults = _read_options(arguments), None
    if options.specified():  # members of release 0.2.0 do not fill in the other limits themselves
        listed = await client.call("ListSettings", admin_pb2.ListSettingsRequest())
        defaults = QueueOptions.from_settings({setting.name: setting.value for setting in listed.settings})
    request = pb.CreateQueueRequest(
        name=arguments.name,
        routing_keys=arguments.routing_key,
        dead_letters=arguments.dead_letters,
        **options.to_request(defaults),
    )
    response = await client.call_with_retries("Queues.CreateQueue", request)
    return CommandResult(response.queue, _describe(response.queue))


async def set_limits(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Change the limits that have a flag. UpdateQueue replaces all of them, so the others are read first."""
    queue = await _get_queue(client, arguments.name)
    options = _read_options(arguments).with_defaults(QueueOptions.from_limits(queue.limits))
    request = pb.UpdateQueueRequest(name=arguments.name, limits=options.to_limits())
    response = await client.call_with_retries("Queues.UpdateQueue", request)
    return CommandResult(response.queue, _describe(response.queue))


def _read_options(arguments: Namespace) -> QueueOptions:
    return QueueOptions(**{each.name: getattr(arguments, each.name) for each in LIMITS})


async def preview_deletion(client: MemberClient, arguments: Namespace) -> str:
    """Return how many messages are in a queue that is about to be deleted or purged."""
    if getattr(arguments, "id", None):
        return f"Messages to delete: {', '.join(map(str, arguments.id))}. "
    try:
        queue = await _get_queue(client, arguments.name)
    except CallFailed as error:
        if error.reason != "QUEUE_NOT_FOUND":
            raise
        return f"There is no queue {arguments.name}. "
    counts = queue.counts
    held = counts.ready + counts.leased + counts.delayed + counts.waiting
    return f"Messages in the queue: {held:,}, of which {counts.leased:,} are leased. "


async def delete(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Delete a queue."""
    response = await client.call_with_retries("Queues.DeleteQueue", pb.DeleteQueueRequest(name=arguments.name))
    return CommandResult(response, f"queue {arguments.name} is deleted")


async def bind(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Bind a queue to a routing key."""
    request = pb.BindQueueRequest(name=arguments.name, routing_key=arguments.routing_key)
    response = await client.call_with_retries("Queues.BindQueue", request)
    return CommandResult(response, f"queue {arguments.name} receives what is published to {arguments.routing_key}")


async def unbind(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Unbind a queue from a routing key."""
    request = pb.UnbindQueueRequest(name=arguments.name, routing_key=arguments.routing_key)
    response = await client.call_with_retries("Queues.UnbindQueue", request)
    return CommandResult(
        response, f"queue {arguments.name} no longer receives what is published to {arguments.routing_key}"
    )


# --- messages ---
async def peek(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Return the next messages of a queue."""
    request = pb.PeekMessagesRequest(
        name=arguments.name, page_size=arguments.count, after=arguments.after, session=arguments.session
    )
    response = await client.call("Queues.PeekMessages", request)
    rows = [("ID", "STATE", "AGE", "FAILED", "REASON", "BODY")]
    for each in response.messages:
        state = pb.MessageState.Name(each.state).removeprefix("MESSAGE_STATE_").lower()
        reason = f"{each.dead_letter.reason} in {each.dead_letter.queue}" if each.HasField("dead_letter") else "-"
        failed = each.dead_letter.failures or each.failures
        rows.append(
            (
                str(each.id),
                state,
                format_duration(each.age_ms),
                str(failed),
                reason,
                format_text(each.body, _BODY_CHARACTERS),
            )
        )
    lines = format_table(rows) if response.messages else ["no messages"]
    if response.next:
        session = f" --session {arguments.session}" if arguments.session else ""
        lines.append(f"more: sybline queues peek {quote(arguments.name)}{session} --after {response.next}")
    return CommandResult(response, "\n".join(lines))


async def purge(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Delete messages."""
    request = pb.PurgeQueueRequest(name=arguments.name, ids=arguments.id, leased=arguments.leased, all=not arguments.id)
    response = await client.call("Queues.PurgeQueue", request)
    return CommandResult(response, f"{response.purged:,} messages deleted")


async def redrive(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Move dead letters back in several calls. The name may be that of the queue or of its dead-letter queue.

    At most as many are moved as were ready at the start, even with a larger `--count`. Otherwise a consumer that
    rejects them all would keep this loop running.
    """
    if arguments.id and (arguments.count or arguments.reason):
        raise UsageError("--id names the messages, so --count and --reason cannot be used with it")
    queue = await _get_queue(client, arguments.name)
    if queue.dead_letter_queue:
        queue = await _get_queue(client, queue.dead_letter_queue)
    request = pb.RedriveMessagesRequest(
        name=queue.name,
        ids=arguments.id,
        count=min(arguments.count or queue.counts.ready, queue.counts.ready),
        target=arguments.to,
        reason=arguments.reason,
    )
    done = pb.RedriveMessagesResponse()
    while True:
        moved = (await client.call_once("Queues.RedriveMessages", request)).moved
        done.moved += moved
        request.count = max(0, request.count - moved)
        if not moved or not request.count or arguments.id:
            break
    return CommandResult(done, f"{done.moved:,} messages moved out of {request.name}")


# --- access ---
async def allow(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Add users to the access list of a queue."""
    if not (arguments.publish or arguments.consume or arguments.anyone):
        raise CommandFailed("no user is named: pass --publish, --consume or --anyone")
    queue = await _get_queue(client, arguments.name)
    access = pb.QueueAccess() if arguments.anyone else queue.access
    sides = [
        [*(entry for entry in entries if entry != _NOBODY or not added), *added]
        for entries, added in ((access.producers, arguments.publish), (access.consumers, arguments.consume))
    ]
    shown = await _set_access(client, arguments.name, *sides)
    if (
        arguments.consume
        and (letters := queue.dead_letter_queue)
        and not (await _get_queue(client, letters)).access.consumers
    ):
        advice = f"`sybline queues allow {quote(letters)} --consume USER` restricts it"
        print(
            escape_controls(f"sybline: the dead-letter queue {letters} has no access list; {advice}"), file=sys.stderr
        )
    return shown


async def disallow(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Remove users from an access list. The last one cannot be removed, because an empty list restricts nobody."""
    if not (arguments.publish or arguments.consume):
        raise CommandFailed("no user is named: pass --publish or --consume")
    access = (await _get_queue(client, arguments.name)).access
    sides = []
    for name, entries, gone in (
        ("publish", access.producers, arguments.publish),
        ("consume", access.consumers, arguments.consume),
    ):
        if gone and not entries:
            print(f"sybline: the queue has no list for {name}, so roles decide; `allow` starts one", file=sys.stderr)
        left = [entry for entry in entries if entry not in gone]
        if entries and not left:
            raise CommandFailed(
                f"no user would be left on the list for {name}, and an empty list restricts no user: `allow --anyone` "
                "does that; to keep a user out, allow another one first"
            )
        sides.append(left)
    return await _set_access(client, arguments.name, *sides)


async def _get_queue(client: MemberClient, name: str) -> pb.Queue:
    queue: pb.Queue = (await client.call("Queues.GetQueue", pb.GetQueueRequest(name=name))).queue
    return queue


async def _set_access(
    client: MemberClient, name: str, producers: Iterable[str], consumers: Iterable[str]
) -> CommandResult:
    access = pb.QueueAccess(producers=dict.fromkeys(producers), consumers=dict.fromkeys(consumers))
    await client.call_with_retries("Queues.SetQueueAccess", pb.SetQueueAccessRequest(name=name, access=access))
    return CommandResult(access, _describe_access(access))


# --- texts ---
def _describe_limits(queue: pb.Queue) -> str:
    values = ((each.unit, getattr(queue.limits, each.key)) for each in LIMITS)
    return ", ".join(format_bytes(value) if unit == "bytes" else f"{value:,} {unit}" for unit, value in values if value)


def _describe(queue: pb.Queue) -> str:
    counts, totals = queue.counts, queue.totals
    rows = [
        ("queue", queue.name),
        *([("owner", queue.owner.name)] if queue.owner.name else []),
        ("routing keys", ", ".join(queue.routing_keys) or "none"),
        ("limits", _describe_limits(queue)),
        ("failed messages", _describe_failures(queue)),
        ("access", _describe_access(queue.access)),
        ("ready", f"{counts.ready:,}"),
        ("leased", f"{counts.leased:,} by {counts.consumers} consumers"),
    ]
    if counts.delayed or counts.waiting:
        rows.append(("waiting", f"{counts.delayed:,} delayed, {counts.waiting:,} for room in the dead-letter queue"))
    if counts.oldest_ms:
        rows.append(("oldest", format_duration(counts.oldest_ms)))
    rows.append(("totals", f"{totals.published:,} published, {totals.acked:,} acked, {totals.returned:,} nacked"))
    rows += [(f"removed, {reason}", f"{number:,}") for reason, number in sorted(totals.removed.items())]
    rows += [(f"dead letters, {reason}", f"{number:,}") for reason, number in sorted(totals.dead_lettered.items())]
    return "\n".join([*format_table([*rows, *status_rows(queue)]), *consumer_lines(queue)])


def _describe_failures(queue: pb.Queue) -> str:
    if not queue.limits.HasField("deliveries"):
        return f"requeued; rejected ones go to {queue.dead_letter_queue}" if queue.dead_letter_queue else "requeued"
    where = f"go to {queue.dead_letter_queue}" if queue.dead_letter_queue else "are deleted"
    return f"{where} at failure {queue.limits.deliveries}"


def _describe_access(access: pb.QueueAccess) -> str:
    sides = (("publish", access.producers), ("consume", access.consumers))
    limited = [
        f"nobody may {name}" if [*entries] == [_NOBODY] else f"only {', '.join(entries)} may {name}"
        for name, entries in sides
        if entries
    ]
    return "; ".join(limited) or "decided by roles"


COMMANDS: Final = {
    "list": list_queues,
    "show": show,
    "create": create,
    "set-limits": set_limits,
    "delete": delete,
    "bind": bind,
    "unbind": unbind,
    "peek": peek,
    "purge": purge,
    "redrive": redrive,
    "allow": allow,
    "disallow": disallow,
}
PREVIEWS: Final = {"delete": preview_deletion, "purge": preview_deletion}
