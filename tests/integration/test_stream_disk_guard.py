"""A real member whose disk nears its watermark stops its streams, and goes on serving its queues."""

import shutil
from pathlib import Path

import pytest

import sybline
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.waiting import wait_until

pytestmark = pytest.mark.integration


async def test_a_stream_rejects_publishes_before_the_disk_alarm(tmp_path: Path) -> None:
    mark = shutil.disk_usage(tmp_path).free // 2
    settings = {"SYBLINE_LIMITS__DISK_LOW_MARK_BYTES": str(mark), "SYBLINE_LIMITS__DISK_LOW_MARK_RATIO": "0.5"}
    with Cluster(tmp_path, members=1, settings=settings) as cluster:

        async def is_held() -> bool:
            return (await cluster.metrics(1)).get('sybline_stream_held{queue="s"}') == 1

        await cluster.start_and_wait()
        async with sybline.connect(cluster[1].address, username=ADMIN, password=ADMIN_PASSWORD) as broker:
            await broker.create_queue("s", queue_type="stream")
            await broker.create_queue("q")
            await wait_until(is_held, what="the stream is held")
            with pytest.raises(sybline.PublishError, match="disk space is low"):
                await broker.publish("s", b"rejected", timeout=0)
            await broker.publish("q", b"stored")
