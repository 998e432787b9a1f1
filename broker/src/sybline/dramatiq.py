"""Sybline for dramatiq, over AMQP: tenants, unique jobs, delays in the broker, and dead letters with their errors."""

import logging
from collections.abc import Callable
from contextvars import ContextVar
from functools import partial
from typing import Any, Final

from dramatiq import Middleware
from dramatiq.brokers.rabbitmq import RabbitmqBroker
from dramatiq.common import q_name
from dramatiq.errors import ConnectionClosed
from pika.exceptions import AMQPConnectionError, ChannelClosedByBroker

from sybline.amqp_codec import extensions
from sybline.amqp_codec.properties import DELAY_HEADER, GROUP_HEADER, UNIQUE_KEY_HEADER, UNIQUE_RETRY_HEADER
from sybline.job_options import OPTION_NAMES, JobOptions, is_next_run, read_tenant, to_delay_ms
from sybline.job_support import check_amqp_server, explain_missing_defaults
from sybline.util.error_texts import describe_error

# A message with one of these options continues a job, or other messages wait for it.
_PART_OF_JOB: Final = ("retries", "pipe_target", "group_completion_uuid", "on_success")
_running: ContextVar[Any] = ContextVar("running", default=None)  # The message that this thread processes.
_headers: ContextVar[dict[str, Any] | None] = ContextVar("headers", default=None)  # Of the one that it sends.
log = logging.getLogger(__name__)


class JobMiddleware(Middleware):  # type: ignore[misc]  # dramatiq is not checked
    """Declares the options of actors, and tracks the running message. In tests, add it to the `StubBroker`."""

    actor_options = frozenset(OPTION_NAMES)

    def before_process_message(self, broker: Any, message: Any) -> None:
        _running.set(message)

    def before_ack(self, broker: Any, message: Any) -> None:
        _running.set(None)

    before_nack = before_ack


class SyblineBroker(RabbitmqBroker):  # type: ignore[misc]  # dramatiq is not checked
    """Replaces dramatiq's `RabbitmqBroker`, and takes the same arguments. Confirms are on by default."""

    def __init__(self, *, confirm_delivery: bool = True, **options: Any) -> None:
        super().__init__(confirm_delivery=confirm_delivery, **options)
        self._job_options: dict[str, JobOptions] = {}
        self.add_middleware(JobMiddleware())

    def declare_actor(self, actor: Any) -> None:
        self._job_options[actor.actor_name] = JobOptions(actor.actor_name, actor.fn, actor.options)
        super().declare_actor(actor)

    @property
    def channel(self) -> Any:
        channel = super().channel
        if "basic_publish" not in vars(channel):  # dramatiq has no hook for headers.
            check_amqp_server(channel.connection._impl.server_properties)
            channel.basic_publish = partial(_publish_with_headers, channel.basic_publish)
        return channel

    @channel.deleter
    def channel(self) -> None:
        RabbitmqBroker.channel.fdel(self)

    def enqueue(self, message: Any, *, delay: int | None = None) -> Any:
        if misplaced := [name for name in OPTION_NAMES if name != "tenant" and name in message.options]:
            raise TypeError(f"{message.actor_name}: {misplaced[0]} is an option of the actor, not of one message")
        headers = self._unique_headers(message)
        if headers and self._is_part_of_job(message, headers[UNIQUE_KEY_HEADER]):
            headers[UNIQUE_RETRY_HEADER] = True
        own = self._job_options.get(message.actor_name)
        if own is not None and own.debounce_s and not self._is_part_of_job(message, ""):
            headers = own.debounce_headers(message.args, message.kwargs)
            headers[DELAY_HEADER] = to_delay_ms(message.actor_name, own.debounce_s if delay is None else 0)
        if tenant := self._tenant_of(message):
            headers[GROUP_HEADER] = tenant
            message = message.copy(options={"tenant": tenant})  # Workers do not see headers.
        if delay:
            headers[DELAY_HEADER] = to_delay_ms(message.actor_name, delay / 1000)
        token = _headers.set(headers)
        try:
            return super().enqueue(message)
        finally:
            _headers.reset(token)

    def _unique_headers(self, message: Any) -> dict[str, Any]:
        own = self._job_options.get(message.actor_name)
        return {} if own is None else own.unique_headers(message.args, message.kwargs)

    def _tenant_of(self, message: Any) -> str:
        if "tenant" in message.options:
            return read_tenant(message.actor_name, message.options["tenant"])
        own, running = self._job_options.get(message.actor_name), _running.get()
        inherited: str = "" if running is None else running.options.get("tenant", "")
        return ("" if own is None else own.tenant_of(message.args, message.kwargs)) or inherited

    def _is_part_of_job(self, message: Any, key: str) -> bool:
        if any(map(message.options.get, _PART_OF_JOB)):
            return True
        if (running := _running.get()) is None:
            return False
        successors = (running.options.get("pipe_target"), *running.options.get("group_completion_callbacks", ()))
        if any(each and each["message_id"] == message.message_id for each in successors):
            return True
        return is_next_run(key, self._unique_headers(running))

    def consume(self, queue_name: str, prefetch: int = 1, timeout: int = 5000) -> Any:
        self.declare_queue(queue_name, ensure=True)
        if queue_name == q_name(queue_name):  # A delay queue holds only the messages of earlier senders.
            self._set_job_defaults(queue_name)
        consumer = super().consume(queue_name, prefetch, timeout)
        consumer.nack = partial(_nack_with_error_text, consumer, consumer.nack)
        return consumer

    def _set_job_defaults(self, queue: str) -> None:
        try:
            self.channel.queue_declare(queue, passive=True, arguments={extensions.JOB_DEFAULTS_ARGUMENT: True})
        except ChannelClosedByBroker as error:
            log.warning("%s", explain_missing_defaults(queue, self.connection._impl.params.virtual_host, error))
        except AMQPConnectionError as error:
            raise ConnectionClosed(error) from None
        finally:
            del self.connection  # Nothing in this thread would send its heartbeats.


def _publish_with_headers(publish: Callable[..., None], *values: Any, **options: Any) -> None:
    if headers := _headers.get():
        options["properties"].headers = headers
    publish(*values, **options)


def _nack_with_error_text(consumer: Any, nack: Callable[[Any], None], message: Any) -> None:
    if message._exception is not None and message._tag in consumer.known_tags:
        arguments = extensions.error_arguments(message._tag, describe_error(message._exception))
        declare = partial(consumer.channel.queue_declare, extensions.ERROR_QUEUE, passive=True, arguments=arguments)
        try:
            consumer.connection.add_callback_threadsafe(declare)
        except AMQPConnectionError as error:
            raise ConnectionClosed(error) from None
    nack(message)
