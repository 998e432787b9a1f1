"""The frame of commands that look after queues, users, roles and sessions: one call, and its answer as text or data.

Parsers are built at each start of `sybline`, so the work of a command is in a module of its own, which is imported when
the command runs, and names a function for each command in `COMMANDS`.
"""

import argparse
import sys
from collections.abc import Awaitable, Callable, Sequence
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final, TypeVar

from sybline.cli.client_command import add_client_arguments, run_client
from sybline.cli.connection_arguments import NoCredentials
from sybline.cli.parsers import add_command
from sybline.cli.results import OUTPUTS, Shown, add_output_arguments, describe_stop, show_result
from sybline.client.access import Access
from sybline.util.text import escape_controls

if TYPE_CHECKING:
    from sybline.cli.member_client import MemberClient

_TIMEOUT_S: Final = 30.0

T = TypeVar("T")
Work = Callable[["MemberClient", argparse.Namespace], Awaitable[Shown]]


def add_action(
    actions: Any,
    module: str,
    action: str,
    text: str,
    *,
    name: str = "",
    may_watch: bool = False,
    outputs: Sequence[str] = OUTPUTS,
    has_steps: bool = False,
) -> Any:
    """Add an administrative command and return its parser.

    Args:
        actions: The group to add it to.
        module: The module whose `COMMANDS[action]` implements it. It is imported only when the command runs.
        action: The key in `COMMANDS`.
        text: The summary for --help.
        name: The command's name. Default: `action`.
        may_watch: Add --watch, which every `list` command has anyway.
        outputs: The choices of --output; the first is the default.
        has_steps: The command restarts its timeout before each step.
    """
    name = name or action
    parser = add_command(actions, name, text)
    add_output_arguments(parser, may_watch=may_watch or name == "list", outputs=outputs)
    add_client_arguments(parser, timeout_s=_TIMEOUT_S, has_steps=has_steps)
    parser.set_defaults(run=_run, module=module, action=action, confirm="", prepare=None)
    return parser


def ask_first(parser: Any, question: str) -> None:
    """Make the command ask for confirmation. `{name}` in the question is replaced by that argument.

    If the command's module has `PREVIEWS[action]`, its description of what would be destroyed precedes the question. If
    the preview returns None, there is nothing to confirm.
    """
    parser.add_argument("--yes", action="store_true", help="do not ask for confirmation")
    parser.set_defaults(confirm=question)


def _run(arguments: argparse.Namespace) -> int:
    stopped = describe_stop(arguments, "the change may have been made")
    return run_client(arguments, lambda access: _work(arguments, access), if_stopped=stopped)


def _work(arguments: argparse.Namespace, access: Access) -> int:
    from sybline.cli.stopping import run_until_stopped

    # Prompts are shown between runs of the event loop, because they would block it.
    if arguments.prepare is not None:
        arguments.prepare(arguments)
    module = import_module(arguments.module)
    if arguments.confirm and not arguments.yes:
        preview = getattr(module, "PREVIEWS", {}).get(arguments.action)
        shown = "" if preview is None else run_until_stopped(_connect(arguments, access, preview))
        if shown is not None and not _is_confirmed(shown + arguments.confirm.format(**vars(arguments))):
            print("nothing was done", file=sys.stderr)
            return 1
    work: Work = module.COMMANDS[arguments.action]
    return run_until_stopped(
        _connect(arguments, access, lambda client, _: show_result(client, arguments, lambda: work(client, arguments)))
    )


def _is_confirmed(question: str) -> bool:
    if not sys.stdin or not sys.stdin.isatty():
        raise NoCredentials(f"{question} Without a terminal to ask, say so with --yes")
    try:
        return input(f"{escape_controls(question, is_multiline=True)} [y/N] ").strip().lower() in ("y", "yes")
    except EOFError:
        return False


async def _connect(
    arguments: argparse.Namespace, access: Access, work: Callable[["MemberClient", argparse.Namespace], Awaitable[T]]
) -> T:
    from sybline.cli.member_client import connected

    async with connected(access.for_administration(), timeout_s=arguments.timeout) as client:
        return await work(client, arguments)
