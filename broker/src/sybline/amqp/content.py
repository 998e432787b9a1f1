"""Assembles and validates the messages that a channel publishes: a method, a content header and body frames."""

from typing import Final, Protocol

from msgspec import Struct

from sybline import limits
from sybline.amqp.context import Client
from sybline.amqp.intake import ITEM_OVERHEAD_BYTES, InputBackpressure
from sybline.amqp_codec.extensions import CALLS_EXCHANGE
from sybline.amqp_codec.fields import FieldTable, MalformedData, decode_table, split_table
from sybline.amqp_codec.frames import BASIC_CLASS, BODY_FRAME, CONTENT_HEAD, HEADER_FRAME
from sybline.amqp_codec.method_codec import decode_method
from sybline.amqp_codec.methods import BasicPublish
from sybline.amqp_codec.properties import GROUP_HEADER, ORIGIN_HEADER, join_properties, split_properties
from sybline.amqp_codec.sequences import ENTRY_BYTES, SEQUENCE_HEADER, read_sequence
from sybline.service.amqp_model.errors import AmqpError, ReplyCode, precondition_failed
from sybline.service.amqp_model.messages import (
    check_cc_headers,
    check_user_id,
    read_delivery_options,
    split_migration_header,
)
from sybline.service.amqp_model.names import check_utf8, to_stored_exchange_name
from sybline.service.header_sets import amqp_header_set
from sybline.state_machine.commands import NO_DELIVERY_OPTIONS, DeliveryOptions
from sybline.state_machine.permissions.privileges import MOVE_MESSAGES
from sybline.state_machine.replies import Rejected

_DIRECT_REPLY_TO: Final = limits.DIRECT_REPLY_TO.encode()
_UNNUMBERED: Final[tuple[bytes, int]] = b"", 0
_CACHED_BYTES_MAX: Final = 1024  # Of properties, which an idle channel keeps.


class PublishingChannel(Protocol):
    """The channel that receives the confirm of a published message."""

    number: int
    is_open: bool

    def confirm(self, tag: int) -> None:
        """Ack the messages up to this tag that have no confirm yet."""

    def nack(self, tag: int) -> None:
        """Nack one message."""

    def close_with_error(self, rejected: Rejected) -> None:
        """Close the channel because a publish was rejected."""


class PublishDestination(Struct, frozen=True, gc=False):
    """The destination of a published message."""

    method: BasicPublish
    destination: tuple[str, str]  # The routing key, and the exchange by its name in the log.
    moved_from: tuple[str, str] | None = None  # The same at the broker that it comes from (P-10).


class PendingPublish(Struct, gc=False):
    """A message that waits to be stored."""

    origin: PublishingChannel
    tag: int  # Its confirm tag, or 0 if the channel has no confirms.
    target: PublishDestination
    headers: bytes  # See `service.header_sets`.
    delivery_options: DeliveryOptions
    body: bytes
    held_bytes: int  # The memory that it takes.
    producer: bytes = b""  # With its number, if the client has sent those (T-15).
    sequence: int = 0


class ContentReader:
    """Assembles a channel's incoming message from frames. It caches the last parsed method and properties."""

    target: PublishDestination  # It exists after the first `begin_message`.

    def __init__(self, client: Client, intake: InputBackpressure) -> None:
        self._client = client
        self._intake = intake
        self._message_bytes_max = client.context.api_context.body_bytes_max
        self.expected = 0  # The type of the next frame, or 0 between messages.
        self.reply_queue = ""  # The queue of the channel's direct reply-to consumer.
        self.is_call = False  # The message is a call of the API; see `calls.py`.
        self.discarded_bytes = 0  # The size of a call that is too large. Its sender gets an error as the response.
        self._last_method = b""
        self._last_properties: bytes | None = None
        self._headers, self._delivery_options = b"", NO_DELIVERY_OPTIONS
        self._reply_to = b""
        self._numbering = _UNNUMBERED
        self._size = self._held_bytes = 0
        self._body = bytearray()

    def begin_message(self, payload: bytes) -> bool:
        """Parse a basic.publish frame, and return whether it has a new destination to check."""
        is_new = payload != self._last_method
        if is_new:
            method = decode_method(payload)
            assert isinstance(method, BasicPublish)
            if method.immediate:  # Clients compare this text with RabbitMQ's.
                raise AmqpError(ReplyCode.NOT_IMPLEMENTED, "immediate=true")
            check_utf8(method.exchange, method.routing_key)
            self.target = PublishDestination(method, (method.routing_key, to_stored_exchange_name(method.exchange)))
            self._last_method, self.is_call = payload, method.exchange == CALLS_EXCHANGE
        self.expected = HEADER_FRAME
        return is_new and not self.is_call

    def add_frame(self, kind: int, payload: bytes) -> bytes | None:
        """Read the next frame of the message, and return the body if it is complete."""
        if kind != self.expected:
            wanted = "content header" if self.expected == HEADER_FRAME else "content body"
            raise AmqpError(ReplyCode.UNEXPECTED_FRAME, f"expected a {wanted}, got a frame of type {kind}")
        if kind == HEADER_FRAME:
            self._read_header(payload)
            self.expected = BODY_FRAME if self._size else 0
            return None if self._size else b""
        if len(payload) == self._size and not self._body:
            self.expected = 0
            return payload
        if len(self._body) + len(payload) > self._size:
            raise AmqpError(
                ReplyCode.FRAME_ERROR, f"the body frames exceed the body size in the content header, {self._size} bytes"
            )
        if self.is_call and self.discarded_bytes:
            self._size -= len(payload)
            return None
        self._body += payload
        self._count_incomplete_bytes(len(payload))
        if len(self._body) < self._size:
            return None
        self.expected = 0
        return bytes(self._body)

    def take_message(self, origin: PublishingChannel, tag: int, body: bytes) -> PendingPublish:
        """Return the assembled message, ready to be stored. `body` is the result of `add_frame`."""
        held_bytes = len(body) + len(self._headers) + ITEM_OVERHEAD_BYTES
        message = PendingPublish(
            origin, tag, self.target, self._headers, self._delivery_options, body, held_bytes, *self._numbering
        )
        if self._reply_to:
            self._client.requests.record(self.target.destination, self._reply_to)
        if self._held_bytes:
            self.reset()
        return message

    def _count_incomplete_bytes(self, size: int) -> None:
        self._held_bytes += size
        self._intake.add_incomplete_bytes(size)

    def reset(self) -> None:
        """Discard the partly received message."""
        self._intake.incomplete_bytes -= self._held_bytes
        self._body.clear()
        if self._last_properties is None:
            self._headers = b""
        self.expected = self._held_bytes = 0

    def _read_header(self, payload: bytes) -> None:
        if len(payload) < CONTENT_HEAD.size:
            raise MalformedData(f"a content header of {len(payload)} bytes is too short")
        class_id, _, self._size = CONTENT_HEAD.unpack_from(payload)
        if class_id != BASIC_CLASS:
            raise AmqpError(
                ReplyCode.UNEXPECTED_FRAME, f"expected a content header of class 60 (basic), not {class_id}"
            )
        properties = payload[CONTENT_HEAD.size :]
        if properties != self._last_properties:
            self._read_properties(properties)
        self._intake.producer, self._intake.is_call = self._numbering[0], self.is_call
        if self.is_call:
            self.discarded_bytes = self._size * (self._size > self._client.context.api_context.request_bytes_max)
        elif self._size + len(self._headers) > self._message_bytes_max:
            raise precondition_failed(
                f"message size {self._size + len(self._headers)} is larger than configured max size "
                f"{self._message_bytes_max}; send less, or raise limits.body_bytes_max"
            )

    def _read_migrated_properties(self, values: dict[str, bytes], headers: FieldTable) -> None:
        """Parse the properties of a message that is being migrated from another broker.

        The delay header is ignored, because the delay has already passed. The CC header affects routing only if the
        message is later dead-lettered.
        """
        if self._client.machine().decide(self._client.login, MOVE_MESSAGES):
            text = f"the migration header {ORIGIN_HEADER} needs the tag impersonator or the role ROOT"
            raise AmqpError(ReplyCode.ACCESS_REFUSED, text)
        if self.target.method.exchange:
            raise precondition_failed(
                f"the header {ORIGIN_HEADER} is allowed only when publishing to the default exchange"
            )
        moved_from, properties = split_migration_header(values, headers[ORIGIN_HEADER])
        has_copies = check_cc_headers(headers)
        self.target, self._last_method = (
            PublishDestination(self.target.method, self.target.destination, moved_from),
            b"",
        )
        self._headers, self._delivery_options = (
            amqp_header_set(properties, has_copies=has_copies),
            read_delivery_options(values, {GROUP_HEADER: headers[GROUP_HEADER]} if GROUP_HEADER in headers else {}),
        )
        self._count_incomplete_bytes(len(properties))

    def _take_sequence(self, values: dict[str, bytes], headers: FieldTable) -> bytes:
        """Return the properties without the message's number. A retry or a redrive must not inherit that."""
        table = values.pop("headers")
        entry, rest = table[-ENTRY_BYTES:], table[:-ENTRY_BYTES]
        if next(reversed(headers)) != SEQUENCE_HEADER:  # A tracer has added its own.
            entries = split_table(table)
            entry, rest = entries.pop(SEQUENCE_HEADER), b"".join(entries.values())
        if (numbering := read_sequence(entry)) is None:
            raise precondition_failed(
                f"{SEQUENCE_HEADER} must have 32 lowercase hexadecimal digits, a colon, and a positive number of 15 "
                "digits"
            )
        self._numbering = numbering
        if rest:
            values["headers"] = rest
        return join_properties(values)

    def _read_properties(self, properties: bytes) -> None:
        self._last_properties, self._numbering = None, _UNNUMBERED
        values = split_properties(properties)
        self._reply_to = values.get("reply-to", b"")
        self._delivery_options, has_copies = NO_DELIVERY_OPTIONS, False
        if "headers" in values or "priority" in values or "expiration" in values:
            headers = decode_table(values.get("headers", b""))
            if ORIGIN_HEADER in headers:
                self._read_migrated_properties(values, headers)
                return
            if SEQUENCE_HEADER in headers:
                properties = self._take_sequence(values, headers)
            self._delivery_options = read_delivery_options(values, headers)
            has_copies = check_cc_headers(headers)
        is_impersonated = check_user_id(values, self._client)
        if self._reply_to == _DIRECT_REPLY_TO:
            if not self.reply_queue:
                raise precondition_failed(f"fast reply consumer does not exist; consume {limits.DIRECT_REPLY_TO} first")
            self._reply_to = self.reply_queue.encode()
            properties = join_properties(values | {"reply-to": self._reply_to})
        elif len(properties) <= _CACHED_BYTES_MAX and not is_impersonated:  # The tag may be revoked.
            self._last_properties = properties if self._numbering is _UNNUMBERED else None
        self._headers = amqp_header_set(properties, has_copies=has_copies)
        if len(properties) > _CACHED_BYTES_MAX:
            self._count_incomplete_bytes(len(properties))
