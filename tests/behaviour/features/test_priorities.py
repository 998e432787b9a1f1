"""The rules of "Priorities" in docs/queues.md."""

from sybline import Broker
from tests.support.examples import drain, receive, take


async def test_higher_priorities_come_first_and_each_level_is_fifo(broker: Broker) -> None:
    await broker.create_queue("q", max_priority=9)
    for body, priority in ((b"low", 0), (b"high 1", 9), (b"high 2", 9)):
        await broker.publish("q", body, priority=priority)
    assert await drain(broker, "q") == [b"high 1", b"high 2", b"low"]


async def test_priority_is_capped_at_max_priority_but_delivered_with_its_original_value(broker: Broker) -> None:
    await broker.create_queue("q", max_priority=2)
    for priority in (2, 200):
        await broker.publish("q", b"", priority=priority)
    assert [each.priority for each in await take(broker, "q", 2)] == [2, 200]


async def test_requeued_message_keeps_its_priority(broker: Broker) -> None:
    await broker.create_queue("q", max_priority=9)
    await broker.publish("q", b"low", priority=1)
    await broker.publish("q", b"high", priority=9)
    async with broker.consume("q", prefetch=1) as consumer:
        await (await receive(consumer)).nack()
        assert (await receive(consumer)).body == b"high"
