"""The entry point of the command line: parses the arguments, runs the command and returns its exit status.

Each command imports its packages when it runs, so that `--help` is fast.

The exit status is 0 for success, 1 for failure, and 2 for invalid settings or arguments. Errors are printed as lines on
standard error, never as a traceback.
"""

import argparse
import errno
import gc
import io
import os
import sys
import warnings
from collections.abc import Callable, Sequence
from importlib import import_module
from typing import Any, NamedTuple

from sybline.cli.arguments import add_command, print_diagnostics
from sybline.cli.connection import LocalMember
from sybline.cli.parser import Parser
from sybline.cli.runner import INTERRUPTED_STATUS, NO_READER_STATUS, silence_grpc
from sybline.util.server_packages import OutdatedPackageError
from sybline.util.text import escape_controls


class _LazyCommand(NamedTuple):
    """A lazily imported command or group, declared as an upper-case constant in `commands/MODULE.py`."""

    name: str
    text: str
    module: str

    @property
    def names(self) -> str:
        return self.name

    def add_to(self, commands: Any) -> None:
        add_command(commands, self.name, self.text).deferred = self.add_arguments

    def add_arguments(self, parser: argparse.ArgumentParser) -> None:
        silence_grpc()
        getattr(
            import_module(f"sybline.cli.commands.{self.module}"), self.name.upper().replace("-", "_")
        ).add_arguments(parser)


class _CommandModule(NamedTuple):
    """A module of `cli` whose `add_to` adds these commands."""

    module: str
    names: str

    def add_to(self, commands: Any) -> None:
        import_module(f"sybline.cli.{self.module}").add_to(commands)


_COMMANDS: tuple[_LazyCommand | _CommandModule, ...] = (
    _CommandModule("commands.serve", "serve"),
    _CommandModule("dev.command", "dev"),
    _CommandModule("commands.login", "login logout"),
    _CommandModule("commands.messages", "publish consume request"),
    _LazyCommand("jobs", "see why jobs wait; list, retry, cancel, pause and limit them", "jobs"),
    _LazyCommand("queues", "pause, limit and manage queues, their tenants and messages", "queues"),
    _LazyCommand("readers", "manage the named readers of a stream", "readers"),
    _LazyCommand("exchanges", "inspect and manage exchanges and their bindings", "exchanges"),
    _LazyCommand("schedules", "list, pause and forget periodic jobs", "schedules"),
    _LazyCommand("policies", "manage the policies that set options of queues and exchanges", "policies"),
    _LazyCommand("vhosts", "manage virtual hosts and their limits", "vhosts"),
    _LazyCommand("users", "manage users and their permissions", "users"),
    _LazyCommand("roles", "manage roles", "roles"),
    _LazyCommand("sessions", "list and end sessions", "roles"),
    _LazyCommand("whoami", "show the current user, its roles and its permissions", "roles"),
    _CommandModule("commands.definitions", "definitions"),
    _CommandModule("commands.move", "move"),
    _LazyCommand("settings", "manage cluster-wide settings", "settings"),
    _LazyCommand("members", "list and change the members of a running cluster", "members"),
    _CommandModule("top.command", "top"),
    _CommandModule("commands.console", "console"),
    _CommandModule("bench.command", "bench"),
    _CommandModule("commands.backup", "backup restore"),
    _CommandModule("commands.recover", "recover"),
    _CommandModule("commands.reset_admin", "reset-admin"),
    _LazyCommand("expiry", "resume the TTLs and the retention that a restore has suspended", "expiry"),
    _LazyCommand("lost-messages", "list or discard the messages of which no member has a good copy", "lost_messages"),
    _CommandModule("commands.log_files", "log"),
    _CommandModule("commands.config_check", "config"),
    _CommandModule("commands.healthcheck", "healthcheck"),
    _CommandModule("commands.tls", "tls"),
    _CommandModule("commands.completion", "completion"),
    _CommandModule("commands.version", "version"),
)
_WRITE_ERRORS = (errno.ENOSPC, errno.EDQUOT, errno.EIO)
_TERMINAL_EXTRA = ("rich", "shtab")  # the packages of sybline[terminal]
_SECTIONS = {
    "everyday commands": ("jobs", "queues", "schedules", "console", "top", "dev", "login", "logout"),
    "messages and routing": ("publish", "consume", "request", "exchanges", "readers", "policies", "move"),
    "users and access": ("users", "roles", "sessions", "whoami", "vhosts", "tls"),
    "running a cluster": ("serve", "members", "settings", "definitions", "config", "healthcheck", "bench"),
    "backups and repairs": ("backup", "restore", "expiry", "recover", "reset-admin", "lost-messages", "log"),
    "this program": ("completion", "version"),
}
_EXAMPLES = """\
examples:
  sybline dev                               run a local three-member cluster
  sybline jobs                              count the jobs of each queue, and say why they wait
  sybline jobs list --state failed          list failed jobs with their errors
  sybline jobs retry --tenant acme          run a tenant's failed jobs again
  sybline publish --create orders hello     create a queue and publish a message
  sybline consume orders                    print and ack its messages
  sybline members list                      list the members of a cluster and their state
"""


def build_parser(*, is_lazy: bool = False, only: str = "") -> argparse.ArgumentParser:
    """Return the parser; each command stores the function that runs it as `run`.

    With `is_lazy`, the module of a deferred command is imported only if that command is parsed. If `only` names
    a command, the parser lacks the others, whose imports would take a fifth of its start.
    """
    parser = Parser(
        prog="sybline",
        description="Sybline is a replicated message broker for background jobs.",
        epilog=_EXAMPLES,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        allow_abbrev=False,
    )
    parser.sections = _SECTIONS
    if not (chosen := [each for each in _COMMANDS if only in each.names.split()]):
        version = import_module("sybline.cli.commands.version").installed_version("sybline")
        parser.add_argument("--version", action="version", version=f"sybline {version}")
    commands = parser.add_subparsers(title="commands", metavar="COMMAND", required=True)
    for command in chosen or _COMMANDS:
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
        parsed = _parse(sys.argv[1:] if arguments is None else arguments, argparse.Namespace(reach_member=reach_member))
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


def _parse(words: Sequence[str], namespace: argparse.Namespace) -> argparse.Namespace:
    gc.disable()  # Parsing imports the command, which leaves no garbage.
    try:
        return build_parser(is_lazy=True, only=words[0] if words else "").parse_args(words, namespace)
    finally:
        gc.enable()


def _print_warning(message: Warning | str, *_source: Any, **_more: Any) -> None:
    """Print a Python warning without its source line, which means nothing to the command's user."""
    print_diagnostics([escape_controls(str(message))], kind="warning: ")


def _discard_stdout() -> None:
    """Discard buffered output, so that Python reports no write error at exit."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
