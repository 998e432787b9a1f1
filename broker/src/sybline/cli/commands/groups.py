"""The part of `sybline queues` for single groups: `--group` of update, pause and resume, and `overrides`."""

from argparse import Action, ArgumentParser, Namespace
from typing import Any

from sybline.cli.arguments import UsageError, print_diagnostics
from sybline.cli.commands.queue_messages import get_queue
from sybline.cli.member_client import MemberClient
from sybline.cli.output import CommandResult, format_duration, format_table, without_empty_columns
from sybline.client.job_views.queues import effective_options, name_groups
from sybline.client.listing import list_all
from sybline.queue_options import BY_NAME, GROUP_EXCEPTION_OPTIONS, QueueOptions
from sybline.queue_options.rates import Rate
from sybline.util.text import escape_controls, format_count
from sybline.v1 import queues_pb2 as pb


class _GroupFlag(Action):
    """Also stores the user's word for a group, so that the response can use it."""

    def __call__(self, _: ArgumentParser, namespace: Namespace, value: Any, option_string: str | None = None) -> None:
        namespace.group, namespace.group_word = value, str(option_string).removeprefix("--")


def add_group_flag(parser: Any) -> None:
    """Add --group and --tenant."""
    text = "only this tenant, or group, which needs no messages yet"
    parser.add_argument("--group", "--tenant", action=_GroupFlag, metavar="NAME", help=text)


async def change_group(client: MemberClient, arguments: Namespace, options: QueueOptions) -> CommandResult:
    """Change the options of the group that `--group` names."""
    word = arguments.group_word
    for name in (name for name in options.specified() if name not in GROUP_EXCEPTION_OPTIONS):
        allowed = ", ".join(BY_NAME[each].flag for each in GROUP_EXCEPTION_OPTIONS)
        raise UsageError(f"{BY_NAME[name].flag} cannot be used with --{word}, which supports only {allowed}")
    change = pb.GroupException(group=arguments.group, options=options.specified())
    request = pb.ConfigureGroupsRequest(name=arguments.name, groups=[change])
    response = await client.call_with_retries("Queues.ConfigureGroups", request)
    print_diagnostics(map(escape_controls, response.warnings), kind="warning: ")
    [group] = response.groups
    if options.specified().keys() != {"paused"}:
        row = _group_row(group, word, await get_queue(client, arguments.name))
        return CommandResult(group, "\n".join(format_table(without_empty_columns([row]))))
    outcomes = ("is paused", "was paused already") if options.paused else ("is resumed", "was not paused")
    done = f"{word} {escape_controls(group.group)} of queue {arguments.name} {outcomes[response.unchanged]}"
    if group.HasField("messages"):
        done += (
            f"; {format_count(group.messages, 'job' if word == 'tenant' else 'message')} (scheduled ones not counted)"
        )
        done += ", so check its name" if options.paused and not group.messages else ""
    return CommandResult(group, done)


async def list_overrides(client: MemberClient, arguments: Namespace) -> CommandResult:
    """List the groups of a queue that are paused or have limits of their own."""
    request = pb.ListGroupExceptionsRequest(name=arguments.name)
    found = await list_all(
        client.call_with_retries, "Queues.ListGroupExceptions", request, pb.ListGroupExceptionsResponse()
    )
    word = name_groups(queue := await get_queue(client, arguments.name))
    rows = [_group_row(each, word, queue) for each in found.groups]
    lines = format_table(without_empty_columns(rows)) if rows else []
    return CommandResult(found, "\n".join(lines) or f"no {word} of queue {arguments.name} is paused or has own limits")


def _group_row(group: pb.GroupException, word: str, queue: pb.Queue) -> dict[str, str]:
    options, common = group.options, effective_options(queue)
    common_rate = f"{Rate.of(common.group_rate_limit, common.group_rate_period_ms)} (queue)"
    common_cap = f"{common.group_max_unacked:,} (queue)" if common.group_max_unacked else "-"
    cap, size = ("MAX RUNNING", "JOBS") if word == "tenant" else ("MAX UNACKED", "MESSAGES")
    rate = common_rate if common.group_rate_limit else "-"
    if options.rate_limit or (options.rate_period_ms and rate == "-"):  # A period alone has no effect, but is stored.
        rate = str(Rate.of(options.rate_limit, options.rate_period_ms))
    return {
        word.upper(): group.group,
        "PAUSED": f"for {format_duration(group.paused_ms)}" if options.paused else "-",
        "RATE LIMIT": rate,
        "BURST": f"{options.rate_burst:,}" if options.rate_burst else "-",
        cap: f"{options.max_unacked:,}" if options.max_unacked else common_cap,
        size: f"{group.messages:,}" if group.HasField("messages") else "",
    }
