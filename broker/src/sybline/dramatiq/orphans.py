"""Has a worker store the failure of the messages whose own worker died at their last attempt (ADR-0070)."""

import logging
from functools import partial
from typing import Any

from dramatiq import Message, MessageProxy
from dramatiq.results import ResultFailure, ResultMissing, Results

from sybline.amqp_codec.extensions import ORPHANS_QUEUE, orphan_arguments
from sybline.client.amqp_workers.leases import WorkerLeases
from sybline.dramatiq.headers import is_worker_consumer
from sybline.jobs import orphans

log = logging.getLogger(__name__)


class WorkerLostError(Exception):
    """The stored exception of such a message."""


def watch_orphans(consumer: Any, leases: WorkerLeases) -> None:
    """Poll on the channel of dramatiq's consumer, for as long as that is open."""
    channel, connection, broker = consumer.channel, consumer.connection, consumer.broker
    stores = [each for each in broker.middleware if isinstance(each, Results)]
    if not (stores and is_worker_consumer.get()):
        return
    declare = partial(channel._impl.queue_declare, ORPHANS_QUEUE, passive=True)  # This one waits for no response.

    def poll() -> None:
        if channel.is_open:
            declare()
            connection.call_later(orphans.POLL_S, poll)

    def on_return(_channel: Any, method: Any, properties: Any, body: bytes) -> None:
        if method.exchange != ORPHANS_QUEUE:
            return
        is_stored = leases.end_orphan(properties.headers, partial(_store_failure, broker, stores, body))
        if channel.is_open:
            declare(arguments=orphan_arguments(method.routing_key, method.reply_text, is_stored=is_stored))

    channel.add_on_return_callback(on_return)
    connection.call_later(orphans.POLL_S, poll)


def _store_failure(broker: Any, stores: list[Any], body: bytes) -> bool:
    try:
        message = MessageProxy(Message.decode(body))
        broker.get_actor(message.actor_name)  # Another worker may know whether it stores results.
        message.fail()
        message.stuff_exception(WorkerLostError(orphans.ERROR_TEXT))
        for each in stores:
            try:
                each.backend.get_result(message)  # The worker may have died between its result and its ack.
            except ResultMissing, ResultFailure:
                each.after_nack(broker, message)
    except Exception:  # An error of the backend must not stop the consumer. The orphan is offered again.
        log.exception("The failure of a message whose worker has died could not be stored")
        return False
    return True
