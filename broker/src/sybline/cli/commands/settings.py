"""`sybline settings …`: the settings that are the same on all members."""

import argparse
from typing import Any, Final

from sybline.cli.admin_command import add_action
from sybline.cli.argument_values import parse_text
from sybline.cli.parsers import add_group
from sybline.util.text import trim

_MODULE: Final = "sybline.cli.commands.setting_commands"
_EXAMPLES: Final = """\
examples:
  sybline settings list                       the values in force, and where they come from
  sybline settings set queues.lease_s=60      for all members, also if their configuration differs
  sybline settings reset queues.lease_s       the leader's configuration counts again

Settings that each member has for itself are in its configuration: docs/configuration.md
"""


def add_to(commands: Any) -> None:
    """Add the commands to the parser's."""
    actions = add_group(commands, "settings", "show and change the settings of the cluster", _EXAMPLES)
    add_action(actions, _MODULE, "list", "show the settings that are the same on all members")
    parser = add_action(actions, _MODULE, "set", "set settings for all members")
    parser.add_argument(
        "value", nargs="+", type=_parse_value, metavar="NAME=VALUE", help="as in a member's configuration"
    )
    parser = add_action(actions, _MODULE, "reset", "let the leader's configuration count again")
    parser.add_argument("name", nargs="+", metavar="NAME")


def _parse_value(text: str) -> tuple[str, str]:
    name, equals, value = parse_text(text).partition("=")
    if not (name and equals):
        raise argparse.ArgumentTypeError(f"{text!r} is not NAME=VALUE, such as queues.lease_s=60")
    return trim(name), trim(value)
