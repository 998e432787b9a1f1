"""Describes the commands from their parsers. `--help` itself differs between terminals and versions of Python."""

import argparse
from collections import Counter
from collections.abc import Iterator
from typing import TypeAlias

from docs.generate.markdown import escape, format_table, to_anchor
from sybline.cli.main import build_parser

_Row: TypeAlias = tuple[str, str]  # an argument and its meaning
_Group: TypeAlias = tuple[str, str, tuple[_Row, ...]]  # a title, a description and arguments


def describe_commands() -> Iterator[str]:
    """Yield each command with its arguments. A group of flags that several commands have stands once, at the end."""
    parsers = list(_walk(build_parser()))
    uses = Counter(group for parser in parsers for group in _list_groups(parser) if group[0])
    headings: dict[_Group, str] = {}  # of the shared groups
    for parser in parsers:
        for group in _list_groups(parser):
            if uses[group] > 1:
                headings.setdefault(group, f"Flags for {group[0]}, as in {parser.prog}")
    for parser in parsers:
        yield f"{'#' * max(2, len(parser.prog.split()))} {parser.prog}"
        yield from _describe(parser, headings)
    for (_, description, rows), heading in headings.items():
        yield f"## {heading}"
        yield from filter(None, (escape(description), format_table(("argument", "meaning"), rows)))


def _walk(parser: argparse.ArgumentParser) -> Iterator[argparse.ArgumentParser]:
    yield parser
    for action in parser._actions:  # argparse has no public way to list arguments or subcommands
        if isinstance(action, argparse._SubParsersAction):
            for command in dict.fromkeys(action.choices.values()):
                yield from _walk(command)


def _describe(parser: argparse.ArgumentParser, headings: dict[_Group, str]) -> Iterator[str]:
    groups = _list_groups(parser)
    own = [group for group in groups if group not in headings]
    links = [f"[{group[0]}](#{to_anchor(headings[group])})" for group in groups if group in headings]
    yield from (escape(text) for text in (parser.description, *(text for _, text, _ in own)) if text)
    if own:
        yield format_table(("argument", "meaning"), (row for *_, rows in own for row in rows))
    if links:
        yield f"Further flags: {', '.join(links)}."
    if parser.epilog:
        yield f"```text\n{parser.epilog.rstrip()}\n```"


def _list_groups(parser: argparse.ArgumentParser) -> list[_Group]:
    """Return the groups that have an argument. The two of argparse itself have no title."""
    groups = (
        (
            "" if group in (parser._positionals, parser._optionals) else group.title or "",
            group.description or "",
            tuple(_describe_argument(action) for action in group._group_actions if _is_shown(action)),
        )
        for group in parser._action_groups
    )
    return [group for group in groups if group[2]]


def _is_shown(action: argparse.Action) -> bool:
    is_argument = not isinstance(action, argparse._HelpAction | argparse._VersionAction | argparse._SubParsersAction)
    return is_argument and action.help != argparse.SUPPRESS


def _describe_argument(action: argparse.Action) -> _Row:
    choices = "{" + ",".join(map(str, action.choices)) + "}" if action.choices else ""
    name = str(action.metavar or choices or action.dest.upper())
    value = {0: "", "?": f"[{name}]", "*": f"[{name} …]", "+": f"{name} …"}.get(action.nargs, name)
    written = f"{', '.join(action.option_strings)} {value}".strip()
    required = " (required)" if action.required and action.option_strings else ""
    return f"`{written}`{required}", (action.help or "") % vars(action)
