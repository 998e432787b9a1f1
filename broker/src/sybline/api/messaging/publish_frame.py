"""Validates the columns (parallel repeated fields) of a publish frame, and converts them to a command.

The cost barely grows with the number of messages, because the columns are checked and joined in C. An invalid message
is rejected individually (T-1), while inconsistent columns end the stream.
"""

from collections.abc import Container, Mapping, Sequence
from functools import cache, partial
from itertools import accumulate
from operator import attrgetter, mul
from typing import Any, Final, NamedTuple

from msgspec import Struct, structs

from sybline import limits
from sybline.api.messaging.publish_options import (
    RowOptions,
    destination_error,
    has_options,
    read_destinations,
    read_options,
)
from sybline.delivery.publish_batch import build_batch
from sybline.service.errors import CallError, TrustedText, strip_traceback
from sybline.service.validation import check_body_size, check_known_fields, invalid
from sybline.state_machine.commands import Caller, DeliveryOptions, EnqueueFrame, EnqueueRun
from sybline.state_machine.metadata.occurrences import (
    check_schedule_headers,
)
from sybline.state_machine.metadata.routing import split_destinations
from sybline.state_machine.metadata.unique_rules import check_rule_headers
from sybline.v1 import streams_pb2 as pb

_key_number = attrgetter("key_number")
_NO_OPTIONS: Final = RowOptions([], {})
_FIELDS: Final = pb.PublishRequest.DESCRIPTOR.fields_by_name
_SINGLE_COLUMNS: Final = ("routing_keys", "destinations", "sizes", "counts", "headers", "header_numbers")
_KEYS, _DESTINATIONS, _SIZES, _COUNTS, _HEADERS, _NUMBERS = (_FIELDS[name] for name in _SINGLE_COLUMNS)
_SINGLE_FIELDS: Final = frozenset(
    _FIELDS[name] for name in (*_SINGLE_COLUMNS, "producer", "sequence", "bodies", "groups")
)
_GROUPS: Final = _FIELDS["groups"]
ROUTING_KEYS_MAX: Final = 1_000  # Per frame. Members keep one rejection per key for the latest frames.


class RejectedMessages(NamedTuple):
    """A range of rejected messages."""

    first: int  # The sequence number of the first message.
    messages: int
    why: CallError


class FrameContent(Struct, frozen=True):
    """A parsed frame."""

    command: EnqueueFrame  # The valid messages.
    rows: list[EnqueueRun]  # As received.
    rejected: list[RejectedMessages]  # The invalid messages, in order.


class _Headers(NamedTuple):
    """The encoded header sets of a frame, and the errors of the invalid ones."""

    sets: list[bytes]
    errors: dict[int, CallError]  # Keyed by the index into `sets`.
    numbers: Sequence[int]  # Each row's index into `sets`.


def read_frame(
    request: pb.PublishRequest,
    bodies: memoryview,
    first: int,
    caller: Caller,
    body_bytes_max: int,
    *,
    is_split: bool = False,
) -> FrameContent:
    """Parse a frame whose first message has the sequence number `first`.

    With `is_split`, this member built the frame by splitting a validated one, so the limit on the number of
    destinations is not checked.

    Raises:
        CallError: the columns are inconsistent, or a field is unknown.
    """
    check_known_fields(request, "frame")
    if (single := _read_single_message(request, bodies, first, caller, body_bytes_max)) is not None:
        return FrameContent(single, [*single.runs], [])
    has_headers = request.headers or request.header_numbers
    exchanges: tuple[str, ...] = ()
    if request.destinations or has_options(request):
        destinations = read_destinations(request)
        keys, exchanges = split_destinations(destinations)
        if not is_split:
            _check_keys(keys, exchanges, "destinations")
        rows = _read_rows(request, len(keys), len(bodies))
        options = read_options(request, destinations, list(map(_key_number, rows)))
    else:
        keys = tuple(request.routing_keys[:])
        _check_keys(keys, exchanges, "routing_keys")
        rows, options = _read_rows(request, len(keys), len(bodies)), _NO_OPTIONS
    headers = _read_headers(request, len(rows)) if has_headers else None
    sizes = [row.size_bytes for row in rows]
    has_empty = not min(sizes)
    largest = max(sizes) if headers is None else max(sizes) + max(map(len, headers.sets))
    rejected: list[RejectedMessages] = []
    if has_empty or largest > body_bytes_max or options.errors or (headers is not None and headers.errors):
        # Only a frame with `destinations` may have empty bodies (P-5). All members must reject alike (T-2).
        allows_empty = bool(request.destinations)
        rejected = _find_invalid_messages(first, rows, headers, options.errors, body_bytes_max, allows_empty)
    kept: Sequence[int] = range(len(rows))
    valid = rows
    if rejected:
        kept = _accepted_row_indexes(first, rows, rejected)
        valid, bodies = [rows[at] for at in kept], _join_accepted_bodies(bodies, rows, set(kept))
    command = build_batch(
        caller,
        keys,
        valid,
        bodies,
        exchanges=exchanges,
        headers=() if headers is None else [headers.sets[headers.numbers[at]] for at in kept],
        delivery_options=[options.delivery_options[at] for at in kept] if options.delivery_options else (),
        numbering=(request.producer, first - 1, first - 1 + sum([row.count for row in rows])),
    )
    return FrameContent(command, rows, rejected)


def _read_single_message(
    request: pb.PublishRequest, bodies: memoryview, first: int, caller: Caller, body_bytes_max: int
) -> EnqueueFrame | None:
    """Fast path: return the command for a frame with one valid message and no option other than a group.

    Return None for any other frame, which needs full validation. One ListFields call is faster than checking that each
    other field is unset.
    """
    fields: dict[object, Any] = dict(request.ListFields())
    size, sizes, counts = len(bodies), fields.get(_SIZES, ()), fields.get(_COUNTS, (1,))
    if not (len(sizes) == len(counts) == counts[0] == 1 and 0 < size == sizes[0] and fields.keys() <= _SINGLE_FIELDS):
        return None
    keys = fields.get(_KEYS, ())
    exchanges: tuple[str, ...] = ()
    if _DESTINATIONS in fields:
        keys, exchanges = split_destinations(destinations := read_destinations(request))
        if destination_error(*destinations[0]) or len(destinations[0][1]) > limits.QUEUE_NAME_BYTES_MAX:
            return None
    if len(keys) != 1 or len(key := keys[0]) > limits.QUEUE_NAME_BYTES_MAX:
        return None
    stored = _read_single_header_set(fields) if _HEADERS in fields or _NUMBERS in fields else b""
    if stored is None or size + len(stored) > body_bytes_max:
        return None
    rows, numbering = (EnqueueRun(0, 1, size),), (request.producer, first - 1, first)
    command = build_batch(caller, (key,), rows, bodies, exchanges=exchanges, headers=(stored,), numbering=numbering)
    if _GROUPS not in fields:
        return command
    groups = fields[_GROUPS]
    if _DESTINATIONS not in fields or len(groups) != 1 or not 0 < len(groups[0].encode()) <= limits.GROUP_BYTES_MAX:
        return None
    return structs.replace(command, delivery_options=(DeliveryOptions(group=groups[0]),))


def _read_single_header_set(fields: Mapping[object, Any]) -> bytes | None:
    """Return the encoded headers of a frame's only message, or None if they are invalid."""
    sets, numbers = fields.get(_HEADERS, ()), fields.get(_NUMBERS, (0,))
    if not (len(numbers) == 1 and numbers[0] < len(sets) <= limits.HEADER_SETS_MAX):
        return None
    headers: pb.Headers = sets[numbers[0]]
    stored = headers.SerializeToString()
    try:
        _check_headers(headers, stored)
    except CallError:
        return None
    return stored


def _check_keys(keys: Sequence[str], exchanges: Sequence[str], field: str) -> None:
    """Check the number and length of a frame's routing keys and exchange names, to bound memory use.

    Whether they exist is checked later, by the state machine.
    """
    if len(keys) > ROUTING_KEYS_MAX:
        raise invalid(field, "publish frame has {} routing keys; the limit is {}", len(keys), ROUTING_KEYS_MAX)
    most = limits.QUEUE_NAME_BYTES_MAX
    if (longest := max(map(len, keys), default=0)) > most:
        raise invalid(field, "routing key of {} characters exceeds the limit of {} bytes", longest, most)
    if exchanges and (longest := max(map(len, exchanges))) > most:
        raise invalid(field, "exchange name of {} characters exceeds the limit of {} bytes", longest, most)


def _read_rows(request: pb.PublishRequest, keys: int, bodies_bytes: int) -> list[EnqueueRun]:
    sizes = request.sizes[:]  # Copy to lists, because repeated reads of protobuf fields are slow.
    rows = len(sizes)
    numbers = request.key_numbers[:] or [0] * rows
    counts = request.counts[:] or [1] * rows
    if not rows or len(numbers) != rows or len(counts) != rows:
        raise invalid(
            "sizes",
            "sizes, key_numbers and counts must have the same non-zero length, not {}, {} and {}",
            rows,
            len(numbers),
            len(counts),
        )
    if max(numbers) >= keys:
        raise invalid("key_numbers", "routing key index {} is out of range", max(numbers))
    if not min(counts):
        raise invalid("counts", "each entry of counts must be at least 1")
    if sum(counts) > limits.BATCH_MESSAGES_MAX:
        raise invalid(
            "counts", "publish frame has {} messages; the limit is {}", sum(counts), limits.BATCH_MESSAGES_MAX
        )
    if sum(map(mul, counts, sizes)) != bodies_bytes:
        text = "bodies have {} bytes, but the sizes add up to {}"
        raise invalid("bodies", text, bodies_bytes, sum(map(mul, counts, sizes)))
    return list(map(EnqueueRun, numbers, counts, sizes))


# --- headers ---
def _read_headers(request: pb.PublishRequest, rows: int) -> _Headers:
    found = request.headers
    if len(found) > limits.HEADER_SETS_MAX:
        text = "publish frame has {} header sets; the limit is {}"
        raise invalid("headers", text, len(found), limits.HEADER_SETS_MAX)
    numbers: Sequence[int] = request.header_numbers or [0] * rows
    if len(numbers) != rows:
        raise invalid(
            "header_numbers", "sizes and header_numbers must have the same length, not {} and {}", rows, len(numbers)
        )
    if max(numbers) >= len(found):
        raise invalid("header_numbers", "header set index {} is out of range", max(numbers))
    sets = [each.SerializeToString() for each in found]
    errors: dict[int, CallError] = {}
    for place, (headers, encoded) in enumerate(zip(found, sets, strict=True)):
        try:
            _check_headers(headers, encoded)
        except CallError as error:
            errors[place] = strip_traceback(error)
    return _Headers(sets, errors, numbers)


def _check_headers(headers: pb.Headers, stored: bytes) -> None:
    texts, data, size = headers.texts, headers.data, len(stored)
    if size > limits.HEADERS_BYTES_MAX:
        raise invalid("headers", "headers of {} bytes exceed the limit of {}", size, limits.HEADERS_BYTES_MAX)
    if "" in texts or "" in data:
        raise invalid("headers", "a header must have a name")
    if size > limits.HEADER_NAME_BYTES_MAX:  # A smaller set cannot have too many names or too long a name.
        if len(texts) + len(data) > limits.HEADERS_MAX:
            text = "message has {} headers; the limit is {}"
            raise invalid("headers", text, len(texts) + len(data), limits.HEADERS_MAX)
        longest = max(len(name.encode()) for name in (*texts, *data))
        if longest > limits.HEADER_NAME_BYTES_MAX:
            text = "header name of {} bytes exceeds the limit of {}"
            raise invalid("headers", text, longest, limits.HEADER_NAME_BYTES_MAX)
    if texts and data:
        twice = next((name for name in texts if name in data), None)
        if twice is not None:
            raise invalid("headers", "header {} must not have both a text and a binary value", twice)
    try:
        check_rule_headers(stored)
        check_schedule_headers(stored)
    except ValueError as error:
        raise invalid("headers", "{}", TrustedText(error)) from None


# --- rejected messages ---
def _find_invalid_messages(
    first: int,
    rows: Sequence[EnqueueRun],
    headers: _Headers | None,
    errors: Mapping[int, CallError],
    body_bytes_max: int,
    allows_empty: bool,
) -> list[RejectedMessages]:
    """Return the messages of the rows in `errors`, and those whose headers or size are invalid."""
    rejected = []
    find_error = cache(partial(_find_row_error, headers, body_bytes_max, allows_empty))  # Equal rows share an error.
    for at, row in enumerate(rows):
        error = errors.get(at) or find_error(row.size_bytes, headers.numbers[at] if headers else 0)
        if error is not None:
            rejected.append(RejectedMessages(first, row.count, error))
        first += row.count
    return rejected


def _find_row_error(
    headers: _Headers | None, body_bytes_max: int, allows_empty: bool, size: int, number: int
) -> CallError | None:
    if headers is not None and (size or allows_empty):
        if number in headers.errors:
            return headers.errors[number]
        size += len(headers.sets[number])
    try:
        check_body_size(size, body_bytes_max, allows_empty=allows_empty)
    except CallError as error:
        return strip_traceback(error)
    return None


def _accepted_row_indexes(first: int, rows: Sequence[EnqueueRun], rejected: Sequence[RejectedMessages]) -> list[int]:
    """Return the indexes of the rows that are not rejected."""
    gone = {each.first for each in rejected}
    firsts = accumulate((row.count for row in rows), initial=first)
    return [at for at, first in zip(range(len(rows)), firsts, strict=False) if first not in gone]


def _join_accepted_bodies(bodies: memoryview, rows: Sequence[EnqueueRun], kept: Container[int]) -> memoryview:
    """Concatenate the bodies of the rows whose indexes are in `kept`."""
    parts: list[memoryview] = []
    offset = 0
    for at, row in enumerate(rows):
        size = row.count * row.size_bytes
        if at in kept:
            parts.append(bodies[offset : offset + size])
        offset += size
    return memoryview(b"".join(parts))
