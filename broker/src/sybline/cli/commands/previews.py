"""Previews how a change of options or policies affects the messages in queues."""

from argparse import ArgumentParser, Namespace
from typing import Any, Final

import grpc

from sybline.cli.arguments import print_diagnostics
from sybline.cli.member_client import CallFailed, MemberClient
from sybline.cli.output import CommandResult
from sybline.cli.runner import add_confirmation, confirm_losses
from sybline.client.previews import describe_losses
from sybline.util.text import escape_controls
from sybline.v1 import vhosts_pb2 as pb

_METHOD: Final = "Vhosts.ApplyChanges"


def add_preview_flags(parser: ArgumentParser) -> None:
    """Add the flags of a change that may delete messages."""
    text = "show how many messages would be deleted, and change nothing"
    parser.add_argument("--dry-run", action="store_true", help=text)
    add_confirmation(parser)


async def dry_run(client: MemberClient, **change: Any) -> CommandResult:
    """Preview one change without applying it. `change` is one field of TopologyChange, such as `put_policy=…`."""
    preview = await client.call_with_retries(_METHOD, pb.ApplyChangesRequest(changes=[change], dry_run=True))
    lines = [*(each.text for each in preview.policies), *(describe_losses(preview) or ["no message is deleted"])]
    return CommandResult(preview, "\n".join([*map(escape_controls, lines), "This was a dry run; nothing was changed."]))


async def confirm_change(client: MemberClient, arguments: Namespace, **change: Any) -> None:
    """Print the `dry_run` preview of an upcoming change to standard error, and ask if it deletes messages."""
    try:
        preview = await client.call_with_retries(_METHOD, pb.ApplyChangesRequest(changes=[change], dry_run=True))
    except CallFailed as error:
        if error.code in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED):
            raise
        return  # The change itself reports any other error.
    confirm_losses(arguments, describe_losses(preview))
    print_diagnostics(escape_controls(each.text) for each in preview.policies)
