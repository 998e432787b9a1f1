"""Extends dramatiq's consumer: messages keep their headers, unknown actors return later, and nacks have error texts."""

import logging
from collections.abc import Iterator
from copy import copy
from functools import partial
from time import monotonic
from typing import Any

from dramatiq import Consumer
from dramatiq.errors import ActorNotFound, ConnectionClosed
from pika.exceptions import AMQPChannelError, AMQPConnectionError

from sybline.amqp_codec import extensions
from sybline.amqp_codec.properties import UNIQUE_EXPIRES_HEADER
from sybline.dramatiq.headers import is_worker_consumer, remaining_age_ms
from sybline.jobs import unknown_jobs
from sybline.jobs.endings import Ending, flags_of, with_ending
from sybline.jobs.frameworks import DRAMATIQ, field_of
from sybline.jobs.options import without_key
from sybline.jobs.pacing import CopyPacer
from sybline.util.error_texts import describe_error

log = logging.getLogger(__name__)


class ActorConsumer(Consumer):  # type: ignore[misc]  # dramatiq is not checked
    """Wraps the consumer of the broker's `consumer_class`, which an application may have replaced."""

    def __init__(self, inner: Any) -> None:
        self._inner = inner
        self._delivery: Any = None  # The method, the properties and the body of the latest one.
        self._copy_channel: Any = None
        self._pacer = CopyPacer(monotonic, spreads=inner.broker.spread_unknown)
        inner.iterator = self._record(inner.iterator)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._inner, name)

    def _record(self, deliveries: Iterator[Any]) -> Iterator[Any]:
        for delivery in deliveries:
            self._delivery = delivery
            yield delivery

    def __next__(self) -> Any:
        if (message := self._receive()) is None:
            return None
        message.sybline_headers = self._delivery[1].headers or {}
        if UNIQUE_EXPIRES_HEADER in message.sybline_headers and remaining_age_ms(self.broker, message) == 0:
            message.sybline_headers = without_key(message.sybline_headers)  # A later call may have it by now.
        # A program that only moves messages need not know their actors, and neither does a delay queue's consumer.
        if is_worker_consumer.get() and message.options.get(field_of(DRAMATIQ.eta)) is None:
            try:
                self.broker.get_actor(message.actor_name)
            except ActorNotFound as error:
                message.sybline_ending = Ending.UNSTARTED
                return None if self._postpone(message, error) else message
        return message

    def _receive(self) -> Any:
        return next(self._inner)

    def _postpone(self, message: Any, error: Exception) -> bool:
        """Let the message of an unknown actor return later. Return False if it has waited long enough."""
        text = describe_error(error) if self.broker.send_exceptions else ""
        if (headers := unknown_jobs.headers_of_copy(message.sybline_headers, text)) is None:
            return False
        try:
            delay_s = self._pacer.send(headers, self._publish_copy, self._count_ready)
        except AMQPConnectionError as lost:
            raise ConnectionClosed(lost) from None
        except AMQPChannelError as failure:
            log.warning("The actor %s is unknown, and its message cannot be delayed: %r", message.actor_name, failure)
            self.connection.call_later(unknown_jobs.HOLD_S, partial(self._requeue, message))
        else:
            log.warning("The actor %s is unknown, so its message returns in %g s", message.actor_name, delay_s)
            self.ack(message)
        return True

    def _requeue(self, message: Any) -> None:
        self.known_tags.discard(message._tag)
        self.channel.basic_nack(message._tag)

    def _count_ready(self) -> int:
        return int(self.channel.queue_declare(self.queue_name, passive=True).method.message_count)

    def _publish_copy(self, headers: dict[str, Any]) -> None:
        if self._copy_channel is None or not self._copy_channel.is_open:  # An error must not close the consumer's.
            self._copy_channel = self.connection.channel()
            self._copy_channel.confirm_delivery()
        _, properties, body = self._delivery
        properties = copy(properties)
        properties.headers, properties.user_id = headers, None
        self._copy_channel.basic_publish("", self.queue_name, body, properties, mandatory=True)

    def ack(self, message: Any) -> None:
        self._explain(message, self._describe_error(message, is_ack=True))
        self._inner.ack(message)

    def nack(self, message: Any) -> None:
        self._nack(message, self._describe_error(message))

    def _describe_error(self, message: Any, *, is_ack: bool = False) -> str:
        has_text = self.broker.send_exceptions and message._exception is not None and not is_ack
        ending = vars(message).get("sybline_ending", Ending.USUAL)
        return with_ending(describe_error(message._exception) if has_text else "", ending)

    def _nack(self, message: Any, text: str) -> None:
        self._explain(message, text)
        self._inner.nack(message)

    def _explain(self, message: Any, text: str) -> None:
        if text and message._tag in self.known_tags:
            arguments = extensions.error_arguments(message._tag, text, *flags_of(text))
            declare = partial(self.channel.queue_declare, extensions.ERROR_QUEUE, passive=True, arguments=arguments)
            try:
                self.connection.add_callback_threadsafe(declare)
            except AMQPConnectionError as error:
                raise ConnectionClosed(error) from None

    def requeue(self, messages: Any) -> None:
        self._inner.requeue(messages)

    def close(self) -> None:
        self._inner.close()
