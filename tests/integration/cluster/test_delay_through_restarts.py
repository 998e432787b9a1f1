"""A delay keeps its length through an idle period and a rolling restart (L-10)."""

import asyncio
import time
from pathlib import Path

import pytest

import sybline
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.waiting import HANG_S

pytestmark = pytest.mark.integration
DELAY_S = 10.0
IDLE_S = 7.0  # Log time loses this, so without a correction the message is at least this late.
LATE_S_MAX = 3.0


async def test_nack_delay_is_not_extended_by_idle_time_and_a_rolling_restart(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        leader = await cluster.start_and_wait()
        async with sybline.connect(*cluster.addresses, username=ADMIN, password=ADMIN_PASSWORD) as broker:
            await broker.create_queue("q")
            await broker.publish("q", b"later")
            async with broker.consume("q") as consumer:
                message = await consumer.receive()
                due_s = time.monotonic() + DELAY_S
                await message.nack(delay=DELAY_S)

        await asyncio.sleep(IDLE_S)
        for number in sorted(cluster.members, key=lambda number: number == leader):
            assert await asyncio.to_thread(cluster[number].stop) == 0
            await cluster.restart(number)

        async with sybline.connect(*cluster.addresses, username=ADMIN, password=ADMIN_PASSWORD) as broker:
            expected_s = max(due_s, time.monotonic())
            async with broker.consume("q") as consumer:
                assert await consumer.receive(timeout=HANG_S) is not None
                assert due_s <= time.monotonic() < expected_s + LATE_S_MAX
