"""Header sets: the stored headers of a message, in either gRPC or AMQP form.

Consumers that use the publisher's protocol get the published bytes. For other consumers, the headers are translated.
"""

import json
import re
from typing import Any, Final

from sybline.amqp_codec.fields import (
    decode_table,
    encode_table,
    find_in_table,
    split_table,
    to_json,
    with_length_prefix,
)
from sybline.amqp_codec.properties import NO_PROPERTIES, join_properties, split_properties
from sybline.state_machine.metadata.header_values import AMQP_MARK, COPIES_MARK, has_cc_keys, is_amqp_header_set
from sybline.v1 import streams_pb2 as pb

_SHORT_STRING_BYTES_MAX: Final = 255
_TIMESTAMP: Final = "timestamp"
_SECONDS: Final = re.compile(r"0|[1-9][0-9]{0,18}")  # The texts that a timestamp of 64 bits restores.
# These properties are headers of the same name. `user-id` never becomes a property, because consumers trust that one.
_TEXT_PROPERTIES: Final = (
    "content-type",
    "content-encoding",
    "correlation-id",
    "reply-to",
    "message-id",
    "type",
    "app-id",
)
PROPERTY_HEADERS: Final = frozenset((*_TEXT_PROPERTIES, "user-id", _TIMESTAMP))  # What gRPC shows as headers.


def amqp_header_set(properties: bytes, *, has_copies: bool = False) -> bytes:
    """Encode valid AMQP properties as a stored header set. With `has_copies`, CC and BCC take part in routing."""
    return b"" if properties == NO_PROPERTIES else (COPIES_MARK if has_copies else AMQP_MARK) + properties


def read_header_set(stored: bytes) -> pb.Headers:
    """Decode a stored header set to gRPC headers. AMQP values that are neither text nor bytes become JSON."""
    if not is_amqp_header_set(stored):
        return pb.Headers.FromString(stored)
    values = _decode(stored)
    if not "".join(values).isascii():
        values = {raw.encode(errors="backslashreplace").decode(): each for raw, each in values.items()}
    headers = pb.Headers()
    texts = headers.texts
    for name, value in values.items():
        if isinstance(value, str):
            texts[name] = value
        elif isinstance(value, bytes):
            headers.data[name] = value
        else:
            texts[name] = _as_json(value)
    return headers


def _as_json(value: object) -> str:
    """Half of Celery's headers are null or a number, for which the encoder would take ten times as long."""
    if value is None:
        return "null"
    return str(value) if type(value) is int else json.dumps(to_json(value))


def _decode(stored: bytes) -> dict[str, Any]:
    """Return the headers of an AMQP header set, and the properties that count as headers."""
    properties = split_properties(read_properties(stored))
    values = decode_table(properties.get("headers", b""))
    values |= {name: _as_text(properties[name]) for name in (*_TEXT_PROPERTIES, "user-id") if name in properties}
    if _TIMESTAMP in properties:
        values[_TIMESTAMP] = int.from_bytes(properties[_TIMESTAMP])
    return values


class HeaderLookup:
    """Finds single headers in a stored set, as `read_header_set` shows them, at a fraction of its cost."""

    __slots__ = ("_headers", "_properties", "_stored")

    def __init__(self, stored: bytes) -> None:
        self._stored = stored
        self._headers: pb.Headers | None = None
        self._properties: dict[str, bytes] | None = None

    def read_all(self) -> pb.Headers:
        """Return all headers. Later lookups use them."""
        if self._headers is None:
            self._headers = read_header_set(self._stored)
        return self._headers

    def get(self, name: str) -> str | bytes | None:
        """Return the value of a header, or None if there is none."""
        stored, encoded = self._stored, name.encode()
        if encoded not in stored and name not in PROPERTY_HEADERS:
            return None
        if self._headers is not None or not is_amqp_header_set(stored):
            headers = self.read_all()
            return headers.texts[name] if name in headers.texts else headers.data.get(name)
        properties = self._properties = self._properties or split_properties(read_properties(stored))
        if name in PROPERTY_HEADERS and name in properties:
            return str(int.from_bytes(properties[name])) if name == _TIMESTAMP else _as_text(properties[name])
        try:
            value = find_in_table(properties.get("headers", b""), with_length_prefix(encoded, 1))
        except KeyError:
            return None
        return value if isinstance(value, str | bytes) else _as_json(value)

    def has_string_with(self, text: str) -> bool:
        """Return whether a header whose value is a string contains this text."""
        if text.encode() not in self._stored:
            return False
        is_amqp = is_amqp_header_set(self._stored)
        values = _decode(self._stored) if is_amqp else pb.Headers.FromString(self._stored).texts
        return any(isinstance(each, str) and text in each for each in values.values())


def _as_text(raw: bytes) -> str | bytes:
    try:
        return raw.decode()
    except UnicodeDecodeError:
        return raw


def read_properties(stored: bytes) -> bytes:
    """Convert a stored header set to AMQP properties, without the header BCC."""
    if has_cc_keys(stored):
        values = split_properties(stored[1:])
        entries = (entry for name, entry in split_table(values["headers"]).items() if name != "BCC")
        return join_properties(values | {"headers": b"".join(entries)})
    if is_amqp_header_set(stored):
        return stored[1:]
    if not stored:
        return NO_PROPERTIES
    headers = pb.Headers.FromString(stored)
    table: dict[str, str | bytes] = {**headers.texts, **headers.data}
    properties: dict[str, bytes] = {}
    for name in _TEXT_PROPERTIES:
        if name in headers.texts and len(encoded := headers.texts[name].encode()) <= _SHORT_STRING_BYTES_MAX:
            properties[name] = encoded
    seconds = headers.texts.get(_TIMESTAMP, "")
    if _SECONDS.fullmatch(seconds):
        properties[_TIMESTAMP] = int(seconds).to_bytes(8)
    if others := {name: table[name] for name in sorted(table) if name not in properties}:
        properties["headers"] = encode_table(others)
    return join_properties(properties)
