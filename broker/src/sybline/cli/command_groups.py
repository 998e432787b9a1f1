"""Decorators that declare administrative commands on the functions that implement them.

    QUEUES = CommandGroup(examples)

    @QUEUES.command("show", "show a queue", argument("name", metavar="QUEUE"))
    async def show(client: MemberClient, arguments: Namespace) -> CommandResult: ...

A module with such commands imports gRPC, so `main.py` imports it only when its command is typed.
"""

from argparse import ArgumentParser
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final, TypeAlias

from sybline.cli.arguments import add_command
from sybline.cli.connection_flags import add_vhost_argument
from sybline.cli.runner import Preview, Work, add_confirmation, configure_admin_command

AddArguments: TypeAlias = Callable[[Any], object]  # Takes a parser, or a group of its arguments.


def argument(*names: str, **options: Any) -> AddArguments:
    """Declare a command-line argument. The parameters are those of argparse's `add_argument`."""
    return lambda parser: parser.add_argument(*names, **options)


def repeatable(flag: str, **options: Any) -> AddArguments:
    """Declare an option that can be repeated; its values are collected in a list."""
    return argument(flag, action="append", default=[], **options)


def mutually_exclusive(*arguments: AddArguments, required: bool = False) -> AddArguments:
    """Declare mutually exclusive arguments."""

    def add(parser: Any) -> None:
        group = parser.add_mutually_exclusive_group(required=required)
        for each in arguments:
            each(group)

    return add


PREFIX: Final = argument("prefix", nargs="?", default="", metavar="PREFIX", help="list only names with this prefix")


@dataclass(frozen=True, slots=True)
class AdminCommand:
    """A command that logs in, makes its calls and prints a `CommandResult`.

    Attributes:
        work: Makes the calls.
        arguments: The command-specific arguments.
        may_watch: Whether the command accepts --watch.
        in_vhost: Whether the command accepts --vhost. If not, it applies to the whole cluster.
        confirm: The confirmation prompt to show before running; see `add_confirmation`.
        preview: Describes what would be destroyed.
    """

    work: Work
    arguments: Sequence[AddArguments] = ()
    may_watch: bool = False
    in_vhost: bool = True
    confirm: str = ""
    preview: Preview | None = None

    def add_arguments(self, parser: ArgumentParser) -> None:
        """Add the arguments to the command's parser."""
        configure_admin_command(parser, lambda: (self.work, self.preview), may_watch=self.may_watch)
        if self.in_vhost:
            add_vhost_argument(parser)
        for add in self.arguments:
            add(parser)
        if self.confirm:
            add_confirmation(parser, self.confirm)


class CommandGroup:
    """A group of subcommands, such as those of `sybline queues`, in declaration order."""

    def __init__(self, examples: str, *, in_vhost: bool = True, alone: AdminCommand | None = None) -> None:
        """`alone` runs if no subcommand is given. Its flag `--queue` takes a word in the subcommand's place."""
        self._alone = alone
        self._examples = examples
        self._in_vhost = in_vhost
        self._commands: list[tuple[str, str, str, AdminCommand | CommandGroup]] = []

    def command(
        self,
        name: str,
        text: str,
        *arguments: AddArguments,
        examples: str = "",
        may_watch: bool = False,
        in_vhost: bool | None = None,
        confirm: str = "",
        preview: Preview | None = None,
    ) -> Callable[[Work], Work]:
        """Return a decorator that declares an `AdminCommand` with the help `text`. A `list` command gets --watch."""

        def declare(work: Work) -> Work:
            has_vhost = self._in_vhost if in_vhost is None else in_vhost
            command = AdminCommand(work, arguments, may_watch or name == "list", has_vhost, confirm, preview)
            self._commands.append((name, text, examples, command))
            return work

        return declare

    def share(self, other: CommandGroup, *names: str) -> None:
        """Offer these commands of another group here too."""
        self._commands += [each for each in other._commands if each[0] in names]

    def nest(self, name: str, text: str, other: CommandGroup) -> None:
        """Offer all commands of another group below `name`."""
        self._commands.append((name, text, "", other))

    def add_arguments(self, parser: Any) -> None:
        """Add the commands to the group's parser."""
        parser.epilog = self._examples
        metavar = "COMMAND" if self._alone is None else "[COMMAND | QUEUE]"
        actions = parser.add_subparsers(title="commands", metavar=metavar, required=self._alone is None)
        if self._alone is not None:
            parser.needs_command_first, parser.operand = True, "--queue"
            self._alone.add_arguments(parser)
        for name, text, examples, command in self._commands:
            command.add_arguments(add_command(actions, name, text, examples=examples))
