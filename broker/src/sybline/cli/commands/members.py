"""`sybline members …`: the parsers of the commands that list, add, change and remove members."""

import argparse
import sys
from typing import Any, Final

from sybline.cli.arguments import add_command, add_group, whole_number
from sybline.cli.output import add_output_arguments, describe_stop
from sybline.cli.runner import WRONG_ARGUMENTS_STATUS, add_client_arguments, run_client
from sybline.client.access import Access

_WAIT_S: Final = 30.0
_ADD_WAIT_S: Final = 600.0  # a learner may have a lot to receive

_EXAMPLES: Final = """\
examples:
  sybline members list --server broker-0:2221 --password-file pw
  kubectl exec orders-0 -- sybline members list    in a pod, no arguments are needed
  sybline members add broker-3:1111                add a learner and promote it once it has caught up
  sybline members may-stop 2 && kubectl delete pod broker-1
  sybline members remove 2

Any member can be the server. Exit status 0: success, or yes; 1: failure, or no; 2: invalid arguments.
More: docs/operations/without-kubernetes.md
"""


def add_to(commands: Any) -> None:
    """Register the commands."""
    actions = add_group(commands, "members", "list and change the members of a running cluster", _EXAMPLES)
    _add_queries(actions)
    _add_changes(actions)


def _add_queries(actions: Any) -> None:
    parser = _add_action(actions, "list", "list the members and their state", may_watch=True)
    parser.add_argument(
        "--own-view", action="store_true", help="show the local view of --server; works without a leader"
    )
    _add_action(actions, "status", "show the state, log and disk of the member at --server", may_watch=True)
    parser = _add_action(actions, "may-stop", "check whether it is safe to stop a member now")
    _add_id(parser)


def _add_changes(actions: Any) -> None:
    parser = _add_action(actions, "add", "add a running, empty member and make it a voter", wait_s=_ADD_WAIT_S)
    parser.add_argument("address", metavar="HOST:PORT", help="peer address of the new member")
    parser.add_argument("--name", default="", help="display name (default: the member's own name)")
    parser.add_argument("--learner", action="store_true", help="add it as a learner, and do not promote it")
    _add_version(parser)

    parser = _add_action(actions, "promote", "promote a caught-up learner to voter")
    _add_id(parser)
    _add_version(parser)

    parser = _add_action(actions, "remove", "remove a member permanently")
    _add_id(parser)
    parser.add_argument(
        "--force", action="store_true", help="remove it even if the remaining healthy voters are not a quorum"
    )
    parser.add_argument("--yes", action="store_true", help="do not ask for confirmation of --force")
    _add_version(parser)

    parser = _add_action(actions, "update", "change the address of a member")
    _add_id(parser)
    parser.add_argument("address", metavar="HOST:PORT", help="new peer address")
    _add_version(parser)

    parser = _add_action(actions, "transfer-leadership", "transfer leadership to another member")
    _add_id(parser, nargs="?", default=0, text="ID of the new leader (default: the member with the longest log)")


def _add_action(actions: Any, name: str, text: str, *, wait_s: float = _WAIT_S, may_watch: bool = False) -> Any:
    parser = add_command(actions, name, text, allow_abbrev=True)  # as in the first release
    add_output_arguments(parser, may_watch=may_watch, has_json_flag=True)
    add_client_arguments(parser, timeout_s=wait_s)
    parser.set_defaults(run=run, action=name)
    return parser


def _add_id(parser: Any, *, text: str = "member ID", **more: Any) -> None:
    parser.add_argument("id", type=whole_number(1), metavar="ID", help=text, **more)


def _add_version(parser: Any) -> None:
    parser.add_argument(
        "--expected-version",
        type=whole_number(0),
        metavar="N",
        help="fail unless the configuration has this version (default: the current one)",
    )


def run(arguments: argparse.Namespace) -> int:
    """Run the command and return the exit status."""
    return run_client(
        arguments,
        lambda access: _run(arguments, access),
        if_stopped=describe_stop(arguments, "the change may have been made, see `sybline members list`"),
    )


def _run(arguments: argparse.Namespace, access: Access) -> int:
    from sybline.cli.commands.member_commands import explain_forced_removal, run_command
    from sybline.cli.signals import run_until_stopped

    if arguments.action == "remove" and arguments.force and not arguments.yes:
        print(run_until_stopped(explain_forced_removal(arguments, access)), file=sys.stderr)
        if not sys.stdin.isatty():
            print("sybline: there is no terminal to ask at: add --yes to remove it", file=sys.stderr)
            return WRONG_ARGUMENTS_STATUS
        if input("remove it by force? [y/N] ").strip().lower() not in ("y", "yes"):
            print("sybline: nothing was done", file=sys.stderr)
            return 1
    return run_until_stopped(run_command(arguments, access))
