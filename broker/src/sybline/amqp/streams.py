"""Stream-specific parts of consuming: validation of basic.consume, and the offset header of deliveries."""

from typing import Final

from sybline.amqp_codec import methods
from sybline.amqp_codec.fields import encode_short_string
from sybline.amqp_codec.properties import split_around_header
from sybline.service.amqp_model.errors import AmqpError, ReplyCode, precondition_failed, translate_argument_errors
from sybline.state_machine.declared.stream_starts import OFFSET, ReadOptions, read_consumer_arguments

_OFFSET_NAME: Final = encode_short_string(OFFSET)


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
    return split_around_header(properties, _OFFSET_NAME, b"l", 8)  # Always 64 bits, because .NET programs cast it.
