"""The entry point of the command line: parses the arguments, runs the command and returns its exit status.

Each command imports its packages when it runs, so that `--help` is fast.

The exit status is 0 for success, 1 for failure, and 2 for invalid settings or arguments. Errors are printed as lines on
standard error, never as a traceback.
"""

import argparse
import errno
import io
import os
import sys
import warnings
from collections.abc import Callable, Sequence
from importlib import import_module
from typing import Any, NamedTuple, NoReturn

from sybline.cli.arguments import add_command, parse_text, print_diagnostics, redact_secrets
from sybline.cli.bench import command as bench
from sybline.cli.commands import (
    backup,
    completion,
    config_check,
    console,
    definitions,
    healthcheck,
    log_files,
    login,
    messages,
    move,
    recover,
    reset_admin,
    serve,
    tls,
    version,
)
from sybline.cli.connection import LocalMember
from sybline.cli.dev import command as dev
from sybline.cli.repeated_flags import RepeatedFlags
from sybline.cli.runner import INTERRUPTED_STATUS, NO_READER_STATUS, silence_grpc
from sybline.cli.top import command as top
from sybline.util.server_packages import OutdatedPackageError
from sybline.util.text import escape_controls, trim


class _LazyCommand(NamedTuple):
    """A lazily imported command or group, declared as an upper-case constant in `commands/MODULE.py`."""

    name: str
    text: str
    module: str

    def add_to(self, commands: Any) -> None:
        add_command(commands, self.name, self.text).deferred = self

    def add_arguments(self, parser: argparse.ArgumentParser) -> None:
        silence_grpc()
        getattr(
            import_module(f"sybline.cli.commands.{self.module}"), self.name.upper().replace("-", "_")
        ).add_arguments(parser)


_COMMANDS: tuple[Any, ...] = (
    serve,
    dev,
    login,
    messages,
    _LazyCommand("queues", "inspect and manage queues and their messages", "queues"),
    _LazyCommand("readers", "manage the named readers of a stream", "readers"),
    _LazyCommand("exchanges", "inspect and manage exchanges and their bindings", "exchanges"),
    _LazyCommand("schedules", "list, pause and forget periodic jobs", "schedules"),
    _LazyCommand("policies", "manage the policies that set options of queues and exchanges", "policies"),
    _LazyCommand("vhosts", "manage virtual hosts and their limits", "vhosts"),
    _LazyCommand("users", "manage users and their permissions", "users"),
    _LazyCommand("roles", "manage roles", "roles"),
    _LazyCommand("sessions", "list and end sessions", "roles"),
    _LazyCommand("whoami", "show the current user, its roles and its permissions", "roles"),
    definitions,
    move,
    _LazyCommand("settings", "manage cluster-wide settings", "settings"),
    _LazyCommand("members", "list and change the members of a running cluster", "members"),
    top,
    console,
    bench,
    backup,
    recover,
    reset_admin,
    _LazyCommand("expiry", "resume the TTLs and the retention that a restore has suspended", "expiry"),
    _LazyCommand("lost-messages", "list or discard the messages of which no member has a good copy", "lost_messages"),
    log_files,
    config_check,
    healthcheck,
    tls,
    completion,
    version,
)
_WRITE_ERRORS = (errno.ENOSPC, errno.EDQUOT, errno.EIO)
_TERMINAL_EXTRA = ("rich", "shtab")  # the packages of sybline[terminal]
_EXAMPLES = """\
examples:
  sybline dev                               run a local three-member cluster
  sybline serve --config member-1.yaml      run one member
  sybline members list                      list the members of a cluster and their state
  sybline top                               monitor queues and members
  sybline publish --create orders hello     create a queue and publish a message
  sybline consume orders                    print and ack its messages
  sybline config check --config FILE        validate a configuration file
"""


class _Parser(argparse.ArgumentParser):
    """A parser that requires UTF-8 for arguments without `type=`, and shows the subcommand's usage in errors."""

    def __init__(self, *arguments: Any, **more: Any) -> None:
        super().__init__(*arguments, **more)
        self.register("type", None, parse_text)
        self.texts = ""  # the positional that also takes words after options, which argparse considers unknown
        self.deferred: _LazyCommand | None = None  # what declares its arguments, until they are added
        self._words: list[str] = []
        self.repeated = RepeatedFlags()

    def add_deferred_arguments(self) -> None:
        """Import the module of a lazily loaded command and add its arguments, unless that is already done."""
        deferred, self.deferred = self.deferred, None
        if deferred is not None:
            deferred.add_arguments(self)

    def add_subparsers(self, **more: Any) -> Any:
        """Add subcommands, and leave UTF-8 validation of their arguments to each subcommand's parser."""
        commands = super().add_subparsers(**more)
        commands.type = str
        return commands

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> Any:
        """Parse, and reject unknown arguments here instead of returning them to the parent parser."""
        self.add_deferred_arguments()
        self._words = sys.argv[1:] if args is None else [*args]
        try:
            parsed, unknown = super().parse_known_args(args, namespace)
        finally:
            self.repeated = RepeatedFlags()
        if self.texts and not any(word.startswith("-") for word in unknown):
            getattr(parsed, self.texts).extend(map(os.fsencode, unknown))
            unknown = []
        if unknown:
            self.error(f"unrecognized arguments: {' '.join(unknown)}")
        return parsed, unknown

    def _get_values(self, action: argparse.Action, arg_strings: list[str]) -> Any:
        """Check for a repeated flag, and reject an unset variable's empty value: `--id ""` must not mean "all"."""
        is_optional_word = not action.option_strings and action.nargs in ("?", "*", argparse.PARSER)
        if not is_optional_word and not all(map(trim, arg_strings)):
            raise argparse.ArgumentError(action, "must not be empty")
        value = super()._get_values(action, arg_strings)
        self.repeated.check(self.prog.rpartition("sybline ")[2], action, value, self._words)
        if isinstance(action, argparse._SubParsersAction):
            action.choices[value[0]].repeated = self.repeated
        return value

    def error(self, message: str) -> NoReturn:
        """Print the usage and an error that shows no password, and exit."""
        super().error(escape_controls(redact_secrets(message, self._words)))


def build_parser(*, is_lazy: bool = False) -> argparse.ArgumentParser:
    """Return the parser; each command stores the function that runs it as `run`.

    With `is_lazy`, the module of a deferred command is imported only if that command is parsed.
    """
    parser = _Parser(
        prog="sybline",
        description="A replicated message broker: gRPC in, Raft inside.",
        epilog=_EXAMPLES,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        allow_abbrev=False,
    )
    parser.add_argument("--version", action="version", version=f"sybline {version.installed_version('sybline')}")
    commands = parser.add_subparsers(title="commands", metavar="COMMAND", required=True)
    for command in _COMMANDS:
        command.add_to(commands)
    for each in () if is_lazy else commands.choices.values():
        each.add_deferred_arguments()
    parser.set_defaults(build_parser=build_parser)  # for `sybline completion`
    return parser


def main(arguments: Sequence[str] | None = None, *, reach_member: Callable[[], LocalMember] | None = None) -> int:
    """Parse `arguments` (default: `sys.argv`), run the command, and return the exit status.

    `reach_member` is called for the address and the login of a command that has neither --server nor --profile.
    """
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):  # a path may have characters that the terminal's encoding lacks
            stream.reconfigure(errors="backslashreplace")
    warnings.showwarning = _print_warning
    try:
        parsed = build_parser(is_lazy=True).parse_args(arguments, argparse.Namespace(reach_member=reach_member))
        status: int = parsed.run(parsed)
        if sys.stdout is not None:  # as after `>&-`
            sys.stdout.flush()
    except BrokenPipeError:  # as in `| head`
        _discard_stdout()
        return NO_READER_STATUS
    except ModuleNotFoundError as error:
        package = (error.name or "").partition(".")[0]
        if package in ("", "sybline"):
            raise
        extra = "terminal" if package in _TERMINAL_EXTRA else "broker"
        print(f"sybline: this command needs {package}: install sybline[{extra}], not only sybline", file=sys.stderr)
        return 1
    except OutdatedPackageError as error:
        print_diagnostics([str(error)])
        return 1
    except OSError as error:
        if error.errno not in _WRITE_ERRORS or error.filename:
            raise
        _discard_stdout()
        print(f"sybline: standard output: {error.strerror}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("sybline: interrupted", file=sys.stderr)
        return INTERRUPTED_STATUS
    return status


def _print_warning(message: Warning | str, *_source: Any, **_more: Any) -> None:
    """Print a Python warning without its source line, which means nothing to the command's user."""
    print_diagnostics([escape_controls(str(message))], kind="warning: ")


def _discard_stdout() -> None:
    """Discard buffered output, so that Python reports no write error at exit."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
