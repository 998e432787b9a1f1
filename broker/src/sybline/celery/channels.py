"""Sybline's extensions of AMQP, on the channels and messages of kombu."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from amqp.exceptions import ChannelError, MessageNacked
from kombu.exceptions import InconsistencyError

from sybline.amqp_codec import extensions
from sybline.celery import patches
from sybline.celery.mixins import Extension, extend
from sybline.client.amqp_workers.leases import Lease, send_verdict
from sybline.jobs.endings import Ending, with_ending
from sybline.jobs.support import UnsupportedBrokerError, check_amqp_server


def uses_amqp(connection: Any) -> bool:
    """Return True for a kombu connection with `amqp://`, and False for `memory://`. This does not connect.

    Raises:
        UnsupportedBrokerError: it has another transport.
    """
    if (driver := connection.transport.driver_name) not in ("py-amqp", "memory"):
        text = f"sybline.celery.setup needs a broker URL with amqp:// or memory://, but the transport is {driver}"
        raise UnsupportedBrokerError(text)
    return bool(driver == "py-amqp")


def check_broker(channel: Any) -> None:
    """Raise UnsupportedBrokerError if the broker is another product, or too old."""
    if channel.connection is None:
        raise ConnectionError("the channel is closed")  # kombu then reconnects.
    check_amqp_server(channel.connection.server_properties)


class ConfirmGuard(Extension):
    """A mixin for a channel. py-amqp takes any confirm for that of its latest publish, so none may stay unread."""

    connection: Any

    def basic_publish_confirm(self, *values: Any, **options: Any) -> Any:
        connection = self.connection
        try:
            return self._inherited.basic_publish_confirm(*values, **options)
        except MessageNacked, ChannelError:  # These are the broker's response.
            raise
        except BaseException:  # After any interrupt, the late confirm would reach the next publish.
            if connection is not None:
                connection.collect()
            raise


def publish_confirmed(channel: Any, send: Callable[[], object]) -> bool:
    """Call `send`, which publishes one task, and wait for the confirm. Return whether it was a duplicate."""
    check_broker(channel)
    client, returned = channel.connection.client, dict[str, tuple[str, str]]()  # The routes, by reply text.
    # Only channels with tasks get confirms. Events need none, and their confirms can block a gevent worker.
    if client.transport_options.get("confirm_publish", True):
        patches.CONFIRMS.apply(channel, extend(channel, ConfirmGuard).basic_publish_confirm)

    def on_return(error: Any, exchange: str, key: str, _message: Any) -> None:
        returned[error.reply_text] = exchange, key

    handlers = channel.events["basic_return"]
    handlers.add(on_return)
    try:
        for _ in range(2):
            send()
            if "NO_ROUTE" not in returned:
                return extensions.DUPLICATE_TEXT in returned
            route = returned.pop("NO_ROUTE")
            client.declared_entities.clear()  # The queue may have been deleted since its declaration.
    finally:
        handlers.discard(on_return)
    raise no_route_error(*route)


def no_route_error(exchange: Any, key: str) -> Any:
    """Return the error for a task that has reached no queue. `exchange` is a name or kombu's object."""
    name = getattr(exchange, "name", exchange)
    return InconsistencyError(f"no queue is bound to the task's exchange and routing key ({name!r}, {key!r})")


def set_slots(channel: Any, count: int, order: Sequence[str]) -> None:
    """Limit the unacked tasks of all consumers of a channel, without waiting. Call this before they start."""
    arguments = {"slots": count, "order": list(order)}
    channel.queue_declare(extensions.SLOTS_QUEUE, passive=True, nowait=True, arguments=arguments)


def set_error_text(message: Any, error: str, ending: Ending) -> None:
    """Set the error text and the ending for the ack or reject that follows, without waiting."""
    error = with_ending(error, ending)
    if (lease := lease_of(message)) is not None:  # Its verdict may take another connection.
        lease.error = error
    else:  # Celery sends the verdict itself.
        declare = partial(message.channel.queue_declare, passive=True, nowait=True)
        send_verdict(message.delivery_tag, error, declare, settle=lambda: None)


def watch_orphans(channel: Any, on_orphan: Callable[..., object]) -> Callable[[], None]:
    """Return a function that polls for the orphans of a channel's queues, without waiting.

    `on_orphan` gets a message, and a function that ends its claim and takes `is_stored`.
    """
    poll = partial(channel.queue_declare, extensions.ORPHANS_QUEUE, passive=True, nowait=True)

    def on_return(error: Any, queue: str, message: Any) -> None:
        message.delivery_info = {"exchange": "", "routing_key": queue}
        done = partial(extensions.orphan_arguments, queue, error.reply_text)
        on_orphan(channel.message_to_python(message), lambda **how: poll(arguments=done(**how)))

    watch_returns(channel, extensions.ORPHANS_QUEUE, on_return)
    return poll


def watch_returns(channel: Any, name: str, handle: Callable[[Any, str, Any], object]) -> None:
    """Pass on the error, the routing key and the message of each basic.return from a reserved name."""

    def on_return(error: Any, exchange: str, key: str, message: Any) -> None:
        if exchange in handlers:
            handlers[exchange](error, key, message)
        elif len(channel.events["basic_return"]) == 1:  # py-amqp raises a return that has no handler.
            raise error

    if not (handlers := vars(channel).setdefault("sybline_returns", {})):
        channel.events["basic_return"].add(on_return)
    handlers[name] = handle


def is_last_attempt(message: Any) -> bool:
    """Return whether requeuing a message would dead-letter it."""
    return bool(message.headers.get(extensions.LAST_ATTEMPT_HEADER))


def lease_of(message: Any) -> Lease | None:
    """Return the lease of a message that outlasts its AMQP connection (ADR-0071)."""
    return getattr(message, "sybline_lease", None)
