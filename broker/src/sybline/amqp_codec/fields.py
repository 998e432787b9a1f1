"""Field tables and their values, with the type codes that RabbitMQ uses.

Decoding checks every length against the data and bounds the nesting depth, so its work and memory are linear in the
size of a frame.
"""

import json
import math
import struct
from collections.abc import Mapping
from decimal import Decimal
from typing import Any, Final, TypeAlias

from sybline import limits

FieldTable: TypeAlias = dict[str, Any]  # Values are None, bool, int, float, Decimal, str, bytes, lists and tables.

_DECIMAL: Final = struct.Struct(">Bi")
_FORMATS: Final = {"t": "?", "b": "b", "B": "B", "s": "h", "u": "H", "I": "i", "i": "I", "l": "q", "L": "q"}
_NUMBERS: Final = {ord(code): struct.Struct(">" + each) for code, each in (_FORMATS | {"f": "f", "d": "d"}).items()}
_STRING, _BYTES, _TABLE, _ARRAY, _TIME, _SCALED, _VOID = b"SxFATDV"
_FIXED_SIZES: Final = {_VOID: 1} | {code: 1 + each.size for code, each in _NUMBERS.items()}  # With the type code.


class MalformedData(ValueError):
    """The bytes violate the AMQP wire format. The message gives the reason."""


class Timestamp(int):
    """Unix time in seconds. It is a distinct class because AMQP encodes timestamps differently from integers."""

    __slots__ = ()


# --- decoding ---
def read_exactly(data: bytes, at: int, size: int) -> bytes:
    """Return exactly `size` bytes starting at offset `at`, or raise MalformedData."""
    taken = data[at : at + size]
    if len(taken) < size:
        raise _overrun_error(size)
    return taken


def read_length_prefixed(data: bytes, at: int, length_bytes: int) -> tuple[bytes, int]:
    """Read a field whose length prefix has `length_bytes` bytes. Return its content and the offset after it."""
    start = at + length_bytes
    end = start + int.from_bytes(data[at:start])
    if end > len(data):
        raise _overrun_error(length_bytes if start > len(data) else end - start)
    return data[start:end], end


def _overrun_error(size: int) -> MalformedData:
    return MalformedData(f"a field of {size} bytes extends beyond the end of its frame or table")


def decode_short_string(data: bytes) -> str:
    """Decode a short string. Bytes that are not UTF-8 become surrogates, so they survive a round trip."""
    return data.decode("utf-8", "surrogateescape")


def decode_table(data: bytes, depth: int = 1) -> FieldTable:
    """Decode a field table without its length prefix. String values that are not UTF-8 are returned as bytes."""
    table: FieldTable = {}
    at, end = 0, len(data)
    while at < end:  # Names and empty values are read without calls, because a Celery task has dozens.
        value_at = at + 1 + data[at]
        if value_at > end:
            raise _overrun_error(data[at])
        name = data[at + 1 : value_at].decode("utf-8", "surrogateescape")
        if value_at < end and data[value_at] == _VOID:
            table[name], at = None, value_at + 1
        else:
            table[name], at = _decode_value(data, value_at, depth)
    return table


def split_table(data: bytes) -> dict[str, bytes]:
    """Return the encoded entries of a table by name, so that some can be replaced and the others keep their types."""
    entries: dict[str, bytes] = {}
    start = 0
    while start < len(data):
        name, at = read_length_prefixed(data, start, 1)
        _, end = _decode_value(data, at, 1)
        entries[decode_short_string(name)], start = data[start:end], end
    return entries


def find_in_table(data: bytes, name: bytes) -> Any:
    """Return one value of a valid table without decoding the others. `name` is encoded as a short string.

    Raises:
        KeyError: the table has no such entry.
    """
    # The name may also occur inside a value, or twice, and then the last entry counts.
    last, found, at = data.rfind(name), 0, 0
    while at <= last:
        value_at = at + 1 + data[at]
        if data.startswith(name, at):
            found = value_at
            if at == last:
                break
        if (code := data[value_at]) in (_STRING, _TABLE, _ARRAY):
            at = value_at + 5 + int.from_bytes(data[value_at + 1 : value_at + 5])
        else:
            at = value_at + size if (size := _FIXED_SIZES.get(code)) else _decode_value(data, value_at, 1)[1]
    if not found:
        raise KeyError(name)
    return _decode_value(data, found, 1)[0]


def _decode_value(data: bytes, at: int, depth: int) -> tuple[Any, int]:
    if at >= len(data):
        raise _overrun_error(1)
    code, at = data[at], at + 1
    if code == _STRING:
        raw, at = read_length_prefixed(data, at, 4)
        try:
            return raw.decode(), at
        except UnicodeDecodeError:
            return raw, at
    if (number := _NUMBERS.get(code)) is not None:
        return number.unpack(read_exactly(data, at, number.size))[0], at + number.size
    if code == _VOID:
        return None, at
    if code in (_TABLE, _ARRAY):
        if depth >= limits.AMQP_TABLE_DEPTH_MAX:
            raise MalformedData(f"tables and arrays are nested deeper than the limit of {limits.AMQP_TABLE_DEPTH_MAX}")
        raw, at = read_length_prefixed(data, at, 4)
        return (decode_table if code == _TABLE else _decode_array)(raw, depth + 1), at
    return _decode_bytes_timestamp_or_decimal(code, data, at)


def _decode_bytes_timestamp_or_decimal(code: int, data: bytes, at: int) -> tuple[Any, int]:
    if code == _BYTES:
        return read_length_prefixed(data, at, 4)
    if code == _TIME:
        return Timestamp.from_bytes(read_exactly(data, at, 8)), at + 8
    if code == _SCALED:
        scale, digits = _DECIMAL.unpack(read_exactly(data, at, _DECIMAL.size))
        return Decimal(digits).scaleb(-scale), at + _DECIMAL.size
    raise MalformedData(f"unknown field type 0x{code:02x}")


def _decode_array(data: bytes, depth: int) -> list[Any]:
    values = []
    at = 0
    while at < len(data):
        value, at = _decode_value(data, at, depth)
        values.append(value)
    return values


def to_json(value: Any) -> Any:
    """Convert values that JSON cannot represent: bytes, decimals and non-finite numbers."""
    if isinstance(value, dict):
        return {name: to_json(each) for name, each in value.items()}
    if isinstance(value, list):
        return list(map(to_json, value))
    if isinstance(value, bytes):
        return value.decode(errors="backslashreplace")
    if isinstance(value, float) and not math.isfinite(value):
        return json.dumps(value)
    return float(value) if isinstance(value, Decimal) else value


# --- encoding ---
def with_length_prefix(data: bytes, length_bytes: int) -> bytes:
    """Prefix bytes with their length, of 1 or 4 bytes."""
    return len(data).to_bytes(length_bytes) + data


def encode_short_string(name: str) -> bytes:
    """Encode a short string, with its length."""
    return with_length_prefix(name.encode(errors="surrogateescape"), 1)


def encode_table(table: Mapping[str, Any]) -> bytes:
    """Encode a field table without its length prefix. Integers are encoded with 64 bits."""
    return b"".join([encode_short_string(name) + _encode_value(value) for name, value in table.items()])


def _encode_value(value: Any) -> bytes:
    if isinstance(value, str):
        return b"S" + with_length_prefix(value.encode(), 4)
    if isinstance(value, bool):
        return b"t\1" if value else b"t\0"
    if isinstance(value, int):
        return b"T" + value.to_bytes(8) if isinstance(value, Timestamp) else b"l" + value.to_bytes(8, signed=True)
    if isinstance(value, bytes):
        return b"x" + with_length_prefix(value, 4)
    if isinstance(value, list):
        return b"A" + with_length_prefix(b"".join(map(_encode_value, value)), 4)
    if isinstance(value, dict):
        return b"F" + with_length_prefix(encode_table(value), 4)
    if isinstance(value, float):
        return b"d" + struct.pack(">d", value)
    if value is None:
        return b"V"
    raise TypeError(f"cannot encode a field of type {type(value).__name__}")
