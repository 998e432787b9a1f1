"""Lets a worker's new connection take over the leases and exclusive queues of its earlier ones (T-16, ADR-0071)."""

import re
from collections import defaultdict, deque
from typing import Final

from msgspec import structs

from sybline import limits
from sybline.amqp.consumer import AmqpConsumer
from sybline.amqp.consuming import ChannelConsumers
from sybline.amqp.context import Client
from sybline.amqp.locks import take_over_queue
from sybline.amqp.receiving import ConsumeMethods
from sybline.amqp_codec import methods
from sybline.amqp_codec.extensions import RESUME_QUEUE
from sybline.delivery.resumption import ConsumerResumeState
from sybline.delivery.settlements import merge_ranges
from sybline.service.amqp_model.errors import precondition_failed
from sybline.state_machine.accounts import lineage
from sybline.state_machine.commands import Ack, Caller, CloseSession, PositionRange
from sybline.state_machine.replies import Delivery, Reason

_RECEIPT: Final = re.compile(r"([0-9a-f]{1,16})-([0-9a-f]{1,16})-")  # See `add_receipt`.


class ChannelResumption:
    """Handles the methods of one channel that name RESUME_QUEUE."""

    def __init__(self, client: Client, consumers: ChannelConsumers, receiving: ConsumeMethods) -> None:
        self._client, self._consumers, self._receiving = client, consumers, receiving
        self._unsent: deque[tuple[AmqpConsumer, Delivery]] = deque()  # Each has one message.

    async def declare(self, method: methods.QueueDeclare) -> methods.QueueDeclareOk:
        """Make the channel's deliveries resumable, release some, take over earlier connections, and ack late."""
        client, consumers, arguments = self._client, self._consumers, method.arguments
        if unknown := arguments.keys() - {"grace", "release", "connections", "acked"}:
            raise precondition_failed(f"{RESUME_QUEUE} takes grace, release, connections and acked, not {min(unknown)}")
        grace_ms = arguments.get("grace", round(client.resume_grace_s * 1000))
        if not (isinstance(grace_ms, int) and 0 <= grace_ms <= limits.RESUME_GRACE_S_MAX * 1000):
            text = f"the grace of {RESUME_QUEUE} must be from 0 to {limits.RESUME_GRACE_S_MAX * 1000} ms"
            raise precondition_failed(text)
        numbers, acked = _read_numbers(method, "connections"), _read_acked(method)
        client.resume_grace_s, consumers.is_resumable = grace_ms / 1000, True
        for tag in _read_numbers(method, "release"):
            consumers.buffer_settlement("unsent", consumers.tags.take(tag, multiple=False))
        await consumers.wait_until_settled()
        consumers.close_idle_pollers()
        for number in numbers:
            await self._take_over(number)
        if acked:
            await self._delete_dead_letters(acked)
        return methods.QueueDeclareOk(RESUME_QUEUE, len(self._unsent), 0)

    async def get(self, _: methods.BasicGet) -> methods.BasicGetEmpty | None:
        """Deliver the next message that was taken over, so that it has a tag on this channel."""
        while self._unsent and not self._consumers.is_stopped:
            owner, delivery = self._unsent.popleft()
            if await self._consumers.send(owner, (delivery,)):
                return None
        return methods.BasicGetEmpty("")

    async def _take_over(self, number: int) -> None:
        client = self._client
        await client.catch_up()
        former = client.machine().session_of_token(lineage.with_connection_number(client.worker_token, number))
        if former is None or former.consumer == client.login.consumer:
            return
        for holder, queue in client.machine().leases_of_connection(former.consumer):
            await self._resume(holder, queue)
        for notice in client.context.gate.consumers.notices:
            if notice.connection == former.consumer:
                self._consumers.send_notice(notice)
        for key in client.machine().queues_of_connection(former.consumer):
            await take_over_queue(client, key, former.consumer)
        # This fences the connection, which could otherwise lease further messages that never arrive.
        await client.propose(CloseSession(Caller(former.user, former.consumer)))

    async def _delete_dead_letters(self, acked: dict[int, list[PositionRange]]) -> None:
        """Ack those messages that the loss of this worker's leases has made dead letters (L-6)."""
        client, login = self._client, self._client.login
        await client.catch_up()
        for number, ids in acked.items():
            queue = client.machine().queue_with_number(number, login.vhost)
            if letters := client.machine().dead_letters_awaiting_ack(login.queue_key(queue), login.consumer, ids):
                # If the queue or the permission has gone, the dead letters stay, and the other jobs must still resume.
                await client.propose(Ack(login, queue, tuple(letters), batch=True, is_final=True))

    async def _resume(self, holder: bytes, queue: str) -> None:
        client, consumers = self._client, self._client.context.gate.consumers
        if not (starts_ms := client.machine().lease_starts_ms(client.login.queue_key(queue), holder)):
            return
        held, prefix = (
            merge_ranges([PositionRange(each, 1) for each in starts_ms]),
            lineage.resumed_id_prefix(holder, 1),
        )
        owner = self._receiving.new_poller(queue, prefix)
        owner.consumer.lease_starts_ms = starts_ms
        if (rejected := await consumers.resume(owner.consumer, ConsumerResumeState(prefix, holder, held))) is not None:
            if rejected.reason is Reason.UNAUTHENTICATED:
                raise client.error(rejected)
            return  # The queue or the permission has gone. The worker learns that it is too late for these messages.
        self._consumers.add(owner)
        if owner.consumer.cannot_stop is not None:
            client.context.directory.record_resumed(client.new_call(), owner.consumer)
        consumers.resumes += 1
        for each in owner.consumer.adopted:
            ids = range(each.position, each.position + each.count)
            self._unsent += [(owner, structs.replace(each, position=at, count=1)) for at in ids]


def _read_numbers(method: methods.QueueDeclare, name: str) -> list[int]:
    found = method.arguments.get(name, [])
    if not (isinstance(found, list) and all(isinstance(each, int) and each >= 0 for each in found)):
        raise precondition_failed(f"the argument {name} of {RESUME_QUEUE} must be an array of integers of 0 or more")
    return found


def _read_acked(method: methods.QueueDeclare) -> dict[int, list[PositionRange]]:
    """Return the messages of the receipts in `acked`, by the number of their queue."""
    receipts, found = method.arguments.get("acked", []), defaultdict(list)
    for each in receipts if isinstance(receipts, list) else [None]:
        if not (isinstance(each, str) and (match := _RECEIPT.match(each))):
            raise precondition_failed(f"the argument acked of {RESUME_QUEUE} must be an array of receipts")
        found[int(match[1], 16)].append(PositionRange(int(match[2], 16), 1))
    return found
