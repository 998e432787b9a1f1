"""Real members whose disks near their watermarks stop their streams, and go on serving their queues."""

import asyncio
import shutil
from pathlib import Path

import pytest

import sybline
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, STEADY, Cluster
from tests.support.waiting import wait_until

pytestmark = pytest.mark.integration


@pytest.mark.parametrize("members", [1, 3], ids=["the leader's disk", "the disks of both followers"])
async def test_low_disk_space_blocks_publishes_to_streams_earlier_than_publishes_to_queues(
    tmp_path: Path, members: int
) -> None:
    mark = shutil.disk_usage(tmp_path).free // 2
    settings = {"SYBLINE_LIMITS__DISK_LOW_MARK_BYTES": str(mark), "SYBLINE_LIMITS__DISK_LOW_MARK_RATIO": "0.5"}
    with Cluster(tmp_path, members=members, settings=STEADY) as cluster:

        async def is_held() -> bool:
            return (await cluster.metrics(1)).get('sybline_stream_held{queue="s"}') == 1

        leader = await cluster.start_and_wait()
        for member in [each for each in cluster.members.values() if each.id != leader or members == 1]:
            await asyncio.to_thread(member.kill)
            member.environment |= settings
            member.start()
            await cluster.wait_serving()
        async with sybline.connect(cluster[1].address, username=ADMIN, password=ADMIN_PASSWORD) as broker:
            await broker.create_queue("s", queue_type="stream")
            await broker.create_queue("q")
            await wait_until(is_held, what="the stream is held")
            with pytest.raises(sybline.PublishError, match="disk space is low"):
                await broker.publish("s", b"rejected", timeout=0)
            await broker.publish("q", b"stored")
