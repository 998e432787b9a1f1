"""Describes the commands from their parsers. `--help` itself differs between terminals and versions of Python."""

import argparse
import re
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Final

from docs.generate.markdown import escape, to_anchor
from sybline.cli.main import build_parser
from sybline.queue_options import FIELDS

type _Row = tuple[str, str]  # an argument and its meaning
type _Group = tuple[str, str, tuple[_Row, ...]]  # a title, a description and arguments
_COMMON_USES: Final = 7  # A flag that so many commands have with the same meaning is described once.
_REPEATED_WORDS: Final = 15  # Flags whose meanings have so many words are not described a second time.
_OPTIONS: Final = {each.flag: each.help for each in FIELDS}  # They have a page of their own.
# The top of the page has this exit status once.
_USUAL_STATUS: Final = re.compile(
    r"Exit status.*success[;,] 1(: failure| if the request was rejected or failed)[;,] 2.*"
)


def describe_commands() -> Iterator[str]:
    """Yield each command with its arguments. Common flags, and groups that several commands have, stand at the end."""
    parsers = list(_walk(build_parser()))
    uses = Counter(group for parser in parsers for group in _list_groups(parser) if group[0])
    headings: dict[_Group, str] = {}  # of the shared groups
    for parser in parsers:
        for group in _list_groups(parser):
            if uses[group] > 1:
                headings.setdefault(group, f"Flags for {group[0]}, as in {parser.prog}")
    common = _find_common_flags(row for parser in parsers for row in _list_rows(parser, headings))
    described: dict[str, list[_Row]] = {}  # the rows of each section
    for group, heading in headings.items():
        described[heading] = [row for row in group[2] if not any(row in rows for rows in described.values())]
    links = {parser.prog: _list_links(parser, common, headings) for parser in parsers}
    shared = _find_shared_links(links)
    notes: dict[str, str] = {}  # the command under which each paragraph stands
    for parser in parsers:
        yield f"{'#' * max(2, len(parser.prog.split()))} {parser.prog}"
        yield from _describe(parser, common, headings, described)
        inherited = shared.get(parser.prog) or shared.get(parser.prog.rpartition(" ")[0], [])
        if own := [link for link in links[parser.prog] if link not in inherited]:
            yield f"Further flags: {', '.join(own)}."
        if shared.get(parser.prog):
            yield f"All of these commands take: {', '.join(inherited)}."
        yield from _format_epilog(parser, notes)
    yield "## Common flags"
    yield _format_arguments(common)
    yield from _describe_groups(headings)


def _list_links(parser: argparse.ArgumentParser, common: list[_Row], headings: dict[_Group, str]) -> list[str]:
    """Return a link for each common flag and each shared group of a command."""
    flags = [f"[`{_name_flag(row)}`](#common-flags)" for row in _list_rows(parser, headings) if row in common]
    return flags + [
        f"[{group[0]}](#{to_anchor(headings[group])})" for group in _list_groups(parser) if group in headings
    ]


def _find_shared_links(links: dict[str, list[str]]) -> dict[str, list[str]]:
    """Return the links that all subcommands of a command have. They stand once, under that command."""
    shared: dict[str, list[str]] = {}
    for command, own in links.items():
        parent = command.rpartition(" ")[0]
        if " " in parent:
            shared[parent] = [link for link in shared.get(parent, links[parent] or own) if link in own]
    return shared


def _format_arguments(rows: Iterable[_Row]) -> str:
    return "\n".join(f"- {name}: {escape(meaning)}" for name, meaning in rows)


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
        yield _format_arguments(row for row in rows if not _is_queue_option(row))
        yield from _refer_to_options(list(filter(_is_queue_option, rows)))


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
    """Yield a command's texts and arguments, and add the rows that it describes to `described`."""
    groups, rows = _list_groups(parser), _list_rows(parser, headings)
    options = [row for row in rows if _is_queue_option(row)]
    own = [row for row in rows if row not in common and row not in options]
    repeated = dict(_find_repeated_flags(own, described))
    own = described[parser.prog] = [row for row in own if not any(row in flags for flags in repeated.values())]
    linked = {group[1] for group, heading in headings.items() if heading in repeated}
    texts = (parser.description, *(group[1] for group in groups if group not in headings and group[1] not in linked))
    yield from (escape(text) for text in texts if text)
    if any(not meaning for _, meaning in own):
        yield f"It takes {' '.join(name for name, _ in own if not name.startswith('`-'))}."
    if explained := [row for row in own if row[1]]:
        yield _format_arguments(explained)
    for heading, flags in repeated.items():
        names = ", ".join(f"`{_name_flag(row)}`" for row in flags)
        yield f"For {names}, see [{heading}](#{to_anchor(heading)})."
    yield from _refer_to_options(options)


def _refer_to_options(options: list[_Row]) -> Iterator[str]:
    """Yield the sentence that stands for the flags of queue options, if there are any."""
    if options:
        is_change = all(meaning.endswith("(default: unchanged)") for _, meaning in options)
        remark = ", and an omitted one changes nothing" if is_change else ""
        missing = ", ".join(f"`{flag}`" for flag in _OPTIONS if flag not in map(_name_flag, options))
        exceptions = f" except {missing}" if missing else ""
        yield f"It also takes the flags of the [queue options](queue-options.md){exceptions}{remark}."


def _format_epilog(parser: argparse.ArgumentParser, notes: dict[str, str]) -> Iterator[str]:
    """Yield a command's examples and notes, and add them to `notes`. A link stands for one that is there already."""
    parents = "".join(note for note, source in notes.items() if parser.prog.startswith(f"{source} "))
    paragraphs = (parser.epilog or "").strip("\n").split("\n\n")
    paragraphs = [each for each in paragraphs if each not in parents and not _USUAL_STATUS.fullmatch(each)]
    actions = [each for each in paragraphs if each.startswith("actions:\n")]
    sources = {each: notes.setdefault(each, parser.prog) for each in paragraphs if each not in actions}
    if text := "\n\n".join(each for each, source in sources.items() if source == parser.prog):
        yield f"```text\n{text}\n```"
    for source in dict.fromkeys(sources.values()):
        if source != parser.prog:
            yield f"See also the note under [{source}](#{to_anchor(source)})."
    if actions:
        notes[actions[0]] = parser.prog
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
