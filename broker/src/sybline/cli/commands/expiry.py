"""`sybline expiry …`: shows and resumes the TTLs, queue expiry and retention that a restore has suspended."""

from argparse import Namespace
from typing import Final

from sybline.cli.command_groups import CommandGroup
from sybline.cli.member_client import MemberClient
from sybline.cli.output import CommandResult, format_table
from sybline.util.text import format_count
from sybline.v1 import admin_pb2 as pb

EXPIRY: Final = CommandGroup(
    """\
examples:
  sybline expiry show       list what TTLs, queue expiry and retention would delete now
  sybline expiry resume     let them delete it

`sybline restore --suspend-expiry` suspends them. More: docs/operations/backup.md
""",
    in_vhost=False,
)


@EXPIRY.command("show", "show whether expiry is suspended, and what it would delete")
async def _show(client: MemberClient, _: Namespace) -> CommandResult:
    found = await client.call_with_retries("GetExpiry", pb.GetExpiryRequest())
    rows = [(each.vhost, each.queue, each.cause, f"{each.messages:,}") for each in found.queues]
    table = format_table([("VHOST", "QUEUE", "CAUSE", "MESSAGES"), *rows]) if rows else []
    state = (
        f"expiry is {'suspended' if found.suspended else 'active'}; {format_count(found.messages, 'message')} at risk"
    )
    return CommandResult(found, "\n".join([*table, state]))


async def _preview(client: MemberClient, arguments: Namespace) -> str:
    return (await _show(client, arguments)).text + "\n"


@EXPIRY.command("resume", "end the suspension", confirm="Let these messages expire?", preview=_preview)
async def _resume(client: MemberClient, _: Namespace) -> CommandResult:
    response = await client.call_with_retries("ResumeExpiry", pb.ResumeExpiryRequest())
    return CommandResult(response, "expiry was not suspended" if response.unchanged else "expiry is resumed")
