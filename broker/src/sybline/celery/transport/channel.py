"""The kombu channel: queues, bindings, publishing and consuming."""

import itertools
import logging
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from time import monotonic, sleep
from typing import Any, Final

from amqp.protocol import queue_declare_ok_t
from kombu.exceptions import ChannelError
from kombu.transport import virtual
from kombu.transport.base import to_rabbitmq_queue_arguments
from kombu.utils.uuid import uuid

from sybline.celery.envelope import read_message
from sybline.celery.transport import countdowns, results
from sybline.celery.transport.arguments import read_queue_arguments
from sybline.celery.transport.declarations import Declarations, KombuDeclaration
from sybline.celery.transport.fetching import FetchedMessage, fetch
from sybline.celery.transport.leases import Lease, Subscription
from sybline.celery.transport.routing import binding_of
from sybline.celery.transport.sharing import SharedBroker
from sybline.client.blocking import BlockingBroker, BlockingConsumer, BlockingMessage
from sybline.client.consumer import PREFETCH_MAX
from sybline.client.errors import BrokerError, UnavailableError
from sybline.client.queue_info import QueueInfo
from sybline.client.slots import SharedSlots

_GET_S: Final = 1.0  # Interval at which `basic_get` checks whether another consumer took the message.
_RECREATE_S: Final = 1.0  # The pause between two attempts to recreate a queue.
_tags = itertools.count(1)
log = logging.getLogger(__name__)


class SyblineChannel(virtual.Channel):  # type: ignore[misc]  # kombu is not checked
    """A kombu channel, which declares queues and bindings, publishes, and tracks consumers and unacked messages."""

    supports_fanout = True
    do_restore = False  # members requeue unacked messages

    def __init__(self, connection: Any, **options: Any) -> None:
        super().__init__(connection, **options)
        self._shared: SharedBroker = connection.shared
        self._declared: Declarations = connection.declarations
        self._prefetch = PREFETCH_MAX
        self._slots: SharedSlots | None = None
        self._by_tag: dict[str, Subscription] = {}
        self._delete_on_cancel: dict[str, str] = {}  # by tag: auto-delete queues that the cluster does not delete
        self._getters: dict[str, Subscription] = {}  # of `basic_get`, by queue
        self._subscriptions: list[Subscription] = []
        self.unacked: dict[str, Lease | FetchedMessage] = {}  # by delivery tag

    # --- queues ---
    def prepare_queue_arguments(self, arguments: dict[str, Any], **options: Any) -> Any:
        """Add the options of a `Queue`, such as `max_priority`, to its arguments."""
        return to_rabbitmq_queue_arguments(arguments, **options)

    def queue_declare(
        self,
        queue: str | None = None,
        passive: bool = False,
        durable: bool = False,
        auto_delete: bool = False,
        arguments: dict[str, Any] | None = None,
        **_: Any,
    ) -> queue_declare_ok_t:
        """Create a queue unless it exists. With `passive`, only return its number of ready messages."""
        queue = queue or f"amq.gen-{uuid()}"
        with self._shared.use_client() as broker:
            if not passive:
                options = read_queue_arguments(queue, arguments or {})
                is_auto_delete = auto_delete or self._declared[queue].is_auto_delete
                self._declared.declare(broker, KombuDeclaration(queue, is_auto_delete, durable, options))
                return queue_declare_ok_t(queue, 0, 0)
            try:
                return queue_declare_ok_t(queue, broker.queue_info(self._cluster_queue_name(queue)).ready, 0)
            except BrokerError as error:
                if error.reason != "QUEUE_NOT_FOUND":
                    raise
                raise ChannelError(str(error), (50, 10), "Channel.queue_declare", "404") from error

    def _cluster_queue_name(self, queue: str) -> str:
        return self._declared[queue].name

    @contextmanager
    def _client_detecting_queue_deletion(self, queue: str) -> Iterator[BlockingBroker]:
        """Yield the client for calls on an already declared queue, and detect that the queue has been deleted.

        Raises:
            ConnectionError: the cluster has deleted the temporary queue meanwhile. Celery then declares it again.
        """
        try:
            with self._shared.use_client() as broker:
                yield broker
        except BrokerError as error:
            if error.reason == "QUEUE_NOT_FOUND" and self._declared[queue].is_temporary:
                raise ConnectionError(f"queue {queue!r} was deleted after its declaration: {error}") from error
            raise

    def queue_bind(
        self, queue: str, exchange: str | None = None, routing_key: str = "", arguments: Any = None, **_: Any
    ) -> None:
        """Bind a queue to a routing key or a pattern of an exchange."""
        exchange, declared = exchange or "amq.direct", self._declared[queue]
        binding = binding_of(exchange, self._exchange_type(exchange), routing_key)
        with self._client_detecting_queue_deletion(queue) as broker:
            if binding.exchange:
                _create_topic_exchange(broker, exchange, routing_key)
            broker.bind(declared.name, binding.key, exchange=binding.exchange)
            if self._exchange_type(exchange) == "fanout" and declared.is_auto_delete and not declared.is_durable:
                broker.purge(declared.name)  # commands for an earlier worker of the same name
        self._declared.note_binding(queue, exchange, binding)

    def queue_unbind(self, queue: str, exchange: str | None = None, routing_key: str = "", **_: Any) -> None:
        """Undo `queue_bind`."""
        binding = binding_of(exchange or "amq.direct", self._exchange_type(exchange), routing_key)
        with self._shared.use_client() as broker:
            broker.unbind(self._cluster_queue_name(queue), binding.key, exchange=binding.exchange)
        self._declared.forget_binding(queue, binding)

    def queue_purge(self, queue: str, **_: Any) -> int:
        """Remove the ready messages of a queue, and return their number."""
        with self._shared.use_client() as broker:
            return broker.purge(self._cluster_queue_name(queue))

    def queue_delete(self, queue: str, if_unused: bool = False, if_empty: bool = False, **_: Any) -> None:
        """Delete a queue. With `if_unused`, do nothing, because consumers in other processes cannot be detected."""
        with self._shared.use_client() as broker:
            if not (if_unused or (if_empty and _has_messages(broker.queue_info(self._cluster_queue_name(queue))))):
                broker.delete_queue(self._cluster_queue_name(queue))
                self._declared.forget(queue)

    def exchange_delete(self, exchange: str, **_: Any) -> None:
        """Forget the type of an exchange. Its bindings stay."""
        self.state.exchanges.pop(exchange, None)

    def _exchange_type(self, exchange: str | None) -> str | None:
        """Return the type of an exchange, or None if this connection has not declared it."""
        kind: str | None = self.state.exchanges.get(exchange, {}).get("type")
        return kind

    # --- publishing ---
    def basic_publish(self, message: dict[str, Any], exchange: str, routing_key: str, **_: Any) -> None:
        """Publish a message and wait until it is stored. An unroutable transient message is dropped, as in AMQP."""
        self._inplace_augment_message(message, exchange, routing_key)
        with self._shared.use_client() as broker:
            self.connection.publisher.publish(broker, message, exchange, self._exchange_type(exchange), routing_key)

    # --- consuming ---
    def basic_qos(self, prefetch_size: int = 0, prefetch_count: int = 0, apply_global: bool = False) -> None:
        """Set the prefetch of each consumer. 0 means the maximum."""
        self._prefetch = min(prefetch_count or PREFETCH_MAX, PREFETCH_MAX)
        for subscription in list(self._by_tag.values()):
            subscription.consumer.set_prefetch(self._prefetch)

    def set_slots(self, count: int, order: Sequence[str]) -> None:
        """Limit the unacked messages of all consumers that start after the first call."""
        self._slots = self._slots or SharedSlots()
        names = [self._cluster_queue_name(queue) for queue in order]
        self._shared.client._loop.call(partial(self._slots.change, count, names))

    def basic_consume(
        self, queue: str, no_ack: bool, callback: Callable[[Any], None], consumer_tag: str, **_: Any
    ) -> None:
        """Subscribe to a queue. `drain_events` passes its messages to the callback.

        A task with a future eta may be requeued with a delay instead; see `countdowns.requeue_delay_s`.
        """
        declared = self._declared[queue]
        with self._client_detecting_queue_deletion(queue) as broker:
            info = broker.queue_info(declared.name)
            _reject_stream(queue, info, (60, 20), "Channel.basic_consume")
            if declared.holds_results and (info.options.expires_ms or 0) > results.ABANDONED_MS:
                broker.update_queue(declared.name, expires_ms=results.ABANDONED_MS)

        def deliver(lease: Lease) -> None:
            message = self._to_kombu_message(lease)
            message.delivery_info["consumer_tag"] = consumer_tag
            due_in_s, failures = countdowns.seconds_until_due(message.headers), lease.message.failures
            delay_s = countdowns.requeue_delay_s(due_in_s, info, unacked=subscription.unacked, failures=failures)
            if delay_s:
                self._settle(message.delivery_tag, partial(BlockingMessage.nack, delay=delay_s))
                return
            if no_ack:
                self.basic_ack(message.delivery_tag)
            callback(message)

        consume = partial(self._open_consumer, declared.name, slots=None if no_ack else self._slots)
        subscription = self._subscribe(declared.name, consume(self._prefetch), info)
        self._by_tag[consumer_tag] = subscription
        if declared.holds_results:
            results.register_consumer(subscription)
        if declared.is_auto_delete and not info.options.auto_delete:
            self._delete_on_cancel[consumer_tag] = queue
        self._shared.inbox.receive(
            subscription, deliver, partial(self._recreate_lost_queue, queue, subscription, consume)
        )

    def _recreate_lost_queue(
        self, queue: str, subscription: Subscription, consume: Callable[[int], BlockingConsumer], error: BrokerError
    ) -> None:
        """Recreate a temporary queue that was deleted while its consumer was cut off, and consume from it again.

        Celery answers any consumer's failure by restarting all of them, which would requeue its running tasks.

        Raises:
            BrokerError: The consumer has failed for another reason, or the program must learn that results are lost.
        """
        declared = self._declared[queue]
        is_lost = error.reason == "QUEUE_NOT_FOUND" and declared.is_temporary and not declared.holds_results
        while is_lost and not subscription.is_cancelled:
            try:
                self._declared.recreate(self._shared.client, declared)
            except UnavailableError:  # The client logs the outage.
                sleep(_RECREATE_S)
            else:
                log.warning("The queue %s was lost with its messages, and has been recreated", declared.name)
                subscription.replace_consumer(consume(self._prefetch))
                return
        raise error

    def _open_consumer(self, name: str, prefetch: int, slots: SharedSlots | None = None) -> BlockingConsumer:
        worker = self.connection.client.transport_options.get("client_properties", {}).get("connection_name", "")
        client = self._shared.client
        consumer = client._async_broker.consume(name, prefetch=prefetch, client_name=worker)
        if slots is not None:
            client._loop.call(partial(consumer.subscription.share_slots, slots))
        return BlockingConsumer(client._loop, consumer, client)

    def _subscribe(self, name: str, consumer: BlockingConsumer, info: QueueInfo) -> Subscription:
        subscription = Subscription(
            name,
            consumer,
            max_attempts=info.max_attempts or 0,
            timeout_s=countdowns.consumer_timeout_s(info),
        )
        self._subscriptions = [*(each for each in self._subscriptions if not each.is_closed), subscription]
        return subscription

    def _to_kombu_message(self, lease: Lease | FetchedMessage) -> Any:
        """Return the kombu message for a lease, and register its delivery tag."""
        tag = str(next(_tags))
        self.unacked[tag] = lease
        if isinstance(lease, FetchedMessage):
            return read_message(self, lease.body, tag=tag, redelivered=False)
        return read_message(self, lease.message.body, tag=tag, redelivered=lease.message.failures > 0)

    def basic_get(self, queue: str, no_ack: bool = False, **_: Any) -> Any:
        """Return the next message of a queue, or None if it has none to deliver now.

        Messages that a consumer in this process has prefetched are returned first. With the `rpc://` backend,
        `AsyncResult.get()` leaves an idle consumer open, which would otherwise hide results from `AsyncResult.ready()`.
        """
        name = self._cluster_queue_name(queue)
        lease = self._take_prefetched(name) or self._fetch(name) or self._take_prefetched(name)
        if lease is None:
            return None
        message = self._to_kombu_message(lease)
        if no_ack:
            self.basic_ack(message.delivery_tag)
        return message

    def _take_prefetched(self, name: str) -> Lease | None:
        return next(filter(None, (inbox.take(name) for inbox in self._shared.inboxes())), None)

    def _fetch(self, name: str) -> Lease | FetchedMessage | None:
        """Lease one ready message, or return None. Calls for a queue reuse one RPC while it has unacked messages."""
        with self._shared.use_client() as broker:
            info = broker.queue_info(name)
            _reject_stream(name, info, (60, 70), "Channel.basic_get")
            if info.options.auto_delete or (info.options.expires_ms and not info.ready):  # a fetch postpones expiry
                return fetch(broker, name)
            if not _may_deliver(info):
                return None
            getter = self._getters.get(name)
            if getter is None or not getter.resume():
                getter = self._getters[name] = self._subscribe(name, self._open_consumer(name, 1), info)
            ends_s = monotonic() + self.connection.timeout_s
            try:
                while True:
                    message = getter.consumer.receive(timeout=_GET_S)
                    if message is not None and (lease := getter.add(message)):
                        return lease
                    info = broker.queue_info(name)
                    # These may let a message through at any moment, but a get does not wait for that.
                    is_limited = info.held_by or info.effective_options.single_active_consumer
                    if monotonic() > ends_s or is_limited or not _may_deliver(info):
                        return None
            finally:
                getter.cancel([])

    def basic_cancel(self, consumer_tag: str) -> None:
        """Stop a consumer. The program may still ack the messages that it has."""
        subscription, queue = self._by_tag.pop(consumer_tag, None), self._delete_on_cancel.pop(consumer_tag, None)
        if subscription is None or self._shared.inbox.is_inherited:
            return
        self._shared.inbox.cancel(subscription)
        # After a failure the program reconnects, and expects the results that are in its queue.
        if queue is not None and not subscription.has_failed:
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


def _create_topic_exchange(broker: BlockingBroker, exchange: str, pattern: str) -> None:
    try:
        broker.create_exchange(exchange, "topic")
    except BrokerError as error:
        if error.reason != "MEMBERS_TOO_OLD":
            raise
        text = f"{pattern!r}: until all members run release 0.3.0, topic exchanges bind only whole routing keys and '#'"
        raise ChannelError(text, (50, 20), "Channel.queue_bind", "540") from error


def _may_deliver(info: QueueInfo) -> bool:
    """Return whether a queue has a ready message that neither its group, a pause nor `max_unacked` holds back."""
    return info.ready > info.blocked and info.held_by not in ("paused", "max_unacked")


def _has_messages(info: QueueInfo) -> bool:
    return bool(info.ready or info.offsets)


def _reject_stream(queue: str, info: QueueInfo, method: tuple[int, int], method_name: str) -> None:
    """Raise ChannelError if the queue is a stream, which cannot serve as a task queue.

    All workers would run the same tasks, and would miss requeued tasks and tasks sent before they connected.
    """
    if info.offsets is not None:
        text = f"queue {queue!r} is a stream, which this transport cannot read; use the Python client or amqp://"
        raise ChannelError(text, method, method_name, "540")
