"""The consumers of one channel: prefetch, deliveries, acks and cancellation."""

import asyncio
import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from itertools import chain
from typing import Final

import structlog

from sybline.amqp.consumer import AmqpConsumer, Verdict
from sybline.amqp.context import Client, wait_for_commit_result
from sybline.amqp.delivered import encode_messages, encode_notice
from sybline.amqp.sender import Sender
from sybline.amqp.tags import DeliveryTags, Unsettled
from sybline.amqp_codec import methods
from sybline.amqp_codec.extensions import CANCELS_QUEUE
from sybline.delivery.batcher import Outcome
from sybline.delivery.bodies import DISK_S, REPAIR_POLL_S, REPAIR_S, MemoryRequest
from sybline.delivery.consumer_reports import ConsumeOptions
from sybline.delivery.in_flight import LARGE_BYTES, body_bytes_of
from sybline.delivery.multiplexer import set_outcome
from sybline.delivery.rows import Rows
from sybline.delivery.shared_credit import SharedCredit
from sybline.delivery.streams.reader import StreamReader
from sybline.errors import DataDamaged
from sybline.jobs.cancelling import CANNOT_STOP_CHARACTERS_MAX
from sybline.service.amqp_model.errors import Failure, no_leader_error, precondition_failed
from sybline.state_machine.cancelling.tables import CancelledLeases
from sybline.state_machine.replies import Delivery, Reason, Rejected
from sybline.util.tasks import ignore

log = structlog.get_logger(__name__)

_LOST_QUEUE: Final = (Reason.QUEUE_NOT_FOUND, Reason.QUEUE_LOCKED)


class ChannelConsumers:
    """A channel's consumers and their unacked messages."""

    def __init__(self, client: Client, sender: Sender, channel: int, fail: Callable[[Failure], None]) -> None:
        """Start without consumers. The callback `fail` closes the channel with an error."""
        self._client = client
        self._context = client.context
        self._sender = sender
        self._channel = channel
        self._fail = fail
        self.tags = DeliveryTags()
        self.active: dict[str, AmqpConsumer] = {}  # By consumer tag.
        self.pollers: dict[str, AmqpConsumer] = {}  # By queue, or by tag for those that have resumed.
        self.is_resumable = False  # Its later consumers mark their deliveries with receipts (T-16).
        self._cannot_stop: str | None = None  # See `Consumer`.
        self.has_timed_out = False
        self.prefetch = 0  # Of later consumers.
        self.shared_prefetch = SharedCredit()  # Of all consumers that ack.
        # Every consumer that is not closed, cancelled ones too, with the callback for the deletion of its queue.
        self._open: dict[AmqpConsumer, Callable[[], None]] = {}
        self._unsettled: dict[AmqpConsumer, None] = {}  # Those with verdicts that are not passed on.
        self._settling: dict[AmqpConsumer, None] = {}  # Those that have passed some on since they were last settled.
        self._changed: asyncio.Future[None] | None = None
        self.is_stopped = False
        self.is_get_waiting = False  # For the end of the connection's pause.

    # --- start ---
    def add(self, owner: AmqpConsumer, options: ConsumeOptions | None = None) -> None:
        """Register a newly opened consumer. It gets no message before `refill_credit`."""
        consumer, owner.settling = owner.consumer, self._settling
        self._open[owner] = watcher = partial(self._handle_consumer_failure_or_cancel, owner)
        self._context.queue_watchers.setdefault((consumer.key, owner.queue_number), set()).add(watcher)
        if self._client.machine().queue_number(consumer.key) != owner.queue_number:  # It was deleted meanwhile.
            consumer.drain()
        # The method may have been in the backlog of a closing channel.
        if self.is_stopped:
            consumer.stop_leasing()
        consumer.is_resumable = self.is_resumable and consumer.uses_leases and not owner.no_ack
        consumer.cannot_stop = self._cannot_stop
        if self._client.pause is not None and not owner.no_ack and self._needs_drain(owner):
            consumer.set_withheld(self._client.pause.withholds(consumer.key))
        if consumer.is_poller:
            self.pollers[owner.tag or consumer.queue] = owner
            return
        self.active[owner.tag] = owner
        if not owner.no_ack:
            consumer.share_credit(self.shared_prefetch)
        call = self._client.new_call()
        self._context.directory.register_push_consumer(call, consumer, partial(self._prefetch_of, owner), options)

    def _prefetch_of(self, owner: AmqpConsumer) -> int:
        return min(owner.prefetch, self.shared_prefetch.limit or owner.prefetch)

    # --- deliveries ---
    def on_change(self, owner: AmqpConsumer) -> None:
        """Handle newly leased messages, committed acks, or a failure of a consumer.

        Closing the consumer is deferred, because the caller may be iterating over all consumers.
        """
        if owner not in self._open:
            return
        consumer = owner.consumer
        while consumer.cancelled:
            self.send_notice(consumer.cancelled.pop(0))
        if owner.is_cancelled or consumer.is_draining or consumer.failure or consumer.settlements.too_late:
            asyncio.get_running_loop().call_soon(self._handle_consumer_failure_or_cancel, owner)
        elif consumer.has_pending_deliveries:
            self._sender.schedule_send(owner, self._send_next_batch)
        self._wake_waiters()

    async def _send_next_batch(self, owner: AmqpConsumer) -> None:
        if owner.is_cancelled or owner.is_waiting_for_repair or self.is_stopped:
            return
        if not (deliveries := owner.take_unsent_batch()):
            return
        await self.send(owner, deliveries)
        if owner.has_unsent:
            self._sender.schedule_send(owner, self._send_next_batch)

    async def send(self, owner: AmqpConsumer, deliveries: Sequence[Delivery]) -> int:
        """Read the bodies of leased messages, send them to the client, and return how many still existed."""
        bodies = owner.consumer if isinstance(owner.consumer, StreamReader) else self._context.bodies
        queue, writable = owner.consumer.key, self._client.wire.writable
        while not writable.is_set():  # The gets of other channels may have filled the socket.
            await writable.wait()
        if (rows := bodies.read_now(queue, deliveries)) is not None:
            return self._write_deliveries(owner, deliveries, (rows,))
        with ExitStack() as held:
            # A busy worker reads nothing for a while. By user, all of an application's workers hold at most half of
            # the memory. A lease is renewed while it waits, up to the ack timeout.
            memory = MemoryRequest(
                self._context.api_context.memory_holder(self._client.login, by_user=True), math.inf, held.callback
            )
            read: list[Rows] = []
            repair_s = REPAIR_S if owner.consumer.is_poller else 0.0
            try:
                async for rows in bodies.read(queue, deliveries, memory, within_s=DISK_S, repair_s=repair_s):
                    read.append(rows)
                owner.repair_waits = 0
            except DataDamaged:
                if repair_s or owner.repair_waits * REPAIR_POLL_S >= owner.ack_timeout_s:
                    raise
                deliveries = self._postpone_damaged_deliveries(owner, deliveries, read)
            sent = self._write_deliveries(owner, deliveries, read)
            del read, rows
            if body_bytes_of(deliveries) > LARGE_BYTES:
                await writable.wait()
        return sent

    def _postpone_damaged_deliveries(
        self, owner: AmqpConsumer, deliveries: Sequence[Delivery], read: list[Rows]
    ) -> Sequence[Delivery]:
        """Postpone the deliveries from the first damaged one on, and return those that were read before it.

        The consumer retries after REPAIR_POLL_S, so waiting for the repair does not block other consumers.
        """

        def resume() -> None:
            owner.is_waiting_for_repair = False
            if owner in self._open:
                self._sender.schedule_send(owner, self._send_next_batch)

        owner.is_waiting_for_repair, owner.repair_waits = True, owner.repair_waits + 1
        asyncio.get_running_loop().call_later(REPAIR_POLL_S, resume)
        ids = [row.position + row.count - 1 for rows in read for row in rows.rows]
        return owner.mark_unsent(deliveries, after=ids[-1] if ids else None)

    def _write_deliveries(self, owner: AmqpConsumer, deliveries: Sequence[Delivery], read: Sequence[Rows]) -> int:
        client = self._client
        if owner.is_cancelled or self.is_stopped or not client.wire.is_open:
            if not owner.consumer.adopted:  # Those are running in the worker, which may resume them again.
                owner.requeue_unsent(deliveries)
            return 0
        sent = 0
        for rows in read:
            client.wire.write(frames := encode_messages(client, self._channel, self.tags, owner, rows))
            owner.consumer.on_sent(rows)
            owner.header_bytes = (len(frames) - rows.body_bytes) // (rows.messages or 1)
            sent += rows.messages
        owner.consumer.update_credit_after_send(0, sum([each.count for each in deliveries]) - sent)
        if owner.no_ack:
            owner.settle()
            owner.refill_credit()
        return sent

    # --- cancelled jobs ---
    def watch_cancels(self, method: methods.QueueDeclare) -> None:
        """Handle the declaration of CANCELS_QUEUE."""
        if not isinstance(reason := method.arguments.get("cannot_stop"), str):
            raise precondition_failed(f"{CANCELS_QUEUE} needs the argument cannot_stop, a text that may be empty")
        self._cannot_stop = reason[:CANNOT_STOP_CHARACTERS_MAX]
        for owner in self._open:
            owner.consumer.cannot_stop = self._cannot_stop
        if not method.no_wait:
            self._client.send(self._channel, methods.QueueDeclareOk(CANCELS_QUEUE, 0, 0))

    def send_notice(self, notice: CancelledLeases) -> None:
        """Notify the worker of cancelled jobs, if it has asked for that."""
        if self._cannot_stop is not None and not self.is_stopped:
            self._client.wire.reply(encode_notice(self._client, self._channel, notice))

    # --- acks ---
    def buffer_settlement(self, verdict: Verdict, taken: Sequence[tuple[int, Unsettled]]) -> None:
        """Buffer an ack, nack or reject of messages taken from `tags`, until `flush` is called."""
        for _, (owner, position) in taken:
            owner.buffer_settlement(verdict, position)
            self._unsettled[owner] = None

    def ack(self, tag: int) -> bool:
        """Buffer the ack of a single message, as a fast path. Return False if the tag is unknown."""
        found = self.tags.unacked.pop(tag, None)
        if found is None:
            return False
        owner, position = found
        owner.buffer_settlement("ack", position)
        self._unsettled[owner] = None
        return True

    def flush(self) -> None:
        """Propose the buffered acks and nacks, and grant the credit that they free."""
        if not self._unsettled:
            return
        for owner in self._unsettled:
            owner.settle()
            owner.refill_credit()
        self._unsettled.clear()

    def list_settling(self) -> Iterable[AmqpConsumer]:
        """Return the consumers with acks or nacks that are not committed."""
        for owner in [each for each in self._settling if each.consumer.is_settled]:
            del self._settling[owner]
        return self._settling | self._unsettled

    async def wait_until_settled(self) -> None:
        """Wait until all earlier acks and nacks are committed, or their consumer has failed or closed."""
        self.flush()
        due = [(each, each.settlements) for each in self.list_settling()]
        for owner, tag in due:
            self._context.gate.multiplexer.end_linger()
            while owner.consumer.settlements.committed_tag < tag and not (owner.is_closed or owner.has_failed):
                await self._wait_for_change()

    async def _wait_for_change(self) -> None:
        if self._changed is None:
            self._changed = asyncio.get_running_loop().create_future()
        await wait_for_commit_result(self._changed)

    def _wake_waiters(self) -> None:
        if self._changed is not None:
            self._changed.set_result(None)
            self._changed = None

    def check_timeout(self, now_s: float) -> None:
        """Close the channel if a message is unacked for too long. Call this periodically."""
        shortest_s = min((each.ack_timeout_s for each in self._open if each.consumer.unacked), default=math.inf)
        for owner, age_s in chain(self.tags.older_than(shortest_s, now_s), self._list_resumed_ages()):
            if age_s > (timeout_s := owner.ack_timeout_s):
                self.has_timed_out = True
                text = f"delivery acknowledgement on channel {self._channel} timed out after {timeout_s:g} s"
                self._fail(precondition_failed(f"{text}; raise {owner.timeout_source}"))
                return

    def _list_resumed_ages(self) -> Iterator[tuple[AmqpConsumer, float]]:
        """Yield the age of each resumed consumer's oldest lease, which began before that got its tag."""
        for owner in [each for each in self.pollers.values() if each.consumer.adopted]:
            if starts_ms := self._client.machine().lease_starts_ms(owner.consumer.key, owner.consumer.holder.consumer):
                yield owner, (self._context.api_context.log.now_ms() - min(starts_ms.values())) / 1000

    # --- the end ---
    def _handle_consumer_failure_or_cancel(self, owner: AmqpConsumer) -> None:
        """Handle a consumer that has failed, has lost its queue, or was cancelled."""
        if owner.is_closed:
            return
        consumer, machine = owner.consumer, self._client.machine()
        failure = consumer.failure
        has_lost_queue = isinstance(failure, Rejected) and failure.reason in _LOST_QUEUE
        if machine.queue_number(consumer.key) != owner.queue_number:
            self._cancel(owner, notifies=True)
            self._close(owner)
        elif failure is not None and not has_lost_queue:
            owner.has_failed = True
            self._fail(failure)
            self._wake_waiters()
        elif consumer.settlements.too_late and consumer.is_resumable:
            # Closing the channel would repeat its other jobs too.
            log.warning("amqp_ack_too_late", queue=consumer.queue, user=consumer.login.account)
            consumer.settlements.too_late = 0
            self.on_change(owner)
        elif consumer.settlements.too_late:
            self._fail(precondition_failed("a message was acked after its lease had expired, so it may run twice"))
        elif (rejected := machine.authenticate(self._client.login)) is not None:
            self._fail(rejected)
        elif not owner.is_cancelled and self._context.api_context.log.status().leader is None:
            self._fail(no_leader_error())
        else:
            self._cancel(owner, notifies=True)
            owner.requeue_unsent()
            if consumer.is_drained and consumer.is_settled and not (consumer.unacked or consumer.is_subscribed):
                self._close(owner)

    def _cancel(self, owner: AmqpConsumer, *, notifies: bool) -> None:
        if owner.is_cancelled:
            return
        owner.is_cancelled = True
        consumer = owner.consumer
        consumer.drain()
        if consumer.is_poller:
            del self.pollers[owner.tag or consumer.queue]
            return
        del self.active[owner.tag]
        self._context.directory.unregister_push_consumer(consumer.key, consumer.holder.consumer)
        if notifies:
            self._context.gate.consumers.unsubscribe(consumer, _ignore_unsubscribe_result)
            if self._client.supports("consumer_cancel_notify") and not self.is_stopped:
                self._client.send(self._channel, methods.BasicCancel(owner.tag, no_wait=True))

    async def cancel(self, owner: AmqpConsumer) -> None:
        """Cancel a consumer at the client's request. Its unacked messages can still be acked on the channel."""
        self._cancel(owner, notifies=False)
        while not (owner.is_closed or self.is_stopped):
            owner.requeue_unsent()
            if owner.consumer.is_drained:
                break
            await self._wait_for_change()
        await self.wait_until_settled()
        ended: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        self._context.gate.consumers.unsubscribe(owner.consumer, partial(set_outcome, ended))
        await wait_for_commit_result(ended)
        self._handle_consumer_failure_or_cancel(owner)

    def close_idle_pollers(self) -> None:
        """Close the basic.get pollers without unacked messages, to avoid keeping a session per polled queue."""
        for owner in [each for each in self.pollers.values() if not each.consumer.unacked]:
            self._cancel(owner, notifies=False)

    def _close(self, owner: AmqpConsumer, *, is_broken: bool = False) -> "asyncio.Future[Outcome]":
        key, watchers = (owner.consumer.key, owner.queue_number), self._context.queue_watchers
        watchers[key].remove(self._open.pop(owner))
        if not watchers[key]:
            del watchers[key]
        owner.settle()
        owner.is_closed = True
        self._settling.pop(owner, None)
        closed: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        self._context.gate.consumers.close(owner.consumer, partial(set_outcome, closed), is_broken=is_broken)
        self._wake_waiters()
        return closed

    def list_awaited(self) -> list[AmqpConsumer]:
        """Return the consumers whose acks a drain awaits, also cancelled ones. A poller serves both kinds of gets."""
        return [each for each in self._open if (not each.no_ack or each.consumer.is_poller) and self._needs_drain(each)]

    @property
    def has_awaited_tags(self) -> bool:
        """Return whether a drain waits for the ack of a delivery, also of one whose queue was deleted."""
        return any(self._needs_drain(owner) for owner, _ in self.tags.unacked.values())

    def _needs_drain(self, owner: AmqpConsumer) -> bool:
        """Return whether the consumer cannot resume on another member."""
        return not owner.consumer.is_resumable or self._context.is_stopping_alone or self._client.has_returned

    def stop(self) -> None:
        """Send nothing more, because the channel is closing."""
        self.is_stopped = True
        for owner in self._open:
            owner.consumer.stop_leasing()

    def close(self, *, is_broken: bool, spares_resumable: bool = False) -> "list[asyncio.Future[Outcome]]":
        """Close all consumers and requeue their messages. `is_broken` handles them like expired leases (N-5)."""
        self.stop()
        self.tags.unacked.clear()
        self._fail = ignore
        closing = [each for each in self._open if not (spares_resumable and self._is_taken_over(each))]
        for owner in closing:
            self._cancel(owner, notifies=False)
        for owner in self.active.values():  # Celery would take a spared one for a worker with the same name.
            self._context.directory.unregister_push_consumer(owner.consumer.key, owner.consumer.holder.consumer)
        return [self._close(owner, is_broken=is_broken or self.has_timed_out) for owner in closing]

    def _is_taken_over(self, owner: AmqpConsumer) -> bool:
        """The end of a consumer would delete an exclusive queue that is also auto-delete."""
        return owner.consumer.is_resumable or bool(self._client.machine().owning_connection(owner.consumer.key))


def _ignore_unsubscribe_result(_outcome: Outcome) -> None:
    """Ignore the outcome of an Unsubscribe, which `Consumers` retries if it has failed."""
