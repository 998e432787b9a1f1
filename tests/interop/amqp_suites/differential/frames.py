"""Encodes AMQP frames with pamqp, and describes received ones as text that does not depend on the broker."""

import hashlib
import struct
from collections.abc import Mapping
from typing import Any

from pamqp import commands, decode

from tests.support.waiting import wall_clock_s

METHOD, HEADER, BODY, HEARTBEAT = 1, 2, 3, 8
FRAME_OVERHEAD = 8
SHOWN_BYTES = 24
SHOWN_CHARACTERS = 1_000
RECENT_S = 3_600
# pamqp refuses some names and values that a broker must answer to, so its checks are switched off.
_METHODS = {
    each.name.lower(): type(each.__name__, (each,), {"validate": lambda _: None})
    for each in commands.INDEX_MAPPING.values()
}


def frame(kind: int, channel: int, payload: bytes) -> bytes:
    return struct.pack(">BHI", kind, channel, len(payload)) + payload + b"\xce"


def encode_method(name: str, fields: Mapping[str, Any]) -> bytes:
    method = _METHODS[name](**fields)
    return struct.pack(">I", method.index) + method.marshal()


def decode_method(payload: bytes) -> tuple[str, dict[str, Any]]:
    method = commands.INDEX_MAPPING[int.from_bytes(payload[:4])]()
    method.unmarshal(payload[4:])
    return method.name.lower(), dict(iter(method))


def encode_properties(properties: Mapping[str, Any]) -> bytes:
    return commands.Basic.Properties(**properties).marshal()


def decode_properties(data: bytes) -> dict[str, Any]:
    """Return the properties that are present. Values in the headers are text that begins with their field type."""
    kind = commands.Basic.Properties
    flags, offset, properties = int.from_bytes(data[:2]), 2, {}
    for name in kind.attributes():
        if flags & kind.flags[name]:
            if name == "headers":
                size, properties[name] = _field(b"F", data[offset:])
            elif name == "timestamp":
                size, properties[name] = _field(b"T", data[offset:])
            else:
                size, properties[name] = decode.by_type(data[offset:], kind.amqp_type(name))
            offset += size
    return properties


def _field(kind: bytes, data: bytes) -> tuple[int, Any]:
    """Return the size and the value of a field. Its type is kept, because Java and Go programs cast to it."""
    if kind in b"FA":
        end, offset, entries = 4 + int.from_bytes(data[:4]), 4, []
        while offset < end:
            size, key = decode.short_str(data[offset:]) if kind == b"F" else (0, "")
            offset += size + 1
            size, value = _field(data[offset - 1 : offset], data[offset:])
            offset += size
            entries.append((key, value))
        return end, dict(entries) if kind == b"F" else [value for _, value in entries]
    if kind == b"T":
        seconds = int.from_bytes(data[:8])
        return 8, "T:now" if abs(seconds - wall_clock_s()) < RECENT_S else f"T:{seconds}"
    size, value = decode.TABLE_MAPPING[kind](data)
    return size, f"{kind.decode()}:{value}"


def describe(fields: Mapping[str, Any]) -> str:
    return " ".join(f"{name}={_describe(value)}" for name, value in fields.items())


def _describe(value: Any) -> str:
    if isinstance(value, dict):
        return f"{{{describe(dict(sorted(value.items())))}}}"
    if isinstance(value, list):
        return f"[{', '.join(map(_describe, value))}]"
    if isinstance(value, str) and len(value) > SHOWN_CHARACTERS:
        return _describe(value.encode())
    if isinstance(value, bytes) and len(value) > SHOWN_BYTES:
        return f"<{len(value)} bytes, {hashlib.sha256(value).hexdigest()[:8]}>"
    return "''" if value == "" else str(value)
