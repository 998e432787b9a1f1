"""Prints the result of a command as a table, JSON or YAML, once or repeatedly with `--watch`.

It imports protobuf and YAML only when needed, because the parsers import this module.
"""

import base64
import json
import sys
from argparse import Namespace
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from sybline.cli.arguments import choice_kwargs, seconds
from sybline.util.protobuf_compat import is_repeated
from sybline.util.text import CONTROLS, escape_controls, escape_unprintable

if TYPE_CHECKING:
    from google.protobuf.message import Message

    from sybline.cli.member_client import MemberClient

OUTPUTS: Final = ("table", "json", "yaml")
_WATCH_S: Final = 2.0
_CLEAR: Final = "\x1b[H\x1b[2J"  # ANSI: move the cursor home and clear the screen


class CommandResult(NamedTuple):
    """The result of a command, both as data and as text."""

    data: "Message | list[Any] | dict[str, Any]"  # for --output json and yaml
    text: str
    status: int = 0  # of the process


def add_output_arguments(parser: Any, *, may_watch: bool, outputs: Sequence[str] = OUTPUTS) -> None:
    """Add --output, and optionally --watch (for read-only commands)."""
    parser.add_argument(
        "--output", **choice_kwargs(outputs), default=outputs[0], help="output format (default: %(default)s)"
    )
    parser.set_defaults(watch=None)
    if may_watch:
        parser.add_argument(
            "--watch",
            nargs="?",
            type=seconds,
            const=_WATCH_S,
            metavar="S",
            help="refresh every S seconds until Ctrl-C (default: %(const)g)",
        )


def describe_interruption(arguments: Namespace, uncertain: str) -> str:
    """Return the message for an interrupted command: `uncertain`, or "nothing was changed" with --watch."""
    return uncertain if arguments.watch is None else "nothing was changed"


async def show_result(
    client: "MemberClient", arguments: Namespace, fetch: Callable[[], Awaitable[CommandResult]]
) -> int:
    """Print the result of `fetch` and return the exit status. With `--watch`, poll until a signal arrives.

    Raises:
        CommandFailed: the first poll failed, or a later one failed with an error that is not transient.
    """
    shown = await fetch()
    if arguments.watch is None:
        print(format_result(shown, arguments.output))
        return shown.status
    import asyncio

    from sybline.cli.member_client import CallFailed

    while True:
        _redraw(format_result(shown, arguments.output, is_one_of_many=True), arguments.output)
        while True:
            await asyncio.sleep(arguments.watch)
            client.extend_deadline(arguments.timeout)
            try:
                await client.renew_session()
                shown = await fetch()
                break
            except CallFailed as error:  # a member that restarts, or a cluster that elects a leader
                if not error.is_transient:
                    raise
                print(f"sybline: {error}; trying again", file=sys.stderr, flush=True)


def _redraw(text: str, output: str) -> None:
    print(f"{_CLEAR if output == 'table' and sys.stdout.isatty() else ''}{text}", flush=True)


def format_result(shown: CommandResult, output: str, *, is_one_of_many: bool = False) -> str:
    """Format a result for `--output`. In a series of results, each is delimited so that programs can split them."""
    if output == "table":
        return escape_controls(shown.text, is_multiline=True)
    data = shown.data if isinstance(shown.data, list | dict) else as_dict(shown.data)
    if output != "yaml":
        text = json.dumps(data, indent=None if is_one_of_many else 2, ensure_ascii=False)
    else:
        text = _dump_yaml(data, is_one_of_many=is_one_of_many)
    # Such characters are inside of double quotes, where both formats read this escape as the same character.
    return CONTROLS.sub(lambda found: f"\\u{ord(found[0]):04x}", text)


def _dump_yaml(data: object, *, is_one_of_many: bool) -> str:
    import yaml

    def represent_text(dumper: yaml.SafeDumper, text: str) -> yaml.ScalarNode:
        return dumper.represent_scalar("tag:yaml.org,2002:str", text, style='"' if CONTROLS.search(text) else None)

    class Dumper(yaml.SafeDumper):
        pass

    Dumper.add_representer(str, represent_text)
    text: str = yaml.dump(data, Dumper=Dumper, sort_keys=False, allow_unicode=True, explicit_start=is_one_of_many)
    return text.rstrip("\n")


# --- formatting ---

_UNITS: Final = ("B", "KiB", "MiB", "GiB", "TiB")
NO_VALUE: Final = "(none)"  # Filters accept it. A dash is more likely to be somebody's name.
_EMPTY_CELLS: Final = dict.fromkeys(("JOB", "TENANT", "GROUP", "ERROR"), NO_VALUE)
_KIB: Final = 1024
_SPANS: Final = ((86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1_000, "s"))  # milliseconds


def format_table(rows: Sequence[tuple[str, ...]]) -> list[str]:
    """Return the lines of a table. Control and bidi characters in its cells are escaped."""
    rows = [tuple(map(escape_controls, row)) for row in rows]
    widths = [max(len(row[column]) for row in rows) for column in range(len(rows[0]))]
    return ["  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip() for row in rows]


def without_empty_columns(rows: Sequence[dict[str, str]]) -> list[tuple[str, ...]]:
    """Convert rows (column name -> cell) to a table with a header, omitting columns that are empty in every row."""
    columns = tuple(column for column in rows[0] if any(row[column] for row in rows))
    return [columns, *(tuple(row[column] or _EMPTY_CELLS.get(column, "-") for column in columns) for row in rows)]


def format_bytes(size: float) -> str:
    """Format a byte count with a binary unit, such as `1.5 MiB`."""
    unit = 0
    while size >= _KIB and unit < len(_UNITS) - 1:
        size, unit = size / _KIB, unit + 1
    return f"{size:.1f} {_UNITS[unit]}" if unit else f"{size:.0f} B"


def format_duration(milliseconds: int) -> str:
    """Format a duration in its largest whole unit, such as `5 min`."""
    for length, unit in _SPANS:
        if milliseconds >= length:
            return f"{milliseconds // length} {unit}"
    return f"{milliseconds} ms"


def format_body_preview(data: bytes, characters_max: int) -> str:
    """Return a message body as one line of escaped text, truncated to `characters_max`."""
    text = data.decode(errors="backslashreplace")
    shown = escape_unprintable(text[:characters_max])
    return shown if len(shown) < characters_max else shown[: characters_max - 1] + "…"


def as_dict(message: "Message") -> dict[str, Any]:
    """Convert a protobuf message to a dict. Integers stay numbers; bytes become text, or base64 if not UTF-8."""
    plain: dict[str, Any] = {}
    for field in message.DESCRIPTOR.fields:
        value = getattr(message, field.name)
        if field.message_type is not None and field.message_type.GetOptions().map_entry:
            plain[field.name] = {str(key): _to_plain(field, value[key]) for key in sorted(value)}
        elif is_repeated(field):
            plain[field.name] = [_to_plain(field, each) for each in value]
        elif not field.has_presence or message.HasField(field.name):
            plain[field.name] = _to_plain(field, value)
    return plain


def _to_plain(field: Any, value: Any) -> Any:
    if hasattr(value, "DESCRIPTOR"):  # a message
        return as_dict(value)
    if field.enum_type is not None:
        prefix = field.enum_type.values[0].name.removesuffix("UNSPECIFIED")
        return field.enum_type.values_by_number[value].name.removeprefix(prefix).lower()
    if isinstance(value, bytes):
        try:
            return value.decode()
        except UnicodeDecodeError:
            return f"base64:{base64.b64encode(value).decode()}"
    return value


def with_owner_column(rows: Sequence[tuple[str, ...]], listed: Iterable[Any]) -> Sequence[tuple[str, ...]]:
    """Append an OWNER column to a table of queues or users, if a controller such as the operator manages any."""
    owners = [each.owner.name for each in listed]
    if not any(owners):
        return rows
    return [(*row, owner or "-") for row, owner in zip(rows, ("OWNER", *owners), strict=True)]
