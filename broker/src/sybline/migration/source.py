"""Consumes batches from a source queue, without exhausting the delivery limit of messages that are not moved."""

import contextlib
import math
import time
from collections.abc import Sequence
from typing import Any, Final

from sybline import limits
from sybline.amqp_codec.fields import MalformedData, decode_table
from sybline.amqp_codec.properties import DELIVERY_COUNT_HEADER, split_properties
from sybline.definitions.rabbitmq.management import RunningQueue
from sybline.migration.connection import BrokerConnection, Depth, Message
from sybline.migration.publisher import QueuePublisher

_DELIVERY_S: Final = 2.0  # A batch ends after this silence, because its messages may have expired.
_SHARED_DELIVERY_S: Final = 0.1  # The same if other consumers may have got them.
_COMMIT_S: Final = 2.0  # The longest wait for a quorum queue to commit acks.
_COMMIT_POLL_S: Final = 0.005
_OVERDUE_S: Final = 30.0  # RabbitMQ's shortest ack timeout is a minute.
BATCH_BYTES: Final = 4 * limits.MIB
_CHUNK_MESSAGES: Final = (
    32  # A prefetch cannot limit bytes, so a batch exceeds BATCH_BYTES by at most so many messages.
)
_RENEWALS: Final = 4  # within a queue's `x-expires`


def _is_quorum(connection: BrokerConnection, listed: RunningQueue) -> bool:
    """Return whether the queue is a RabbitMQ quorum queue. Sybline's quorum queues need no special handling."""
    return listed.type == "quorum" and connection.is_rabbitmq


def needs_keepalive(connection: BrokerConnection, listed: RunningQueue, used_s: float) -> bool:
    """Return whether a queue needs a consumer soon to avoid expiry.

    Only a consumer or an unacked message resets a quorum queue's expiry timer.
    """
    expires_s = (listed.limit("expires") or math.inf) / 1000
    return time.monotonic() - used_s > expires_s / _RENEWALS and _is_quorum(connection, listed)


class SourceQueue:
    """Consumes a source queue and holds its unacked messages. It requeues by closing the channel, never by nack."""

    def __init__(self, connection: BrokerConnection, listed: RunningQueue) -> None:
        self.listed = listed
        self.depth = Depth(listed.messages or 0, 0)  # without the messages and consumers of this object
        self.pending: list[Message] = []  # They wait to be published.
        self.held: dict[Message, str] = {}  # The target rejects them, for these reasons.
        self._connection = connection
        self._channel: Any = None
        self._is_quorum = False
        self._checked_s = self._taken_s = self._acked_s = -math.inf

    @property
    def unacked(self) -> list[Message]:
        return [*self.held, *self.pending]

    @property
    def delivery_limit(self) -> int | None:
        """The queue's delivery limit, if requeueing by closing the channel counts toward it."""
        return self.listed.delivery_limit() if self._is_quorum else None

    def _refresh_depth(self) -> None:
        """Update the ready and consumer counts in `depth`, excluding this move's own consumers.

        A quorum queue still counts a cancelled consumer until all its messages are acked and the acks are committed.
        """
        ready, consumers = self._connection.queue_depth(self.listed.name)
        self._is_quorum = _is_quorum(self._connection, self.listed)
        self._forget_messages_if_channel_closed()
        own = len({each.method.consumer_tag for each in self.unacked}) if self._is_quorum else 0
        self.depth = Depth(ready, max(0, consumers - own))

    def prevent_expiry(self) -> None:
        """Keep an idle source queue from expiring, and requeue any message that was consumed to do so."""
        if self.keep_alive():
            self.release()

    def keep_alive(self) -> bool:
        """Update `depth`, and keep the queue from expiring and its unacked messages from being dropped.

        Messages at their delivery limit are republished, because a requeue after the consumer timeout would drop them.

        Return whether a consumer had to be started. The caller must then move or requeue any message that it received.
        """
        self._refresh_depth()
        if time.monotonic() > self._checked_s + _OVERDUE_S:
            self._checked_s = time.monotonic()
            for message in filter(self._is_last_attempt, self.unacked):
                self._republish_at_tail(message)
        if self.depth.consumers or self.unacked or not needs_keepalive(self._connection, self.listed, self._taken_s):
            return False
        self.consume_batch(1)
        return True

    def consume_batch(self, count: int) -> None:
        """Fill `pending` with up to `count` messages, and stop early at BATCH_BYTES."""
        listed = self.listed
        is_small = (listed.messages or 0) >= self.depth.ready and (listed.message_bytes or math.inf) <= BATCH_BYTES
        # A second consumer would get nothing while the first one has unacked messages.
        is_single = any(listed.settings("single-active-consumer"))
        while (wanted := min(count - len(self.pending), count if is_small else _CHUNK_MESSAGES)) > 0:
            if self._consume(wanted) < wanted or is_single or sum(each.size for each in self.pending) >= BATCH_BYTES:
                break
        self._taken_s = time.monotonic()
        if not self.pending:
            self._wait_until_acks_committed()

    def _consume(self, count: int) -> int:
        """Consume up to `count` messages into `pending` with a short-lived consumer, and return how many arrived."""
        before = len(self.pending)
        with self._connection.use_client() as client:
            if self._channel is None:
                self._channel, self._checked_s = client.channel(), time.monotonic()
                self._connection.receivers[self._channel.channel_id] = self.pending.append
            self._channel.basic_qos(0, count, False)
            tag = self._channel.basic_consume(self.listed.name)
            with contextlib.suppress(TimeoutError):
                while len(self.pending) - before < min(count, self.depth.ready):
                    # Sybline counts messages as ready that wait for an ack in their group, or for a limit.
                    may_be_held = len(self.pending) > 0 and not self._connection.is_rabbitmq
                    client.drain_events(_SHARED_DELIVERY_S if self.depth.consumers or may_be_held else _DELIVERY_S)
            self._channel.basic_cancel(tag)
        taken = len(self.pending) - before
        self.depth = self.depth._replace(ready=max(0, self.depth.ready - taken))
        return taken

    def ack(self, messages: Sequence[Message]) -> None:
        """Ack messages at the source, which removes them from its queue."""
        if not messages:
            return
        for message in messages:
            if self.held.pop(message, None) is None:
                self.pending.remove(message)
        tags = [each.method.delivery_tag for each in messages]
        with self._connection.use_client():
            for tag in tags if self.unacked else [max(tags)]:
                self._channel.basic_ack(tag, multiple=not self.unacked)
        self._acked_s = time.monotonic()
        self._wait_until_acks_committed()

    def _wait_until_acks_committed(self) -> None:
        """Wait until a quorum queue has committed the acks, because closing the channel would drop buffered ones.

        They are committed once the queue no longer counts the cancelled consumer.
        """
        if not self._is_quorum:
            return
        others, ends_s = self.depth.consumers, time.monotonic() + _COMMIT_S
        self._refresh_depth()
        while self.depth.consumers > others and time.monotonic() < ends_s:
            time.sleep(_COMMIT_POLL_S)
            self._refresh_depth()

    def hold_rejected(self, message: Message, rejection: str) -> None:
        """Set aside a message that the target rejected. It stays unacked, so that later messages can be moved."""
        if not self._is_last_attempt(message):
            message.body.clear()
        elif self.delivery_limit and self._republish_at_tail(message):  # The copy comes again, with attempts to spare.
            return
        self.pending.remove(message)
        self.held[message] = rejection

    def release(self) -> int:
        """Requeue the unacked messages, and return how many the source drops or dead-letters instead."""
        self._forget_messages_if_channel_closed()
        if self._channel is None:
            return 0
        dropped = sum(not self._republish_at_tail(each) for each in self.unacked if self._is_last_attempt(each))
        if self._is_quorum and self.unacked:  # Their consumer stays, so nothing shows when its acks are committed.
            time.sleep(max(0, self._acked_s + _COMMIT_S - time.monotonic()))
        with self._connection.use_client():
            self._channel.close()
        self.depth = self.depth._replace(ready=self.depth.ready + len(self.unacked) - dropped)
        self._forget_messages_if_channel_closed()
        return dropped

    def _is_last_attempt(self, message: Message) -> bool:
        if (limit := self.delivery_limit) is None or not message.method.redelivered:
            return limit == 0
        try:
            count = decode_table(split_properties(message.properties).get("headers", b"")).get(DELIVERY_COUNT_HEADER)
        except MalformedData:
            return False  # It cannot be published, so it cannot be renewed either.
        return isinstance(count, int) and count >= limit

    def _republish_at_tail(self, message: Message) -> bool:
        """Republish a message at the tail of its source queue, and return whether the source accepted the copy."""
        if len(message.body) < message.size:  # The limit was lowered after `hold_rejected` had freed the body.
            return False
        outcomes = QueuePublisher(self._connection).publish(self.listed.name, [message])
        stored = [each for outcome in outcomes if not outcome.rejection for each in outcome.messages]
        self.ack(stored)
        return bool(stored)

    def _forget_messages_if_channel_closed(self) -> None:
        """Forget the messages of a channel that has ended, because the source has requeued them."""
        if self._channel is not None and not self._channel.is_open:
            self._channel = None
            self.pending.clear()
            self.held.clear()
