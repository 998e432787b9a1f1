"""Converts between protobuf messages and log structures: message ids, batches, ranges and responses.

This is on the hot path: it makes one pass over a batch and allocates no per-message objects beyond protobuf's.
"""

import hashlib
import struct
import uuid
from bisect import bisect_right
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Final, TypeAlias

from sybline import limits
from sybline.auth.tokens import CONSUMER_BYTES
from sybline.delivery.rows import Rows
from sybline.service.errors import CallError, TrustedText
from sybline.service.validation import check_batch_keys, check_message, invalid
from sybline.state_machine.commands import EnqueueRun, PositionRange
from sybline.util.binary import encode_varint
from sybline.v1 import mq_pb2

_TAG_BYTES: Final = 8
_POSITION = struct.Struct(">Q")
_PER_ENTRY: Final = limits.BATCH_MESSAGES_MAX
_POSITION_END: Final = 1 << 63
_FIRST_POSITION: Final = _PER_ENTRY  # Log indexes start at 1.
_COUNTS = struct.Struct(">II")
_LENGTH = struct.Struct(">H")
_RUN = struct.Struct(">III")
# The routing keys, runs and concatenated bodies of a publish.
Content: TypeAlias = tuple[tuple[str, ...], tuple[EnqueueRun, ...], bytes]


# --- message ids ---
class MessageIds:
    """Encodes 16-byte message ids: 8 bytes hashed from the cluster id, then the message's position in the log.

    A restored or recovered cluster reuses the positions after its fork, so those have its UID instead of the hash.
    """

    def __init__(self, cluster_id: str, find_forks: Callable[[], Iterable[tuple[int, int]]] = tuple) -> None:
        self.tag = hashlib.sha256(cluster_id.encode()).digest()[:_TAG_BYTES]
        self._find_forks = find_forks

    def find_tags(self) -> tuple[list[int], list[bytes]]:
        """Return the positions at which the tag changes, and the tags before, between and after them."""
        starts: list[int] = []
        tags = [self.tag]
        for index, uid in self._find_forks():
            kept = bisect_right(starts, start := (index + 1) * _PER_ENTRY)  # A recovery may lose an earlier fork.
            starts[kept:], tags[kept + 1 :] = [start], [uid.to_bytes(_TAG_BYTES)]
        return starts, tags

    def encode(self, position: int) -> bytes:
        """Return the message id for a log position."""
        starts, tags = self.find_tags()
        return tags[bisect_right(starts, position)] + _POSITION.pack(position)


class RequestedIds:
    """A request's message ids as position ranges. Ids that cannot exist are mapped to positions in log entry 0.

    No log entry has index 0, so the state machine reports those messages as unknown, while the same command still
    checks the queue, the permission and the other ids.
    """

    def __init__(self, ids: Iterable[bytes], codec: MessageIds) -> None:
        (starts, tags), unpack = codec.find_tags(), _POSITION.unpack_from
        self._codec = codec
        self._foreign: list[bytes] = []
        positions: list[int] = []
        for message_id in dict.fromkeys(ids):
            if (given := message_id[:_TAG_BYTES]) in tags:
                (position,) = unpack(message_id, _TAG_BYTES)
                if _FIRST_POSITION <= position < _POSITION_END and given == tags[bisect_right(starts, position)]:
                    positions.append(position)
                    continue
            self._foreign.append(message_id)
        self.count = len(positions) + len(self._foreign)  # Duplicates count once (B-1).
        positions.sort()
        self.ranges = self._invalid_id_ranges() + tuple(merge_positions(positions))

    def _invalid_id_ranges(self) -> tuple[PositionRange, ...]:
        return (PositionRange(0, len(self._foreign)),) if self._foreign else ()

    def id_at(self, position: int) -> bytes:
        """Map a position in `ranges` back to the message id in the request."""
        if position < _FIRST_POSITION:
            return self._foreign[position]
        return self._codec.encode(position)


def merge_positions(positions: Sequence[int]) -> Iterable[PositionRange]:
    """Merge sorted, distinct positions into ranges that do not cross log entries."""
    start = end = -1
    for position in positions:
        if position != end or not position % _PER_ENTRY:
            if end > start:
                yield PositionRange(start, end - start)
            start = position
        end = position + 1
    if end > start:
        yield PositionRange(start, end - start)


def format_message_id(message_id: bytes) -> str:
    """Format an id for an error message."""
    return str(uuid.UUID(bytes=message_id))


# --- publishing ---
def read_single_message(request: mq_pb2.MessageInfo) -> Content:
    """Return the content of an Enqueue command for a single message."""
    body = request.data
    return (request.routingKey,), (EnqueueRun(0, 1, len(body)),), body


def read_batch(messages: Iterable[mq_pb2.MessageInfo], *, body_bytes_max: int = limits.BODY_BYTES_DEFAULT) -> Content:
    """Validate a batch and return the content of its Enqueue.

    Raises:
        CallError: a message is malformed. The error has the index of the first such message.
    """
    reader = BatchReader(body_bytes_max)
    reader.read(messages)
    return reader.content()


class BatchReader:
    """Reads a batch incrementally, because a large one would block the event loop."""

    __slots__ = ("_bodies", "_body_bytes_max", "_messages", "_numbers", "_runs", "dropped_runs")

    def __init__(self, body_bytes_max: int) -> None:
        self._body_bytes_max = body_bytes_max
        self._numbers: dict[str, int] = {}  # The index of each routing key.
        self._bodies: list[bytes] = []  # The concatenated bodies of each `read` call.
        self._messages = 0
        self._runs: list[EnqueueRun] = []
        self.dropped_runs = 0  # Those beyond the limit are only counted, for the error.

    def read(self, messages: Iterable[mq_pb2.MessageInfo]) -> None:
        """Validate and add the next messages.

        Raises:
            CallError: a message is malformed. The error has its index in the batch.
        """
        numbers, runs = self._numbers, self._runs
        bodies: list[bytes] = []
        body_bytes_max = self._body_bytes_max
        last_key = last_size = count = 0
        if runs:  # The last run may continue.
            last = runs.pop()
            last_key, last_size, count = last.key_number, last.size_bytes, last.count
        for message in messages:
            name, body = message.routingKey, message.data
            size = len(body)
            key = numbers.get(name)
            if key is None or not 0 < size <= body_bytes_max:
                _check_batch_message(message, self._messages + len(bodies), body_bytes_max)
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
        self.dropped_runs += len(runs[limits.PUBLISHED_RUNS_MAX : -1])
        del runs[limits.PUBLISHED_RUNS_MAX : -1]
        self._messages += len(bodies)
        self._bodies.append(b"".join(bodies))

    def content(self) -> Content:
        """Return the content of an Enqueue command for all messages read so far."""
        return tuple(self._numbers), tuple(self._runs), b"".join(self._bodies)


def _check_batch_message(message: mq_pb2.MessageInfo, number: int, body_bytes_max: int) -> None:
    try:
        check_message(message, body_bytes_max)
    except CallError as error:
        field = f"messages[{number}].{error.field}"
        raise invalid(field, "{} in message {}", TrustedText(error.text), number) from error


def content_digest(content: Content) -> bytes:
    """Return a digest of the content, to detect an idempotency key that is reused for other messages (P-8)."""
    keys, runs, bodies = content
    digest = hashlib.sha256(_COUNTS.pack(len(keys), len(runs)))
    for key in keys:
        encoded = key.encode()
        digest.update(_LENGTH.pack(len(encoded)) + encoded)
    for run in runs:
        digest.update(_RUN.pack(run.key_number, run.count, run.size_bytes))
    digest.update(bodies)
    return digest.digest()


# --- responses ---
def encode_message_collection(rows: Rows, ids: MessageIds) -> bytes:
    """Return the messages as an encoded MessageCollection."""
    chunks: list[bytes | memoryview] = []
    size, tag, head, middle = -1, b"", b"", b""
    starts, tags = ids.find_tags()
    for row in rows.rows:
        if (own := tags[bisect_right(starts, row.position)]) is not tag or row.size != size:
            size, tag = row.size, own
            head, middle = encode_message_framing(tag, size)
        bodies, offset = row.bodies, 0
        for id_ in range(row.position, row.position + row.count):
            chunks += (head, id_.to_bytes(8, "big"), middle, bodies[offset : offset + size])
            offset += size
    return b"".join(chunks)


def encode_message_framing(tag: bytes, size_bytes: int) -> tuple[bytes, bytes]:
    """Return the constant protobuf bytes that surround each message's position in an encoded MessageCollection.

    They are the same for all messages with a body of `size_bytes`.
    """
    middle = b"\x12" + encode_varint(size_bytes) if size_bytes else b""
    inner = 2 + limits.MESSAGE_ID_BYTES + len(middle) + size_bytes
    return b"\x0a" + encode_varint(inner) + b"\x0a\x10" + tag, middle


# --- sessions ---
def read_session_id(text: str, *, field: str) -> bytes:
    """Parse a hexadecimal session id, as shown by ListSessions, into the session's binary consumer id.

    Raises:
        CallError: the text is not a session id.
    """
    with suppress(ValueError):
        consumer = bytes.fromhex(text)
        if 0 < len(consumer) <= CONSUMER_BYTES:
            return consumer
    raise invalid(field, "{} must be a session id from ListSessions: {}", TrustedText(field), text)
