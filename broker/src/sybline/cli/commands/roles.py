"""`sybline roles …` and `sybline sessions …`: what users may do, and which logins are in use."""

import argparse
from typing import Any, Final

from sybline.cli.admin_command import add_action, ask_first
from sybline.cli.argument_values import parse_text
from sybline.cli.parsers import add_group

_MODULE: Final = "sybline.cli.commands.account_commands"
_ROLE_EXAMPLES: Final = """\
examples:
  sybline roles list
  sybline roles put auditor --allow 'PeekQueue:*' --deny PeekQueue:salaries --allow ListAccounts
  sybline users assign ann auditor

ACTION is one of a role document (docs/administration.md); NAME a queue or routing key, `a*` all that begin with a.
"""
_SESSION_EXAMPLES: Final = """\
examples:
  sybline sessions list shop          its logins, and the messages that each works on
  sybline sessions end shop           all of them; messages go back to their queues
"""


def add_to(commands: Any) -> None:
    """Add the commands to the parser's."""
    actions = add_group(commands, "roles", "look at and manage roles", _ROLE_EXAMPLES)
    parser = add_action(actions, _MODULE, "list-roles", "show all roles", name="list")
    parser.add_argument("prefix", nargs="?", default="", metavar="PREFIX", help="show only names that begin so")
    parser = add_action(actions, _MODULE, "show-role", "show what a role allows", name="show")
    parser.add_argument("name", metavar="ROLE")
    parser = add_action(actions, _MODULE, "put-role", "create a role, or replace what it allows", name="put")
    parser.add_argument("name", metavar="ROLE")
    for verdict in ("allow", "deny"):
        parser.add_argument(
            f"--{verdict}",
            action="append",
            type=_parse_right,
            default=[],
            metavar="ACTION[:NAME]",
            help="may be repeated",
        )
    parser = add_action(actions, _MODULE, "delete-role", "delete a role that no user has", name="delete")
    parser.add_argument("name", metavar="ROLE")

    actions = add_group(commands, "sessions", "look at and end logins", _SESSION_EXAMPLES)
    parser = add_action(actions, _MODULE, "list-sessions", "show logins and what they hold", name="list")
    parser.add_argument("name", nargs="?", default="", metavar="USER", help="(default: all)")
    parser = add_action(actions, _MODULE, "end-sessions", "end the logins of a user", name="end")
    parser.add_argument("name", metavar="USER")
    parser.add_argument("--id", default="", help="only this one; as list shows it")
    ask_first(parser, "End sessions of user {name}?")
    add_action(commands, _MODULE, "whoami", "show the user of the login, its roles and rights")


def _parse_right(text: str) -> tuple[str, str]:
    """Parse ACTION[:NAME]. `ACTION:` is what an unset shell variable leaves, and must not mean every name."""
    action, colon, entity = parse_text(text).partition(":")
    if not action or (colon and not entity):
        raise argparse.ArgumentTypeError(f"{text!r} is not ACTION or ACTION:NAME; the name for all is '*'")
    return action, entity or "*"
