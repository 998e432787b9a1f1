"""Describes the commands from their parsers. `--help` itself differs between terminals and versions of Python."""

import argparse
import re
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Final, TypeAlias

from docs.generate.markdown import escape, format_table, to_anchor
from sybline.cli.main import build_parser
from sybline.queue_options import FIELDS

_Row: TypeAlias = tuple[str, str]  # an argument and its meaning
_Group: TypeAlias = tuple[str, str, tuple[_Row, ...]]  # a title, a description and arguments
_COMMON_USES: Final = 7  # A flag that so many commands have with the same meaning is described once.
_REPEATED_WORDS: Final = 15  # Flags whose meanings have so many words are not described a second time.
_OPTIONS: Final = {each.flag: each.help for each in FIELDS}  # They have a page of their own.


def describe_commands() -> Iterator[str]:
    """Yield each command with its arguments. Common flags, and groups that several commands have, stand at the end."""
    parsers = list(_walk(build_parser()))
    uses = Counter(group for parser in parsers for group in _list_groups(parser) if group[0])
    headings: dict[_Group, str] = {}  # of the shared groups
    for parser in parsers:
        for group in _list_groups(parser):
            if uses[group] > 1:
                headings.setdefault(group, f"Flags for {group[0]}, as in {parser.prog}")
    epilogs = {parser.prog: parser.epilog or "" for parser in parsers}
    common = _find_common_flags(row for parser in parsers for row in _list_rows(parser, headings))
    described: dict[str, list[_Row]] = {}  # the rows of each section's table
    for group, heading in headings.items():
        described[heading] = [row for row in group[2] if not any(row in rows for rows in described.values())]
    for parser in parsers:
        yield f"{'#' * max(2, len(parser.prog.split()))} {parser.prog}"
        yield from _describe(parser, common, headings, described)
        yield from _format_epilog(parser, epilogs.get(parser.prog.rpartition(" ")[0], ""))
    yield "## Common flags"
    yield format_table(("argument", "meaning"), common)
    yield from _describe_groups(headings)


def _describe_groups(headings: dict[_Group, str]) -> Iterator[str]:
    """Yield the shared groups. One that has the same flags as an earlier one lists only the meanings that differ."""
    firsts: dict[object, _Group] = {}
    for group, heading in headings.items():
        title, description, rows = group
        first = firsts.setdefault((title, description, tuple(name for name, _ in rows)), group)
        if first != group:
            rows = tuple(row for row in rows if row not in first[2])
        yield f"## {heading}"
        yield (
            escape(description) if first == group else f"These differ from [the above](#{to_anchor(headings[first])}):"
        )
        yield format_table(("argument", "meaning"), rows)


def _find_common_flags(rows: Iterable[_Row]) -> list[_Row]:
    """Return the optional flags that many commands have. Of several meanings of one name, the most frequent counts."""
    common: dict[str, _Row] = {}
    for row, uses in Counter(filter(_is_optional_flag, rows)).most_common():
        if uses >= _COMMON_USES:
            common.setdefault(_name_flag(row), row)
    return sorted(common.values())


def _find_repeated_flags(rows: list[_Row], described: dict[str, list[_Row]]) -> Iterator[tuple[str, list[_Row]]]:
    """Yield each section that describes some of these flags at length, with those flags. The best match is first."""
    flags = list(filter(_is_optional_flag, rows))
    while True:
        matches = ((heading, [row for row in flags if row in known]) for heading, known in described.items())
        heading, repeated = max(matches, key=lambda match: _count_words(match[1]))
        if _count_words(repeated) < _REPEATED_WORDS:
            return
        yield heading, repeated
        flags = [row for row in flags if row not in repeated]


def _count_words(rows: list[_Row]) -> int:
    return sum(len(meaning.split()) for _, meaning in rows)


def _is_optional_flag(row: _Row) -> bool:
    return re.fullmatch("`-.*`", row[0]) is not None


def _name_flag(row: _Row) -> str:
    return re.split("[ ,`]", row[0])[1]


def _is_queue_option(row: _Row) -> bool:
    return row[1].rpartition(" (default: ")[0] == _OPTIONS.get(_name_flag(row))


def _walk(parser: argparse.ArgumentParser) -> Iterator[argparse.ArgumentParser]:
    yield parser
    for action in parser._actions:  # argparse has no public way to list arguments or subcommands
        if isinstance(action, argparse._SubParsersAction):
            for command in dict.fromkeys(action.choices.values()):
                yield from _walk(command)


def _describe(
    parser: argparse.ArgumentParser, common: list[_Row], headings: dict[_Group, str], described: dict[str, list[_Row]]
) -> Iterator[str]:
    """Yield a command's texts and arguments, and add the rows of its table to `described`."""
    groups, rows = _list_groups(parser), _list_rows(parser, headings)
    options = [row for row in rows if _is_queue_option(row)]
    own = [row for row in rows if row not in common and row not in options]
    repeated = dict(_find_repeated_flags(own, described))
    own = described[parser.prog] = [row for row in own if not any(row in flags for flags in repeated.values())]
    linked = {group[1] for group, heading in headings.items() if heading in repeated}
    texts = (parser.description, *(group[1] for group in groups if group not in headings and group[1] not in linked))
    yield from (escape(text) for text in texts if text)
    if any(meaning for _, meaning in own):
        yield format_table(("argument", "meaning"), own)
    elif own:
        yield f"It takes {' '.join(name for name, _ in own)}."
    for heading, flags in repeated.items():
        names = ", ".join(f"`{_name_flag(row)}`" for row in flags)
        yield f"For {names}, see [{heading}](#{to_anchor(heading)})."
    if options:
        is_change = all(meaning.endswith("(default: unchanged)") for _, meaning in options)
        remark = ", and an omitted one changes nothing" if is_change else ""
        yield f"These flags set [queue options](queue-options.md){remark}: {'; '.join(flag for flag, _ in options)}."
    links = [f"[`{_name_flag(row)}`](#common-flags)" for row in rows if row in common]
    links += [f"[{group[0]}](#{to_anchor(headings[group])})" for group in groups if group in headings]
    if links:
        yield f"Further flags: {', '.join(links)}."


def _format_epilog(parser: argparse.ArgumentParser, parents: str) -> Iterator[str]:
    """Yield a command's examples and notes, without the paragraphs that stand under its parent or on another page."""
    paragraphs = [each for each in (parser.epilog or "").rstrip().split("\n\n") if each not in parents]
    actions = [each for each in paragraphs if each.startswith("actions:\n")]
    if text := "\n\n".join(each for each in paragraphs if each not in actions):
        yield f"```text\n{text}\n```"
    if actions:
        yield "Another page lists the [actions](permissions.md#actions)."


def _list_rows(parser: argparse.ArgumentParser, headings: dict[_Group, str]) -> list[_Row]:
    """Return a command's arguments, without those of the shared groups."""
    return [row for group in _list_groups(parser) if group not in headings for row in group[2]]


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
