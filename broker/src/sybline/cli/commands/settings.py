"""`sybline settings …`: the cluster-wide settings."""

from argparse import ArgumentTypeError, Namespace
from collections.abc import Iterable
from typing import Final

from sybline.cli.arguments import parse_text
from sybline.cli.command_groups import CommandGroup, argument
from sybline.cli.member_client import MemberClient
from sybline.cli.output import CommandResult, format_table
from sybline.queue_options.setting_names import documented_setting_name, stored_setting_name
from sybline.util.text import trim
from sybline.v1 import admin_pb2 as pb

SETTINGS: Final = CommandGroup(
    """\
examples:
  sybline settings list                       show the effective values and their sources
  sybline settings set queues.lease_s=60      override the configuration of all members
  sybline settings reset queues.lease_s       return to the leader's configuration

Per-member settings are in each member's configuration: docs/configuration.md
""",
    in_vhost=False,
)
_SOURCES: Final = {
    pb.SETTING_SOURCE_MEMBER: "each member's configuration",
    pb.SETTING_SOURCE_LEADER: "the leader's configuration",
    pb.SETTING_SOURCE_ADMINISTRATOR: "an administrator",
}


def _parse_assignment(text: str) -> tuple[str, str]:
    name, equals, value = parse_text(text).partition("=")
    if not (name and equals):
        raise ArgumentTypeError(f"{text!r} is not NAME=VALUE, such as queues.lease_s=60")
    return documented_setting_name(stored_setting_name(trim(name))), trim(value)


@SETTINGS.command("list", "list the cluster-wide settings")
async def _list_settings(client: MemberClient, _: Namespace) -> CommandResult:
    response = await client.call("ListSettings", pb.ListSettingsRequest())
    return CommandResult(response, _format_settings(response.settings))


@SETTINGS.command(
    "set",
    "override settings on all members",
    argument("value", nargs="+", type=_parse_assignment, metavar="NAME=VALUE", help="as in a member's configuration"),
)
async def _set_settings(client: MemberClient, arguments: Namespace) -> CommandResult:
    request = pb.UpdateSettingsRequest(values={stored_setting_name(name): value for name, value in arguments.value})
    response = await client.call_with_retries("UpdateSettings", request)
    return CommandResult(response, _format_settings(response.settings))


@SETTINGS.command(
    "reset",
    "remove overrides, so that the leader's configuration applies",
    argument("name", nargs="+", metavar="NAME", help="setting to reset"),
)
async def _reset_settings(client: MemberClient, arguments: Namespace) -> CommandResult:
    response = await client.call_with_retries(
        "UpdateSettings", pb.UpdateSettingsRequest(reset=map(stored_setting_name, arguments.name))
    )
    return CommandResult(response, _format_settings(response.settings))


def _format_settings(settings: Iterable[pb.Setting]) -> str:
    rows = [("SETTING", "VALUE", "FROM", "THIS MEMBER")]
    rows += [
        (
            documented_setting_name(each.name),
            each.value or "none",
            _SOURCES[each.source],
            "as the cluster" if each.own_value == each.value else each.own_value or "none",
        )
        for each in settings
    ]
    return "\n".join(format_table(rows))
