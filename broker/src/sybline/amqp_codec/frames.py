"""Frames: a type, a channel, a payload and an end mark. Messages have builders of their own, for speed."""

import struct
from typing import Final

PROTOCOL_HEADER: Final = b"AMQP\0\0\x09\x01"
METHOD_FRAME, HEADER_FRAME, BODY_FRAME, HEARTBEAT_FRAME = 1, 2, 3, 8
FRAME_HEAD: Final = struct.Struct(">BHI")  # The type, the channel and the size of the payload.
FRAME_END: Final = 0xCE
FRAME_OVERHEAD_BYTES: Final = FRAME_HEAD.size + 1
FRAME_BYTES_MIN: Final = 4096  # The smallest limit that peers may agree on.
CONTENT_HEAD: Final = struct.Struct(">HHQ")  # The class, a weight of 0 and the size of the body.
BASIC_CLASS: Final = 60
_END: Final = bytes((FRAME_END,))
_HEADER_FRAME_HEAD: Final = struct.Struct(">BHIHHQ")


def encode_frame(kind: int, channel: int, payload: bytes) -> bytes:
    """Return one frame."""
    return FRAME_HEAD.pack(kind, channel, len(payload)) + payload + _END


HEARTBEAT: Final = encode_frame(HEARTBEAT_FRAME, 0, b"")


def append_message(
    chunks: list[bytes | memoryview],
    channel: int,
    method: bytes,
    properties: bytes,
    body: bytes | memoryview,
    frame_bytes_max: int,
) -> None:
    """Append the frames of a message: its encoded method, its content header, and its body in as many as it needs."""
    size, step = len(body), frame_bytes_max - FRAME_OVERHEAD_BYTES
    header = _HEADER_FRAME_HEAD.pack(HEADER_FRAME, channel, CONTENT_HEAD.size + len(properties), BASIC_CLASS, 0, size)
    chunks += (FRAME_HEAD.pack(METHOD_FRAME, channel, len(method)), method, _END, header, properties, _END)
    if 0 < size <= step:
        chunks += (FRAME_HEAD.pack(BODY_FRAME, channel, size), body, _END)
        return
    for start in range(0, size, step):
        part = body[start : start + step]
        chunks += (FRAME_HEAD.pack(BODY_FRAME, channel, len(part)), part, _END)
