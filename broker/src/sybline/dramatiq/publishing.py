"""Gives dramatiq's publishes their headers and numbers, and each of them its own confirm."""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from pika.exceptions import AMQPChannelError, AMQPConnectionError, NackError, UnroutableError

from sybline.amqp_codec import extensions
from sybline.amqp_codec.properties import UNIQUE_EXPIRES_HEADER
from sybline.amqp_codec.sequences import SEQUENCE_HEADER
from sybline.client.amqp_workers.failover import is_follow_up
from sybline.client.amqp_workers.outages import JobWait
from sybline.client.amqp_workers.producers import Producer
from sybline.dramatiq.connections import watch_of


@dataclass
class OutgoingJob:
    headers: dict[str, Any]
    delay_ms: int | None
    ttl_ms: int | None
    key_expires_ms: int | None  # Replaces the TTL, so that a worker still stores a result.
    producer: Producer | None  # Without confirms, nothing keeps its numbers in order.
    number: str = ""  # Its sequence header, until the broker has answered that attempt.
    may_have_copy: bool = False  # An attempt without a number got no answer.
    is_duplicate: bool = False


class _ExplainedNackError(NackError):  # type: ignore[misc]  # pika is not checked
    """dramatiq's error shows this text, and pika's own would call the message unroutable."""

    def __repr__(self) -> str:
        return f"NackError: {self.messages[-1].method.reply_text}"

    __str__ = __repr__


current_publish: Final[ContextVar[OutgoingJob | None]] = ContextVar("publish", default=None)  # That of this thread.


@contextmanager
def publishing(publish: OutgoingJob | None) -> Iterator[None]:
    """Make this the `current_publish` of a block."""
    token = current_publish.set(publish)
    try:
        yield
    finally:
        current_publish.reset(token)


def wrap_channel(channel: Any) -> None:
    """Take over a new channel's publishes, because dramatiq has no hook for headers."""
    channel.basic_publish = partial(_publish_with_headers, channel, partial(_publish, channel, channel.basic_publish))
    channel.sybline_idle_in = os.getpid()


def is_reusable(channel: Any) -> bool:
    """Return whether the next confirm is that of the next publish. pika takes any, as after an interrupt or a fork."""
    return bool(vars(channel).get("sybline_idle_in") == os.getpid())


def _publish(channel: Any, basic_publish: Callable[..., None], **call: Any) -> None:
    was_idle_in, channel.sybline_idle_in = channel.sybline_idle_in, None
    try:
        basic_publish(**call)
    except NackError, UnroutableError:  # These are responses too.
        channel.sybline_idle_in = was_idle_in
        raise
    channel.sybline_idle_in = was_idle_in


def _publish_with_headers(
    channel: Any,
    basic_publish: Callable[..., None],
    exchange: str,
    routing_key: str,
    body: Any,
    properties: Any = None,
    mandatory: bool = False,
) -> None:
    """Replace pika's method. A tracer may call this with positional arguments, and with headers of its own."""
    call = {"exchange": exchange, "routing_key": routing_key, "body": body, "properties": properties}
    if (publish := current_publish.get()) is None:
        return basic_publish(**call, mandatory=mandatory)
    wait = JobWait()
    while True:
        _add_headers(publish, properties)
        try:
            return _publish_job(channel, publish, partial(basic_publish, **call, mandatory=mandatory))
        except NackError as error:
            if not is_follow_up():
                raise
            wait.pause(error)


def _publish_job(channel: Any, publish: OutgoingJob, send: Callable[[], None]) -> None:
    watch = watch_of(channel.connection)
    try:
        send()
        publish.number = ""
    except AMQPConnectionError:
        publish.may_have_copy |= not publish.number
        raise
    except AMQPChannelError as error:
        publish.number = ""  # A retry with the same number would only get this answer again.
        if isinstance(error, NackError) and error.messages:
            raise _ExplainedNackError(error.messages) from None
        if not isinstance(error, UnroutableError) or error.messages[0].method.reply_text != extensions.DUPLICATE_TEXT:
            raise
        publish.is_duplicate = not publish.may_have_copy
    finally:
        watch.on_response()


def _add_headers(publish: OutgoingJob, properties: Any) -> None:
    headers = {**(properties.headers or {}), **publish.headers}
    if publish.key_expires_ms is not None:
        headers[UNIQUE_EXPIRES_HEADER] = publish.key_expires_ms
    elif publish.ttl_ms is not None:
        properties.expiration = str(publish.ttl_ms)
    if publish.producer is not None:
        headers[SEQUENCE_HEADER] = publish.number = publish.number or publish.producer.next_number()
    properties.headers = headers or properties.headers
