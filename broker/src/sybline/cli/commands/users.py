"""`sybline users …`: the users of a running cluster, their passwords, and what they may do."""

import argparse
import sys
from typing import Any, Final

from sybline.cli.arguments import add_group
from sybline.cli.connection import UsageError, ask_password, load_secret
from sybline.cli.runner import add_action, add_confirmation
from sybline.util.text import trim_path

_MODULE: Final = "sybline.cli.commands.account_commands"
_GROUP_EXAMPLES: Final = """\
examples:
  sybline users add shop --producer orders --consumer returns    prompts for the password
  sybline users may shop GetMessages orders                     yes or no, and why
  sybline users remove shop

Exit status 0: success, or yes; 1: failure, or no; 2: invalid arguments.
"""
_EXAMPLES: Final = """\
examples:
  sybline users set-password shop                                  prompts for the new password
  sybline users set-password shop --new-password-file new.txt

The old password of another user is not needed. All sessions of that user end, so its programs need the new password.
This needs the permissions to create and delete users and to assign roles, and the role ROOT if the user has that role.
To change your own password (that of --user), log in with the current one. Your other sessions end.
Exit status 0: success; 1: failure; 2: invalid arguments.
"""


def add_to(commands: Any) -> None:
    """Register the commands."""
    actions = add_group(commands, "users", "manage users and their permissions", _GROUP_EXAMPLES)
    parser = _add_user(actions, "set-password", "change a user's password")
    parser.epilog = _EXAMPLES
    _add_new_password(parser)
    parser = add_action(actions, _MODULE, "list", "list users with their roles and sessions")
    parser.add_argument("prefix", nargs="?", default="", metavar="PREFIX", help="list only names with this prefix")
    parser = _add_user(actions, "add", "create a user")
    _add_new_password(parser)
    parser.add_argument("--role", action="append", default=[], help="role to assign; repeatable")
    _add_permissions(parser)
    _add_permissions(_add_user(actions, "allow", "grant a user permission to publish or consume"))
    add_confirmation(_add_user(actions, "remove", "delete a user and end its sessions"), "Delete user {name}?")
    for name, text in (("assign", "assign a role to a user"), ("unassign", "remove a role from a user")):
        _add_user(actions, name, text).add_argument("role", metavar="ROLE")
    add_confirmation(_add_user(actions, "disable", "disable a user and end its sessions"), "Disable user {name}?")
    _add_user(actions, "enable", "enable a disabled user")
    parser = _add_user(actions, "may", "check whether a user has a permission")
    parser.add_argument("what", metavar="ACTION", help="an action of a role, such as SubmitMessage or GetMessages")
    parser.add_argument("entity", nargs="?", default="", metavar="NAME", help="queue or routing key")


def _add_user(actions: Any, name: str, text: str) -> Any:
    parser = add_action(actions, _MODULE, name, text)
    parser.add_argument("name", metavar="NAME", help="user name")
    return parser


def _add_permissions(parser: Any) -> None:
    parser.add_argument(
        "--producer",
        dest="publish",
        action="append",
        default=[],
        metavar="KEY",
        help="routing key that the user may publish to; `a*` matches a prefix; repeatable",
    )
    parser.add_argument(
        "--consumer",
        dest="consume",
        action="append",
        default=[],
        metavar="QUEUE",
        help="queue that the user may consume from; `a*` matches a prefix; repeatable",
    )


def _add_new_password(parser: Any) -> None:
    parser.add_argument(
        "--new-password-file",
        type=trim_path,
        metavar="FILE",
        help="file with the new password (default: a prompt)",
    )
    parser.set_defaults(prepare=_read_new_password)


def _read_new_password(arguments: argparse.Namespace) -> None:
    """Take the new password from its file, or from the terminal.

    Raises:
        UsageError: there is neither.
    """
    path = arguments.new_password_file
    arguments.new_password = _ask_twice(arguments.name) if path is None else load_secret(path)


def _ask_twice(name: str) -> str:
    if not sys.stdin or not sys.stdin.isatty():
        raise UsageError(f"no new password for {name}: give --new-password-file")
    new = ask_password(f"new password of {name}: ")
    if ask_password("repeat the password: ") != new:
        raise UsageError("the passwords do not match; nothing was done")
    return new
