"""The client counts the consumer timeout of prefetched messages on its own clock."""

from unittest.mock import Mock

import pytest

from sybline import Message
from sybline.client.consuming import message as message_module
from tests.support.waiting import wait_for


def pass_time(api, monkeypatch, seconds: float) -> None:
    api.log.advance(seconds)
    before = message_module.read_lease_clock_s
    for module in ("message", "subscription"):
        monkeypatch.setattr(f"sybline.client.consuming.{module}.read_lease_clock_s", lambda: before() + seconds)


@pytest.mark.parametrize("is_own", [False, True], ids=["queue", "consumer"])
async def test_prefetched_messages_are_skipped_after_the_timeout_and_free_their_credit(
    api, broker, monkeypatch, is_own
):
    await broker.create_queue("jobs", consumer_timeout_ms=None if is_own else "5s")
    await broker.publish_many("jobs", [b"1", b"2", b"3"])
    async with broker.consume("jobs", prefetch=3, consumer_timeout=5 if is_own else None) as slow:
        await anext(slow)
        await wait_for(lambda: len(slow.subscription.messages) == 2, what="the prefetch")
        pass_time(api, monkeypatch, 6)
        async with broker.consume("jobs", prefetch=3) as other:
            for _ in range(3):
                await (await anext(other)).ack()
        await broker.publish_many("jobs", [b"4", b"5"])
        assert [(await anext(slow)).body for _ in range(2)] == [b"4", b"5"]


async def test_prefetched_message_on_its_last_attempt_still_runs(api, broker, monkeypatch):
    await broker.create_queue("jobs", consumer_timeout_ms="5s", max_attempts=1, dead_letters=True)
    await broker.publish_many("jobs", [b"1", b"2"])
    async with broker.consume("jobs", prefetch=2) as slow:
        await (await anext(slow)).ack()
        await wait_for(lambda: len(slow.subscription.messages) == 1, what="the prefetch")
        pass_time(api, monkeypatch, 6)
        assert (await broker.queue_info("jobs-dlq")).ready == 1
        assert (message := await slow.receive(0)) is not None
        assert message.body == b"2"


async def test_skipped_messages_return_only_as_the_program_takes_them(api, broker, monkeypatch):
    await broker.create_queue("jobs", consumer_timeout_ms="5s", max_attempts=2, dead_letters=True)
    await broker.publish_many("jobs", [b"%d" % each for each in range(12)])
    async with broker.consume("jobs", prefetch=12) as slow:
        await anext(slow)
        await wait_for(lambda: len(slow.subscription.messages) == 11, what="the prefetch")
        pass_time(api, monkeypatch, 6)
        assert (await anext(slow)).deliveries == 2
        assert (await broker.queue_info("jobs")).leased <= 2  # It still holds its first delivery.


async def test_skipping_drops_no_message_on_its_last_attempt(api, broker, monkeypatch):
    await broker.create_queue("jobs", consumer_timeout_ms="5s", max_attempts=2, dead_letters=True)
    await broker.publish_many("jobs", [b"1", b"2", b"skipped"])
    async with broker.consume("jobs", prefetch=3) as slow:
        await wait_for(lambda: slow.subscription.begin() or len(slow.subscription.messages) == 3, what="the prefetch")
        for _ in range(2):
            await (await anext(slow)).nack()
        await wait_for(lambda: len(slow.subscription.messages) == 3, what="the last attempts")
        pass_time(api, monkeypatch, 6)
        first = await anext(slow)
        await wait_for(lambda: first.is_lost, what="the resume")
        assert (first.body, (await anext(slow)).body) == (b"1", b"2")


@pytest.mark.parametrize(
    ("options", "ttl"),
    [({"message_ttl_ms": "4s"}, None), ({}, 4), ({"max_messages": 9, "overflow": "drop_oldest"}, None)],
    ids=["ttl of the queue", "ttl of the message", "drop_oldest"],
)
async def test_prefetched_message_that_might_not_return_still_runs(api, broker, monkeypatch, options, ttl):
    await broker.create_queue("jobs", consumer_timeout_ms="5s", **options)
    await broker.publish_many("jobs", [b"1", b"2"], ttl=ttl)
    async with broker.consume("jobs", prefetch=2) as slow:
        await wait_for(lambda: slow.subscription.begin() or len(slow.subscription.messages) == 2, what="the prefetch")
        await (await anext(slow)).ack()
        pass_time(api, monkeypatch, 6)
        assert (message := await slow.receive(0)) is not None
        assert (message.body, message.deliveries) == (b"2", 1)


async def test_program_that_polls_less_often_than_its_timeout_gets_its_messages(api, broker, monkeypatch):
    await broker.create_queue("jobs", consumer_timeout_ms="5s")
    await broker.publish_many("jobs", [b"1", b"2"])
    async with broker.consume("jobs", prefetch=2) as rare:
        await wait_for(lambda: rare.subscription.begin() or len(rare.subscription.messages) == 2, what="the prefetch")
        pass_time(api, monkeypatch, 6)
        assert [(message := await rare.receive(0)) and message.body for _ in range(2)] == [b"1", b"2"]
        assert message.deliveries == 1


def test_message_can_be_built_without_the_time_of_its_receipt():
    message = Message(Mock(), 7, b"body", Mock())
    assert (message.id, message.body) == (7, b"body")
