"""An AMQP channel, which handles its frames in order and owns the state of confirm mode or of a transaction.

Publishes and acks are handled inline, unless `order.py` makes one wait. Any other method first waits for the earlier
ones to be committed, and the frames behind it wait in a backlog. So a client reads its own writes, and channels do not
hold each other up.
"""

import asyncio
import struct
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine
from functools import cached_property, partial
from typing import Any, Final, Protocol

from sybline.amqp import dead_members
from sybline.amqp.calls import start_call
from sybline.amqp.consumer import Verdict
from sybline.amqp.consuming import ChannelConsumers
from sybline.amqp.content import ContentReader, PendingPublish
from sybline.amqp.context import Client, wait_for_commit_result
from sybline.amqp.intake import ITEM_OVERHEAD_BYTES, InputBackpressure
from sybline.amqp.order import OperationOrder
from sybline.amqp.orphans import OrphanPolls
from sybline.amqp.publisher import AmqpPublisher
from sybline.amqp.receiving import ConsumeMethods
from sybline.amqp.resuming import ChannelResumption
from sybline.amqp.sender import Sender
from sybline.amqp.tags import Unsettled
from sybline.amqp.transaction import Transaction
from sybline.amqp_codec import methods
from sybline.amqp_codec.extensions import (
    CALLS_EXCHANGE,
    CANCELS_QUEUE,
    EARLY_RETURNS_PROPERTY,
    ERROR_QUEUE,
    ORPHANS_QUEUE,
    RESUME_QUEUE,
    SLOTS_QUEUE,
)
from sybline.amqp_codec.frames import FRAME_END, METHOD_FRAME
from sybline.amqp_codec.method_codec import ID_BYTES, IDS, decode_method
from sybline.jobs.endings import Ending
from sybline.service.activity import ChannelInfo, ChannelMode
from sybline.service.amqp_model import exchanges
from sybline.service.amqp_model.errors import FAILURES, AmqpError, Failure, ReplyCode, precondition_failed
from sybline.service.amqp_model.names import strip_line_breaks
from sybline.service.amqp_model.queues import QueueMethods
from sybline.service.validation import check_queue_order
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import Publish
from sybline.state_machine.replies import Reason, Rejected

NO_METHOD: Final = bytes(ID_BYTES)
_PUBLISH_IDS: Final = IDS[methods.BasicPublish]
_ACK_IDS: Final = IDS[methods.BasicAck]
_CLOSE_IDS: Final = IDS[methods.ChannelClose]
_CLOSE_OK_IDS: Final = IDS[methods.ChannelCloseOk]
_ACK: Final = struct.Struct(">4sQB")
_ACK_FRAME: Final = struct.Struct(">BHI4sQ?B")
_Handler = Callable[[Any], Awaitable[methods.AmqpMethod | None]]


class ChannelOwner(Protocol):
    """The interface through which a channel calls its connection."""

    client: Client
    intake: InputBackpressure
    publisher: AmqpPublisher
    sender: Sender
    channels: dict[int, "AmqpChannel"]

    def fail(self, failure: Failure, method_ids: bytes) -> None: ...

    def route_frame(self, kind: int, number: int, payload: bytes) -> None: ...

    def on_read_end(self) -> None: ...


def class_and_method_ids(method_ids: bytes) -> tuple[int, int]:
    """Return the class id and method id to report in a close frame."""
    return int.from_bytes(method_ids[:2]), int.from_bytes(method_ids[2:])


class AmqpChannel:
    """An open AMQP channel. Its state is local to this member, and is not replicated."""

    def __init__(self, connection: ChannelOwner, number: int) -> None:
        self._connection = connection
        self._client = client = connection.client
        self._publisher = connection.publisher
        self.number = number
        self.is_open = True  # Once it is false, the client gets nothing more on this channel but its close.
        self.consumers = ChannelConsumers(client, connection.sender, number, partial(self.fail, method_ids=NO_METHOD))
        self._content = ContentReader(client, connection.intake)
        self._order = OperationOrder(client, self._publisher, self.consumers)
        self.held_operation: asyncio.Task[None] | None = None  # It is `task` while a publish or an ack waits.
        self._has_confirms = False
        self._published = self._confirmed = 0  # Confirm tags.
        self._transaction: Transaction | None = None
        self.task: asyncio.Task[None] | None = None  # The method in progress.
        self._backlog: deque[tuple[int, bytes]] = deque()
        self._failure: methods.ChannelClose | None = None

    def describe(self) -> ChannelInfo:
        """Return the channel's details for connection listings."""
        own = self.consumers
        mode: ChannelMode = "confirm" if self._has_confirms else "" if self._transaction is None else "transaction"
        limit, unconfirmed = own.shared_prefetch.limit or 0, self._published - self._confirmed
        return ChannelInfo(self.number, own.prefetch, limit, mode, len(own.active), len(own.tags.unacked), unconfirmed)

    # --- frames ---
    def on_frame(self, kind: int, payload: bytes) -> None:
        """Handle a frame now, or after the method in progress."""
        if self.task is not None:
            self._backlog.append((kind, payload))
            self._connection.intake.waiting_bytes += len(payload) + ITEM_OVERHEAD_BYTES
            return
        if self._failure is not None:
            self._on_frame_after_failure(kind, payload)
            return
        content, ids = self._content, _PUBLISH_IDS
        try:
            if content.expected:
                if (body := content.add_frame(kind, payload)) is not None:
                    (self._call if content.is_call else self._publish)(body)
            elif kind != METHOD_FRAME:
                ids = NO_METHOD
                raise AmqpError(ReplyCode.UNEXPECTED_FRAME, f"expected a method frame, got a frame of type {kind}")
            elif (ids := payload[:ID_BYTES]) == _PUBLISH_IDS:
                if content.begin_message(payload) and not exchanges.accepts_publishes(
                    self._client, content.target.method.exchange
                ):
                    self._start_method_task(self._serve_method(content.target.method))
            elif ids == _ACK_IDS and len(payload) == _ACK.size:
                _, tag, bits = _ACK.unpack(payload)
                if bits or self._transaction is not None or self._publisher.unstored or not self.consumers.ack(tag):
                    self._ack_or_nack("ack", tag, multiple=bits & 1)
            else:
                self._on_method(decode_method(payload))
        except FAILURES as failure:
            self.fail(failure, ids)

    def _on_method(self, method: methods.AmqpMethod) -> None:
        if isinstance(method, methods.BasicNack | methods.BasicReject):
            multiple = isinstance(method, methods.BasicNack) and method.multiple
            self._ack_or_nack("requeue" if method.requeue else "reject", method.delivery_tag, multiple=multiple)
        elif isinstance(method, methods.QueueDeclare) and method.queue == ERROR_QUEUE:
            self._set_error_text(method)
        elif isinstance(method, methods.QueueDeclare) and method.queue == SLOTS_QUEUE:
            self._set_slots(method)
        elif isinstance(method, methods.QueueDeclare) and method.queue == ORPHANS_QUEUE:
            self._orphans.poll(method)
        elif isinstance(method, methods.QueueDeclare) and method.queue == CANCELS_QUEUE:
            self.consumers.watch_cancels(method)
        elif isinstance(method, methods.ChannelClose):
            self.consumers.stop()
            self._start_method_task(self._on_client_close())
        elif isinstance(method, methods.ChannelOpen):
            raise AmqpError(ReplyCode.CHANNEL_ERROR, "second 'channel.open' seen")
        elif type(method) in self._handlers:
            self._start_method_task(self._serve_method(strip_line_breaks(method)))
        elif not isinstance(method, methods.BasicCancelOk | methods.ChannelCloseOk):  # These may reply to ours.
            raise AmqpError(ReplyCode.COMMAND_INVALID, f"{type(method).__name__} is not allowed on a channel")

    @cached_property
    def _orphans(self) -> OrphanPolls:
        return OrphanPolls(self._client, self.number, self.consumers)

    @cached_property
    def _handlers(self) -> dict[type[methods.AmqpMethod], _Handler]:
        client, queues = self._client, QueueMethods(self._client)
        receiving = ConsumeMethods(client, self.number, self.consumers, queues, self._content)
        resumption = ChannelResumption(client, self.consumers, receiving)
        resumes = RESUME_QUEUE if client.worker_token else None  # For any other client, this is a queue's name.
        return {
            methods.QueueDeclare: lambda each: (resumption if each.queue == resumes else queues).declare(each),
            methods.QueueBind: queues.bind,
            methods.QueueUnbind: queues.unbind,
            methods.QueuePurge: queues.purge,
            methods.QueueDelete: queues.delete,
            methods.ExchangeDeclare: partial(dead_members.declare_exchange, client),
            methods.ExchangeDelete: partial(exchanges.delete_exchange, client),
            methods.ExchangeBind: partial(exchanges.bind_exchange, client),
            methods.ExchangeUnbind: partial(exchanges.unbind_exchange, client),
            methods.BasicPublish: partial(exchanges.check_destination, client),
            methods.BasicQos: receiving.qos,
            methods.BasicConsume: receiving.consume,
            methods.BasicCancel: receiving.cancel,
            methods.BasicGet: lambda each: (resumption if each.queue == resumes else receiving).get(each),
            methods.BasicRecover: self._recover,
            methods.BasicRecoverAsync: self._recover,
            methods.ConfirmSelect: self._select_confirms,
            methods.TxSelect: self._select_transactions,
            methods.TxCommit: self._commit,
            methods.TxRollback: self._roll_back,
            methods.ChannelFlow: _handle_channel_flow,
            methods.AccessRequest: _handle_access_request,
        }

    # --- methods that wait ---
    def _start_method_task(self, work: Coroutine[Any, Any, None]) -> None:
        self.task = self._client.spawn(work)

    async def _serve_method(self, method: methods.AmqpMethod) -> None:
        try:
            if isinstance(method, methods.BasicQos):
                # Celery sends one for each task with a countdown, and waiting for its acks would cost a commit each.
                await self._publisher.wait_until_stored()
            else:
                await self._wait_for_pending_commits()
            if self._failure is None:
                reply = await self._handlers[type(method)](method)
                if reply is not None and self._failure is None and not getattr(method, "no_wait", False):
                    self._client.send(self.number, reply)
        except FAILURES as failure:
            self.fail(failure, IDS[type(method)])
        await self._finish_task()

    def _hold(self, operation: Callable[[], Awaitable[None]]) -> None:
        """Run a publish or an ack that has to wait, and keep later frames in the backlog meanwhile."""

        async def run() -> None:
            try:
                await operation()
            except FAILURES as failure:
                self._connection.fail(failure, NO_METHOD)
            self.held_operation = None
            await self._finish_task()

        self._start_method_task(run())
        self.held_operation = self.task

    async def _finish_task(self) -> None:
        if self._failure is not None:
            await self._send_failure(self._failure)
        self._process_backlog()

    async def _wait_for_pending_commits(self) -> None:
        self.consumers.flush()
        await self._publisher.wait_until_stored()
        await self.consumers.wait_until_settled()

    def _process_backlog(self) -> None:
        """Process the backlog of frames, up to the next method that has to wait."""
        self.task = None
        backlog, connection = self._backlog, self._connection
        while backlog and self.task is None and connection.channels.get(self.number) is self:
            kind, payload = backlog.popleft()
            connection.intake.waiting_bytes -= len(payload) + ITEM_OVERHEAD_BYTES
            self.on_frame(kind, payload)
        self.consumers.flush()
        connection.on_read_end()

    # --- publishing ---
    def _call(self, body: bytes) -> None:
        content, intake = self._content, self._connection.intake
        content.reset()
        if self._has_confirms or self._transaction is not None:
            raise precondition_failed(f"a channel with confirms or transactions cannot use {CALLS_EXCHANGE}")
        name = content.target.method.routing_key
        start_call(self._client, intake, lambda: self.is_open, self.number, name, content.discarded_bytes or body)

    def _publish(self, body: bytes) -> None:
        self._published += self._has_confirms
        message = self._content.take_message(self, self._published, body)
        if self._transaction is not None:
            self._transaction.add_message(message)
        elif message.delivery_options.delay_ms and self._would_be_held_in_vain(message):
            self._connection.intake.waiting_bytes += message.held_bytes
            self._hold(partial(self._return_if_unroutable, message))
        elif self.consumers.tags.last and self._order.must_publish_wait(message):
            self._connection.intake.waiting_bytes += message.held_bytes
            self._hold(partial(self._publish_after_acks, message))
        else:
            self._publisher.add(message)

    async def _publish_after_acks(self, message: PendingPublish) -> None:
        await self.consumers.wait_until_settled()
        self._connection.intake.waiting_bytes -= message.held_bytes
        self._publisher.add(message)

    def _would_be_held_in_vain(self, message: PendingPublish) -> bool:
        """Return whether a delayed exchange may take a message that has no route, and whose sender wants to know."""
        target, vhost = message.target, self._client.vhost()
        is_wanted = target.method.mandatory and self._client.properties.get(EARLY_RETURNS_PROPERTY)
        if not (is_wanted and vhost.has_delayed_exchanges):
            return False
        return vhost.queues_of(*target.destination, vhost.routing_headers(*target.destination, message.headers)) == ()

    async def _return_if_unroutable(self, message: PendingPublish) -> None:
        """Decide after the earlier confirms, and with the bindings that other members have made."""
        await self._wait_for_pending_commits()
        await self._client.catch_up()
        self._connection.intake.waiting_bytes -= message.held_bytes
        key, exchange = message.target.destination
        check = Publish(Action.SUBMIT_BATCHED_MESSAGES, exchange, key)
        if self._would_be_held_in_vain(message) and self._client.machine().decide(self._client.login, check) is None:
            self._publisher.report_rejection(message, Rejected(Reason.UNROUTABLE))
        else:
            self._publisher.add(message)

    def confirm(self, tag: int) -> None:
        """Ack the published messages up to this tag."""
        if tag > self._confirmed and self.is_open:
            multiple = tag > self._confirmed + 1
            self._client.wire.reply(
                _ACK_FRAME.pack(METHOD_FRAME, self.number, _ACK.size, _ACK_IDS, tag, multiple, FRAME_END)
            )
            self._confirmed = tag

    def nack(self, tag: int) -> None:
        """Nack a published message that a full queue has rejected. In a transaction, fail the commit instead."""
        if self._transaction is not None:
            self.fail(precondition_failed("partial tx completion: a queue is full"), IDS[methods.TxCommit])
        elif tag and self.is_open:
            self._client.send(self.number, methods.BasicNack(tag, multiple=False, requeue=False))
            self._confirmed = tag

    def close_with_error(self, rejected: Rejected) -> None:
        """Close the channel because a publish was rejected, so that no later cumulative confirm acks it."""
        self.fail(rejected, _PUBLISH_IDS)
        self.is_open = False

    async def _select_confirms(self, _: methods.ConfirmSelect) -> methods.ConfirmSelectOk:
        if self._transaction is not None:
            raise precondition_failed("cannot switch from tx to confirm mode")
        self._has_confirms = True
        return methods.ConfirmSelectOk()

    # --- acks ---
    def _ack_or_nack(self, verdict: Verdict, tag: int, *, multiple: bool) -> None:
        taken = self.consumers.tags.take(tag, multiple=multiple)
        if self._transaction is not None:
            self._transaction.add_ack_or_nack(verdict, taken)
        elif self._order.must_verdict_wait(verdict, taken):
            self._hold(partial(self._ack_or_nack_after_publishes, verdict, taken))
        else:
            self.consumers.buffer_settlement(verdict, taken)

    def _set_error_text(self, method: methods.QueueDeclare) -> None:
        """Keep an error text for a delivery's nack or reject, whose frames have no field for it (N-10)."""
        tag, error = method.arguments.get("delivery-tag"), method.arguments.get("error")
        if not (isinstance(tag, int) and isinstance(error, str)):
            raise precondition_failed(f"{ERROR_QUEUE} needs the arguments delivery-tag, an integer, and error, a text")
        if tag not in self.consumers.tags.unacked:
            raise precondition_failed(f"unknown delivery tag {tag}")
        owner, position = self.consumers.tags.unacked[tag]
        owner.set_error_text(position, error)
        for each in Ending:
            if method.arguments.get(*each.names):
                owner.consumer.note_ending(position, each)
        if not method.no_wait:
            self._client.send(self.number, methods.QueueDeclareOk(ERROR_QUEUE, 0, 0))

    def _set_slots(self, method: methods.QueueDeclare) -> None:
        """Set the prefetch of the whole channel. Unlike basic.qos, this can set 0, and an order of queues (T-14)."""
        slots, order = method.arguments.get("slots"), method.arguments.get("order", [])
        if not (isinstance(slots, int) and slots >= 0):
            raise precondition_failed(f"{SLOTS_QUEUE} needs the argument slots, an integer of 0 or more")
        if not (isinstance(order, list) and all(isinstance(each, str) for each in order)):
            raise precondition_failed(f"the argument order of {SLOTS_QUEUE} must be an array of queue names")
        waiting = method.arguments.get("waiting", [])
        if not (isinstance(waiting, list) and all(isinstance(each, int) for each in waiting)):
            raise precondition_failed(f"the argument waiting of {SLOTS_QUEUE} must be an array of delivery tags")
        check_queue_order(order)
        shared = self.consumers.shared_prefetch
        shared.set_slots(int(slots), order, shared.revision + 1)
        if not method.no_wait:
            held = filter(None, map(self.consumers.tags.unacked.get, set(waiting)))
            paused = sum(self._client.machine().is_paused(owner.consumer.key, position) for owner, position in held)
            self._client.send(self.number, methods.QueueDeclareOk(SLOTS_QUEUE, paused, 0))

    async def _ack_or_nack_after_publishes(self, verdict: Verdict, taken: list[tuple[int, Unsettled]]) -> None:
        await self._order.wait_for_publishes()
        if self._failure is None:  # Otherwise a message may be lost, so closing the channel requeues these.
            self.consumers.buffer_settlement(verdict, taken)

    async def _recover(self, method: methods.BasicRecover | methods.BasicRecoverAsync) -> methods.AmqpMethod | None:
        if not method.requeue:
            raise AmqpError(ReplyCode.NOT_IMPLEMENTED, "requeue=false is not supported; recover with requeue")
        self.consumers.buffer_settlement("requeue", self.consumers.tags.take(0, multiple=True))
        await self.consumers.wait_until_settled()
        return methods.BasicRecoverOk() if isinstance(method, methods.BasicRecover) else None

    # --- transactions ---
    async def _select_transactions(self, _: methods.TxSelect) -> methods.TxSelectOk:
        if self._has_confirms:
            raise precondition_failed("cannot switch from confirm to tx mode")
        self._transaction = self._transaction or Transaction(
            self._client, self._connection.intake, self._publisher, self.consumers
        )
        return methods.TxSelectOk()

    def _require_transaction(self) -> Transaction:
        if self._transaction is None:
            raise precondition_failed("channel is not transactional")
        return self._transaction

    async def _commit(self, _: methods.TxCommit) -> methods.TxCommitOk:
        await self._require_transaction().commit(lambda: self._failure is not None)
        return methods.TxCommitOk()

    async def _roll_back(self, _: methods.TxRollback) -> methods.TxRollbackOk:
        self._require_transaction().roll_back()
        return methods.TxRollbackOk()

    # --- the end ---
    def fail(self, failure: Failure, method_ids: bytes) -> None:
        """Close the channel with an error, or the connection if the error calls for that."""
        error = self._client.error(failure)
        if not error.closes_channel_only:
            self._connection.fail(error, method_ids)
            return
        if self._failure is not None or not self.is_open:
            return
        self._client.context.errors[error.code] += 1
        self._failure = methods.ChannelClose(error.code, error.text, *class_and_method_ids(method_ids))
        self.consumers.stop()
        if self.task is None:
            self._start_method_task(self._close_with_failure(self._failure))

    async def _close_with_failure(self, failure: methods.ChannelClose) -> None:
        await self._send_failure(failure)
        self._process_backlog()

    async def _send_failure(self, failure: methods.ChannelClose) -> None:
        await self._flush_and_release()
        self._client.send(self.number, failure)

    def _on_frame_after_failure(self, kind: int, payload: bytes) -> None:
        """Discard frames after a channel error, until the client sends channel.close-ok or its own channel.close."""
        ids = payload[:ID_BYTES] if kind == METHOD_FRAME else b""
        if ids == _CLOSE_IDS:
            self._client.send(self.number, methods.ChannelCloseOk())
        if ids in (_CLOSE_IDS, _CLOSE_OK_IDS):
            self._free_channel_number()

    async def _on_client_close(self) -> None:
        await self._flush_and_release()
        if self._failure is not None:  # One of the last publishes has failed.
            self._client.send(self.number, self._failure)
        self._client.send(self.number, methods.ChannelCloseOk())
        self.task = None
        self._free_channel_number()

    async def _flush_and_release(self) -> None:
        """Wait until earlier publishes and acks are committed, then close the consumers and requeue their messages."""
        try:
            await self._wait_for_pending_commits()
            for closed in self.release(is_broken=False):
                await wait_for_commit_result(closed)
        except FAILURES as failure:
            self._connection.fail(failure, NO_METHOD)

    def abandon(self) -> None:
        """Handle no further frame, because the connection has failed. A held publish or ack still completes."""
        self._backlog.clear()
        if self.task is not None and self.held_operation is None:
            self.task.cancel()

    def release(self, *, is_broken: bool, spares_resumable: bool = False) -> "list[asyncio.Future[Any]]":
        """Release the channel's resources, and return the pending work to await. This is idempotent."""
        self.is_open = False
        self._content.reset()
        vars(self).pop("_handlers", None)  # They refer to this channel.
        if self._transaction is not None:
            self._transaction.roll_back()
        return self.consumers.close(is_broken=is_broken, spares_resumable=spares_resumable)

    def _free_channel_number(self) -> None:
        """Free the channel number. Remaining backlog frames belong to the next channel with that number."""
        connection = self._connection
        del connection.channels[self.number]
        self._client.context.channels.add(self._client.login.vhost, -1)
        while self._backlog:
            kind, payload = self._backlog.popleft()
            connection.intake.waiting_bytes -= len(payload) + ITEM_OVERHEAD_BYTES
            connection.route_frame(kind, self.number, payload)
        connection.on_read_end()


async def _handle_channel_flow(method: methods.ChannelFlow) -> methods.ChannelFlowOk:
    if not method.active:
        raise AmqpError(ReplyCode.NOT_IMPLEMENTED, "active=false is not supported; limit deliveries with basic.qos")
    return methods.ChannelFlowOk(active=True)


async def _handle_access_request(_: methods.AccessRequest) -> methods.AccessRequestOk:
    return methods.AccessRequestOk(ticket=1)
