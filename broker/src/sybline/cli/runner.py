"""Runs client commands: their timeout, their confirmation prompts, their errors and their exit status.

`command_groups.py` declares the administrative commands.
"""

import argparse
import os
import sys
from collections.abc import Awaitable, Callable, Sequence
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

from sybline.cli.arguments import UsageError, add_command, print_diagnostics, seconds
from sybline.cli.connection import load_access
from sybline.cli.connection_flags import add_connection_arguments
from sybline.cli.output import OUTPUTS, CommandResult, add_output_arguments, describe_interruption, show_result
from sybline.cli.profiles import ProfileError
from sybline.cli.prompts import is_confirmed
from sybline.client.connections.access import Access
from sybline.util.text import escape_controls

if TYPE_CHECKING:
    from sybline.cli.member_client import MemberClient

WRONG_ARGUMENTS_STATUS: Final = 2
INTERRUPTED_STATUS: Final = 130
NO_READER_STATUS: Final = 141  # as if SIGPIPE had killed the process


def add_client_arguments(parser: Any, *, timeout_s: float, is_login: bool = False, has_steps: bool = False) -> None:
    """Add --timeout and the connection arguments.

    Args:
        parser: The command's parser.
        timeout_s: The default of --timeout.
        is_login: The command is `sybline login`, which takes several servers and no token.
        has_steps: The timeout applies to each step instead of the whole command.
    """
    parser.add_argument(
        "--timeout",
        type=seconds,
        default=timeout_s,
        metavar="S",
        help=f"timeout in seconds for {'each step' if has_steps else 'the whole command'} (default: %(default)g)",
    )
    add_connection_arguments(parser, has_several_servers=is_login, is_login=is_login)


def silence_grpc() -> None:
    """Keep gRPC from logging each failed handshake. Call this before importing `grpc`."""
    os.environ.setdefault("GRPC_VERBOSITY", "ERROR")


def run_client(
    arguments: argparse.Namespace,
    work: Callable[[Access], int],
    *,
    if_stopped: str,
    load: Callable[[argparse.Namespace], Access] = load_access,
) -> int:
    """Run a client command and return its exit status. An error is printed as one line on standard error.

    `if_stopped` is printed if a signal stops the command. It says which effects are uncertain. A command that has
    reported its effects overrides the text by setting `arguments.if_stopped`.
    """
    silence_grpc()
    from sybline.cli.member_client import CommandFailed
    from sybline.cli.signals import StoppedBySignal

    arguments.if_stopped = if_stopped
    try:
        return work(load(arguments))
    except (UsageError, ProfileError) as error:
        return _print_error(error, WRONG_ARGUMENTS_STATUS)
    except CommandFailed as error:
        return _print_error(error, 1)
    except StoppedBySignal as error:
        return _print_error(f"stopped by {error}; {arguments.if_stopped}", error.status)
    except KeyboardInterrupt:  # at a prompt, before anything was sent
        return _print_error("interrupted; nothing was done", INTERRUPTED_STATUS)


def _print_error(text: object, status: int) -> int:
    print(f"sybline: {escape_controls(str(text), is_multiline=True)}", file=sys.stderr)
    return status


# --- administrative commands ---


_TIMEOUT_S: Final = 30.0

Work = Callable[["MemberClient", argparse.Namespace], Awaitable[CommandResult]]
# Describes what a command would destroy, before its question. None means that there is nothing to confirm.
Preview = Callable[["MemberClient", argparse.Namespace], Awaitable[str | None]]


def add_lazy_admin_command(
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
    """Add an administrative command whose module needs optional dependencies, and return its parser.

    Args:
        actions: The group to add it to.
        module: The module to import when the command runs. It defines `COMMANDS` and optionally `PREVIEWS`.
        action: The key in `COMMANDS`.
        text: The summary for --help.
        name: The command's name. Default: `action`.
        may_watch: Add --watch, which every `list` command has anyway.
        outputs: The choices of --output; the first is the default.
        has_steps: The command restarts its timeout before each step.
    """
    name = name or action
    parser = add_command(actions, name, text)

    def load() -> tuple[Work, Preview | None]:
        loaded = import_module(module)
        return loaded.COMMANDS[action], getattr(loaded, "PREVIEWS", {}).get(action)

    configure_admin_command(parser, load, may_watch=may_watch or name == "list", outputs=outputs, has_steps=has_steps)
    parser.set_defaults(action=action)
    return parser


def configure_admin_command(
    parser: Any,
    load: Callable[[], tuple[Work, Preview | None]],
    *,
    may_watch: bool,
    outputs: Sequence[str] = OUTPUTS,
    has_steps: bool = False,
) -> None:
    """Add the common arguments of an administrative command. `load` returns its work and preview functions."""
    add_output_arguments(parser, may_watch=may_watch, outputs=outputs)
    add_client_arguments(parser, timeout_s=_TIMEOUT_S, has_steps=has_steps)
    parser.set_defaults(run=_run, load=load, confirm="", prepare=None)


def add_confirmation(parser: Any, question: str = "") -> None:
    """Add --yes, and make the command ask `question` without it. `{name}` expands to the parsed argument `name`.

    Without a question, the command asks only if it raises `DeletesMessagesError`.
    """
    parser.add_argument("--yes", action="store_true", help="do not ask for confirmation")
    parser.set_defaults(confirm=question, is_confirmed=False)


class DeletesMessagesError(Exception):
    """A change would delete messages. The runner asks, and then runs the command again."""


def confirm_losses(arguments: argparse.Namespace, losses: Sequence[str]) -> None:
    """Print which messages a change is about to delete, or raise `DeletesMessagesError` if nobody has agreed yet."""
    if losses and not (arguments.yes or arguments.is_confirmed):
        raise DeletesMessagesError("\n".join(map(escape_controls, losses)))
    if not arguments.is_confirmed:  # Otherwise they came with the question.
        print_diagnostics(map(escape_controls, losses), kind="warning: ")


def _run(arguments: argparse.Namespace) -> int:
    stopped = describe_interruption(arguments, "the change may have been made")
    return run_client(arguments, lambda access: _confirm_and_execute(arguments, access), if_stopped=stopped)


def _confirm_and_execute(arguments: argparse.Namespace, access: Access) -> int:
    from sybline.cli.signals import run_until_stopped

    # Prompts are shown between runs of the event loop, because they would block it.
    if arguments.prepare is not None:
        arguments.prepare(arguments)
    work, preview = arguments.load()
    if arguments.confirm and not arguments.yes:
        shown = "" if preview is None else run_until_stopped(_run_with_client(arguments, access, preview))
        if shown is not None and not is_confirmed(shown + arguments.confirm.format(**vars(arguments))):
            print("nothing was done", file=sys.stderr)
            return 1

    def show(client: "MemberClient", _: argparse.Namespace) -> Awaitable[int]:
        return show_result(client, arguments, lambda: work(client, arguments))

    try:
        return run_until_stopped(_run_with_client(arguments, access, show))
    except DeletesMessagesError as error:
        arguments.is_confirmed = is_confirmed(f"{error}\nMake the change?")
    if not arguments.is_confirmed:
        print("nothing was deleted", file=sys.stderr)
        return 1
    return run_until_stopped(_run_with_client(arguments, access, show))


async def _run_with_client[T](
    arguments: argparse.Namespace, access: Access, work: Callable[["MemberClient", argparse.Namespace], Awaitable[T]]
) -> T:
    from sybline.cli.member_client import connected

    async with connected(access.for_administration(), timeout_s=arguments.timeout) as client:
        return await work(client, arguments)
