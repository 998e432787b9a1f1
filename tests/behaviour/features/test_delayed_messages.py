"""The rules of docs/delayed-messages.md."""

import time
from datetime import UTC, datetime, timedelta

import pytest

from sybline import Broker, PublishError
from tests.support.examples import drain, take


async def test_delayed_message_is_not_delivered_before_its_delay_ends(broker: Broker) -> None:
    await broker.create_queue("q")
    started = time.monotonic()
    await broker.publish("q", b"1", delay=0.2)
    await take(broker, "q")
    assert time.monotonic() - started >= 0.199  # The broker's clock counts whole milliseconds.


async def test_a_scheduled_message_counts_toward_the_limits(broker: Broker) -> None:
    await broker.create_queue("q", max_messages=1)
    await broker.publish("q", b"1", delay=3600)
    with pytest.raises(PublishError, match="full"):
        await broker.publish("q", b"2")


async def test_a_scheduled_message_does_not_block_later_ones(broker: Broker) -> None:
    await broker.create_queue("q")
    await broker.publish("q", b"later", delay=3600)
    await broker.publish("q", b"now")
    assert await drain(broker, "q") == [b"now"]


async def test_delivery_time_in_the_past_delivers_immediately(broker: Broker) -> None:
    await broker.create_queue("q")
    await broker.publish("q", b"1", deliver_at=datetime(2020, 1, 1, tzinfo=UTC))
    assert await drain(broker, "q") == [b"1"]


async def test_a_delay_is_at_most_two_years(broker: Broker) -> None:
    await broker.create_queue("q")
    await broker.publish("q", b"1", delay=timedelta(days=731))
    with pytest.raises(ValueError, match="delay"):
        await broker.publish("q", b"2", delay=timedelta(days=731, seconds=1))
