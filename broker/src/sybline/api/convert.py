"""Converts between protobuf messages and the log's structures: message ids, batches, ranges, answers.

Pure. Speed matters here: one pass over a batch, and no further object for each message besides protobuf's.
"""

import hashlib
import struct
import uuid
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Final, TypeAlias

from sybline import limits
from sybline.api.error_texts import CallError, Word
from sybline.api.validation import check_batch_keys, check_message, invalid
from sybline.auth.tokens import CONSUMER_BYTES
from sybline.state_machine.commands import EnqueueRun, PositionRange
from sybline.util.binary import encode_varint
from sybline.v1 import mq_pb2

_TAG_BYTES: Final = 8
_POSITION = struct.Struct(">Q")
_PER_ENTRY: Final = limits.BATCH_MESSAGES_MAX
_POSITION_END: Final = 1 << 63
_FIRST_POSITION: Final = _PER_ENTRY  # log entries count from 1
_COUNTS = struct.Struct(">II")
_LENGTH = struct.Struct(">H")
_RUN = struct.Struct(">III")
# Keys, runs, joined bodies.
Content: TypeAlias = tuple[tuple[str, ...], tuple[EnqueueRun, ...], bytes]


# --- message ids ---
class MessageIds:
    """The ids of one cluster: its tag and the position, 16 bytes."""

    def __init__(self, cluster_id: str) -> None:
        self.tag = hashlib.sha256(cluster_id.encode()).digest()[:_TAG_BYTES]

    def encode(self, position: int) -> bytes:
        """Return the id of a position."""
        return self.tag + _POSITION.pack(position)


class NamedIds:
    """The ids of one call as ranges of positions. Ids that no message can have get positions in the entry 0.

    No log entry has the index 0. So the state machine answers that those messages are unknown, and the same command
    checks the queue, the permission and the other ids.
    """

    def __init__(self, ids: Iterable[bytes], codec: MessageIds) -> None:
        tag, unpack = codec.tag, _POSITION.unpack_from
        self._codec = codec
        self._foreign: list[bytes] = []
        positions: list[int] = []
        for message_id in dict.fromkeys(ids):
            if message_id[:_TAG_BYTES] == tag:
                (position,) = unpack(message_id, _TAG_BYTES)
                if _FIRST_POSITION <= position < _POSITION_END:
                    positions.append(position)
                    continue
            self._foreign.append(message_id)
        self.count = len(positions) + len(self._foreign)  # distinct (B-1)
        positions.sort()
        self.ranges = self._foreign_ranges() + tuple(merge_positions(positions))

    def _foreign_ranges(self) -> tuple[PositionRange, ...]:
        return (PositionRange(0, len(self._foreign)),) if self._foreign else ()

    def id_at(self, position: int) -> bytes:
        """Return the id that was given for a position of the ranges."""
        if position < _FIRST_POSITION:
            return self._foreign[position]
        return self._codec.encode(position)


def merge_positions(positions: Sequence[int]) -> Iterable[PositionRange]:
    """Yield rising, distinct positions as ranges, none across log entries."""
    start = end = -1
    for position in positions:
        if position != end or not position % _PER_ENTRY:
            if end > start:
                yield PositionRange(start, end - start)
            start = position
        end = position + 1
    if end > start:
        yield PositionRange(start, end - start)


def id_text(message_id: bytes) -> str:
    """Return an id as error texts show it."""
    return str(uuid.UUID(bytes=message_id))


# --- publishing ---
def one_message(request: mq_pb2.MessageInfo) -> Content:
    """Return the parts of an Enqueue of one message."""
    body = request.data
    return (request.routingKey,), (EnqueueRun(0, 1, len(body)),), body


def read_batch(messages: Iterable[mq_pb2.MessageInfo], *, body_bytes_max: int = limits.BODY_BYTES_DEFAULT) -> Content:
    """Check a batch and return the parts of its Enqueue.

    Raises:
        CallError: the first message that is malformed, by its number.
    """
    reader = BatchReader(body_bytes_max)
    reader.read(messages)
    return reader.content()


class BatchReader:
    """Reads a batch part by part: a large one takes too long for one turn of the loop."""

    __slots__ = ("_bodies", "_body_bytes_max", "_messages", "_numbers", "_runs")

    def __init__(self, body_bytes_max: int) -> None:
        self._body_bytes_max = body_bytes_max
        self._numbers: dict[str, int] = {}  # of the routing keys
        self._bodies: list[bytes] = []  # of each part, joined
        self._messages = 0
        self._runs: list[EnqueueRun] = []

    def read(self, messages: Iterable[mq_pb2.MessageInfo]) -> None:
        """Check the next messages.

        Raises:
            CallError: the first message that is malformed, by its number in the batch.
        """
        numbers, runs = self._numbers, self._runs
        bodies: list[bytes] = []
        body_bytes_max = self._body_bytes_max
        last_key = last_size = count = 0
        if runs:  # the last one may go on
            last = runs.pop()
            last_key, last_size, count = last.key_number, last.size_bytes, last.count
        for message in messages:
            name, body = message.routingKey, message.data
            size = len(body)
            key = numbers.get(name)
            if key is None or not 0 < size <= body_bytes_max:
                _check_numbered(message, self._messages + len(bodies), body_bytes_max)
                key = numbers.setdefault(name, len(numbers))
                check_batch_keys(len(numbers))
            if size != last_size or key != last_key:
                if count:
                    runs.append(EnqueueRun(last_key, count, last_size))
                last_key, last_size, count = key, size, 0
            count += 1
            bodies.append(body)
        if count:
            runs.append(EnqueueRun(last_key, count, last_size))
        self._messages += len(bodies)
        self._bodies.append(b"".join(bodies))

    def content(self) -> Content:
        """Return the parts of an Enqueue with all messages read so far."""
        return tuple(self._numbers), tuple(self._runs), b"".join(self._bodies)


def _check_numbered(message: mq_pb2.MessageInfo, number: int, body_bytes_max: int) -> None:
    try:
        check_message(message, body_bytes_max)
    except CallError as error:
        field = f"messages[{number}].{error.field}"
        raise invalid(field, "{} in message {}", Word(error.text), number) from error


def content_digest(content: Content) -> bytes:
    """Return a digest of routing keys, sizes and bodies. It tells apart two publishes with the same key (P-8)."""
    keys, runs, bodies = content
    digest = hashlib.sha256(_COUNTS.pack(len(keys), len(runs)))
    for key in keys:
        encoded = key.encode()
        digest.update(_LENGTH.pack(len(encoded)) + encoded)
    for run in runs:
        digest.update(_RUN.pack(run.key_number, run.count, run.size_bytes))
    digest.update(bodies)
    return digest.digest()


# --- answers ---
def encode_message_heads(tag: bytes, size_bytes: int) -> tuple[bytes, bytes]:
    """Return the bytes before and after the position, for messages of one size in a MessageCollection."""
    middle = b"\x12" + encode_varint(size_bytes) if size_bytes else b""
    inner = 2 + limits.MESSAGE_ID_BYTES + len(middle) + size_bytes
    return b"\x0a" + encode_varint(inner) + b"\x0a\x10" + tag, middle


# --- sessions ---
def read_session_id(text: str, *, field: str) -> bytes:
    """Return the consumer id that stands for a session in listings.

    Raises:
        CallError: the text is no such id.
    """
    with suppress(ValueError):
        consumer = bytes.fromhex(text)
        if 0 < len(consumer) <= CONSUMER_BYTES:
            return consumer
    raise invalid(field, "{} must be one that ListSessions showed: {}", Word(field), text)
