"""Formats the results of commands: tables, sizes and times for people, and plain data for programs. Pure."""

import base64
import json
from collections.abc import Sequence
from typing import Any, Final

from google.protobuf.json_format import MessageToDict
from google.protobuf.message import Message

from sybline.util.text import escape_controls

_UNITS: Final = ("B", "KiB", "MiB", "GiB", "TiB")
_KIB: Final = 1024
_SPANS: Final = ((86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1_000, "s"))  # milliseconds


def show_table(rows: Sequence[tuple[str, ...]]) -> list[str]:
    """Return the lines of a table. Control and bidi characters in its cells are escaped."""
    rows = [tuple(map(escape_controls, row)) for row in rows]
    widths = [max(len(row[column]) for row in rows) for column in range(len(rows[0]))]
    return ["  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip() for row in rows]


def show_bytes(size: float) -> str:
    """Return a size in the largest unit that is not larger than it."""
    unit = 0
    while size >= _KIB and unit < len(_UNITS) - 1:
        size, unit = size / _KIB, unit + 1
    return f"{size:.1f} {_UNITS[unit]}" if unit else f"{size:.0f} B"


def show_span(milliseconds: int) -> str:
    """Return a time in its largest unit, such as `5 min`."""
    for length, unit in _SPANS:
        if milliseconds >= length:
            return f"{milliseconds // length} {unit}"
    return f"{milliseconds} ms"


def show_text(data: bytes, characters_max: int) -> str:
    """Return bytes as text on one line, cut to this length."""
    text = data.decode(errors="backslashreplace")
    shown = "".join(each if each.isprintable() else ascii(each)[1:-1] for each in text[:characters_max])
    return shown if len(shown) < characters_max else shown[: characters_max - 1] + "…"


def as_json(message: Message) -> str:
    """Return a message in the JSON mapping of protobuf: 64-bit numbers are strings."""
    shown: dict[str, Any] = MessageToDict(
        message, preserving_proto_field_name=True, always_print_fields_with_no_presence=True
    )
    return json.dumps(shown, indent=2)


def as_dict(message: Message) -> dict[str, Any]:
    """Return a message as plain data. Numbers stay numbers, and bytes become text, or base64 if they are not UTF-8."""
    plain: dict[str, Any] = {}
    for field in message.DESCRIPTOR.fields:
        value = getattr(message, field.name)
        if field.message_type is not None and field.message_type.GetOptions().map_entry:
            plain[field.name] = {str(key): _plain(field, value[key]) for key in sorted(value)}
        elif field.is_repeated:
            plain[field.name] = [_plain(field, each) for each in value]
        elif not field.has_presence or message.HasField(field.name):
            plain[field.name] = _plain(field, value)
    return plain


def _plain(field: Any, value: Any) -> Any:
    if isinstance(value, Message):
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
