"""Counts the lists and maps of an encoded request before protobuf decodes it (Z-7).

An entry of two bytes takes up to 130 once decoded, so a request's size does not bound its memory. The fields come from
the descriptors, so a new list has the default limit at once. Lower limits are the business of the methods.
"""

from collections import defaultdict
from collections.abc import Callable
from functools import cache
from typing import Any, Final, NamedTuple

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import DecodeError, Message

from sybline import limits
from sybline.service.errors import TrustedText
from sybline.service.validation import invalid
from sybline.util.binary import read_varint

UNCOUNTED_BYTES: Final = 16 * limits.KIB  # A request of this size takes at most 1 MiB when decoded.
VALUE_BYTES: Final = 32  # About what a counted value adds to the memory of its request.
# The lists that may be longer than LIST_ENTRIES_MAX, by their paths. The lists of all entries of a list count together.
_LONGER_LISTS: Final = {
    **dict.fromkeys(("key_numbers", "counts", "sizes", "header_numbers"), limits.FRAME_ROWS_MAX),
    **dict.fromkeys(("resume.held.ids", "resume.held.counts", "resume.failed"), limits.RESUMED_MESSAGES_MAX),
    **dict.fromkeys(("headers.texts", "headers.data"), limits.FRAME_HEADERS_MAX),
    **dict.fromkeys(
        (
            "rights.allow",
            "rights.deny",
            "new_role.rights.allow",
            "new_role.rights.deny",
            "changes.update_queue.explicit",
            "changes.set_queue_access.access.producers",
            "changes.set_queue_access.access.consumers",
        ),
        limits.NESTED_NAMES_MAX,
    ),
    "messages": limits.ATOMIC_BATCH_MESSAGES_MAX,
    "changes": limits.CHANGES_PER_BATCH_MAX,
}
# The lists of these types are on hot paths, where a scan would cost as much as the rest of the call. Their entries are
# flat, so they are counted only in large requests, and are not looked into.
_BULK_TYPES: Final = ("MQ.BatchMessages", "MQ.BatchAckUpdate", "MQ.BatchNackUpdate", "sybline.v1.Headers")
_BULK_UNSCANNED_BYTES: Final = 512 * limits.KIB  # Its entries take at most 15 MiB when decoded.
_BULK_ENTRY_VALUES: Final = 3  # An entry and its two fields.
_BULK_BYTES_PER_VALUE: Final = 8  # An estimate for entries that are not counted.
_MESSAGE_TAGS: Final = (b"\x0a", b"\x8a")  # A message of a batch begins with its tag, which may be overlong.
_SHORT_MESSAGE_BYTES: Final = 512  # For shorter messages, counting those bytes is faster than a scan.
_EXACT_COUNT_MAX: Final = 100_000  # Beyond this and its limit, the count of a field is not worth the time.
_SCANNED_FIELDS_MAX: Final = limits.ATOMIC_BATCH_MESSAGES_MAX + 1  # A scan blocks the event loop.
_VARINT, _FIXED64, _DELIMITED, _FIXED32 = 0, 1, 2, 5  # protobuf's wire types
_FIXED_BYTES: Final = {_FIXED64: 8, _FIXED32: 4}
_UNPACKED_TYPES: Final = (FieldDescriptor.TYPE_STRING, FieldDescriptor.TYPE_BYTES, FieldDescriptor.TYPE_MESSAGE)
_CONTINUATION_BYTES: Final = bytes(range(128, 256))  # All bytes of a varint but its last.


class _Scan(NamedTuple):
    """The fields of one level of a message, by their numbers. All unknown ones have the number 0."""

    counts: dict[int, int]
    contents: dict[int, bytearray]  # Concatenated messages are one valid message, and so are packed lists.
    is_complete: bool


def decode_request[M: Message](kind: type[M], raw: bytes) -> M:
    """Decode a request whose counts are within the limits, or raise CallError."""
    if len(raw) > UNCOUNTED_BYTES:
        weigh_request(kind, raw)
    return decode_weighed_request(kind, raw)


def decode_weighed_request[M: Message](kind: type[M], raw: bytes) -> M:
    """Decode a request that `weigh_request` has accepted, or raise CallError."""
    try:
        return kind.FromString(raw)
    except DecodeError as error:
        raise invalid("request", "request is malformed") from error


def weigh_request(kind: type[Message], raw: bytes) -> int:
    """Return about how many bytes the values of a request will take, beyond its own size.

    Raises:
        CallError: a list or map has too many entries, or a field is repeated too often.
    """
    return VALUE_BYTES * _count_values(kind.DESCRIPTOR, raw, "", 1) if len(raw) > UNCOUNTED_BYTES else 0


def entries_max(path: str) -> int:
    """Return the limit of the list or map at a path, such as `done.ids`."""
    return _LONGER_LISTS.get(path, limits.LIST_ENTRIES_MAX)


def check_entry_count(path: str, count: int, most: int, *, is_exact: bool = True) -> None:
    """Raise CallError if the list or map at a path has too many entries."""
    if count > most:
        text = f"{{}} has {'' if is_exact else 'at least '}{{}} entries, which exceeds the limit of {{}}"
        raise invalid(path, text, TrustedText(path), count, most)


def _count_values(kind: Any, data: bytes | bytearray, prefix: str, messages: int) -> int:
    """Check and count the values of `messages` concatenated messages, at any depth."""
    is_bulk = kind.full_name in _BULK_TYPES
    if is_bulk and (estimate := _estimate_bulk_values(kind, data)) is not None:
        return estimate
    fields, nested = _describe_fields(kind, len(data) <= _BULK_UNSCANNED_BYTES)

    def path_of(number: int) -> str:
        return prefix + (fields[number].name if number else "(unknown fields)")

    def limit_of(number: int) -> int:
        """Any field may be repeated on the wire, and each message has its own."""
        is_list = number and fields[number].is_repeated
        return entries_max(path_of(number)) if is_list else max(messages, limits.LIST_ENTRIES_MAX)

    counts, contents, is_complete = _scan(data, fields, nested, limit_of)
    for number, count in counts.items():
        if number in contents and fields[number].message_type is None:
            counts[number] = count = max(count, len(contents.pop(number).translate(None, _CONTINUATION_BYTES)))
        if count > limits.LIST_ENTRIES_MAX:
            check_entry_count(path_of(number), count, limit_of(number), is_exact=is_complete)
    values = sum(counts.values())
    if not is_complete:
        text = "{} has at least {} fields, which exceeds the limit of {}"
        raise invalid("request", text, TrustedText(prefix[:-1] or "request"), values, _SCANNED_FIELDS_MAX - 1)
    for number, content in contents.items():
        values += _count_values(fields[number].message_type, content, f"{path_of(number)}.", counts[number])
    return values * _BULK_ENTRY_VALUES if is_bulk else values


def _estimate_bulk_values(kind: Any, data: bytes | bytearray) -> int | None:
    """Return about how many values a bulk type has, or None if that needs a scan."""
    if len(data) <= _BULK_UNSCANNED_BYTES:
        return len(data) // _BULK_BYTES_PER_VALUE
    if kind.full_name != _BULK_TYPES[0] or read_varint(data, 1)[0] >= _SHORT_MESSAGE_BYTES:
        return None
    tags = sum([len(data) - len(data.replace(tag, b"")) for tag in _MESSAGE_TAGS])  # `count` is slower.
    return (
        tags * _BULK_ENTRY_VALUES // 2 if tags <= limits.ATOMIC_BATCH_MESSAGES_MAX else None
    )  # A valid message has two of them.


@cache
def _describe_fields(kind: Any, is_small: bool) -> tuple[dict[int, Any], frozenset[int]]:
    """Return the fields of a type by their numbers, and the numbers of those whose contents are counted too."""
    nested = {each.number for each in kind.fields if each.is_repeated and each.type not in _UNPACKED_TYPES}
    for each in kind.fields if kind.full_name not in _BULK_TYPES else ():
        if each.message_type and not (is_small and each.message_type.full_name in _BULK_TYPES):
            nested.add(each.number)
    return dict(kind.fields_by_number), frozenset(nested)


def _scan(
    data: bytes | bytearray, fields: dict[int, Any], nested: frozenset[int], limit_of: Callable[[int], int]
) -> _Scan:
    """Count the fields of a message, and collect the contents of the `nested` ones."""
    counts, contents = defaultdict[int, int](int), defaultdict[int, bytearray](bytearray)
    at, left, view = 0, _SCANNED_FIELDS_MAX, memoryview(data)
    while left and at < len(data):
        tag, start, at = _read_field(data, at)
        number, count = tag >> 3, 1
        if number in nested:
            if tag & 7 == _DELIMITED or fields[number].message_type is None:
                contents[number] += view[start:at]
        elif tag & 7 == _DELIMITED and tag < 128:
            at, count = _skip_run(data, at, tag, left)
        counts[key := number if number in fields else 0] += count
        left -= count
        if counts[key] > _EXACT_COUNT_MAX and counts[key] > limit_of(key):
            break
    return _Scan(counts, contents, at >= len(data))  # protobuf reports a truncated field.


def _skip_run(data: bytes | bytearray, at: int, tag: int, most: int) -> tuple[int, int]:
    """Skip the entries below 16 KiB that follow one with the same tag. Return their end, and the length of the run."""
    count, last = 1, len(data) - 2
    while count < most and at < last and data[at] == tag:
        if (size := data[at + 1]) < 128:
            at += 2 + size
        elif (high := data[at + 2]) < 128:
            at += 3 + (size & 127 | high << 7)
        else:
            break
        count += 1
    return at, count


def _read_field(data: bytes | bytearray, at: int) -> tuple[int, int, int]:
    """Return the tag of a field, and the offsets at which its value begins and ends."""
    if (tag := data[at]) & 135 == _DELIMITED and at + 1 < len(data) and (size := data[at + 1]) < 128:  # The usual case.
        return tag, at + 2, at + 2 + size
    tag, start = read_varint(data, at)
    if (wire_type := tag & 7) in _FIXED_BYTES:
        return tag, start, start + _FIXED_BYTES[wire_type]
    if wire_type not in (_VARINT, _DELIMITED):  # protobuf would skip a group, but no version of the API has one.
        raise invalid("request", "request is malformed")
    value, end = read_varint(data, start)
    return (tag, start, end) if wire_type == _VARINT else (tag, end, end + value)
