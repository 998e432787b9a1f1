"""The client keeps the order of acks and publishes on each of its paths (O-6).

`tests/behaviour/promises` tries each option.
"""

import asyncio

import pytest

import sybline
from sybline.replication.pressure import Resource, ResourceAlarm
from sybline.state_machine.commands import Ack, EnqueueFrame
from tests.support.python_client import connect, total
from tests.support.waiting import wait_for


@pytest.fixture
async def feeds(api):
    async with connect(api) as broker:
        await broker.create_queue("q", unique_until="ack")
        for number in range(20):
            await broker.publish("q", str(number).encode(), unique_key=str(number))
        yield broker


@pytest.mark.parametrize("options", [{}, {"idempotency_key": "once"}, {"exchange": "feeds"}])
async def test_next_run_is_stored_after_an_ack_that_is_not_awaited(api, options):
    async with connect(api) as broker:
        await broker.create_queue("q", key="other", unique_until="ack")
        await broker.create_exchange("feeds", "fanout")
        await broker.bind("q", exchange="feeds")
        await broker.publish("other", b"first", unique_key="feed")
        async with broker.consume("q") as worker:
            (await worker.receive()).ack()
            assert await broker.publish("other", b"next", unique_key="feed", **options) is None


async def test_alternating_acks_and_sends_keep_their_order_through_a_close(api, feeds):
    async with feeds.publisher() as publisher, feeds.consume("q", prefetch=20) as worker:
        for job in [await worker.receive() for _ in range(20)]:
            await publisher.send("q", b"duplicate", unique_key=job.body.decode())
            job.ack()
            job.nack()  # Only the first one counts.
            await publisher.send("q", b"next", unique_key=job.body.decode())
    assert publisher.duplicates == {"q": 20}
    assert [each.size_bytes for each in api.log.machine.peek("q", 0)] == [len(b"next")] * 20


@pytest.mark.parametrize("source", ["q", "plain"])
async def test_publish_to_a_queue_that_cannot_see_the_ack_does_not_wait(api, feeds, source):
    await feeds.create_queue("plain")
    await feeds.publish("plain", b"job")
    async with feeds.consume(source) as worker:
        job = await worker.receive()
        api.log.proposed.clear()
        api.log.released.clear()
        job.ack()
        publishing = asyncio.create_task(feeds.publish("plain", b"result"))
        await wait_for(lambda: {Ack, EnqueueFrame} <= set(map(type, api.log.proposed)), what="both are proposed")
        api.log.released.set()
        await publishing


@pytest.mark.parametrize("options", [{}, {"idempotency_key": "once"}])
async def test_publish_that_times_out_behind_an_ack_is_not_stored(api, feeds, options):
    async with feeds.consume("q") as worker:
        job = await worker.receive()
        api.log.released.clear()
        job.ack()
        with pytest.raises(sybline.UnavailableError, match="not stored"):
            await feeds.publish("q", b"late", timeout=0.05, **options)
        api.log.released.set()
        await feeds.publish("q", b"next")
    assert total(api) == 20


@pytest.mark.slow
async def test_ack_does_not_wait_for_a_publish_that_an_alarm_blocks(api, feeds):
    async with feeds.publisher() as publisher, feeds.consume("q") as worker:
        job = await worker.receive()
        api.log.short = ResourceAlarm(1, Resource.MEMORY)
        await publisher.send("q", b"next")
        await job.ack()
        api.log.short = None
    assert total(api) == 20
