"""Decides which publishes and acks of a channel must wait for each other (O-6, ADR-0055).

They take separate paths to the log, so either can overtake the other. Most queues cannot see that.
"""

import asyncio
from collections.abc import Iterable
from typing import Final

from sybline.amqp.consumer import AmqpConsumer, Verdict
from sybline.amqp.consuming import ChannelConsumers
from sybline.amqp.content import PendingPublish
from sybline.amqp.context import Client
from sybline.amqp.publisher import AmqpPublisher
from sybline.amqp.tags import Unsettled
from sybline.delivery.consumer import RETRY_S
from sybline.state_machine.vhosts.names import QueueKey

_ROUTED_MAX: Final = 100  # With more unstored messages, waiting for them costs less than routing them for each ack.


class OperationOrder:
    """The dependencies between the publishes and the acks, nacks and rejects of one channel."""

    def __init__(self, client: Client, publisher: AmqpPublisher, consumers: ChannelConsumers) -> None:
        self._client = client
        self._publisher = publisher
        self._consumers = consumers

    def must_publish_wait(self, message: PendingPublish) -> bool:
        """Return whether a message could see an earlier ack, nack or reject that is not committed yet."""
        for owner in self._consumers.list_settling():
            is_ack = not owner.has_uncommitted_nack
            if self._is_visible(owner, is_ack=is_ack) and self._shares_state(owner, (message,), is_ack=is_ack):
                return True
        return False

    def must_verdict_wait(self, verdict: Verdict, taken: Iterable[tuple[int, Unsettled]]) -> bool:
        """Return whether an earlier message that is not stored yet could see this ack, nack or reject."""
        publisher, is_ack = self._publisher, verdict == "ack"
        if not publisher.unstored:
            return False
        for owner in {owner for _, (owner, _) in taken}:
            if self._is_visible(owner, is_ack=is_ack) and (
                publisher.unstored > _ROUTED_MAX or self._shares_state(owner, publisher.list_unstored(), is_ack=is_ack)
            ):
                return not self._is_blocked
        return False

    async def wait_for_publishes(self) -> None:
        """Wait until earlier messages are stored, unless an alarm blocks them: it may take acks to end that."""
        stored = self._client.spawn(self._publisher.wait_until_stored())
        while not stored.done() and not self._is_blocked:
            await asyncio.wait((stored,), timeout=RETRY_S)  # Alarms have no notification.

    @property
    def _is_blocked(self) -> bool:
        return self._client.context.gate.publisher.find_block_reason() is not None

    def _is_visible(self, owner: AmqpConsumer, *, is_ack: bool) -> bool:
        return (
            self._client.machine().ack_affects_publishes(owner.consumer.key) if is_ack else owner.consumer.uses_leases
        )

    def _shares_state(self, owner: AmqpConsumer, messages: Iterable[PendingPublish], *, is_ack: bool) -> bool:
        return self._client.machine().shares_state(owner.consumer.key, route(self._client, messages), is_ack=is_ack)


def route(client: Client, messages: Iterable[PendingPublish]) -> set[QueueKey]:
    """Return the queues that any of the messages would enter now."""
    vhost = client.vhost()
    distinct = {(each.target.destination, each.headers) for each in messages}
    return {
        queue for to, stored in distinct for queue in vhost.queues_of(*to, vhost.routing_headers(*to, stored)) or ()
    }
