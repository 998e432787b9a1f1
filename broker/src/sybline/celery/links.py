"""What `setup` needs from a kombu channel, for each transport. Only that of `sybline://` imports gRPC."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

from kombu.exceptions import InconsistencyError

from sybline.amqp_codec import extensions
from sybline.celery import patches
from sybline.client.amqp_workers.leases import Lease
from sybline.jobs.endings import Ending, flags_of, with_ending
from sybline.jobs.queue_limits import LimitsRequest
from sybline.jobs.support import UnsupportedBrokerError, check_amqp_server, job_defaults_arguments

NO_QUEUE_TEXT: Final = "no queue is bound to the task's exchange and routing key"


class AmqpLink:
    """The link for `amqp://`."""

    def check_broker(self, channel: Any) -> None:
        if channel.connection is None:
            raise ConnectionError("the channel is closed")  # kombu then reconnects.
        check_amqp_server(channel.connection.server_properties)

    def publish(self, channel: Any, send: Callable[[], object], *, needs_route: bool) -> bool:
        client, returned = channel.connection.client, list[str]()
        # Only channels with tasks get confirms. Events need none, and their confirms can block a gevent worker.
        if client.transport_options.get("confirm_publish", True):
            patches.CONFIRMS.apply(channel, channel.basic_publish_confirm)

        def on_return(error: Any, *_: Any) -> None:
            returned.append(error.reply_text)

        handlers = channel.events["basic_return"]
        handlers.add(on_return)
        try:
            for _ in range(2):
                send()
                if returned != ["NO_ROUTE"] or not needs_route:
                    return extensions.DUPLICATE_TEXT in returned
                returned.clear()
                client.declared_entities.clear()  # The queue may have been deleted since its declaration.
        finally:
            handlers.discard(on_return)
        raise InconsistencyError(NO_QUEUE_TEXT)

    def set_job_defaults(
        self, channel: Any, queue: str, history_ms: int | None, request: LimitsRequest | None = None
    ) -> None:
        arguments = job_defaults_arguments(queue, history_ms, channel.connection.server_properties, request)
        channel.queue_declare(queue, passive=True, arguments=arguments)

    def has_slots(self, channel: Any) -> bool:
        return bool(channel.connection.server_properties["capabilities"].get(extensions.SLOTS_CAPABILITY))

    def set_slots(self, channel: Any, count: int, order: Sequence[str]) -> None:
        arguments = {"slots": count, "order": list(order)}
        channel.queue_declare(extensions.SLOTS_QUEUE, passive=True, nowait=True, arguments=arguments)

    def set_error_text(self, message: Any, error: str, ending: Ending = Ending.USUAL) -> None:
        error = with_ending(error, ending)
        if (lease := lease_of(message)) is not None:  # Its verdict may take another connection.
            lease.error = error
            return
        arguments = extensions.error_arguments(message.delivery_tag, error, *flags_of(error))
        message.channel.queue_declare(extensions.ERROR_QUEUE, passive=True, nowait=True, arguments=arguments)

    def is_last_attempt(self, message: Any) -> bool:
        return bool(message.headers.get(extensions.LAST_ATTEMPT_HEADER))

    def watch_orphans(self, consumer: Any, on_orphan: Callable[..., object]) -> Callable[[], None] | None:
        channel = consumer.channel
        if not channel.connection.server_properties["capabilities"].get(extensions.ORPHANS_CAPABILITY):
            return None
        poll = partial(channel.queue_declare, extensions.ORPHANS_QUEUE, passive=True, nowait=True)

        def on_return(error: Any, exchange: str, queue: str, message: Any) -> None:
            if exchange == extensions.ORPHANS_QUEUE:
                message.delivery_info = {"exchange": "", "routing_key": queue}
                done = partial(extensions.orphan_arguments, queue, error.reply_text)
                on_orphan(channel.message_to_python(message), lambda **how: poll(arguments=done(**how)))
            elif len(channel.events["basic_return"]) == 1:  # py-amqp raises a return that has no handler.
                raise error

        channel.events["basic_return"].add(on_return)
        return poll

    def is_redriven(self, message: Any) -> bool:
        return bool(message.headers.get(extensions.REDRIVEN_HEADER))

    def expires_keys(self, channel: Any) -> bool:
        self.check_broker(channel)
        return bool(channel.connection.server_properties["capabilities"].get(extensions.KEY_EXPIRY_CAPABILITY))

    def free_key(self, channel: Any, queue: str, key: str) -> None:
        channel.queue_declare(queue, passive=True, arguments={extensions.FREE_KEY_ARGUMENT: key})


def lease_of(message: Any) -> Lease | None:
    """Return the lease of a message that outlasts its AMQP connection (ADR-0071)."""
    return getattr(message, "sybline_lease", None)


def link_of(connection: Any) -> AmqpLink | None:
    """Return the link for a kombu connection, or None for `memory://`. This does not connect.

    Raises:
        UnsupportedBrokerError: it has another transport.
    """
    driver = connection.transport.driver_name
    if driver == "py-amqp":
        return AmqpLink()
    if driver == "memory":
        return None
    text = f"sybline.celery.setup needs a broker URL with amqp:// or memory://, but the transport is {driver}"
    raise UnsupportedBrokerError(text)
