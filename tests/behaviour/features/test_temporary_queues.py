"""The rules of "Temporary queues" in docs/queues.md."""

import pytest

from sybline import Broker, BrokerError
from tests.support.examples import count_ready, receive, take, wait_until_deleted


async def test_exclusive_queue_rejects_a_second_consumer(broker: Broker) -> None:
    await broker.create_queue("q", exclusive=True)
    await broker.publish("q", b"1")
    async with broker.consume("q") as owner:
        await receive(owner)
        with pytest.raises(BrokerError) as raised:
            await take(broker, "q")
    assert raised.value.reason == "QUEUE_LOCKED"


async def test_an_auto_delete_queue_lasts_until_its_last_consumer_ends(broker: Broker) -> None:
    await broker.create_queue("q", auto_delete=True)
    await broker.publish_many("q", [b"1", b"2"])
    async with broker.consume("q", prefetch=1) as last:
        await receive(last)
        await take(broker, "q")
        assert (await broker.queue_info("q")).leased == 1
    await wait_until_deleted(broker, "q")


async def test_an_idle_queue_expires_but_an_unused_auto_delete_queue_stays(broker: Broker) -> None:
    await broker.create_queue("unused", auto_delete=True)
    await broker.create_queue("idle", expires_ms=1000)
    await wait_until_deleted(broker, "idle")
    assert await count_ready(broker, "unused") == 0
