"""The parts that all client commands share: the time limit, the arguments of the connection, and the exit status."""

import argparse
import os
import sys
from collections.abc import Callable
from typing import Any, Final

from sybline.cli.argument_values import seconds
from sybline.cli.connection_arguments import NoCredentials, add_connection_arguments, load_access
from sybline.cli.profiles import BadProfile
from sybline.client.access import Access
from sybline.util.text import escape_controls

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


def run_client(
    arguments: argparse.Namespace,
    work: Callable[[Access], int],
    *,
    if_stopped: str,
    load: Callable[[argparse.Namespace], Access] = load_access,
) -> int:
    """Run a client command and return its exit status. An error is printed as one line on standard error.

    `if_stopped` is printed if a signal stops the command. It says which effects are uncertain.
    """
    # Otherwise gRPC writes lines of its own for each failed handshake. It reads this variable when it is imported.
    os.environ.setdefault("GRPC_VERBOSITY", "ERROR")
    from sybline.cli.member_client import CommandFailed
    from sybline.cli.stopping import Stopped

    try:
        return work(load(arguments))
    except (NoCredentials, BadProfile) as error:
        return _print_error(error, WRONG_ARGUMENTS_STATUS)
    except CommandFailed as error:
        return _print_error(error, 1)
    except Stopped as error:
        return _print_error(f"stopped by {error}; {if_stopped}", error.status)
    except KeyboardInterrupt:  # at a prompt, before anything was sent
        return _print_error("interrupted; nothing was done", INTERRUPTED_STATUS)


def _print_error(text: object, status: int) -> int:
    print(f"sybline: {escape_controls(str(text), is_multiline=True)}", file=sys.stderr)
    return status
