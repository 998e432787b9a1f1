"""The properties key of a binding, exactly as RabbitMQ computes it.

Terraform stores the key as the binding's id, so with a different key a migrated binding would look deleted. The key
is the routing key and Erlang's portable hash, `phash2`, of the arguments. That is built on Bob Jenkins's lookup2.
"""

import struct
from base64 import urlsafe_b64encode
from collections.abc import Mapping
from functools import lru_cache, reduce
from typing import Any, Final
from urllib.parse import quote_plus

from sybline.state_machine.declared.binding_arguments import read_arguments

_MASK: Final = 0xFFFF_FFFF
_GOLDEN_RATIO: Final = 0x9E37_79B9
_SHIFTS: Final = ((13, 8, 13), (12, 16, 5), (3, 10, 15))
_BLOCK: Final = struct.Struct("<III")
# Each kind of term is mixed in with its own multiple of the golden ratio.
_SMALL, _END_OF_LIST, _ATOM, _TUPLE, _NEGATIVE, _POSITIVE, _FLOAT, _BINARY = 1, 2, 3, 9, 10, 11, 12, 13
_SMALL_MAX: Final = 1 << 27


def properties_key(routing_key: str, arguments: bytes) -> str:
    """Return the key that identifies a binding among those with the same source and destination."""
    key = quote_plus(routing_key).replace("~", "%7E")
    return f"{key}~{hash_arguments(arguments)}" if arguments or not key else key


@lru_cache(maxsize=1_000)
def hash_arguments(stored: bytes) -> str:
    """Return the part of a properties key after the tilde."""
    if not stored:
        return ""
    return urlsafe_b64encode(_hash_term(0, _as_table(read_arguments(stored))).to_bytes(4)).decode().rstrip("=")


# --- arguments as Erlang terms, with `str` for atoms ---
def _as_table(values: Mapping[str, Any]) -> list[tuple[Any, ...]]:
    return [(name.encode(errors="replace"), *_as_field(value)) for name, value in values.items()]


def _as_field(value: Any) -> tuple[str, Any]:
    match value:
        case bool():
            return "bool", str(value).lower()
        case int() | float():
            return "long" if isinstance(value, int) else "double", value
        case str():
            return "longstr", value.encode(errors="replace")
        case list():
            return "array", [*map(_as_field, value)]
        case dict():
            return "table", _as_table(value)
    return "void", "undefined"


# --- hashing ---
def _hash_term(state: int, term: Any) -> int:
    match term:
        case list():
            return _mix_into_hash(reduce(_hash_term, term, state), _END_OF_LIST, _END_OF_LIST)
        case tuple():
            return reduce(_hash_term, term, _mix_into_hash(state, _TUPLE, len(term)))
        case str():
            return _mix_into_hash(state, _ATOM, _hash_atom(term))
        case bytes():
            return _hash_binary((state + _BINARY * _GOLDEN_RATIO) & _MASK, term)
        case float():
            return _mix_into_hash(state, _FLOAT, *struct.unpack(">II", struct.pack(">d", term)))
    return _hash_integer(state, term)


def _hash_integer(state: int, number: int) -> int:
    if -_SMALL_MAX <= number < _SMALL_MAX:
        return _mix_into_hash(_mix_into_hash(state, _SMALL, -number) if number < 0 else state, _SMALL, number)
    return _mix_into_hash(state, _NEGATIVE if number < 0 else _POSITIVE, abs(number), abs(number) >> 32)


def _hash_atom(name: str) -> int:
    """Return the PJW hash of a name."""
    value = 0
    for byte in name.encode():
        value = (value << 4) + byte
        high = value & 0xF000_0000
        value ^= high >> 24 | high
    return value


def _hash_binary(state: int, data: bytes) -> int:
    if not data:
        return state
    a, b, c = _GOLDEN_RATIO, _GOLDEN_RATIO, state
    *blocks, last = _BLOCK.iter_unpack(data + bytes(_BLOCK.size - len(data) % _BLOCK.size))
    for x, y, z in (*blocks, (last[0], last[1], (last[2] << 8) + len(data))):
        a, b, c = _mix(a + x, b + y, c + z)
    return c


def _mix_into_hash(state: int, kind: int, first: int, second: int = 0) -> int:
    return _mix(kind * _GOLDEN_RATIO + first, kind * _GOLDEN_RATIO + second, state)[2]


def _mix(a: int, b: int, c: int) -> tuple[int, int, int]:
    c &= _MASK
    for first, second, third in _SHIFTS:
        a = ((a - b - c) ^ c >> first) & _MASK
        b = ((b - c - a) ^ a << second) & _MASK
        c = ((c - a - b) ^ b >> third) & _MASK
    return a, b, c
