"""The rules of docs/consuming.md."""

from sybline import Broker
from tests.support.examples import receive, take


async def test_nack_requeues_at_the_original_position_and_increments_the_failure_count(broker: Broker) -> None:
    await broker.create_queue("q")
    await broker.publish_many("q", [b"1", b"2"])
    async with broker.consume("q", prefetch=1) as consumer:
        await (await receive(consumer)).nack()
        again = await receive(consumer)
        assert (again.body, again.failures) == (b"1", 1)


async def test_closing_a_consumer_requeues_its_unacked_message_without_incrementing_the_failure_count(
    broker: Broker,
) -> None:
    await broker.create_queue("q")
    await broker.publish("q", b"1")
    async with broker.consume("q") as consumer:
        await receive(consumer)
    [again] = await take(broker, "q")
    assert again.failures == 0


async def test_nack_after_an_ack_is_ignored(broker: Broker) -> None:
    await broker.create_queue("q")
    await broker.publish_many("q", [b"1", b"2"])
    async with broker.consume("q", prefetch=1) as consumer:
        message = await receive(consumer)
        message.ack()
        message.nack()
        assert (await receive(consumer)).body == b"2"


async def test_prefetch_limits_the_unacked_messages(broker: Broker) -> None:
    await broker.create_queue("q")
    await broker.publish_many("q", [b"1", b"2", b"3"])
    async with broker.consume("q", prefetch=2) as consumer:
        await receive(consumer)
        await receive(consumer)
        info = await broker.queue_info("q")
        assert (info.leased, info.ready) == (2, 1)


async def test_a_lease_hides_a_message_from_other_consumers(broker: Broker) -> None:
    await broker.create_queue("q")
    await broker.publish_many("q", [b"1", b"2"])
    async with broker.consume("q", prefetch=1) as first:
        held = await receive(first)
        [other] = await take(broker, "q")
        assert (held.body, other.body) == (b"1", b"2")
