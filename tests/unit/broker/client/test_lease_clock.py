"""The client counts the consumer timeout of prefetched messages on its own clock."""

import pytest

from sybline.client.message import read_lease_clock_s
from tests.support.waiting import wait_for


@pytest.mark.parametrize("is_own", [False, True], ids=["queue", "consumer"])
async def test_prefetched_messages_are_skipped_after_the_timeout_and_free_their_credit(
    api, broker, monkeypatch, is_own
):
    await broker.create_queue("jobs", consumer_timeout_ms=None if is_own else "5s")
    await broker.publish_many("jobs", [b"1", b"2", b"3"])
    async with broker.consume("jobs", prefetch=3, consumer_timeout=5 if is_own else None) as slow:
        await anext(slow)
        await wait_for(lambda: len(slow.subscription.messages) == 2, what="the prefetch")
        api.log.advance(6)
        for module in ("message", "subscription"):
            monkeypatch.setattr(f"sybline.client.{module}.read_lease_clock_s", lambda: read_lease_clock_s() + 6)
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
        api.log.advance(6)
        monkeypatch.setattr("sybline.client.message.read_lease_clock_s", lambda: read_lease_clock_s() + 6)
        assert (await broker.queue_info("jobs-dlq")).ready == 1
        assert (message := await slow.receive(0)) is not None
        assert message.body == b"2"
