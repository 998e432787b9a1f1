"""The rules of docs/ordering.md."""

from sybline import Broker
from tests.support.examples import drain, receive


async def test_message_group_is_blocked_until_its_first_message_is_acked_while_other_groups_proceed(
    broker: Broker,
) -> None:
    await broker.create_queue("q")
    await broker.publish_many("q", [b"ann 1", b"ann 2"], group="ann")
    await broker.publish("q", b"bob", group="bob")
    async with broker.consume("q", prefetch=10) as consumer:
        first, second = await receive(consumer), await receive(consumer)
        await first.ack()
        assert [first.body, second.body, (await receive(consumer)).body] == [b"ann 1", b"bob", b"ann 2"]


async def test_nacked_message_is_redelivered_before_later_messages_of_its_group(broker: Broker) -> None:
    await broker.create_queue("q")
    await broker.publish_many("q", [b"1", b"2"], group="g")
    async with broker.consume("q", prefetch=10) as consumer:
        await (await receive(consumer)).nack(delay=0.05)
        assert (await receive(consumer)).body == b"1"


async def test_priority_does_not_reorder_messages_within_a_group(broker: Broker) -> None:
    await broker.create_queue("q", max_priority=9)
    await broker.publish("q", b"1", group="g")
    await broker.publish("q", b"2", group="g", priority=9)
    assert await drain(broker, "q") == [b"1", b"2"]


async def test_the_standby_consumer_starts_when_the_active_one_ends(broker: Broker) -> None:
    await broker.create_queue("q", single_active_consumer=True)
    await broker.publish_many("q", [b"1", b"2"])
    active = broker.consume("q", prefetch=1)
    await receive(active)
    async with broker.consume("q") as standby:
        assert await standby.receive(timeout=0.1) is None
        await active.close()
        assert (await receive(standby)).body == b"1"
