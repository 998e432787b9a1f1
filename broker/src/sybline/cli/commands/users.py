"""`sybline users …`: the users of a running cluster, their passwords, and what they may do."""

import argparse
import sys
from typing import Any, Final

from sybline.cli.admin_command import add_action, ask_first
from sybline.cli.connection_arguments import NoCredentials, ask_password, load_secret
from sybline.cli.parsers import add_group
from sybline.util.text import trim_path

_MODULE: Final = "sybline.cli.commands.account_commands"
_GROUP_EXAMPLES: Final = """\
examples:
  sybline users add shop --producer orders --consumer returns    asks for the password
  sybline users may shop GetMessages orders                     yes or no, and why
  sybline users remove shop

Exit status 0: done, or yes; 1: refused, failed, or no; 2: wrong arguments.
"""
_EXAMPLES: Final = """\
examples:
  sybline users set-password shop                                  asks for the new password
  sybline users set-password shop --new-password-file new.txt

The old password of another user is not needed. All sessions of that user end, so its programs need the new password.
It takes the rights to create and delete users and to assign roles, and the role ROOT if the user has that.
Your own password, that of --user, takes the one you log in with; your other sessions end.
Exit status 0: done; 1: refused or failed; 2: wrong arguments.
"""


def add_to(commands: Any) -> None:
    """Add the commands to the parser's."""
    actions = add_group(commands, "users", "look at and manage users and what they may do", _GROUP_EXAMPLES)
    parser = _add_user(actions, "set-password", "give a user a new password")
    parser.epilog = _EXAMPLES
    _add_new_password(parser)
    parser = add_action(actions, _MODULE, "list", "show users with their roles and sessions")
    parser.add_argument("prefix", nargs="?", default="", metavar="PREFIX", help="show only names that begin so")
    parser = _add_user(actions, "add", "create a user")
    _add_new_password(parser)
    parser.add_argument("--role", action="append", default=[], help="that it gets; may be repeated")
    _add_rights(parser)
    _add_rights(_add_user(actions, "allow", "let a user publish to more keys, or consume more queues"))
    ask_first(_add_user(actions, "remove", "delete a user and end its sessions"), "Delete user {name}?")
    for name, text in (("assign", "give a user a role"), ("unassign", "take a role away from a user")):
        _add_user(actions, name, text).add_argument("role", metavar="ROLE")
    ask_first(_add_user(actions, "disable", "forbid a user everything and end its sessions"), "Disable user {name}?")
    _add_user(actions, "enable", "undo `disable`")
    parser = _add_user(actions, "may", "say whether a user may do something, and why not")
    parser.add_argument("what", metavar="ACTION", help="as in a role document: SubmitMessage, GetMessages, …")
    parser.add_argument("entity", nargs="?", default="", metavar="NAME", help="of the queue or routing key")


def _add_user(actions: Any, name: str, text: str) -> Any:
    parser = add_action(actions, _MODULE, name, text)
    parser.add_argument("name", metavar="NAME", help="of the user")
    return parser


def _add_rights(parser: Any) -> None:
    parser.add_argument(
        "--producer",
        dest="publish",
        action="append",
        default=[],
        metavar="KEY",
        help="routing key that it may publish to; `a*`: all in a",
    )
    parser.add_argument(
        "--consumer",
        dest="consume",
        action="append",
        default=[],
        metavar="QUEUE",
        help="queue that it may consume; `a*`: all in a",
    )


def _add_new_password(parser: Any) -> None:
    parser.add_argument(
        "--new-password-file",
        type=trim_path,
        metavar="FILE",
        help="file with the new password; a terminal is asked for it",
    )
    parser.set_defaults(prepare=_read_new_password)


def _read_new_password(arguments: argparse.Namespace) -> None:
    """Take the new password from its file, or from the terminal.

    Raises:
        NoCredentials: there is neither.
    """
    path = arguments.new_password_file
    arguments.new_password = _ask_twice(arguments.name) if path is None else load_secret(path)


def _ask_twice(name: str) -> str:
    if not sys.stdin or not sys.stdin.isatty():
        raise NoCredentials(f"no new password for {name}: give --new-password-file")
    new = ask_password(f"new password of {name}: ")
    if ask_password("the same again: ") != new:
        raise NoCredentials("the two are not the same; nothing was done")
    return new
