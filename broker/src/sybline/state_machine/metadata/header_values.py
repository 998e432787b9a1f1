"""Decodes a message's stored headers (its header set) for header-based routing and unique jobs (R-11 to R-13, F-19).

A set is either an encoded protobuf `Headers`, or AMQP properties prefixed by a marker byte that is invalid in protobuf.
"""

import json
from collections.abc import Callable, Iterator, Mapping
from functools import lru_cache
from hashlib import blake2b
from typing import Any, Final, NamedTuple

from sybline.amqp_codec.fields import decode_table, find_in_table, to_json, with_length_prefix
from sybline.amqp_codec.properties import UNIQUE_KEY_HEADER, split_properties

AMQP_MARK: Final = b"\0"
COPIES_MARK: Final = b"\1"  # The headers CC or BCC have further routing keys.
COPY_HEADERS: Final = ("CC", "BCC")
_HASHED_PROPERTIES: Final = ("message-id", "correlation-id", "timestamp")
_BYTES_PER_STEP: Final = 16
_FIXED_SIZES: Final = {1: 8, 5: 4}  # By protobuf's wire type.
_DELIMITED: Final = 2
UNIQUE_KEY_NAME: Final = UNIQUE_KEY_HEADER.encode()
# How a protobuf entry of that name begins, up to the length of its value.
_KEY_ENTRY: Final = bytes((0x0A, len(UNIQUE_KEY_NAME))) + UNIQUE_KEY_NAME + b"\x12"
_MAP_TAGS: Final = (0x0A, 0x12)
_VARINT_MORE: Final = 0x80


class HeaderValues(NamedTuple):
    """Decoded header values in their JSON form, comparable with binding arguments."""

    headers: Mapping[str, Any]
    properties: Mapping[str, str]  # Those that a consistent-hash exchange can hash, by their names there.


def is_amqp_header_set(stored: bytes) -> bool:
    """Return whether a stored header set holds AMQP properties, which follow a one-byte marker."""
    return stored[:1] in (AMQP_MARK, COPIES_MARK)


def has_cc_keys(stored: bytes) -> bool:
    """Return whether a stored header set has CC or BCC routing keys."""
    return stored[:1] == COPIES_MARK


def without_cc_routing(stored: bytes) -> bytes:
    """Return the header set with CC and BCC turned into ordinary headers that do not affect routing."""
    return AMQP_MARK + stored[1:] if has_cc_keys(stored) else stored


def read_cc_keys(stored: bytes) -> list[str]:
    """Return the routing keys in CC and BCC."""
    return list_cc_keys(read_values(stored).headers) if has_cc_keys(stored) else []


def list_cc_keys(headers: Mapping[str, Any]) -> list[str]:
    """Return the routing keys in CC and BCC of decoded headers. As in RabbitMQ, other elements are ignored."""
    arrays = (headers.get(name) for name in COPY_HEADERS)
    return [key for array in arrays if isinstance(array, list) for key in array if isinstance(key, str)]


def header_decode_steps(stored: bytes) -> int:
    """Estimate the CPU cost of decoding these headers, which counts toward a command's limit on routing work."""
    return len(stored) // _BYTES_PER_STEP


@lru_cache(maxsize=16)  # A route may pass several exchanges.
def read_values(stored: bytes) -> HeaderValues:
    """Decode the values of a valid stored header set."""
    if not is_amqp_header_set(stored):
        entries = (dict(_read_fields(entry)) for number, entry in _read_fields(stored) if number in (1, 2))
        headers = {to_json(entry.get(1, b"")): to_json(entry.get(2, b"")) for entry in entries}
        named = {name: headers[name] for name in _HASHED_PROPERTIES if name in headers}
    else:
        properties = split_properties(stored[1:])
        headers = to_json(decode_table(properties.get("headers", b"")))
        named = {name: to_json(properties[name]) for name in _HASHED_PROPERTIES if name in properties}
        if "timestamp" in properties:
            named["timestamp"] = str(int.from_bytes(properties["timestamp"]))
    return HeaderValues(headers, {name.replace("-", "_"): value for name, value in named.items()})


def hash_unique_key(stored: bytes) -> bytes:
    """Return 128 bits of the hash of the unique key in a valid header set, or b"" if it has none or an empty one.

    A value that is neither text nor bytes counts as its JSON text, which is how consumers over gRPC see it.
    """
    if UNIQUE_KEY_NAME not in stored:
        return b""
    key = _read_amqp_unique_key(stored) if is_amqp_header_set(stored) else _read_protobuf_value(stored, _KEY_ENTRY)
    return key and digest_of_key(key)


def digest_of_key(key: bytes) -> bytes:
    """Return the hash by which a queue knows a unique key."""
    return blake2b(key, digest_size=16).digest()


def header_finder(stored: bytes) -> Callable[[str], object]:
    """Return a function that finds one header of a valid set, or None, without decoding the others."""
    table = split_properties(stored[1:]).get("headers", b"") if is_amqp_header_set(stored) else None

    def find(name: str) -> object:
        prefixed = with_length_prefix(name.encode(), 1)
        if stored.find(prefixed) < 0:
            return None
        if table is None:
            return _read_protobuf_value(stored, b"\x0a" + prefixed + b"\x12")
        try:
            return find_in_table(table, prefixed)
        except KeyError:
            return None

    return find


def header_reader(stored: bytes) -> Callable[[str], object]:
    """Like `header_finder`, for a caller that needs many headers. Each search of an AMQP table walks its entries."""
    if not is_amqp_header_set(stored):
        return header_finder(stored)
    return decode_table(split_properties(stored[1:]).get("headers", b"")).get


def _read_amqp_unique_key(stored: bytes) -> bytes:
    value = header_reader(stored)(UNIQUE_KEY_HEADER)
    if value is None or isinstance(value, bytes):
        return value or b""
    return (value if isinstance(value, str) else json.dumps(to_json(value))).encode()


def _read_protobuf_value(stored: bytes, entry: bytes) -> bytes:
    """Members have encoded the set, so its two maps come first, and each entry begins with its name."""
    at = 0
    while at < len(stored) - 1 and stored[at] in _MAP_TAGS:
        size, start = (stored[at + 1], at + 2) if stored[at + 1] < _VARINT_MORE else _read_varint(stored, at + 1)
        at = start + size
        if stored.startswith(entry, start, at):
            return stored[_read_varint(stored, start + len(entry))[1] : at]
    return b""


def _read_fields(message: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the length-delimited fields of a protobuf message, without depending on the protobuf library."""
    at = 0
    while at < len(message):
        tag, at = _read_varint(message, at)
        if tag & 7 == _DELIMITED:
            size, at = _read_varint(message, at)
            yield tag >> 3, message[at : at + size]
            at += size
        elif tag & 7:
            at += _FIXED_SIZES.get(tag & 7, 0)
        else:
            _, at = _read_varint(message, at)


def _read_varint(message: bytes, at: int) -> tuple[int, int]:
    value = shift = 0
    while at < len(message):
        byte, at = message[at], at + 1
        value, shift = value | (byte & 0x7F) << shift, shift + 7
        if not byte & 0x80:
            break
    return value, at
