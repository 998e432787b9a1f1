"""Runs idempotent delete commands, which succeed even if the object does not exist."""

from typing import Any

from sybline.cli.member_client import MemberClient
from sybline.cli.output import CommandResult


async def delete_if_exists(
    client: MemberClient, method: str, request: Any, *, done: str, missing: str
) -> CommandResult:
    """Call a delete RPC. The result's text is `done`, or starts with `missing` if there was nothing to delete."""
    response = await client.call_with_retries(method, request)
    if not response.unchanged:
        return CommandResult(response, done)
    effect = (
        "an attempt whose response was lost may have removed it" if client.has_lost_response else "nothing was changed"
    )
    return CommandResult(response, f"{missing}; {effect}")


def describe_current_vhost(client: MemberClient) -> str:
    """Return the virtual host's name for a not-found message, because a forgotten --vhost is the usual cause."""
    return f"virtual host {client.access.vhost}" if client.access.vhost else "the default virtual host"
