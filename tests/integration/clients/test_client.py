"""The Python client on real members: a program sees the death of a leader as a pause."""

import asyncio
import itertools
from collections import Counter
from collections.abc import Callable

import pytest

import sybline
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.waiting import wait_until

pytestmark = pytest.mark.integration
BETWEEN_KILLS = 300  # messages
TASKS = 30


def connect(cluster: Cluster) -> sybline.Broker:
    return sybline.connect(*cluster.addresses, username=ADMIN, password=ADMIN_PASSWORD)


async def test_messages_are_stored_once_and_all_arrive_while_leaders_are_killed(
    own_cluster: Callable[..., Cluster],
) -> None:
    cluster = own_cluster()
    await cluster.start_and_wait()
    numbers, is_enough = itertools.count(), asyncio.Event()
    stored: list[int] = []
    seen: Counter[int] = Counter()

    async def publish(broker: sybline.Broker) -> None:
        while not is_enough.is_set():
            number = next(numbers)
            await broker.publish("jobs", str(number).encode())
            stored.append(number)

    async def consume(broker: sybline.Broker) -> None:
        async with broker.consume("jobs", prefetch=20) as messages:
            async for message in messages:
                async with message:
                    seen[int(message.body)] += 1

    async with connect(cluster) as broker:
        await broker.create_queue("jobs")
        consumers = [asyncio.create_task(consume(broker)) for _ in range(2)]
        publishers = [asyncio.create_task(publish(broker)) for _ in range(TASKS)]
        for _ in range(2):
            reached = len(seen) + BETWEEN_KILLS
            await wait_until(lambda reached=reached: _is(len(seen) >= reached), what="messages arrive")
            leader = await cluster.wait_leader()
            cluster[leader].kill()
            await cluster.restart(leader)
        is_enough.set()
        await asyncio.gather(*publishers)
        await wait_until(lambda: _is(seen.keys() == set(stored)), what="all messages arrive")
        for consumer in consumers:
            consumer.cancel()
        await asyncio.gather(*consumers, return_exceptions=True)
    metrics = await cluster.metrics(await cluster.wait_leader())
    assert metrics['sybline_messages_published_total{queue="jobs"}'] == len(stored)
    print(f"delivered again: {sum(seen.values()) - len(stored)}")


async def _is(condition: bool) -> bool:
    return condition


async def test_wrong_password_and_unknown_routing_key_fail_without_retries(cluster: Cluster) -> None:
    with pytest.raises(sybline.AccessError, match="invalid login details"):
        await sybline.connect(cluster.addresses[0], username=ADMIN, password="wrong").__aenter__()
    async with connect(cluster) as broker:
        with pytest.raises(sybline.PublishError, match="routing key does not exist: 'nowhere'") as refused:
            await broker.publish("nowhere", b"x")
        assert (refused.value.reason, refused.value.retryable) == ("KEY_NOT_FOUND", False)


async def test_pipelined_publisher_raises_errors_on_close(cluster: Cluster) -> None:
    async with connect(cluster) as broker:
        await broker.create_queue("sent")
        async with broker.publisher() as publisher:
            for number in range(3_000):
                await publisher.send("sent", b"x" * (1 + number % 50))
        with pytest.raises(sybline.PublishError, match="nowhere"):
            async with broker.publisher() as publisher:
                await publisher.send("nowhere", b"x")
        async with broker.consume("sent", prefetch=1_000) as messages:
            sizes = []
            async for message in messages:
                message.ack()
                sizes.append(len(message.body))
                if len(sizes) == 3_000:
                    break
        assert sizes == [1 + number % 50 for number in range(3_000)]
