"""`sybline roles …` and `sybline sessions …`: what users may do, and which logins are in use."""

import argparse
from typing import Any, Final

from sybline.cli.arguments import add_group, parse_text
from sybline.cli.runner import add_action, add_confirmation

_MODULE: Final = "sybline.cli.commands.account_commands"
_ROLE_EXAMPLES: Final = """\
examples:
  sybline roles list
  sybline roles put auditor --allow 'PeekQueue:*' --deny PeekQueue:salaries --allow ListAccounts
  sybline users assign ann auditor

ACTION is an action such as SubmitMessage. NAME is a queue, an exchange, a routing key or EXCHANGE/KEY; `a*` matches all
names that begin with a.
"""
_SESSION_EXAMPLES: Final = """\
examples:
  sybline sessions list shop          list the user's sessions, AMQP connections and unacked messages
  sybline sessions end shop           end them all, close the connections and requeue the messages
"""


def add_to(commands: Any) -> None:
    """Register the commands."""
    actions = add_group(commands, "roles", "manage roles", _ROLE_EXAMPLES)
    parser = add_action(actions, _MODULE, "list-roles", "list roles", name="list")
    parser.add_argument("prefix", nargs="?", default="", metavar="PREFIX", help="list only names with this prefix")
    parser = add_action(actions, _MODULE, "show-role", "show the permissions of a role", name="show")
    parser.add_argument("name", metavar="ROLE")
    parser = add_action(actions, _MODULE, "put-role", "create a role, or replace its permissions", name="put")
    parser.add_argument("name", metavar="ROLE")
    for verdict in ("allow", "deny"):
        parser.add_argument(
            f"--{verdict}",
            action="append",
            type=_parse_permission,
            default=[],
            metavar="ACTION[:NAME]",
            help=f"{verdict} an action, on all names or on NAME; repeatable",
        )
    parser = add_action(actions, _MODULE, "delete-role", "delete an unassigned role", name="delete")
    parser.add_argument("name", metavar="ROLE")

    actions = add_group(commands, "sessions", "list and end sessions", _SESSION_EXAMPLES)
    parser = add_action(actions, _MODULE, "list-sessions", "list sessions and their unacked messages", name="list")
    parser.add_argument("name", nargs="?", default="", metavar="USER", help="user name (default: all users)")
    parser = add_action(actions, _MODULE, "end-sessions", "end the sessions of a user", name="end")
    parser.add_argument("name", metavar="USER")
    parser.add_argument("--id", default="", help="end only the session with this ID, as `sessions list` shows it")
    add_confirmation(parser, "End sessions of user {name}?")
    add_action(commands, _MODULE, "whoami", "show the current user, its roles and its permissions")


def _parse_permission(text: str) -> tuple[str, str]:
    """Parse ACTION[:NAME]. `ACTION:` is what an unset shell variable leaves, and must not mean every name."""
    action, colon, entity = parse_text(text).partition(":")
    if not action or (colon and not entity):
        raise argparse.ArgumentTypeError(f"{text!r} is not ACTION or ACTION:NAME; the name for all is '*'")
    return action, entity or "*"
