"""The tests with real members that `make test` runs. They need nothing but Python."""

from pathlib import Path

import pytest

import sybline
from tests.support.cluster import ADMIN_PASSWORD, Cluster
from tests.support.waiting import HANG_S

pytestmark = pytest.mark.integration

ORDERS = [f"order {number}".encode() for number in range(200)]


async def drain(broker: sybline.Broker, count: int) -> list[bytes]:
    bodies = []
    async with broker.consume("orders") as consumer:
        for _ in range(count):
            message = await consumer.receive(timeout=HANG_S)
            bodies.append(message.body)
            message.ack()
    return bodies


async def test_confirmed_messages_survive_a_killed_leader(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        leader = await cluster.start_and_wait()
        async with sybline.connect(*cluster.addresses, password=ADMIN_PASSWORD, timeout=HANG_S) as broker:
            await broker.create_queue("orders")
            await broker.publish_many("orders", ORDERS[:100])
            cluster[leader].kill()
            await broker.publish_many("orders", ORDERS[100:])
            assert await drain(broker, len(ORDERS)) == ORDERS
            assert (await broker.queue_info("orders")).ready == 0


async def test_after_kill_9_acked_messages_stay_gone_and_the_others_are_delivered(tmp_path: Path) -> None:
    with Cluster(tmp_path, members=1) as cluster:
        await cluster.start_and_wait()
        async with sybline.connect(*cluster.addresses, password=ADMIN_PASSWORD, timeout=HANG_S) as broker:
            await broker.create_queue("orders")
            await broker.publish_many("orders", ORDERS)
            assert await drain(broker, 50) == ORDERS[:50]
            cluster[1].kill()
            await cluster.restart()
            assert await drain(broker, 150) == ORDERS[50:]
