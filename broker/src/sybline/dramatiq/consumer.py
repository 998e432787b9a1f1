"""Extends dramatiq's consumer: messages keep their headers, unknown actors return later, and nacks have error texts."""

import logging
from collections.abc import Callable, Iterator
from copy import copy
from functools import partial
from time import monotonic
from typing import Any

from dramatiq import Consumer
from dramatiq.errors import ActorNotFound, ConnectionClosed
from pika.exceptions import AMQPChannelError, AMQPConnectionError

from sybline.amqp_codec.properties import UNIQUE_EXPIRES_HEADER
from sybline.client.amqp_workers.leases import Verdict, send_verdict
from sybline.dramatiq.headers import is_worker_consumer, remaining_age_ms
from sybline.dramatiq.job_ends import job_end
from sybline.jobs import unknown_jobs
from sybline.jobs.endings import Ending, with_ending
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
        message.sybline_headers, message.sybline_channel = self._delivery[1].headers or {}, self.channel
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
            self.connection.call_later(unknown_jobs.HOLD_S, partial(self._settle, message, "requeue"))
        else:
            log.warning("The actor %s is unknown, so its message returns in %g s", message.actor_name, delay_s)
            self.ack(message)
        return True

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
        if (end := job_end.get()) is not None and end.message is message:
            end.send_verdict = lambda: self.nack(message) if message.failed else self.ack(message)
        else:
            self._settle(message, "ack", _with_own_ending("", message))

    def nack(self, message: Any) -> None:
        if (end := job_end.get()) is not None and end.message is message:
            end.send_verdict = partial(self.nack, message)
        else:
            has_text = self.broker.send_exceptions and message._exception is not None
            text = describe_error(message._exception) if has_text else ""
            self._settle(message, "reject", _with_own_ending(text, message))

    def requeue(self, messages: Any) -> None:
        """Give up the messages that have not started. The end of their connection requeues them."""
        messages = list(messages)
        for each in messages:
            self._settle(each, "release")
        self._inner.requeue(messages)

    def _settle(self, message: Any, verdict: Verdict, error: str = "") -> None:
        """Dramatiq passes each message to its queue's latest consumer, on whose channel the tag may be another's."""
        if (settle := getattr(message, "sybline_settle", None)) is not None:
            settle(verdict, error)
        elif getattr(message, "sybline_channel", self.channel) is self.channel:
            self._send(message, verdict, error)
        elif verdict != "release":
            log.warning("The connection of the message %s was lost, so it may run again", message.message_id)

    def _send(self, message: Any, verdict: Verdict, error: str) -> None:
        error = error if message._tag in self.known_tags else ""  # The member closes a channel for an unknown tag.
        send_verdict(message._tag, error, self._declare_in_loop, partial(self._send_frame, message, verdict))

    def _declare_in_loop(self, queue: str, arguments: dict[str, Any]) -> None:
        self._call_in_loop(partial(self.channel.queue_declare, queue, passive=True, arguments=arguments))

    def _send_frame(self, message: Any, verdict: Verdict) -> None:
        if verdict == "ack":
            self._inner.ack(message)
        elif verdict == "reject":
            self._inner.nack(message)
        elif verdict == "requeue":
            self.known_tags.discard(message._tag)
            self._call_in_loop(partial(self.channel.basic_nack, message._tag))

    def _call_in_loop(self, call: Callable[[], object]) -> None:
        try:
            self.connection.add_callback_threadsafe(call)
        except AMQPConnectionError as error:
            raise ConnectionClosed(error) from None

    def close(self) -> None:
        self._inner.close()


def _with_own_ending(error: str, message: Any) -> str:
    return with_ending(error, vars(message).get("sybline_ending", Ending.USUAL))
