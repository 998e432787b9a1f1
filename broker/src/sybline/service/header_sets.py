"""The stored headers of a message, in the form of either protocol.

A set is an encoded protobuf `Headers`, or AMQP properties behind a zero byte, with which no protobuf message begins.
Consumers of the publisher's protocol get the bytes that were published. For the others, a set is translated.
"""

import json
import math
import re
from decimal import Decimal
from typing import Any, Final

from sybline.amqp_codec.fields import decode_table, encode_table
from sybline.amqp_codec.properties import NO_PROPERTIES, join_properties, split_properties
from sybline.delivery.rows import AMQP_MARK, is_amqp_set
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


def amqp_header_set(properties: bytes) -> bytes:
    """Return the set that stores valid AMQP properties."""
    return b"" if properties == NO_PROPERTIES else AMQP_MARK + properties


def read_header_set(stored: bytes) -> pb.Headers:
    """Return a set as headers. AMQP values that are neither text nor bytes become JSON."""
    if not is_amqp_set(stored):
        return pb.Headers.FromString(stored)
    properties = split_properties(stored[1:])
    values = decode_table(properties.get("headers", b""))
    values |= {name: _as_text(properties[name]) for name in (*_TEXT_PROPERTIES, "user-id") if name in properties}
    if _TIMESTAMP in properties:
        values[_TIMESTAMP] = int.from_bytes(properties[_TIMESTAMP])
    headers = pb.Headers()
    for name, value in {raw.encode(errors="backslashreplace").decode(): each for raw, each in values.items()}.items():
        if isinstance(value, bytes):
            headers.data[name] = value
        else:
            headers.texts[name] = value if isinstance(value, str) else json.dumps(_to_json(value))
    return headers


def _as_text(raw: bytes) -> str | bytes:
    try:
        return raw.decode()
    except UnicodeDecodeError:
        return raw


def _to_json(value: Any) -> Any:
    """Convert what JSON has no type for: nested bytes, decimals, and numbers that are not finite."""
    if isinstance(value, dict):
        return {name: _to_json(each) for name, each in value.items()}
    if isinstance(value, list):
        return list(map(_to_json, value))
    if isinstance(value, bytes):
        return value.decode(errors="backslashreplace")
    if isinstance(value, float) and not math.isfinite(value):
        return json.dumps(value)
    return float(value) if isinstance(value, Decimal) else value


def read_properties(stored: bytes) -> bytes:
    """Return a set as AMQP properties."""
    if is_amqp_set(stored):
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
