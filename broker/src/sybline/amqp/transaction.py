"""AMQP transactions, which buffer a channel's publishes and acks until tx.commit.

A commit stores the messages first, and then proposes the acks. As in RabbitMQ, it is not atomic: a failure in between
can cause duplicates, but no loss.
"""

from sybline.amqp.consumer import Verdict
from sybline.amqp.consuming import ChannelConsumers
from sybline.amqp.content import PendingPublish
from sybline.amqp.intake import InputBackpressure
from sybline.amqp.publisher import AmqpPublisher
from sybline.amqp.tags import Unsettled


class Transaction:
    """The open transaction of a channel. `InputBackpressure` limits its publishes, and the prefetch limits its acks."""

    def __init__(self, intake: InputBackpressure, publisher: AmqpPublisher, consumers: ChannelConsumers) -> None:
        self._intake = intake
        self._publisher = publisher
        self._consumers = consumers
        self._messages: list[PendingPublish] = []
        self._verdicts: list[tuple[Verdict, list[tuple[int, Unsettled]]]] = []

    def add_message(self, message: PendingPublish) -> None:
        self._messages.append(message)
        self._intake.add_incomplete_bytes(message.held_bytes)

    def add_ack_or_nack(self, verdict: Verdict, taken: list[tuple[int, Unsettled]]) -> None:
        if taken:
            self._verdicts.append((verdict, taken))

    def _take_messages(self) -> list[PendingPublish]:
        messages, self._messages = self._messages, []
        self._intake.incomplete_bytes -= sum(each.held_bytes for each in messages)
        return messages

    async def commit_messages(self) -> None:
        for message in self._take_messages():
            self._publisher.add(message)
        await self._publisher.wait_until_stored()

    async def commit_acks_and_nacks(self) -> None:
        verdicts, self._verdicts = self._verdicts, []
        for verdict, taken in verdicts:
            self._consumers.buffer_settlement(verdict, taken)
        await self._consumers.wait_until_settled()

    def roll_back(self) -> None:
        """Discard the uncommitted publishes. Acked or nacked deliveries become unacked again, without redelivery."""
        self._take_messages()
        verdicts, self._verdicts = self._verdicts, []
        self._consumers.tags.restore([each for _, taken in verdicts for each in taken])
