"""The rules of "Overflow" in docs/queues.md."""

import pytest

from sybline import Broker, PublishError
from tests.support.examples import count_ready, drain, receive


async def test_overflow_reject_fails_the_publish_for_all_bound_queues(broker: Broker) -> None:
    await broker.create_queue("small", key="k", max_messages=1)
    await broker.create_queue("large", key="k")
    await broker.publish("k", b"1")
    with pytest.raises(PublishError, match="full"):
        await broker.publish("k", b"2")
    assert await drain(broker, "large") == [b"1"]


async def test_publish_with_overflow_skip_reaches_the_other_queues_and_returns_the_name_of_the_full_queue(
    broker: Broker,
) -> None:
    await broker.create_queue("small", key="k", max_messages=1, overflow="skip")
    await broker.create_queue("large", key="k")
    await broker.publish("k", b"1")
    assert await broker.publish("k", b"2") == ("small",)
    assert (await drain(broker, "small"), await drain(broker, "large")) == ([b"1"], [b"1", b"2"])


async def test_drop_oldest_drops_the_lowest_priority_first(broker: Broker) -> None:
    await broker.create_queue("q", max_messages=2, max_priority=1, overflow="drop_oldest")
    await broker.publish("q", b"urgent", priority=1)
    await broker.publish("q", b"old")
    await broker.publish("q", b"new")
    assert await drain(broker, "q") == [b"urgent", b"new"]


async def test_drop_oldest_queue_full_of_unacked_messages_rejects_the_publish(broker: Broker) -> None:
    await broker.create_queue("q", max_messages=1, overflow="drop_oldest")
    await broker.publish("q", b"1")
    async with broker.consume("q") as consumer:
        await receive(consumer)
        with pytest.raises(PublishError, match="full"):
            await broker.publish("q", b"2")


async def test_unacked_messages_do_not_count_toward_max_messages_if_limits_exclude_unacked_is_set(
    broker: Broker,
) -> None:
    await broker.create_queue("q", max_messages=1, limits_exclude_unacked=True)
    await broker.publish("q", b"1")
    async with broker.consume("q", prefetch=1) as consumer:
        await receive(consumer)
        await broker.publish("q", b"2")
        assert await count_ready(broker, "q") == 1
