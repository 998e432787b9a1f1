"""A member with a damaged log recovers. On an empty disk it is a new member, and never the old one (C-7)."""

import asyncio
import mmap
import re
import shutil
from pathlib import Path

import pytest

from tests.integration.storage.stored_member import START_STATUS, MemberEnded, require_clear
from tests.support.admin_cli import id_at, members
from tests.support.client import logged_in
from tests.support.cluster import STEADY, Cluster, Member
from tests.support.small_disks import BTRFS_BYTES, SmallDisks
from tests.support.waiting import WaitTimedOut, wait_for

pytestmark = pytest.mark.integration
QUEUE = "damaged"
NO_LEADER_S = 4.0  # several election time-outs: a majority would have formed


async def publish(cluster: Cluster, at: int, bodies: list[bytes]) -> None:
    async with await logged_in(cluster[at].address) as client:
        await client.create_queue(QUEUE)
        await client.publish_batch([(QUEUE, body) for body in bodies])


def damage(member: Member, body: bytes, *, truncates: bool = False) -> None:
    """Flip a bit of a message in the member's log, or truncate the log there."""
    with max(member.data_dir.glob("group-0/gen-*/log-*")).open("r+b") as file:
        file.seek(file.read().index(body))
        if truncates:
            file.truncate()
        else:
            file.write(bytes([body[0] ^ 1]))


async def test_cluster_recovers_if_each_member_has_a_different_corrupt_log_record(tmp_path: Path) -> None:
    bodies = [f"<message {number}>".encode() for number in range(8)]
    with Cluster(tmp_path) as cluster:
        await cluster.start_and_wait()
        await publish(cluster, 1, bodies[:1])
        await wait_for(
            lambda: all("checkpoint_written" in cluster[n].log_text() for n in (1, 2, 3)), what="checkpoints"
        )
        for number, body in enumerate(bodies[1:]):  # A member that confirms a message has all earlier ones.
            async with await logged_in(cluster[1 + number % 3].address) as client:
                await client.publish_batch([(QUEUE, body)])
        for number in (1, 2, 3):
            await asyncio.to_thread(cluster[number].kill)
            damage(cluster[number], bodies[number], truncates=number == 3)
        cluster[1].start()
        await wait_for(lambda: "has lost: [2, 3]" in cluster[1].log_text(), what="a line about whom it waits for")
        cluster[2].start()
        cluster[3].start()
        for number in (1, 2, 3):
            await cluster.wait_serving(number)
        async with await logged_in(cluster[3].address) as client:
            assert await client.drain(QUEUE) == bodies


async def test_scrub_finds_damage_on_the_device_that_the_page_cache_hides(tmp_path: Path) -> None:
    marker = b"<on the device>"
    body = marker * 4_000  # Later writes renew only its last block.
    settings = {**STEADY, "SYBLINE_STORAGE__SCRUB_INTERVAL_S": "1"}
    with (
        SmallDisks(tmp_path / "disks", 1, file_system="btrfs", disk_bytes=BTRFS_BYTES) as disks,
        Cluster(tmp_path / "members", settings=settings) as cluster,
    ):
        cluster[1].environment["DATA_DIR"] = str(disks.data_dir(1))
        await cluster.start_and_wait()
        await publish(cluster, 1, [body])
        segment = max(disks.data_dir(1).glob("group-0/gen-*/log-*"))
        with disks.device(1).open("r+b") as file, mmap.mmap(file.fileno(), 0) as device:
            await wait_for(lambda: len(re.findall(marker, device)) > 3_900, what="the message on the device")
            assert body in segment.read_bytes(), "the page cache has the intact message"
            for at in [each.start() for each in re.finditer(marker, device)]:
                device[at] ^= 1
        await wait_for(lambda: "damage_repaired" in cluster[1].log_text(), what="a repair")
        async with await logged_in(cluster[1].address) as client:
            assert await client.drain(QUEUE) == [body]


def wipe_and_restart(member: Member) -> None:
    """Empty a directory, and let a new member start on it."""
    shutil.rmtree(member.data_dir)
    member.environment["SYBLINE_MEMBER__BOOTSTRAP"] = "false"
    del member.environment["RAFT_NODE_ID"]


async def test_member_without_any_copy_of_its_vote_recovers_by_wipe_and_rejoin(tmp_path: Path) -> None:
    bodies = [f"{number:03}".encode() for number in range(100)]
    with Cluster(tmp_path) as cluster:
        leader = await cluster.start_and_wait()
        broken, other = sorted({1, 2, 3} - {leader})
        await publish(cluster, leader, bodies)
        await asyncio.to_thread(cluster[broken].stop)
        vote = cluster[broken].data_dir / "group-0/VOTE"
        for copy in (vote, vote.with_name("mirror-VOTE")):
            copy.write_bytes(b"")
        cluster[broken].start()
        await wait_for(lambda: not cluster[broken].is_running, what="an end")
        refused = MemberEnded(cluster[broken].wait_stopped(), cluster[broken].log_text())
        assert refused.status == START_STATUS
        require_clear(refused, str(vote), "a lost vote")

        server = cluster[leader].address
        before = await id_at(server, cluster[broken].peer_address)
        await members(server, "remove", str(before))
        wipe_and_restart(cluster[broken])
        cluster[broken].start()
        await members(server, "add", cluster[broken].peer_address)
        await cluster.wait_serving(broken)
        assert await id_at(server, cluster[broken].peer_address) != before

        await asyncio.to_thread(cluster[other].kill)  # now every commit needs the new member
        await cluster.wait_leader(among={leader, broken})
        async with await logged_in(cluster[broken].address) as client:
            assert await client.drain(QUEUE) == bodies


async def test_wiped_member_does_not_vote_under_its_old_id(tmp_path: Path) -> None:
    """It is still configured to bootstrap the cluster. Its vote could elect a leader that lacks entries."""
    with Cluster(tmp_path) as cluster:
        leader = await cluster.start_and_wait()
        emptied, behind = sorted({1, 2, 3} - {leader})
        await asyncio.to_thread(cluster[behind].kill)
        await publish(cluster, leader, [b"only on two"])
        await asyncio.to_thread(cluster[emptied].kill)
        await asyncio.to_thread(cluster[leader].kill)
        shutil.rmtree(cluster[emptied].data_dir)
        for number in (emptied, behind):
            cluster[number].start()
        for number in (emptied, behind):
            await wait_for(
                lambda n=number: cluster[n].log_text().count('"member_started"') == 2,
                what=f"member {number} at work",
            )
        with pytest.raises(WaitTimedOut):
            await cluster.wait_leader(among={emptied, behind}, deadline_s=NO_LEADER_S)
        await cluster.restart(leader)
        async with await logged_in(cluster[leader].address) as client:
            assert await client.drain(QUEUE) == [b"only on two"]
