"""`sybline settings …`: the parsers of the commands for cluster-wide settings."""

import argparse
from typing import Any, Final

from sybline.cli.arguments import add_group, parse_text
from sybline.cli.runner import add_action
from sybline.util.text import trim

_MODULE: Final = "sybline.cli.commands.setting_commands"
_EXAMPLES: Final = """\
examples:
  sybline settings list                       show the effective values and their sources
  sybline settings set queues.lease_s=60      override the configuration of all members
  sybline settings reset queues.lease_s       return to the leader's configuration

Per-member settings are in each member's configuration: docs/configuration.md
"""


def add_to(commands: Any) -> None:
    """Register the commands."""
    actions = add_group(commands, "settings", "manage cluster-wide settings", _EXAMPLES)
    add_action(actions, _MODULE, "list", "list the cluster-wide settings")
    parser = add_action(actions, _MODULE, "set", "override settings on all members")
    parser.add_argument(
        "value", nargs="+", type=_parse_value, metavar="NAME=VALUE", help="as in a member's configuration"
    )
    parser = add_action(actions, _MODULE, "reset", "remove overrides, so that the leader's configuration applies")
    parser.add_argument("name", nargs="+", metavar="NAME", help="setting to reset")


def _parse_value(text: str) -> tuple[str, str]:
    name, equals, value = parse_text(text).partition("=")
    if not (name and equals):
        raise argparse.ArgumentTypeError(f"{text!r} is not NAME=VALUE, such as queues.lease_s=60")
    return trim(name), trim(value)
