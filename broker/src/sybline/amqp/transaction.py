"""AMQP transactions, which buffer a channel's publishes and acks until tx.commit.

A commit stores the messages first, and then proposes the acks. As in RabbitMQ, it is not atomic: a failure in between
can cause duplicates, but no loss. A message must still see the acks before it (O-6), so their unique keys are freed
first. An ack itself goes first only if the message needs its room.
"""

from collections import defaultdict, deque
from collections.abc import Callable
from typing import NamedTuple

from sybline import limits
from sybline.amqp.consumer import AmqpConsumer, Verdict
from sybline.amqp.consuming import ChannelConsumers
from sybline.amqp.content import PendingPublish
from sybline.amqp.context import Client
from sybline.amqp.intake import InputBackpressure
from sybline.amqp.order import route
from sybline.amqp.publisher import AmqpPublisher
from sybline.amqp.tags import Unsettled
from sybline.delivery.batcher import BATCH_WEIGHT_MAX
from sybline.delivery.settlements import merge_ranges
from sybline.state_machine.commands import FreeUniqueKeys, PositionRange
from sybline.state_machine.reads.order import Headroom


class _Acks(NamedTuple):
    verdict: Verdict
    taken: list[tuple[int, Unsettled]]


class Transaction:
    """The open transaction of a channel. `InputBackpressure` limits its publishes, and the prefetch limits its acks."""

    def __init__(
        self, client: Client, intake: InputBackpressure, publisher: AmqpPublisher, consumers: ChannelConsumers
    ) -> None:
        self._client = client
        self._intake = intake
        self._publisher = publisher
        self._consumers = consumers
        self._operations: deque[PendingPublish | _Acks] = deque()
        # During a commit: the acks that it has passed and not proposed, and the messages among them that take keys.
        self._postponed = defaultdict[tuple[AmqpConsumer, Verdict], list[tuple[int, Unsettled]]](list)
        self._with_keys = defaultdict[AmqpConsumer, list[PositionRange]](list)

    def add_message(self, message: PendingPublish) -> None:
        self._operations.append(message)
        self._intake.add_incomplete_bytes(message.held_bytes)

    def add_ack_or_nack(self, verdict: Verdict, taken: list[tuple[int, Unsettled]]) -> None:
        if taken:
            self._operations.append(_Acks(verdict, taken))

    async def commit(self, has_failed: Callable[[], bool]) -> None:
        """Carry out the operations. Once the channel has failed, nothing more is acked."""
        sizes = [len(each.body) + len(each.headers) for each in self._operations if isinstance(each, PendingPublish)]
        added = Headroom(len(sizes), sum(sizes))
        while self._operations and not has_failed():
            if isinstance(operation := self._operations[0], _Acks):
                self._postpone(operation)
            else:
                if self._postponed:
                    await self._prepare_for(operation, added, has_failed)
                self._intake.incomplete_bytes -= operation.held_bytes
                self._publisher.add(operation)
            self._operations.popleft()
        await self._settle(list(self._postponed), has_failed)
        self._with_keys.clear()

    def _postpone(self, acks: _Acks) -> None:
        machine = self._client.machine()
        for tag, (owner, position) in acks.taken:
            self._postponed[owner, acks.verdict].append((tag, (owner, position)))
            if acks.verdict != "requeue" and machine.ack_frees_key(owner.consumer.key):
                self._with_keys[owner].append(PositionRange(position, 1))

    async def _prepare_for(self, message: PendingPublish, added: Headroom, has_failed: Callable[[], bool]) -> None:
        """Carry out as much of the postponed acks as the message can see."""
        machine, targets = self._client.machine(), route(self._client, (message,))
        keyed = [each for each in self._with_keys if each.consumer.key in targets]
        needed = [
            (owner, verdict)
            for owner, verdict in self._postponed
            if machine.shares_state(queue := owner.consumer.key, targets, is_ack=True)
            and (verdict == "requeue" or machine.ack_frees_needed_room(queue, added))
        ]
        if needed or keyed:
            await self._intake.wait_while_blocked(b"")  # The message must be able to follow at once.
            await self._settle(needed, has_failed)
        if not has_failed():
            for owner in keyed:
                await self._free_keys(owner)

    async def _settle(self, which: list[tuple[AmqpConsumer, Verdict]], has_failed: Callable[[], bool]) -> None:
        """Store the messages so far, and then commit these postponed acks."""
        await self._publisher.wait_until_stored()
        if not has_failed():
            for owner, verdict in which:
                self._consumers.buffer_settlement(verdict, self._postponed.pop((owner, verdict)))
            await self._consumers.wait_until_settled()

    async def _free_keys(self, owner: AmqpConsumer) -> None:
        consumer, ranges = owner.consumer, self._with_keys.pop(owner)
        for at in range(0, len(ranges), BATCH_WEIGHT_MAX):
            command = FreeUniqueKeys(consumer.holder, consumer.queue, merge_ranges(ranges[at : at + BATCH_WEIGHT_MAX]))
            # If this is rejected, so is the ack, which then fails the commit.
            await self._client.context.gate.multiplexer.propose(command, deadline_s=limits.CALL_DEADLINE_S_DEFAULT)

    def roll_back(self) -> None:
        """Discard the uncommitted publishes. Acked or nacked deliveries become unacked again, without redelivery."""
        operations, self._operations = self._operations, deque()
        self._intake.incomplete_bytes -= sum(each.held_bytes for each in operations if isinstance(each, PendingPublish))
        self._consumers.tags.restore([tag for each in operations if isinstance(each, _Acks) for tag in each.taken])
