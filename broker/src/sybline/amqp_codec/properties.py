"""The properties of a message. Their values stay encoded, so that a consumer gets the bytes that were published."""

from collections.abc import Mapping
from functools import lru_cache
from typing import Final

from sybline.amqp_codec.fields import MalformedData, read_exactly, split_table, with_length_prefix

NO_PROPERTIES: Final = b"\0\0"
DELAY_HEADER: Final = "x-delay"
DELIVERY_COUNT_HEADER: Final = "x-delivery-count"
GROUP_HEADER: Final = "x-sybline-group"
UNIQUE_KEY_HEADER: Final = "x-deduplication-header"
UNIQUE_UNTIL_HEADER: Final = "x-unique-until"
UNIQUE_FOR_HEADER: Final = "x-unique-for"
UNIQUE_RETRY_HEADER: Final = "x-unique-retry"
UNIQUE_REPLACE_HEADER: Final = "x-unique-replace"
UNIQUE_EXPIRES_HEADER: Final = "x-unique-expires"
UNIQUE_RULE_HEADERS: Final = (
    UNIQUE_UNTIL_HEADER,
    UNIQUE_FOR_HEADER,
    UNIQUE_EXPIRES_HEADER,
    UNIQUE_RETRY_HEADER,
    UNIQUE_REPLACE_HEADER,
)
# Of a moved message: its exchange, its routing key, and whether it had a header table. A capability has the same name.
ORIGIN_HEADER: Final = "x-sybline-origin"
# In the order of their flags: the size of a number, or the negative size of the length before a string or a table.
_SIZES: Final = {
    "content-type": -1,
    "content-encoding": -1,
    "headers": -4,
    "delivery-mode": 1,
    "priority": 1,
    "correlation-id": -1,
    "reply-to": -1,
    "expiration": -1,
    "message-id": -1,
    "timestamp": 8,
    "type": -1,
    "user-id": -1,
    "app-id": -1,
    "cluster-id": -1,
}
_FLAGS: Final = {name: 0x8000 >> number for number, name in enumerate(_SIZES)}
_CONTENT_TYPE, _CONTENT_ENCODING, _HEADERS = 0x80, 0x40, 0x20  # In the first byte of those flags.


@lru_cache(maxsize=256)
def _list_present_properties(flags: bytes) -> tuple[tuple[str, int], ...]:
    bits = int.from_bytes(flags)
    if bits & ~sum(_FLAGS.values()):
        raise MalformedData(f"unknown property flags in 0x{bits:04x}")
    return tuple((name, size) for name, size in _SIZES.items() if bits & _FLAGS[name])


def has_property(flags: bytes, name: str) -> bool:
    """Return whether the first two bytes of encoded properties announce this one."""
    return bool(int.from_bytes(flags) & _FLAGS[name])


def split_properties(data: bytes) -> dict[str, bytes]:
    """Return the encoded value of each property that is present, without its length. The headers are not checked.

    Raises:
        MalformedData: the lengths do not add up to the data.
    """
    values: dict[str, bytes] = {}
    at = 2
    for name, size in _list_present_properties(read_exactly(data, 0, 2)):
        start = at - size if size < 0 else at
        at = start + (int.from_bytes(data[at:start]) if size < 0 else size)
        values[name] = data[start:at]
    if at != len(data):
        raise MalformedData(
            f"malformed message properties: got {len(data)} bytes, but their flags and lengths imply {at}"
        )
    return values


def join_properties(values: Mapping[str, bytes]) -> bytes:
    """Join encoded property values, with their flags and lengths. This is the inverse of `split_properties`."""
    flags = sum([_FLAGS[name] for name in values]).to_bytes(2)
    fields = [
        with_length_prefix(values[name], -size) if size < 0 else values[name]
        for name, size in _list_present_properties(flags)
    ]
    return flags + b"".join(fields)


def split_around_header(properties: bytes, name: bytes, kind: bytes, size: int) -> tuple[bytes, bytes]:
    """Add a header to encoded properties, and return the bytes before and after its value of `size` bytes.

    `name` is an encoded short string, and `kind` what stands between it and the value. No other header is decoded.
    """
    if name in properties:  # The message may have been delivered with it, and published again.
        values = split_properties(properties)
        others = (each for each in split_table(values.get("headers", b"")).values() if not each.startswith(name))
        properties = join_properties(values | {"headers": b"".join(others)})
    flags, at, entry = properties[0], 2, name + kind
    if flags & _CONTENT_TYPE:
        at += 1 + properties[at]
    if flags & _CONTENT_ENCODING:
        at += 1 + properties[at]
    size += len(entry)
    if flags & _HEADERS:
        size += int.from_bytes(properties[at : at + 4])
        return properties[:at] + size.to_bytes(4) + entry, properties[at + 4 :]
    return bytes((flags | _HEADERS,)) + properties[1:at] + size.to_bytes(4) + entry, properties[at:]


def unique_headers(key: str, until: str, for_ms: int | None, *, is_retry: bool, replaces: bool) -> dict[str, str]:
    """Return the headers that stand for the publish options of a unique job."""
    headers = {
        UNIQUE_KEY_HEADER: key,
        UNIQUE_UNTIL_HEADER: until,
        UNIQUE_FOR_HEADER: "" if for_ms is None else str(for_ms),
        UNIQUE_RETRY_HEADER: "true" if is_retry else "",
        UNIQUE_REPLACE_HEADER: "true" if replaces else "",
    }
    return {name: value for name, value in headers.items() if value}
