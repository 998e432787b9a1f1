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
from sybline.cli.connection import add_vhost_argument
from sybline.cli.runner import Preview, Work, add_confirmation, configure_admin_command

AddArguments: TypeAlias = Callable[[Any], object]  # Takes a parser, or a group of its arguments.


def argument(*names: str, **options: Any) -> AddArguments:
    """Declare an argument, as `add_argument` takes it."""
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
        may_watch: It has --watch.
        in_vhost: It has --vhost. Otherwise it concerns the whole cluster.
        confirm: The question to ask first; see `add_confirmation`.
        preview: Describes what would be destroyed.
    """

    work: Work
    arguments: Sequence[AddArguments] = ()
    may_watch: bool = False
    in_vhost: bool = True
    confirm: str = ""
    preview: Preview | None = None

    def fill(self, parser: ArgumentParser) -> None:
        """Add the arguments to the command's parser."""
        configure_admin_command(parser, lambda: (self.work, self.preview), may_watch=self.may_watch)
        if self.in_vhost:
            add_vhost_argument(parser)
        for add in self.arguments:
            add(parser)
        if self.confirm:
            add_confirmation(parser, self.confirm)


class CommandGroup:
    """The commands under one name, in the order of their declaration."""

    def __init__(self, examples: str, *, in_vhost: bool = True) -> None:
        self._examples = examples
        self._in_vhost = in_vhost
        self._commands: list[tuple[str, Sequence[str], str, str, AdminCommand]] = []

    def command(
        self,
        name: str,
        text: str,
        *arguments: AddArguments,
        aliases: Sequence[str] = (),
        examples: str = "",
        may_watch: bool = False,
        in_vhost: bool | None = None,
        confirm: str = "",
        preview: Preview | None = None,
    ) -> Callable[[Work], Work]:
        """Return a decorator that declares an `AdminCommand`. `text` is its summary. Every `list` has --watch."""

        def declare(work: Work) -> Work:
            has_vhost = self._in_vhost if in_vhost is None else in_vhost
            command = AdminCommand(work, arguments, may_watch or name == "list", has_vhost, confirm, preview)
            self._commands.append((name, aliases, text, examples, command))
            return work

        return declare

    def fill(self, parser: ArgumentParser) -> None:
        """Add the commands to the group's parser."""
        parser.epilog = self._examples
        actions = parser.add_subparsers(title="commands", metavar="COMMAND", required=True)
        for name, aliases, text, examples, command in self._commands:
            command.fill(add_command(actions, name, text, examples=examples, aliases=aliases))
