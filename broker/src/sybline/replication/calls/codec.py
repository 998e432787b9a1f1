"""Encodes commands as log entry payloads: a fixed header for replication, then the command in msgpack.

offset  bytes
0       1       format version
1       8       log time in milliseconds, stamped by the leader when it appends
9       8       origin: random id of the proposing process
17      8       sequence: the proposer's increasing request number
25      8       answered_below: low-water mark; the proposer has no pending request below this sequence number
33      …       msgpack array [tag, fields…], see state_machine/commands/
"""

import struct
from collections.abc import Iterable, Iterator
from itertools import accumulate, pairwise

import msgspec

from sybline import limits
from sybline.state_machine.batches import entry_as_single_publish
from sybline.state_machine.commands import (
    NO_DELIVERY_OPTIONS,
    AnyCommand,
    DeliveryOptions,
    Enqueue,
    EnqueueBatch,
    EnqueueFrame,
    EnqueueRun,
    uniform_size_runs,
)
from sybline.state_machine.metadata.headers import HeaderRows, join_headers
from sybline.state_machine.metadata.routing import REMOVED, RoutingMetadata, RoutingMetadataIndex, split_destinations
from sybline.state_machine.versions import without_trailing_defaults
from sybline.util.ranges import subranges_in_set

FORMAT_VERSION = 1
_HEADER = struct.Struct("<BQQQQ")
_STAMP = struct.Struct("<BQ")
_encoder = msgspec.msgpack.Encoder()
_decoder: "msgspec.msgpack.Decoder[AnyCommand]" = msgspec.msgpack.Decoder(AnyCommand)
_array_decoder = msgspec.msgpack.Decoder(list[msgspec.Raw])
_view_decoder = msgspec.msgpack.Decoder(memoryview)
# The tag comes before the fields.
_BODIES_FIELD, _HEADERS_FIELD = (1 + EnqueueFrame.__struct_fields__.index(name) for name in ("bodies", "headers"))


class UnknownFormat(Exception):
    """The bytes are not a command that this version knows. If they are in the log, the member must stop."""


class UnknownCommand(UnknownFormat):
    """The payload is a well-formed command that only a later release understands."""


class Header(msgspec.Struct, frozen=True, gc=False):
    """The header of a command."""

    now_ms: int
    origin: int
    sequence: int
    answered_below: int


def encode_request(origin: int, sequence: int, answered_below: int, command: AnyCommand, now_ms: int = 0) -> bytes:
    """Encode a command as a log entry payload. `now_ms` is a provisional timestamp, which the leader may replace."""
    header = _HEADER.pack(FORMAT_VERSION, now_ms, origin, sequence, answered_below)
    return header + _encoder.encode(without_trailing_defaults(command))


def stamp(payload: bytes, now_ms: int) -> bytes:
    """Return the payload with the leader's log time. The payload is copied only if its timestamp differs."""
    head = _STAMP.pack(FORMAT_VERSION, now_ms)
    return payload if payload.startswith(head) else b"".join((head, memoryview(payload)[_STAMP.size :]))


def decode_header(payload: bytes) -> Header:
    """Return the header.

    Raises:
        UnknownFormat: the payload is too short or has another version.
    """
    if len(payload) < _HEADER.size or payload[0] != FORMAT_VERSION:
        raise UnknownFormat(
            f"log entry is truncated or has an unknown format: {len(payload)} bytes, version byte {payload[:1].hex()}"
        )
    _, now_ms, origin, sequence, answered_below = _HEADER.unpack_from(payload)
    return Header(now_ms, origin, sequence, answered_below)


def decode_command(payload: bytes) -> AnyCommand:
    """Return the command. Its message bodies refer to the payload's memory.

    Raises:
        UnknownFormat: the payload is not a command that this version knows.
    """
    data = memoryview(payload)[_HEADER.size :]
    try:
        return _decoder.decode(data)
    except msgspec.DecodeError as error:
        raise (UnknownCommand if _has_command_shape(data) else UnknownFormat)(str(error)) from error


def _has_command_shape(data: memoryview) -> bool:
    try:
        parts = msgspec.msgpack.decode(data)
    except msgspec.DecodeError:
        return False
    return isinstance(parts, list) and bool(parts) and isinstance(parts[0], int)


def locate_contents(payload: bytes) -> tuple[list[tuple[int, int]], dict[bytes, int]]:
    """Return where a payload with messages has the bodies of each publish, as offset and size, and each header set."""
    bodies: list[tuple[int, int]] = []
    header_sets: dict[bytes, int] = {}
    view = memoryview(payload)
    publishes = [(_HEADER.size, len(payload))]
    tag, commands, *_ = _split_array(view, *publishes[0])
    if msgspec.msgpack.decode(view[slice(*tag)]) == EnqueueBatch.__struct_config__.tag:
        publishes = _split_array(view, *commands)
    for publish in publishes:
        fields = _split_array(view, *publish)
        start, end = fields[_BODIES_FIELD]
        size = len(_view_decoder.decode(view[start:end]))
        bodies.append((end - size, size))
        if len(fields) > _HEADERS_FIELD and (columns := _split_array(view, *fields[_HEADERS_FIELD])):
            sets = msgspec.msgpack.decode(view[slice(*columns[0])])
            for each, (_, end) in zip(sets, _split_array(view, *columns[0]), strict=True):
                header_sets[each] = end - len(each)
    return bodies, header_sets


def _split_array(payload: memoryview, start: int, end: int) -> list[tuple[int, int]]:
    """Return the start and the end of each element of the msgpack array between two offsets."""
    sizes = list(map(len, _array_decoder.decode(payload[start:end])))
    return list(pairwise(accumulate(sizes, initial=end - sum(sizes))))


def compact_payload(payload: bytes, live: Iterable[tuple[int, int]]) -> bytes | None:
    """Return a publish payload without the messages that no queue references, or None if none would remain.

    `live` lists the ranges to keep as (first message number, count), in order. Those messages keep their numbers,
    bodies, headers, routing keys, exchanges, priorities and groups; the others become REMOVED placeholders. Fields that
    only `apply` needs are dropped, because the result is never applied. The result needs no later state version than
    the original payload.

    Raises:
        UnknownFormat: the payload is not a command that this version knows.
    """
    command = entry_as_single_publish(decode_command(payload))
    if command is None:
        return None
    destinations: dict[tuple[str, str], int] = {}
    runs: list[EnqueueRun] = []
    delivery_options: list[DeliveryOptions] = []
    bodies: list[memoryview] = []
    covered = 0  # number of messages in `runs`
    for number, count, size, offset, routing in _split_live_ranges(command, live):
        if number > covered:
            runs.append(EnqueueRun(REMOVED, number - covered, 0))
            delivery_options.append(NO_DELIVERY_OPTIONS)
        key_number = destinations.setdefault((routing.routing_key, routing.exchange), len(destinations))
        runs.append(EnqueueRun(key_number, count, size))
        delivery_options.append(DeliveryOptions(priority=routing.priority, group=routing.group))
        bodies.append(command.bodies[offset : offset + count * size])
        covered = number + count
    if not runs:
        return None
    if _count_retained_messages(runs) == _count_retained_messages(command.runs):
        return payload
    keys, exchanges = split_destinations(destinations)
    kept = Enqueue(command.caller, keys, tuple(runs), memoryview(b"".join(bodies)))
    if isinstance(command, EnqueueFrame) and (command.headers.sets or exchanges or command.delivery_options):
        kept = EnqueueFrame(
            kept.caller,
            keys,
            kept.runs,
            kept.bodies,
            headers=join_headers(_live_headers(HeaderRows(command.headers), runs)),
            exchanges=exchanges,
            delivery_options=tuple(delivery_options) if command.delivery_options else (),
        )
    return payload[: _HEADER.size] + _encoder.encode(without_trailing_defaults(kept))


def find_messages_removed_by_compaction(payload: bytes, live: Iterable[tuple[int, int]]) -> list[tuple[int, int]]:
    """Return the (first, count) message ranges in `live` that compaction has removed from a payload."""
    command = entry_as_single_publish(decode_command(payload))
    gaps, end = [], 0
    for run in () if command is None else command.runs:
        if run.key_number == REMOVED:
            gaps.append((end, end + run.count))
        end += run.count
    gaps.append((end, limits.BATCH_MESSAGES_MAX))
    return [
        (start, stop - start)
        for number, count in live
        for start, stop in subranges_in_set(gaps, number, number + count)
    ]


def _count_retained_messages(runs: Iterable[EnqueueRun]) -> int:
    return sum(run.count for run in runs if run.key_number != REMOVED)


def _live_headers(rows: HeaderRows, runs: Iterable[EnqueueRun]) -> Iterator[tuple[int, bytes]]:
    """Yield (message count, encoded headers) for consecutive messages with equal headers.

    Removed messages get empty headers.
    """
    number = 0
    for run in runs:
        if run.key_number == REMOVED:
            yield run.count, b""
        else:
            yield from rows.header_runs(number, run.count)
        number += run.count


def _split_live_ranges(
    command: Enqueue, live: Iterable[tuple[int, int]]
) -> Iterator[tuple[int, int, int, int, RoutingMetadata]]:
    """Split the `live` message ranges into parts whose messages have the same body size and routing metadata.

    Yield (first message number, count, body size, offset in the bodies, routing metadata) for each part.
    """
    first = offset = 0  # of the current run
    routing_index = RoutingMetadataIndex(command)
    runs = iter(uniform_size_runs(command))
    run = next(runs, None)
    for begin, count in live:
        number, end = begin, begin + count
        while run is not None and number < end:
            if number >= first + run.count:
                first, offset = first + run.count, offset + run.count * run.size_bytes
                run = next(runs, None)
                continue
            part = min(end, first + run.count) - number
            if (routing := routing_index.routing_metadata_of(number, run.size_bytes)) is not None:
                yield number, part, run.size_bytes, offset + (number - first) * run.size_bytes, routing
            number += part
