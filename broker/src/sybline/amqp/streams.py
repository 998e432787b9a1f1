"""Stream-specific parts of consuming: validation of basic.consume, and the offset header of deliveries."""

import struct
from typing import Final

from sybline.amqp_codec import methods
from sybline.amqp_codec.fields import encode_short_string, split_table
from sybline.amqp_codec.properties import join_properties, split_properties
from sybline.service.amqp_model.errors import AmqpError, ReplyCode, precondition_failed, translate_argument_errors
from sybline.state_machine.declared.stream_starts import OFFSET, ReadOptions, read_consumer_arguments

_OFFSET_ENTRY: Final = encode_short_string(OFFSET) + b"l"  # Always 64 bits, because .NET programs cast it to that.
_LENGTH: Final = struct.Struct(">I")
_ENTRY_BYTES: Final = len(_OFFSET_ENTRY) + 8
_CONTENT_TYPE, _CONTENT_ENCODING, _HEADERS = 0x80, 0x40, 0x20  # In the first byte of the property flags.


def read_options(subject: str, method: methods.BasicConsume, prefetch: int) -> ReadOptions:
    """Validate a basic.consume on a stream, with RabbitMQ's reply codes."""
    with translate_argument_errors(subject):
        options = read_consumer_arguments(method.arguments)
    if not prefetch:
        raise precondition_failed(f"consumer prefetch count is not set for stream {subject}")
    if method.no_ack:
        raise AmqpError(ReplyCode.NOT_IMPLEMENTED, f"automatic acknowledgement not supported by stream {subject}")
    if method.exclusive:
        raise precondition_failed(
            f"stream {subject} does not support exclusive consumers; use the argument x-stream-reader"
        )
    return options


def split_around_offset_header(properties: bytes) -> tuple[bytes, bytes]:
    """Add the stream offset header to encoded properties, and return the bytes before and after its value."""
    if OFFSET.encode() in properties:  # The message may have been read from a stream, and published again.
        values = split_properties(properties)
        others = (entry for name, entry in split_table(values.get("headers", b"")).items() if name != OFFSET)
        properties = join_properties(values | {"headers": b"".join(others)})
    flags, at = properties[0], 2
    if flags & _CONTENT_TYPE:
        at += 1 + properties[at]
    if flags & _CONTENT_ENCODING:
        at += 1 + properties[at]
    if flags & _HEADERS:
        (size,) = _LENGTH.unpack_from(properties, at)
        return properties[:at] + _LENGTH.pack(size + _ENTRY_BYTES) + _OFFSET_ENTRY, properties[at + _LENGTH.size :]
    return bytes((flags | _HEADERS,)) + properties[1:at] + _LENGTH.pack(_ENTRY_BYTES) + _OFFSET_ENTRY, properties[at:]
