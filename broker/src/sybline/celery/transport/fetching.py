"""Fetches a message without a consumer, because closing a consumer would delete an auto-delete queue.

The Python client has no fetch method, so this calls GetMessages of the legacy unary API directly.
"""

import logging
from collections.abc import Callable
from typing import Any

from sybline.client.blocking import BlockingBroker, BlockingMessage
from sybline.client.errors import BrokerError
from sybline.v1 import mq_pb2

log = logging.getLogger(__name__)


class FetchedMessage:
    """A fetched, unacked message. It is leased to the client's session for `queues.lease_s` seconds."""

    def __init__(self, broker: BlockingBroker, queue: str, message: mq_pb2.MessageData) -> None:
        self.body = message.data
        self._broker = broker
        self._queue = queue
        self._id = message.id

    def settle(self, how: Callable[..., None]) -> None:
        """Ack or nack the message. The legacy unary API has no reject, so a reject is sent as an ack."""
        try:
            if how is BlockingMessage.nack:
                call(self._broker, "BatchNack", mq_pb2.BatchNackUpdate(queueName=self._queue, ids=[self._id]))
            else:
                call(self._broker, "BatchAck", mq_pb2.BatchAckUpdate(queueName=self._queue, id=[self._id]))
        except BrokerError as error:
            if error.reason != "QUEUE_NOT_FOUND":
                log.warning(
                    "Queue %s: an ack or nack failed, so the message is delivered again: %s", self._queue, error
                )


def fetch(broker: BlockingBroker, queue: str) -> FetchedMessage | None:
    """Lease one ready message, or return None if there is none."""
    messages = call(broker, "GetMessages", mq_pb2.RequestMessageData(queueName=queue, amount=1)).messages
    return FetchedMessage(broker, queue, messages[0]) if messages else None


def call(broker: BlockingBroker, method: str, request: object) -> Any:
    """Call a gRPC method for which the client has no function."""
    return broker._loop.run(broker._async_broker._call, method, request, None)
