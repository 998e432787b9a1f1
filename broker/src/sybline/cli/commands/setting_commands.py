"""The implementation of `sybline settings …`, with one function per command."""

from argparse import Namespace
from collections import Counter
from collections.abc import Iterable
from typing import Final

from sybline.cli.connection import UsageError
from sybline.cli.member_client import MemberClient
from sybline.cli.output import CommandResult, format_table
from sybline.v1 import admin_pb2 as pb

_SOURCES: Final = {
    pb.SETTING_SOURCE_MEMBER: "each member's configuration",
    pb.SETTING_SOURCE_LEADER: "the leader's configuration",
    pb.SETTING_SOURCE_ADMINISTRATOR: "an administrator",
}


async def list_settings(client: MemberClient, _: Namespace) -> CommandResult:
    """Return all settings of the cluster."""
    response = await client.call("ListSettings", pb.ListSettingsRequest())
    return CommandResult(response, _show(response.settings))


async def set_settings(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Override settings on all members."""
    for name, count in Counter(name for name, _ in arguments.value).items():
        if count > 1:
            raise UsageError(f"{name} is given twice")
    request = pb.UpdateSettingsRequest(values=dict(arguments.value))
    response = await client.call_with_retries("UpdateSettings", request)
    return CommandResult(response, _show(response.settings))


async def reset_settings(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Remove overrides."""
    response = await client.call_with_retries("UpdateSettings", pb.UpdateSettingsRequest(reset=arguments.name))
    return CommandResult(response, _show(response.settings))


def _show(settings: Iterable[pb.Setting]) -> str:
    rows = [("SETTING", "VALUE", "FROM", "THIS MEMBER")]
    rows += [
        (
            each.name,
            each.value or "none",
            _SOURCES[each.source],
            "as the cluster" if each.own_value == each.value else each.own_value or "none",
        )
        for each in settings
    ]
    return "\n".join(format_table(rows))


COMMANDS: Final = {"list": list_settings, "set": set_settings, "reset": reset_settings}
