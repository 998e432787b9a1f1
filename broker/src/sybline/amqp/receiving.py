"""The methods with which a channel starts and ends consuming: qos, consume, cancel and get."""

import asyncio
import math
from functools import partial
from typing import Final

from sybline import limits
from sybline.amqp.consumer import AmqpConsumer
from sybline.amqp.consuming import ChannelConsumers
from sybline.amqp.content import ContentReader
from sybline.amqp.context import Client
from sybline.amqp.locks import wait_for_stale_consumer_locks
from sybline.amqp.streams import read_options
from sybline.amqp_codec import methods
from sybline.delivery.consumer_reports import ConsumeOptions
from sybline.service.amqp_model.errors import AmqpError, ReplyCode, precondition_failed, translate_argument_errors
from sybline.service.amqp_model.names import random_name
from sybline.service.amqp_model.queues import QueueMethods
from sybline.service.errors import quote
from sybline.state_machine.declared import arguments
from sybline.state_machine.declared.queue_definition import TYPES
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import Consume, PerformAction
from sybline.state_machine.replies import Reason, Rejected

_LISTED_ARGUMENTS: Final = ("x-priority", "x-consumer-timeout")
_PAUSE_POLL_S: Final = 0.1
_POLLERS_KEPT: Final = 16  # Per channel, besides those with unacked messages.


class ConsumeMethods:
    """Handles basic.qos, basic.consume, basic.cancel and basic.get for one channel."""

    def __init__(
        self, client: Client, channel: int, consumers: ChannelConsumers, queues: QueueMethods, content: ContentReader
    ) -> None:
        self._client = client
        self._context = client.context
        self._channel = channel
        self._consumers = consumers
        self._queues = queues
        self._content = content

    async def qos(self, method: methods.BasicQos) -> methods.BasicQosOk:
        if method.prefetch_size:
            raise AmqpError(ReplyCode.NOT_IMPLEMENTED, "prefetch_size is not supported; use prefetch_count")
        if method.is_global:
            self._consumers.shared_prefetch.set_limit(method.prefetch_count)
            return methods.BasicQosOk()
        self._consumers.prefetch = method.prefetch_count
        self._consumers.shared_prefetch.set_limit(0)  # As in RabbitMQ, a client that wants both sets that last.
        # Celery raises the prefetch for each task with a countdown, and kombu expects that to reach running consumers.
        if self._client.properties.get("product") == "py-amqp":
            for owner in self._consumers.active.values():
                owner.set_prefetch(method.prefetch_count)
                owner.refill_credit()
        return methods.BasicQosOk()

    # --- consume ---
    async def consume(self, method: methods.BasicConsume) -> None:
        """Start a consumer, and send consume-ok from here, because it must precede the first delivery."""
        consumers, queue = self._consumers, self._queues.resolve_queue_name(method.queue)
        tag = method.consumer_tag or random_name("amq.ctag-")
        if tag in consumers.active:
            raise AmqpError(ReplyCode.NOT_ALLOWED, f"attempt to reuse consumer tag {quote(tag)}")
        is_reply_consumer = queue == limits.DIRECT_REPLY_TO
        try:
            with translate_argument_errors(self._client.describe("consumer of queue", queue)):
                priority = arguments.consumer_priority(method.arguments)
                timeout_ms = arguments.consumer_timeout_ms(method.arguments)
        except AmqpError:
            if not is_reply_consumer:  # As in RabbitMQ, an error about the queue comes first.
                await self._client.catch_up()
                self._check_access(queue)
            raise
        if is_reply_consumer:
            queue = await self._declare_reply_queue(method)
        owner = await self._open_consumer(queue, tag, method)
        self._set_timeout(owner, timeout_ms)
        owner.consumer.priority = priority
        consumers.add(owner, self._describe_consume_options(owner, method))
        if is_reply_consumer:
            self._content.reply_queue = queue
        if not method.no_wait:
            self._client.send(self._channel, methods.BasicConsumeOk(tag))
        owner.refill_credit()

    def _describe_consume_options(self, owner: AmqpConsumer, method: methods.BasicConsume) -> ConsumeOptions:
        listed = {
            name: int(value) for name in _LISTED_ARGUMENTS if isinstance(value := method.arguments.get(name), int)
        }
        tag = owner.tag.encode(errors="replace").decode()
        return ConsumeOptions(tag, self._channel, method.no_ack, method.exclusive, owner.consumer.timeout_ms, listed)

    def _set_timeout(self, owner: AmqpConsumer, own_ms: int | None = None) -> None:
        """Have the channel enforce the consumer timeout, because AMQP cannot take a single message back."""
        default_s, consumer = self._context.ack_timeout_s, owner.consumer
        consumer.own_timeout_ms = own_ms or 0
        consumer.adapter_timeout_ms = round(default_s * 1000) if math.isfinite(default_s) else 0

    async def _open_consumer(self, queue: str, tag: str, method: methods.BasicConsume) -> AmqpConsumer:
        client, key = self._client, self._client.login.queue_key(queue)
        if not self._context.gate.consumers.counts.has_room(client.login.vhost, limits.AMQP_CONSUMERS_MAX):
            text = f"this member has reached its limit of {limits.AMQP_CONSUMERS_MAX} consumers; connect to another one"
            raise AmqpError(ReplyCode.RESOURCE_ERROR, text)
        await client.catch_up()
        self._check_access(queue)
        subject = client.describe("queue", queue)
        if self._context.streams.is_stream(client.login, queue):
            options = read_options(subject, method, self._consumers.prefetch)
            owner = self._new_consumer(queue, tag, no_ack=False)
            on_change = partial(self._consumers.on_change, owner)
            owner.consumer = await self._context.streams.open(
                client.login, queue, options, on_change, may_stand_by=True
            )
            return owner
        with translate_argument_errors(subject):
            arguments.check_queue_consumer(method.arguments)
        await wait_for_stale_consumer_locks(client, key, is_exclusive=method.exclusive)
        is_in_use = method.exclusive and await self._context.directory.count_push_consumers(client.new_call(), key)
        self._check_access(queue)  # An auto-delete queue may have gone with its consumers.
        if is_in_use:
            raise self._exclusive_use_error(queue)
        owner = self._new_consumer(queue, tag, no_ack=method.no_ack)
        on_change = partial(self._consumers.on_change, owner)
        opened = await self._context.gate.consumers.open(client.login, queue, on_change, is_sole=method.exclusive)
        if isinstance(opened, Rejected):
            raise self._exclusive_use_error(queue) if opened.reason is Reason.QUEUE_LOCKED else client.error(opened)
        owner.consumer = opened
        return owner

    def _new_consumer(self, queue: str, tag: str, *, no_ack: bool) -> AmqpConsumer:
        machine, key = self._client.machine(), self._client.login.queue_key(queue)
        definition = machine.queue_definition(key)
        declared = definition.decoded_arguments
        # A classic queue of RabbitMQ adds no header.
        counts = TYPES[definition.type].kind == "quorum" or declared.get("x-delivery-limit") is not None
        return AmqpConsumer(
            tag,
            machine.queue_number(key),
            no_ack=no_ack,
            prefetch=self._consumers.prefetch,
            counts_deliveries=counts,
        )

    def _check_access(self, queue: str) -> None:
        """Check in the local state that the client may consume from an existing queue."""
        client, machine = self._client, self._client.machine()
        client.check_permission(Consume(queue))
        client.check_permission(PerformAction(Action.BATCH_ACK, (queue,)))
        if not machine.queue_number(client.login.queue_key(queue)):
            raise client.error(Rejected(Reason.QUEUE_NOT_FOUND, queue))
        client.check_exclusive_owner(queue)

    def _exclusive_use_error(self, queue: str) -> AmqpError:
        return AmqpError(ReplyCode.ACCESS_REFUSED, f"{self._client.describe('queue', queue)} in exclusive use")

    async def _declare_reply_queue(self, method: methods.BasicConsume) -> str:
        """Create the hidden queue behind direct reply-to, which any member can publish to."""
        if not method.no_ack:
            raise precondition_failed("reply consumer cannot acknowledge; consume with no-ack")
        if self._content.reply_queue:
            raise precondition_failed("reply consumer already set")
        return await self._queues.create_reply_queue()

    async def cancel(self, method: methods.BasicCancel) -> methods.BasicCancelOk:
        if (owner := self._consumers.active.get(method.consumer_tag)) is not None:
            if owner.consumer.queue == self._content.reply_queue:
                self._content.reply_queue = ""
            await self._consumers.cancel(owner)
        return methods.BasicCancelOk(method.consumer_tag)

    # --- get ---
    async def get(self, method: methods.BasicGet) -> methods.BasicGetEmpty | None:
        """Handle basic.get: send one message, or return get-empty. An empty get writes nothing to the log (Q-8)."""
        client, queue = self._client, self._queues.resolve_queue_name(method.queue)
        await client.wire.writable.wait()
        await client.catch_up()
        self._check_access(queue)
        if (rejected := client.machine().check_fetch(client.login.queue_key(queue), client.login.consumer)) is not None:
            raise client.error(rejected)
        key, windows = client.login.queue_key(queue), self._context.gate.multiplexer.windows
        while client.machine().has_leasable_messages(
            key, b"", self._context.api_context.log.now_ms(), is_held=not windows.allowance(key)
        ):
            if not method.no_ack and self._is_get_withheld(queue):
                await self._wait_while_get_withheld(queue)
                return await self.get(method)
            owner = self._get_or_open_poller(queue)
            owner.is_fetching = True
            try:
                deliveries = await owner.consumer.fetch()
            finally:
                owner.is_fetching = False
            if isinstance(deliveries, Rejected):
                raise client.error(deliveries)
            if not deliveries:
                break
            owner.no_ack = method.no_ack
            if await self._consumers.send(owner, deliveries):
                return None
            if owner.is_cancelled or self._consumers.is_stopped:
                break
        return methods.BasicGetEmpty("")

    def _is_get_withheld(self, queue: str) -> bool:
        """Return whether a get would start a job during a drain. A client that holds messages may need more to ack."""
        pause = self._client.pause
        return pause is not None and not pause.holds_messages and pause.withholds(self._client.login.queue_key(queue))

    async def _wait_while_get_withheld(self, queue: str) -> None:
        """Delay a get, because get-empty would be false. The drain ends the pause or the connection in seconds."""
        self._consumers.is_get_waiting = True
        try:
            while self._is_get_withheld(queue):  # noqa: ASYNC110 - acks and the drain's rounds both change it
                await asyncio.sleep(_PAUSE_POLL_S)
        finally:
            self._consumers.is_get_waiting = False

    def _get_or_open_poller(self, queue: str) -> AmqpConsumer:
        consumers = self._consumers
        if (owner := consumers.pollers.get(queue)) is None:
            if len(consumers.pollers) >= _POLLERS_KEPT:
                consumers.close_idle_pollers()
            consumers.add(owner := self.new_poller(queue))
        self._context.directory.record_poll(self._client.new_call(), owner.consumer.key, 1)
        return owner

    def new_poller(self, queue: str, id_prefix: bytes = b"") -> AmqpConsumer:
        """Open a consumer that serves basic.get. With `id_prefix`, which is its tag, it resumes an earlier one."""
        owner = self._new_consumer(queue, id_prefix.hex(), no_ack=False)
        on_change = partial(self._consumers.on_change, owner)
        owner.consumer = self._context.gate.consumers.open_poller(self._client.login, queue, on_change, id_prefix)
        self._set_timeout(owner)
        return owner
