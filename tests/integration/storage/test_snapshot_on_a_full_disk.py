"""A lagging member with a full disk keeps running, and installs the snapshot once space is free."""

import asyncio
from pathlib import Path

import pytest

import sybline
from tests.support.admin_cli import members, run_members
from tests.support.client import Client, logged_in
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.preloaded import SMALL_FILES
from tests.support.small_disks import SmallDisks
from tests.support.waiting import wait_for, wait_until

pytestmark = pytest.mark.integration
QUEUE = "behind"
MIB = 1024 * 1024
HISTORY_BYTES = 220 * MIB  # more than what a leader keeps for members that were away
DISK_BYTES = 768 * MIB


async def pass_messages(client: Client, total_bytes: int) -> None:
    """Publish and ack the given amount."""
    body = bytes(range(1, 251)) * (MIB // 250)
    for _ in range(total_bytes // (4 * len(body))):
        await client.publish_batch([(QUEUE, body[:-500]) for _ in range(4)])
        while got := await client.fetch(QUEUE, 4):
            await client.batch_ack(QUEUE, [message for message, _ in got])


async def test_snapshot_waits_for_disk_space_without_stopping_the_member(tmp_path: Path) -> None:
    settings = {"SNAPSHOT_THRESHOLD": "100"}
    with (
        SmallDisks(tmp_path / "disks", 1, disk_bytes=DISK_BYTES) as disks,
        Cluster(tmp_path / "members", settings=settings) as cluster,
    ):
        cluster[3].environment["DATA_DIR"] = str(disks.data_dir(1))
        await cluster.start_and_wait()
        async with await logged_in(cluster[1].address) as client:
            await client.create_queue(QUEUE)
            await asyncio.to_thread(cluster[3].kill)
            await pass_messages(client, HISTORY_BYTES)
            for number in range(150):  # a checkpoint behind all of it
                await client.publish(QUEUE, f"{number:04}".encode())
            disks.fill_without_reserve(1)
            said = len(cluster[3].log_text())
            cluster[3].start()
            await wait_for(
                lambda: '"resource": "disk"' in cluster[3].log_text()[said:],
                what="a member that says that its disk is full",
            )
            await wait_until(lambda: waits(cluster, 3), what="a member that waits for room")
            await client.publish(QUEUE, b"meanwhile")
            assert cluster[3].is_running
            assert "checkpoint_installed" not in cluster[3].log_text()[said:]

            disks.free(1)
            await cluster.wait_serving(3)
            assert "checkpoint_installed" in cluster[3].log_text()[said:]
        assert cluster[3].exit_codes == [-9], "it never ended by itself"
        async with await logged_in(cluster[3].address) as client:
            assert len(await client.drain(QUEUE)) == 151


async def test_follower_with_a_full_disk_discards_purged_data_and_rejoins(tmp_path: Path) -> None:
    with (
        SmallDisks(tmp_path / "disks", 1, disk_bytes=3 * MIB) as disks,
        Cluster(tmp_path / "members", settings={SMALL_FILES: "1"}) as cluster,
    ):
        cluster[3].environment["DATA_DIR"] = str(disks.data_dir(1))
        if await cluster.start_and_wait() == 3:
            await members(cluster[1].address, "transfer-leadership", "1")

        async def is_stuck() -> bool:
            cluster.start()  # A checkpoint may have taken the space of a write, which ends the member.
            return await waits(cluster, 3)

        async def is_needed() -> bool:  # The leader counts a member as healthy for a while after its last response.
            return "only 1 of 3 voters" in (await run_members(cluster[1].address, "may-stop", "2")).out

        async with sybline.connect(cluster[1].address, username=ADMIN, password=ADMIN_PASSWORD) as broker:
            for queue in (QUEUE, "kept"):
                await broker.create_queue(queue)
            await broker.publish("kept", b"old")
            for _ in range(100):
                await broker.publish(QUEUE, bytes(50_000))
            await wait_until(is_stuck, what="a member that waits for room", poll_s=0.2)
            await wait_until(is_needed, what="the leader counts the stuck member as unhealthy", poll_s=0.2)
            await broker.purge(QUEUE)
            for _ in range(15):  # The leader's next checkpoint finds the dead files.
                await broker.publish(QUEUE, bytes(50_000))
                await broker.purge(QUEUE)

        def has_discarded() -> bool:
            cluster.start()
            return "full of outdated data" in cluster[3].log_text().rpartition("--- start")[0]

        await wait_for(has_discarded, what="a restart without the dead data", poll_s=0.2)
        await cluster.wait_serving()
        async with await logged_in(cluster[3].address) as client:
            assert await client.drain("kept") == [b"old"]


async def waits(cluster: Cluster, member: int) -> bool:
    status, text = await cluster.http_get(member, "/readyz")
    return status == 503 and "no room" in text
