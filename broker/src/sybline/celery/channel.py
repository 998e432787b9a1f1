"""The kombu channel: queues, bindings, publishing and consuming."""

import itertools
import logging
import re
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from time import monotonic
from typing import Any, Final

from amqp.protocol import queue_declare_ok_t
from kombu.exceptions import ChannelError, InconsistencyError
from kombu.transport import virtual
from kombu.utils.json import dumps
from kombu.utils.uuid import uuid

from sybline import limits
from sybline.celery.envelope import read_message, seconds_until_due
from sybline.celery.leases import Lease, Subscription
from sybline.celery.routing import binding_key, publishing_keys
from sybline.celery.sharing import SharedBroker
from sybline.client.blocking import BlockingBroker, BlockingMessage
from sybline.client.consumer import PREFETCH_MAX, RETURN_DELAY_S_MAX
from sybline.client.errors import BrokerError, PublishError
from sybline.clock import Clock, SystemClock

# The prefix of auto-delete queues. Sybline has no such queues, so this module deletes them itself.
TEMPORARY: Final = "temporary/"
QUEUE_SIZE: Final = 1_000_000  # Unless `queue_size` or the cluster sets one. Released programs rely on it.
TRANSIENT_QUEUE_SIZE: Final = 10_000  # For non-durable temporary queues: those for events and control commands.
HELD_S: Final = 600.0  # A worker holds a task that is due within this time, and requeues later ones with a delay.
_GET_S: Final = 1.0  # Interval at which `basic_get` checks whether another consumer took the message.
# Unlike a unary call's error, a publish stream's rejection has no metadata: only its text names the full queue.
_FULL_AND_TEMPORARY: Final = re.compile(f"queue is full: '({re.escape(TEMPORARY)}.*)' holds ")
_ABANDONED_MAX: Final = 100  # queues deleted for one message
_TRANSIENT: Final = 1  # delivery mode of messages that may be lost, such as events
_tags = itertools.count(1)
clock: Clock = SystemClock()
log = logging.getLogger(__name__)


class SyblineChannel(virtual.Channel):  # type: ignore[misc]  # kombu is not checked
    """Queues, bindings, consumers, and their unacked messages."""

    supports_fanout = True
    do_restore = False  # members requeue unacked messages

    def __init__(self, connection: Any, **options: Any) -> None:
        super().__init__(connection, **options)
        self._shared: SharedBroker = connection.shared
        self._prefetch = PREFETCH_MAX
        self._by_tag: dict[str, tuple[str, Subscription]] = {}  # with kombu's name of the queue
        self._getters: dict[str, Subscription] = {}  # of `basic_get`, by queue
        self._subscriptions: list[Subscription] = []
        self.unacked: dict[str, Lease] = {}  # by delivery tag

    # --- queues ---
    def queue_declare(
        self,
        queue: str | None = None,
        passive: bool = False,
        durable: bool = False,
        auto_delete: bool = False,
        **_: Any,
    ) -> queue_declare_ok_t:
        """Create a queue unless it exists. With `passive`, only return its number of ready messages."""
        queue = queue or f"amq.gen-{uuid()}"
        with self._shared.calling() as broker:
            if not passive:
                if auto_delete:
                    self.connection.temporary[queue] = durable
                self._create_queue(broker, queue, is_transient=auto_delete and not durable)
                return queue_declare_ok_t(queue, 0, 0)
            try:
                return queue_declare_ok_t(queue, broker.queue_info(self._name(queue)).ready, 0)
            except BrokerError as error:
                if error.reason != "QUEUE_NOT_FOUND":
                    raise
                raise ChannelError(str(error), (50, 10), "Channel.queue_declare", "404") from error

    def _create_queue(self, broker: BlockingBroker, queue: str, *, is_transient: bool = False) -> None:
        size = TRANSIENT_QUEUE_SIZE if is_transient else self.connection.queue_size
        if size is None and broker.queue_defaults().max_messages == limits.QUEUE_MESSAGES_DEFAULT:
            size = QUEUE_SIZE
        try:
            broker.create_queue(self._name(queue), key=queue, max_messages=size)
        except BrokerError as error:
            if error.reason != "QUEUE_EXISTS":
                raise

    def _name(self, queue: str) -> str:
        return TEMPORARY + queue if queue in self.connection.temporary else queue

    def queue_bind(
        self, queue: str, exchange: str | None = None, routing_key: str = "", arguments: Any = None, **_: Any
    ) -> None:
        """Bind a queue to a routing key of an exchange."""
        key = self._binding_key(exchange, routing_key)
        with self._shared.calling() as broker:
            broker.bind(self._name(queue), key)
            if self._type_of(exchange) == "fanout" and not self.connection.temporary.get(queue, True):
                broker.purge(self._name(queue))  # commands for an earlier worker of the same name

    def queue_unbind(self, queue: str, exchange: str | None = None, routing_key: str = "", **_: Any) -> None:
        """Undo `queue_bind`."""
        with self._shared.calling() as broker:
            broker.unbind(self._name(queue), self._binding_key(exchange, routing_key))

    def _binding_key(self, exchange: str | None, routing_key: str) -> str:
        try:
            return binding_key(exchange or "amq.direct", self._type_of(exchange), routing_key)
        except ValueError as error:
            raise ChannelError(str(error), (50, 20), "Channel.queue_bind", "540") from None

    def queue_purge(self, queue: str, **_: Any) -> int:
        """Remove the ready messages of a queue, and return their number."""
        with self._shared.calling() as broker:
            return broker.purge(self._name(queue))

    def queue_delete(self, queue: str, if_unused: bool = False, if_empty: bool = False, **_: Any) -> None:
        """Delete a queue. With `if_unused` it stays, because the consumers of other processes are not known."""
        with self._shared.calling() as broker:
            if not (if_unused or (if_empty and broker.queue_info(self._name(queue)).ready)):
                broker.delete_queue(self._name(queue))
                self.connection.temporary.pop(queue, None)

    def exchange_delete(self, exchange: str, **_: Any) -> None:
        """Forget the type of an exchange. Its bindings stay."""
        self.state.exchanges.pop(exchange, None)

    def _type_of(self, exchange: str | None) -> str | None:
        """Return the type of an exchange, or None if this connection has not declared it."""
        kind: str | None = self.state.exchanges.get(exchange, {}).get("type")
        return kind

    # --- publishing ---
    def basic_publish(self, message: dict[str, Any], exchange: str, routing_key: str, **_: Any) -> None:
        """Return once the message is stored. A transient message is dropped if no queue wants it, as in AMQP."""
        self._inplace_augment_message(message, exchange, routing_key)
        body = dumps(message).encode()
        kind = self._type_of(exchange)
        is_transient = message["properties"].get("delivery_mode") == _TRANSIENT
        is_routed, rejected = False, None
        with self._shared.calling() as broker:
            for key in publishing_keys(exchange, kind, routing_key):
                try:
                    is_routed |= _publish(broker, key, body, is_broadcast=kind in ("fanout", "topic"))
                except PublishError as error:  # the queues of the other keys still get the message
                    rejected = error
            if rejected is not None:
                if not (kind == "topic" and is_transient and rejected.reason == "QUEUE_FULL"):
                    raise rejected
                # A worker would buffer the event in memory, for as long as one monitor is stuck.
                log.warning("Dropping the event %s for some consumers: %s", routing_key, rejected)
            if is_routed or is_transient or kind == "fanout":
                return
            if exchange:
                raise InconsistencyError(f"no queue is bound to exchange {exchange!r} with routing key {routing_key!r}")
            self._create_queue(broker, routing_key)  # it was deleted since this process declared it
            broker.publish(routing_key, body)

    # --- consuming ---
    def basic_qos(self, prefetch_size: int = 0, prefetch_count: int = 0, apply_global: bool = False) -> None:
        """Set the prefetch of each consumer. 0 means the maximum."""
        self._prefetch = min(prefetch_count or PREFETCH_MAX, PREFETCH_MAX)
        for _, subscription in list(self._by_tag.values()):
            subscription.consumer.set_prefetch(self._prefetch)

    def basic_consume(
        self, queue: str, no_ack: bool, callback: Callable[[Any], None], consumer_tag: str, **_: Any
    ) -> None:
        """Subscribe to a queue. `drain_events` passes its messages to the callback.

        Tasks that are due much later are requeued until then, unless their queue limits the attempts.
        """
        with self._shared.calling() as broker:
            has_attempt_limit = broker.queue_info(self._name(queue)).max_attempts is not None

        def deliver(lease: Lease) -> None:
            message = self._read(lease)
            due_in_s = 0.0 if has_attempt_limit else seconds_until_due(message, clock.wall_ms() / 1000)
            if due_in_s > HELD_S:
                self._settle(
                    message.delivery_tag, partial(BlockingMessage.nack, delay=min(due_in_s, RETURN_DELAY_S_MAX))
                )
                return
            if no_ack:
                self.basic_ack(message.delivery_tag)
            callback(message)

        subscription = self._subscribe(self._name(queue), self._prefetch, has_attempt_limit=has_attempt_limit)
        self._by_tag[consumer_tag] = queue, subscription
        self._shared.inbox.receive(subscription, deliver)

    def _subscribe(self, name: str, prefetch: int, *, has_attempt_limit: bool = False) -> Subscription:
        consumer = self._shared.client.consume(name, prefetch=prefetch)
        subscription = Subscription(name, consumer, has_attempt_limit=has_attempt_limit)
        self._subscriptions = [*(each for each in self._subscriptions if not each.is_closed), subscription]
        return subscription

    def _read(self, lease: Lease) -> Any:
        """Return the message of kombu for a lease, and register its delivery tag."""
        tag = str(next(_tags))
        self.unacked[tag] = lease
        return read_message(self, lease.message.body, tag=tag, redelivered=lease.message.failures > 0)

    def basic_get(self, queue: str, no_ack: bool = False, **_: Any) -> Any:
        """Return the next message of a queue, or None if it is empty.

        Messages that a consumer of this process has prefetched come first. With `rpc://`, `get()` leaves such a
        consumer behind, which nothing reads while `ready()` polls.
        """
        name = self._name(queue)
        lease = self._take_prefetched(name) or self._fetch(name) or self._take_prefetched(name)
        if lease is None:
            return None
        message = self._read(lease)
        if no_ack:
            self.basic_ack(message.delivery_tag)
        return message

    def _take_prefetched(self, name: str) -> Lease | None:
        return next(filter(None, (inbox.take(name) for inbox in self._shared.inboxes())), None)

    def _fetch(self, name: str) -> Lease | None:
        """Lease one ready message. All unacked messages of a queue share one stream, which ends with the last ack."""
        with self._shared.calling() as broker:
            if not broker.queue_info(name).ready:
                return None
            getter = self._getters.get(name)
            if getter is None or not getter.resume():
                getter = self._getters[name] = self._subscribe(name, 1)
            ends_s = monotonic() + self.connection.timeout_s
            try:
                while True:
                    message = getter.consumer.receive(timeout=_GET_S)
                    if message is not None and (lease := getter.add(message)):
                        return lease
                    if monotonic() > ends_s or not broker.queue_info(name).ready:
                        return None
            finally:
                getter.cancel([])

    def basic_cancel(self, consumer_tag: str) -> None:
        """Stop a consumer. The program may still ack the messages that it has."""
        queue, subscription = self._by_tag.pop(consumer_tag, ("", None))
        if subscription is None or self._shared.inbox.is_inherited:
            return
        self._shared.inbox.cancel(subscription)
        # After a failure the program reconnects, and expects the results that are in its queue.
        if queue in self.connection.temporary and not subscription.has_failed:
            self.queue_delete(queue)

    # --- acks ---
    def basic_ack(self, delivery_tag: str, multiple: bool = False) -> None:
        """Ack a message. With `multiple`, also ack all earlier ones of this channel."""
        if multiple:
            for tag in [tag for tag in list(self.unacked) if int(tag) < int(delivery_tag)]:
                self._settle(tag, BlockingMessage.ack)
        self._settle(delivery_tag, BlockingMessage.ack)

    def basic_reject(self, delivery_tag: str, requeue: bool = False) -> None:
        """Requeue a message, or dead-letter it."""
        self._settle(delivery_tag, BlockingMessage.nack if requeue else BlockingMessage.reject)

    def _settle(self, tag: str, how: Callable[..., None]) -> None:
        if lease := self.unacked.pop(tag, None):
            lease.settle(how)

    def basic_recover(self, requeue: bool = False) -> None:
        """Requeue all unacked messages."""
        for tag in list(self.unacked):
            self.basic_reject(tag, requeue=True)

    def close(self) -> None:
        """End all consumers, which requeues their unacked messages."""
        if self.closed:
            return
        if not self._shared.inbox.is_inherited:
            for tag in list(self._by_tag):
                with suppress(BrokerError):
                    self.basic_cancel(tag)
            for subscription in self._subscriptions:
                with suppress(BrokerError):
                    subscription.close()
            for lease in list(self.unacked.values()):  # `basic_get` took some from the consumers of other channels
                with suppress(BrokerError):
                    lease.settle(BlockingMessage.nack)
        super().close()


def _publish(broker: BlockingBroker, key: str, body: bytes, *, is_broadcast: bool) -> bool:
    """Publish a message, and return whether a queue has this key.

    One full queue blocks all queues of its key. So a broadcast deletes a full temporary queue from which no consumer
    holds a message: its process was killed.
    """
    for attempt in itertools.count():
        try:
            broker.publish(key, body)
            break
        except PublishError as error:
            if error.reason == "KEY_NOT_FOUND":
                return False
            full = _FULL_AND_TEMPORARY.match(str(error))
            if not (is_broadcast and full and attempt < _ABANDONED_MAX and _is_abandoned(broker, full[1])):
                raise
            log.warning("Deleting the queue %s: it is full and has no consumer", full[1])
            broker.delete_queue(full[1])
    return True


def _is_abandoned(broker: BlockingBroker, name: str) -> bool:
    try:
        return not broker.queue_info(name).leased
    except BrokerError as error:
        if error.reason != "QUEUE_NOT_FOUND":  # otherwise another publisher has deleted it
            raise
        return True
