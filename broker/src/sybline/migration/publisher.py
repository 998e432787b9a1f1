"""Publishes messages to exactly one queue, with their routing keys and properties, and waits for the confirms."""

import hashlib
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import takewhile
from typing import Any, Final, NamedTuple

import amqp

from sybline import limits
from sybline.amqp_codec.fields import MalformedData, encode_table, split_table
from sybline.amqp_codec.properties import DELIVERY_COUNT_HEADER, ORIGIN_HEADER, join_properties, split_properties
from sybline.jobs.frameworks import CELERY
from sybline.migration.connection import BrokerConnection, ChannelClosed, Message

_EXCHANGE_PREFIX: Final = "moved."
_DEFAULT: Final = "amq.default"
_ORDINARY_BYTES: Final = 64 * limits.KIB  # Every broker takes a message of this size.
_HEADER_FRAME_OVERHEAD_BYTES: Final = 20


class MoveOutcome(NamedTuple):
    """The result of a publish: stored messages, or a permanently rejected one.

    Nacked or returned messages are not reported in any outcome; the caller may retry them.
    """

    messages: list[Message]
    rejection: str = ""


class _Content(NamedTuple):
    """The minimal message interface that py-amqp needs for publishing."""

    body: bytes
    encoded_properties: bytes

    def _serialize_properties(self) -> bytes:
        return self.encoded_properties


class QueuePublisher:
    """Publishes moved messages over one connection, with publisher confirms."""

    def __init__(self, connection: BrokerConnection) -> None:
        self._connection = connection
        self.exchange = ""  # The one that it has created, if it needed one.
        self._accepted_bytes = _ORDINARY_BYTES
        self._accepted_users: set[bytes | None] = {None}

    def publish(self, queue: str, messages: Sequence[Message]) -> Iterator[MoveOutcome]:
        """Publish messages in order and yield the outcomes. Stop when the broker nacks or returns one.

        A broker rejects a message by closing the channel. That loses the pending confirms of other messages, which a
        retry would then duplicate. So a message that risks rejection is published alone: one that is larger than any
        accepted so far, or has a new `user-id`.

        Raises:
            ChannelClosed: the cause is not one message, but for example a permission.
            ConnectionLost: messages without an outcome may have been stored.
        """
        left, has_failed = list(messages), False
        while left:
            group = ([] if has_failed else list(takewhile(self._can_publish_in_batch, left))) or left[:1]
            stored, rejection = self._publish_group(queue, group)
            for message in stored:
                self._accepted_bytes = max(self._accepted_bytes, message.size)
                self._accepted_users.add(_user_of(message))
                left.remove(message)
            yield MoveOutcome(stored)
            if rejection and len(group) == 1:
                yield MoveOutcome([left.pop(0)], rejection)
            elif rejection:
                has_failed = True
            elif len(stored) < len(group):
                return

    def list_celery_exchange_substitutions(self, queue: str, messages: Sequence[Message]) -> set[tuple[str, str]]:
        """Return (original exchange, exchange used by the move) for the Celery tasks among these messages."""
        found = set()
        with self._connection.use_client() as client:
            for each in () if client.server_capabilities.get(ORIGIN_HEADER) else messages:
                with suppress(MalformedData):  # `publish` reports it.
                    if CELERY.name in split_table(split_properties(each.properties).get("headers", b"")):
                        found.add((each.method.exchange, _build_publish_arguments(client, queue, each)[1]))
        return {(old or _DEFAULT, new or _DEFAULT) for old, new in found if old != new}

    def _can_publish_in_batch(self, message: Message) -> bool:
        return message.size <= self._accepted_bytes and _user_of(message) in self._accepted_users

    def _publish_group(self, queue: str, group: Sequence[Message]) -> tuple[list[Message], str]:
        """Publish messages on a new channel. Return the confirmed ones, and the reason for a rejection or ""."""
        confirms, rejection = _Confirms(group), ""
        try:
            with self._connection.use_client() as client:
                publishes = [_build_publish_arguments(client, queue, each) for each in group]
                channel = client.channel()
                for exchange in {exchange for _, exchange, _ in publishes if exchange}:
                    channel.exchange_declare(exchange, "fanout", durable=True, auto_delete=True)
                    channel.queue_bind(queue, exchange)
                    self.exchange = exchange
                self._connection.receivers[channel.channel_id] = confirms.on_return
                channel.events["basic_ack"].add(partial(confirms.on_confirm, is_ack=True))
                channel.events["basic_nack"].add(partial(confirms.on_confirm, is_ack=False))
                channel.confirm_select()
                for publish in publishes:
                    channel.basic_publish(*publish, mandatory=True)
                while confirms.awaited:
                    client.drain_events()
                channel.close()
        except MalformedData as error:
            rejection = str(error)
        except ChannelClosed as error:
            if error.code != amqp.PreconditionFailed.code:
                raise
            rejection = str(error)
        return confirms.stored, rejection


class _Confirms:
    """Tracks the publisher confirms and returned messages of one channel."""

    def __init__(self, messages: Sequence[Message]) -> None:
        self.awaited = dict(enumerate(messages, 1))
        self.stored: list[Message] = []
        self._has_return = False

    def on_return(self, _: Message) -> None:
        """Handle a returned message: the queue was deleted, so its confirms are void.

        The broker sends a basic.ack even for a returned message.
        """
        self._has_return = True
        self.stored.clear()

    def on_confirm(self, tag: int, is_multiple: bool, *, is_ack: bool) -> None:
        for each in [each for each in self.awaited if each <= tag] if is_multiple else [tag]:
            message = self.awaited.pop(each)
            if is_ack and not self._has_return:
                self.stored.append(message)


def _user_of(message: Message) -> bytes | None:
    return split_properties(message.properties).get("user-id")


def _build_publish_arguments(client: Any, queue: str, message: Message) -> tuple[_Content, str, str]:
    """Return the content, the exchange and the routing key to publish, or raise MalformedData."""
    exchange, key = message.method.exchange, message.method.routing_key
    if (exchange + key).encode(errors="replace").decode() != exchange + key:
        raise MalformedData("the message's exchange or routing key is not UTF-8")
    values = split_properties(message.properties)
    headers = split_table(values.get("headers", b""))
    if headers.pop(DELIVERY_COUNT_HEADER, None):
        del values["headers"]
    if client.server_capabilities.get(ORIGIN_HEADER):
        headers[ORIGIN_HEADER] = encode_table({ORIGIN_HEADER: [exchange, key, "headers" in values]})
        exchange, key = "", queue
    else:
        exchange = "" if key == queue and "CC" not in headers else _fanout_exchange_name(queue)
    properties = join_properties(values | ({"headers": b"".join(headers.values())} if headers else {}))
    if len(properties) + _HEADER_FRAME_OVERHEAD_BYTES > client.frame_max:
        raise MalformedData(f"the message's properties exceed the frame size of {client.frame_max} bytes")
    return _Content(bytes(message.body), properties), exchange, key


def _fanout_exchange_name(queue: str) -> str:
    """Return the name of the fanout exchange that routes only to this queue.

    The exchange is kept after the move, because Celery retries tasks through it.
    """
    is_usable = "/" not in queue and len((_EXCHANGE_PREFIX + queue).encode()) <= limits.QUEUE_NAME_BYTES_MAX
    return _EXCHANGE_PREFIX + (queue if is_usable else hashlib.sha256(queue.encode()).hexdigest())
