"""Adds commands to the parser of the command line. All have the same frame: a text, examples, no shortened options."""

import argparse
from typing import Any


def add_command(
    commands: Any, name: str, text: str, *, description: str = "", examples: str = "", allow_abbrev: bool = False
) -> Any:
    """Add a command and return its parser. `description` heads the command's own help; it defaults to `text`."""
    return commands.add_parser(
        name,
        help=text,
        description=description or f"{text[0].upper()}{text[1:]}.",
        epilog=examples,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        allow_abbrev=allow_abbrev,
    )


def add_group(commands: Any, name: str, text: str, examples: str = "") -> Any:
    """Add a group of commands, and return the object to which its subcommands are added."""
    parser = add_command(commands, name, text, examples=examples)
    return parser.add_subparsers(title="commands", metavar="COMMAND", required=True)
