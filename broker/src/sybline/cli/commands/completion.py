"""`sybline completion SHELL`: prints a shell completion script for commands, options and files."""

import argparse
from collections.abc import Iterator
from typing import Any, Final

from sybline.cli.arguments import add_command

_SHELLS: Final = ("bash", "zsh", "fish")
_EXAMPLES: Final = """\
add one of these to your shell's startup file:
  eval "$(sybline completion bash)"        ~/.bashrc
  eval "$(sybline completion zsh)"         ~/.zshrc, after compinit
  sybline completion fish | source         ~/.config/fish/config.fish
"""


def add_to(commands: Any) -> None:
    """Register the command."""
    parser = add_command(commands, "completion", "print a shell completion script", examples=_EXAMPLES)
    parser.add_argument("shell", choices=_SHELLS, metavar="SHELL", help=", ".join(_SHELLS))
    parser.set_defaults(run=run)


def run(arguments: argparse.Namespace) -> int:
    """Print the script and return the exit status."""
    import shtab

    parser = arguments.build_parser()
    for command in _list_parsers(parser):
        command.color = False  # shtab copies the help texts into the script as argparse formats them.
        for action in command._actions:
            if action.metavar in ("FILE", "DIR"):
                kind = shtab.FILE if action.metavar == "FILE" else shtab.DIRECTORY
                action.complete = kind  # type: ignore[attr-defined]  # shtab looks for this attribute
    print(shtab.complete(parser, arguments.shell))
    return 0


def _list_parsers(parser: argparse.ArgumentParser) -> Iterator[argparse.ArgumentParser]:
    """Yield a parser, and those of all its commands."""
    yield parser
    for action in parser._actions:  # argparse has no public way to them
        if isinstance(action, argparse._SubParsersAction):
            for command in action.choices.values():
                yield from _list_parsers(command)
