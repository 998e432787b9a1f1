"""The rules of "Message TTL" in docs/queues.md."""

import pytest

from sybline import Broker
from tests.support.examples import drain, take


@pytest.mark.parametrize(("queue_ms", "message_s"), [(50, 3600), (3_600_000, 0.05)])
async def test_shorter_of_queue_ttl_and_message_ttl_applies(broker: Broker, queue_ms: int, message_s: float) -> None:
    await broker.create_queue("q", message_ttl_ms=queue_ms, max_attempts=3, dead_letters=True)
    await broker.publish("q", b"1", ttl=message_s)
    [message] = await take(broker, "q-dlq")
    assert message.dead_letter is not None
    assert message.dead_letter.reason == "expired"


async def test_message_expires_even_behind_one_with_a_longer_ttl(broker: Broker) -> None:
    await broker.create_queue("q", max_attempts=3, dead_letters=True)
    await broker.publish("q", b"lasting")
    await broker.publish("q", b"stale", ttl=0.05)
    assert [each.body for each in await take(broker, "q-dlq")] == [b"stale"]
    assert await drain(broker, "q") == [b"lasting"]


async def test_the_ttl_starts_after_the_delay(broker: Broker) -> None:
    await broker.create_queue("q", max_attempts=3, dead_letters=True)
    await broker.publish("q", b"scheduled", delay=3600, ttl=0.05)
    await broker.publish("q", b"ready", ttl=0.1)
    assert [each.body for each in await take(broker, "q-dlq")] == [b"ready"]
    assert (await broker.queue_info("q")).scheduled == 1


async def test_changed_queue_ttl_does_not_apply_to_existing_messages(broker: Broker) -> None:
    await broker.create_queue("q", max_attempts=3, dead_letters=True)
    await broker.publish("q", b"earlier")
    await broker.update_queue("q", message_ttl_ms=50)
    await broker.publish("q", b"later")
    assert [each.body for each in await take(broker, "q-dlq")] == [b"later"]
    assert await drain(broker, "q") == [b"earlier"]


async def test_expiry_does_not_remove_a_later_message_without_a_ttl(broker: Broker) -> None:
    await broker.create_queue("q", max_attempts=3, dead_letters=True)
    async with broker.publisher() as publisher:  # One frame, so both are stored before the first expires.
        await publisher.send("q", b"stale", ttl=0.1)
        await publisher.send("q", b"lasting")
    assert [each.body for each in await take(broker, "q-dlq")] == [b"stale"]
    assert await drain(broker, "q") == [b"lasting"]
