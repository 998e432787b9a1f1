"""`sybline queues …`: queues, their messages and their access lists."""

import sys
from argparse import BooleanOptionalAction, Namespace
from collections.abc import Iterable
from functools import partial
from typing import Any, Final

from sybline.cli.arguments import UsageError, integer_parser, print_diagnostics, require_utf8
from sybline.cli.command_groups import PREFIX, AddArguments, CommandGroup, argument, repeatable
from sybline.cli.commands import job_figures, job_history, job_page, purging, queue_messages, waiting_jobs
from sybline.cli.commands.filter_flags import add_filter_flags
from sybline.cli.commands.groups import add_group_flag, change_group, list_overrides
from sybline.cli.commands.option_flags import add_option_flags, parse_queue_arguments
from sybline.cli.commands.previews import add_preview_flags, confirm_change, dry_run
from sybline.cli.commands.queue_messages import get_queue
from sybline.cli.commands.queue_texts import (
    NOBODY,
    describe_access,
    describe_queue,
    list_queues_table,
)
from sybline.cli.commands.removals import delete_if_exists, describe_current_vhost
from sybline.cli.commands.stream_flags import position_flag_kwargs
from sybline.cli.commands.stream_reading import replay
from sybline.cli.member_client import CallFailed, CommandFailed, MemberClient
from sybline.cli.output import CommandResult, as_dict
from sybline.client.declarations import build_declaration
from sybline.client.job_views.queues import name_groups
from sybline.client.listing import list_all
from sybline.queue_options import (
    FIELDS,
    InvalidOption,
    QueueOptions,
    count_messages,
    expand_rate_limit_text,
)
from sybline.queue_options.advice import ack_preconditions
from sybline.util.text import escape_controls, format_count
from sybline.v1 import queues_pb2 as pb

QUEUES: Final = CommandGroup("""\
examples:
  sybline queues list --watch                              list all queues every 2 seconds
  sybline queues create orders --max-attempts 5 --dead-letters
  sybline queues update orders --message-ttl 1h --retry-delay 5s
  sybline queues update orders --rate-limit 100/m          for all consumers together
  sybline queues pause orders                              deliver nothing until `queues resume`
  sybline queues pause orders --tenant acme                the same for one tenant
  sybline queues update orders --tenant acme --max-running 8
  sybline queues count orders --by tenant                  whose backlog is it
  sybline queues jobs orders                               which job is slow or failing
  sybline queues peek orders --job-id invoice-4711         where is this job
  sybline queues peek orders-dlq                           show dead letters and their reasons
  sybline queues redrive orders                            move dead letters back to orders
  sybline queues replay events orders --from 2h            add the last two hours of a stream to orders
  sybline queues allow orders --publish shop --consume role:workers

Exit status: 0 on success, 1 if the request was rejected or failed, 2 for invalid arguments.
""")
_NAME: Final = argument("name", metavar="QUEUE")
_KEY: Final = argument("routing_key", metavar="KEY")
_UNIQUE_KEY: Final = argument("unique_key", metavar="KEY", type=require_utf8, help="the unique key")
_IDS: Final = repeatable(
    "--id", type=integer_parser(1), help="only the message with this ID, as shown by peek; repeatable"
)


@QUEUES.command("list", "list the queues that you may see", PREFIX)
async def _list_queues(client: MemberClient, arguments: Namespace) -> CommandResult:
    request = pb.ListQueuesRequest(prefix=arguments.prefix, with_waits=True)
    found = await list_all(client.call, "Queues.ListQueues", request, pb.ListQueuesResponse())
    return CommandResult(found, "\n".join(list_queues_table(found.queues)))


@QUEUES.command("show", "show the options, counters, consumers and largest groups of a queue", _NAME, may_watch=True)
async def _show(client: MemberClient, arguments: Namespace) -> CommandResult:
    request = pb.GetQueueRequest(name=arguments.name, with_consumers=True, with_waits=True)
    response = await client.call("Queues.GetQueue", request)
    largest = await _list_largest_groups(client, arguments.name)
    shown = as_dict(response.queue) | ({} if largest is None else {"largest_groups": as_dict(largest)["groups"]})
    return CommandResult(shown, describe_queue(response.queue, largest))


async def _list_largest_groups(client: MemberClient, name: str) -> pb.ListGroupsResponse | None:
    """Return None if the user may not peek, which the rest of `show` does not need."""
    try:
        largest: pb.ListGroupsResponse = await client.call("Queues.ListGroups", pb.ListGroupsRequest(name=name))
    except CallFailed as error:
        if error.code.name != "PERMISSION_DENIED":
            print_diagnostics([f"the largest groups are not shown: {error}"], kind="warning: ")
        return None
    return largest


@QUEUES.command(
    "create",
    "create a queue; succeeds if it exists with the same options",
    _NAME,
    repeatable("--routing-key", metavar="KEY", help="routing key to bind; repeatable (default: the name of the queue)"),
    argument(
        "--dead-letters",
        action="store_true",
        help="also create the dead-letter queue NAME-dlq, for messages that are rejected or reach --max-attempts",
    ),
    argument(
        "--type",
        choices=("classic", "quorum", "stream"),
        default="",
        help="a stream keeps its messages after they are read; the others give a queue RabbitMQ's defaults, as a "
        "declaration over AMQP does (default: Sybline's)",
    ),
    argument(
        "--arguments",
        type=parse_queue_arguments,
        metavar="JSON",
        help="RabbitMQ's arguments, such as '{\"x-max-length\": 10}'; they need a type",
    ),
    partial(add_option_flags, fields=FIELDS, is_change=False),
)
async def _create(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Create a queue. Omitted options get their defaults, or keep their values if the queue exists."""
    options = _read_options(arguments)
    request = build_declaration(
        arguments.name,
        arguments.routing_key,
        options,
        dead_letters=arguments.dead_letters,
        queue_type=arguments.type,
        arguments=arguments.arguments,
    )
    queue = await _call_and_print_warnings(client, "Queues.DefineQueue", request)
    declared = (name.removeprefix("x-") for name, value in (arguments.arguments or {}).items() if value)
    _print_ack_preconditions(options, *declared)
    return CommandResult(queue, describe_queue(queue))


@QUEUES.command(
    "update",
    "change the limits or other options of a queue or a tenant",
    _NAME,
    add_group_flag,
    partial(add_option_flags, fields=[each for each in FIELDS if not each.is_fixed], is_change=True),
    argument("--dead-letters", action="store_true", help="give it the dead-letter queue NAME-dlq"),
    argument(
        "--job-defaults",
        action=BooleanOptionalAction,
        help="give it a dead-letter queue, an attempt limit and fair groups, unless it or a policy sets them",
    ),
    add_preview_flags,
)
async def _update(client: MemberClient, arguments: Namespace) -> CommandResult:
    options = _read_options(arguments)
    if arguments.dead_letters or arguments.job_defaults is not None:
        queue = await _update_additions(client, arguments)  # First, so that a new limit deletes no message.
        if not options.specified():
            return CommandResult(queue, describe_queue(queue))
    if not options.specified():
        raise UsageError("nothing to update: pass at least one flag, such as --message-ttl")
    if arguments.group is not None:
        if arguments.dry_run:
            raise UsageError("--dry-run cannot be used with --group, whose limits delete no message")
        _print_ack_preconditions(options, for_tenant=arguments.group_word == "tenant")
        return await change_group(client, arguments, options)
    request = pb.ConfigureQueueRequest(name=arguments.name, options=options.specified())
    if arguments.dry_run:
        return await dry_run(client, configure_queue=request)
    await confirm_change(client, arguments, configure_queue=request)
    queue = await _call_and_print_warnings(client, "Queues.ConfigureQueue", request)
    _print_ack_preconditions(options)
    return CommandResult(queue, describe_queue(queue))


async def _update_additions(client: MemberClient, arguments: Namespace) -> pb.Queue:
    if arguments.group is not None or arguments.dry_run:
        raise UsageError("--dead-letters and --job-defaults cannot be used with --group or --dry-run")
    request = pb.ConfigureQueueRequest(
        name=arguments.name, dead_letters=arguments.dead_letters, job_defaults=arguments.job_defaults
    )
    queue: pb.Queue = (await client.call("Queues.ConfigureQueue", request)).queue
    return queue


def _print_ack_preconditions(options: QueueOptions, *declared: str, for_tenant: bool = False) -> None:
    names = [name.replace("_", "-") for name, value in options.specified().items() if value]
    notes = list(ack_preconditions([*names, *declared]))
    if for_tenant:
        notes = [each.replace("max-unacked", "max-running").replace("consumers", "workers") for each in notes]
    print_diagnostics(notes, kind="note: ")


@QUEUES.command("pause", "stop the deliveries of a queue or a tenant; publishes and acks go on", _NAME, add_group_flag)
async def _pause(client: MemberClient, arguments: Namespace) -> CommandResult:
    if arguments.group is not None:
        return await change_group(client, arguments, QueueOptions(paused=True))
    request = pb.ConfigureQueueRequest(name=arguments.name, options={"paused": True})
    queue = await _call_and_print_warnings(client, "Queues.ConfigureQueue", request)
    unacked = f"; consumers still hold {format_count(queue.counts.leased, 'message')}" if queue.counts.leased else ""
    return CommandResult(queue, f"queue {queue.name} is paused{unacked}")


@QUEUES.command("resume", "end the pause of a queue or a tenant", _NAME, add_group_flag)
async def _resume(client: MemberClient, arguments: Namespace) -> CommandResult:
    if arguments.group is not None:
        return await change_group(client, arguments, QueueOptions(paused=False))
    request = pb.ConfigureQueueRequest(name=arguments.name, options={"paused": False})
    queue = (await client.call_with_retries("Queues.ConfigureQueue", request)).queue
    if source := queue.option_sources.get("paused"):
        name = queue.policy if source == "policy" else queue.operator_policy
        raise CommandFailed(
            f"queue {queue.name} is still paused by the {source} {name}; remove the key `paused` from that policy"
        )
    paused = queue.flow.paused_groups
    still = f"; {format_count(paused, name_groups(queue))} still paused" if paused else ""
    return CommandResult(queue, f"queue {queue.name} is resumed{still}")


QUEUES.command(
    "overrides",
    "list the tenants, or groups, that are paused or have limits of their own",
    _NAME,
)(list_overrides)


def _read_options(arguments: Namespace) -> QueueOptions:
    given = {each.name: getattr(arguments, each.name) for each in FIELDS if each.name in arguments}
    try:
        return QueueOptions(**expand_rate_limit_text(given))
    except InvalidOption as error:
        raise UsageError(str(error)) from error


async def _call_and_print_warnings(client: MemberClient, method: str, request: object) -> pb.Queue:
    response = await client.call_with_retries(method, request)
    print_diagnostics(map(escape_controls, response.warnings), kind="warning: ")
    queue: pb.Queue = response.queue
    return queue


@QUEUES.command(
    "delete",
    "delete a queue with all its messages",
    _NAME,
    confirm="Delete queue {name} with all its messages?",
    preview=purging.preview_deletion,
)
async def _delete(client: MemberClient, arguments: Namespace) -> CommandResult:
    request = pb.DeleteQueueRequest(name=arguments.name)
    missing = f"queue {request.name} does not exist in {describe_current_vhost(client)}"
    return await delete_if_exists(
        client, "Queues.DeleteQueue", request, done=f"queue {request.name} is deleted", missing=missing
    )


@QUEUES.command("bind", "bind a queue to a routing key", _NAME, _KEY)
async def _bind(client: MemberClient, arguments: Namespace) -> CommandResult:
    request = pb.BindQueueRequest(name=arguments.name, routing_key=arguments.routing_key)
    response = await client.call_with_retries("Queues.BindQueue", request)
    return CommandResult(response, f"queue {arguments.name} receives what is published to {arguments.routing_key}")


@QUEUES.command("unbind", "remove a binding", _NAME, _KEY)
async def _unbind(client: MemberClient, arguments: Namespace) -> CommandResult:
    request = pb.UnbindQueueRequest(name=arguments.name, routing_key=arguments.routing_key)
    done = f"queue {request.name} no longer receives what is published to {request.routing_key}"
    missing = f"queue {request.name} has no routing key {request.routing_key} in {describe_current_vhost(client)}"
    return await delete_if_exists(client, "Queues.UnbindQueue", request, done=done, missing=missing)


# --- messages ---
_SCAN_HELP: Final = """\
A filter needs the permission PeekQueue. It covers the messages that are in the queue at the start, in many short calls,
and --timeout applies to each of them.
"""
QUEUES.command(
    "peek",
    "show messages without consuming them",
    _NAME,
    argument(
        "--count", type=integer_parser(1, 1_000), default=20, help="number of messages to show (default: %(default)s)"
    ),
    argument(
        "--after", type=integer_parser(0), default=0, help="continue at this position, which the previous page printed"
    ),
    argument("--cursor", default="", help="the same for a search with a filter"),
    argument("--newest-first", action="store_true", help="start at the tail, where the latest failures are"),
    argument("--from", dest="start", **position_flag_kwargs("where to start in a stream")),
    add_filter_flags,
    examples=_SCAN_HELP,
)(queue_messages.peek)
QUEUES.command(
    "count",
    "count messages, in total or by group, job, header, state or reason",
    _NAME,
    repeatable(
        "--by",
        metavar="FIELD",
        help="tenant or group, job, state, job_state, reason, source, error, error_type, cause or header:NAME; "
        "repeatable",
    ),
    argument("--top", type=integer_parser(1), default=20, help="number of values to show (default: %(default)s)"),
    add_filter_flags,
    examples=_SCAN_HELP,
)(queue_messages.count)
QUEUES.command(
    "job",
    "show what happened to one job: its state, error, worker and attempts",
    _NAME,
    argument("job_id", metavar="JOB_ID", help="the id that its framework has given it, such as a Celery task's"),
    may_watch=True,
)(job_page.show_job)
QUEUES.command(
    "jobs",
    "show outcomes, wait and run time of each job name in the last hour",
    argument("name", nargs="?", default="", metavar="QUEUE", help="show only those of this queue"),
    may_watch=True,
)(job_figures.list_jobs)
QUEUES.command("history", "show the finished runs of jobs, newest first", _NAME, job_history.add_flags)(
    job_history.list_runs
)


def _add_count_default(parser: Any) -> None:
    """The preview replaces this with the number of matches, and a cursor for the messages that it has counted."""
    parser.set_defaults(counted=None)


QUEUES.command(
    "purge",
    "delete the messages of a queue, or those that match a filter",
    _NAME,
    _IDS,
    argument("--unacked", action="store_true", help="also delete unacked messages"),
    argument("--count", type=integer_parser(1), default=0, help="maximum number of messages to delete"),
    add_filter_flags,
    _add_count_default,
    examples=_SCAN_HELP,
    confirm="Delete messages of queue {name}?",
    preview=purging.preview_purge,
)(purging.purge)
QUEUES.command(
    "run-now",
    "end the delay or the retry backoff of the messages that match a filter",
    _NAME,
    _IDS,
    argument("--count", type=integer_parser(1), default=0, help="maximum number of messages"),
    add_filter_flags,
    _add_count_default,
    confirm="Run waiting messages of queue {name} now?",
    preview=waiting_jobs.preview_run_now,
)(waiting_jobs.run_now)
QUEUES.command(
    "reschedule",
    "change when scheduled or delayed messages are due, and keep their bodies and headers",
    _NAME,
    _IDS,
    argument("--delay", required=True, metavar="DURATION", help="they are due after this time from now, such as 2h"),
)(waiting_jobs.reschedule)
QUEUES.command(
    "cancel",
    "delete the waiting message with a unique key",
    _NAME,
    _UNIQUE_KEY,
    confirm="Delete the waiting message with this key from queue {name}?",
)(waiting_jobs.cancel)
QUEUES.command("free-key", "free a unique key, and keep its messages", _NAME, _UNIQUE_KEY)(waiting_jobs.free_key)


async def _preview_trim(client: MemberClient, arguments: Namespace) -> str:
    queue = await get_queue(client, arguments.name)
    pending = queue.stream.pending_deletion.messages
    return f"Messages to delete: up to {pending:,} of {count_messages(queue.counts):,}. "


@QUEUES.command(
    "trim",
    "apply the lowered retention of a stream now, before its grace period is over",
    _NAME,
    confirm="Delete the messages of stream {name} that are outside its retention?",
    preview=_preview_trim,
)
async def _trim(client: MemberClient, arguments: Namespace) -> CommandResult:
    response = await client.call_with_retries("Queues.TrimStream", pb.TrimStreamRequest(name=arguments.name))
    return CommandResult(response, f"{format_count(response.trimmed, 'message')} deleted")


QUEUES.command(
    "redrive",
    "move dead letters back to their source queue",
    _NAME,
    _IDS,
    argument("--count", type=integer_parser(1), default=0, help="maximum number of messages to move, oldest first"),
    argument("--to", default="", metavar="QUEUE", help="move them to this queue instead"),
    add_filter_flags,
    _add_count_default,
    lambda parser: parser.set_defaults(prepare=queue_messages.prepare_redrive),
    examples=_SCAN_HELP + "It asks only on a terminal, and only with a filter other than --reason alone.\n",
    confirm="Redrive them?",
    preview=queue_messages.preview_redrive,
)(queue_messages.redrive)
QUEUES.command(
    "replay",
    "add a range of a stream's messages to a queue",
    argument("name", metavar="STREAM"),
    argument("target", metavar="QUEUE"),
    argument("--from", dest="start", required=True, **position_flag_kwargs("the start of the range")),
    argument("--until", **position_flag_kwargs("its end, which is not included, and is next by default")),
    examples="Here --timeout applies to each batch of 1,000 messages. An empty range is an error.\n",
)(replay)


# --- access ---
def _access_list_flags(text: str) -> list[AddArguments]:
    return [
        repeatable(f"--{name}", metavar="USER", help=f"{text} {name}; role:NAME for a whole role")
        for name in ("publish", "consume")
    ]


@QUEUES.command(
    "allow",
    "restrict publishing or consuming to the listed users",
    _NAME,
    *_access_list_flags("user to allow to"),
    argument("--anyone", action="store_true", help="clear the access lists first, so that roles alone decide"),
)
async def _allow(client: MemberClient, arguments: Namespace) -> CommandResult:
    if not (arguments.publish or arguments.consume or arguments.anyone):
        raise CommandFailed("no user is named: pass --publish, --consume or --anyone")
    queue = await get_queue(client, arguments.name)
    access = pb.QueueAccess() if arguments.anyone else queue.access
    sides = [
        [*(entry for entry in entries if entry != NOBODY or not added), *added]
        for entries, added in ((access.producers, arguments.publish), (access.consumers, arguments.consume))
    ]
    return await _set_access(client, arguments.name, *sides)


@QUEUES.command(
    "disallow", "remove users from the access lists of a queue", _NAME, *_access_list_flags("user who may no longer")
)
async def _disallow(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Remove users from an access list. The last user must stay, because an empty list means no restriction."""
    if not (arguments.publish or arguments.consume):
        raise CommandFailed("no user is named: pass --publish or --consume")
    access = (await get_queue(client, arguments.name)).access
    sides = []
    for name, entries, gone in (
        ("publish", access.producers, arguments.publish),
        ("consume", access.consumers, arguments.consume),
    ):
        if gone and not entries:
            print(f"sybline: the queue has no list of its own for {name}; `allow` starts one", file=sys.stderr)
        left = [entry for entry in entries if entry not in gone]
        if entries and not left:
            raise CommandFailed(
                f"no user would be left on the access list for {name}, and an empty list restricts no user: "
                "`allow --anyone` clears the lists; to keep a user out, allow another one first"
            )
        sides.append(left)
    return await _set_access(client, arguments.name, *sides)


async def _set_access(
    client: MemberClient, name: str, producers: Iterable[str], consumers: Iterable[str]
) -> CommandResult:
    access = pb.QueueAccess(producers=dict.fromkeys(producers), consumers=dict.fromkeys(consumers))
    await client.call_with_retries("Queues.SetQueueAccess", pb.SetQueueAccessRequest(name=name, access=access))
    return CommandResult(access, describe_access(access))
