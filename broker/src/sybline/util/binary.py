"""Binary helpers: protobuf varints, little-endian integer columns, and coalescing of small buffers."""

import sys
from array import array
from collections.abc import Sequence
from itertools import groupby
from typing import Final

_BYTES_MAX: Final = 10


def encode_varint(value: int) -> bytes:
    """Encode a non-negative integer with seven bits per byte, the lowest first."""
    parts = bytearray()
    while value > 127:
        parts.append(value & 127 | 128)
        value >>= 7
    parts.append(value)
    return bytes(parts)


def read_varint(data: bytes | bytearray, at: int) -> tuple[int, int]:
    """Return a varint and its end offset. The offset is past the data if the varint is truncated or too long."""
    value = 0
    for place, byte in enumerate(data[at : at + _BYTES_MAX]):
        value |= (byte & 127) << 7 * place
        if byte < 128:
            return value, at + place + 1
    return 0, len(data) + 1


# The `array` type codes of columns, which are stored little-endian on every machine.

KEYS: Final = "Q"  # 8 bytes
NUMBERS: Final = "I"  # 4 bytes


def column_bytes(column: "array[int]") -> bytes:
    """Serialize an integer array as little-endian bytes."""
    if sys.byteorder == "little":
        return column.tobytes()
    swapped = array(column.typecode, column)
    swapped.byteswap()
    return swapped.tobytes()


def column_from_bytes(typecode: str, data: bytes) -> "array[int]":
    """Parse little-endian bytes into an integer array. This is the inverse of `column_bytes`."""
    column = array(typecode)
    column.frombytes(data)
    if sys.byteorder != "little":
        column.byteswap()
    return column


JOIN_BYTES: Final = 32 * 1024  # Copying a smaller buffer is faster than passing it to the kernel separately.


def join_small_buffers(parts: Sequence[bytes]) -> list[bytes]:
    """Concatenate adjacent small buffers. Buffers of at least JOIN_BYTES are passed on without a copy."""
    if sum(map(len, parts)) < JOIN_BYTES:
        return [b"".join(parts)]
    joined: list[bytes] = []
    for is_large, group in groupby(parts, _is_large):
        if is_large:
            joined += group
        else:
            joined.append(b"".join(group))
    return joined


def _is_large(part: bytes) -> bool:
    return len(part) >= JOIN_BYTES
