"""The rules of "Retries and backoff" in docs/dead-letters.md."""

import time

from sybline import Broker
from tests.support.examples import receive, take


async def test_each_failure_multiplies_the_delay_by_the_factor(broker: Broker) -> None:
    await broker.create_queue("q", retry_delay_ms=50, retry_factor=6)
    await broker.publish("q", b"1")
    async with broker.consume("q") as consumer:
        await (await receive(consumer)).nack()
        message = await receive(consumer)
        started = time.monotonic()
        await message.nack()
        await receive(consumer)
    assert time.monotonic() - started >= 0.299  # The broker's clock counts whole milliseconds.


async def test_other_messages_are_delivered_while_a_nacked_message_waits_for_its_retry_delay(broker: Broker) -> None:
    await broker.create_queue("q", retry_delay_ms=3_600_000)
    await broker.publish_many("q", [b"1", b"2"])
    async with broker.consume("q", prefetch=1) as consumer:
        await (await receive(consumer)).nack()
        assert (await receive(consumer)).body == b"2"
        assert (await broker.queue_info("q")).delayed == 1


async def test_the_delay_of_a_nack_overrides_the_backoff(broker: Broker) -> None:
    await broker.create_queue("q", retry_delay_ms=3_600_000)
    await broker.publish("q", b"1")
    async with broker.consume("q") as consumer:
        await (await receive(consumer)).nack(delay=0.001)
        assert (await receive(consumer)).failures == 1


async def test_messages_requeued_by_a_closing_consumer_skip_the_retry_backoff(broker: Broker) -> None:
    await broker.create_queue("q", retry_delay_ms=3_600_000)
    await broker.publish("q", b"1")
    async with broker.consume("q") as consumer:
        await receive(consumer)
    assert [each.body for each in await take(broker, "q")] == [b"1"]
