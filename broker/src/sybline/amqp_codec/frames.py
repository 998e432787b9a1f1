"""Encodes AMQP frames: type, channel, payload and end marker. Message frames have dedicated, faster encoders."""

import struct
from typing import Final

PROTOCOL_HEADER: Final = b"AMQP\0\0\x09\x01"
METHOD_FRAME, HEADER_FRAME, BODY_FRAME, HEARTBEAT_FRAME = 1, 2, 3, 8
CHANNEL_FRAMES: Final = frozenset((METHOD_FRAME, HEADER_FRAME, BODY_FRAME))
FRAME_HEAD: Final = struct.Struct(">BHI")  # The type, the channel and the size of the payload.
FRAME_END: Final = 0xCE
FRAME_OVERHEAD_BYTES: Final = FRAME_HEAD.size + 1
FRAME_BYTES_MIN: Final = 4096  # The smallest limit that peers may agree on.
CONTENT_HEAD: Final = struct.Struct(">HHQ")  # The class, a weight of 0 and the size of the body.
BASIC_CLASS: Final = 60
_END: Final = bytes((FRAME_END,))
_TAG: Final = struct.Struct(">Q")
_HEADER_FRAME_HEAD: Final = struct.Struct(">BHIHHQ")


def encode_frame(kind: int, channel: int, payload: bytes) -> bytes:
    """Encode one frame: type, channel, size, payload and end marker."""
    return FRAME_HEAD.pack(kind, channel, len(payload)) + payload + _END


HEARTBEAT: Final = encode_frame(HEARTBEAT_FRAME, 0, b"")


def _content_header(channel: int, properties: bytes, size: int) -> bytes:
    head = _HEADER_FRAME_HEAD.pack(HEADER_FRAME, channel, CONTENT_HEAD.size + len(properties), BASIC_CLASS, 0, size)
    return head + properties + _END


def append_message(
    chunks: list[bytes | memoryview],
    channel: int,
    method: bytes,
    properties: bytes,
    body: bytes | memoryview,
    frame_bytes_max: int,
) -> None:
    """Append a message's method frame, content header frame and body frames to `chunks`."""
    size, step = len(body), frame_bytes_max - FRAME_OVERHEAD_BYTES
    chunks += (
        FRAME_HEAD.pack(METHOD_FRAME, channel, len(method)),
        method,
        _END,
        _content_header(channel, properties, size),
    )
    for start in range(0, size, step):
        part = body[start : start + step]
        chunks += (FRAME_HEAD.pack(BODY_FRAME, channel, len(part)), part, _END)


def content_frames(channel: int, properties: bytes, body: memoryview, frame_bytes_max: int) -> list[bytes | memoryview]:
    """Return the frames of a message from the end marker of its method frame on."""
    size = len(body)
    if 0 < size <= frame_bytes_max - FRAME_OVERHEAD_BYTES:
        head = _HEADER_FRAME_HEAD.pack(HEADER_FRAME, channel, CONTENT_HEAD.size + len(properties), BASIC_CLASS, 0, size)
        return [_END, head, properties, _END, FRAME_HEAD.pack(BODY_FRAME, channel, size), body, _END]
    chunks: list[bytes | memoryview] = []
    append_message(chunks, channel, b"", properties, body, frame_bytes_max)
    return chunks[2:]


def append_deliveries(
    chunks: list[bytes | memoryview],
    channel: int,
    method: tuple[bytes, range, bytes],
    properties: bytes,
    bodies: memoryview,
    frame_bytes_max: int,
) -> None:
    """Append messages that differ only in their delivery tag and in the content of their equally long bodies.

    `method` is (encoded method bytes before the delivery tag, the delivery tags, encoded bytes after the tag).
    """
    head, tags, tail = method
    size = len(bodies) // len(tags)
    if not 0 < size <= frame_bytes_max - FRAME_OVERHEAD_BYTES:
        for number, tag in enumerate(tags):
            body = bodies[number * size : (number + 1) * size]
            append_message(chunks, channel, head + _TAG.pack(tag) + tail, properties, body, frame_bytes_max)
        return
    before = FRAME_HEAD.pack(METHOD_FRAME, channel, len(head) + _TAG.size + len(tail)) + head
    between = tail + _END + _content_header(channel, properties, size) + FRAME_HEAD.pack(BODY_FRAME, channel, size)
    start, pack = 0, _TAG.pack
    for tag in tags:
        chunks += (before, pack(tag), between, bodies[start : (start := start + size)], _END)
