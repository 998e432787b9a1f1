"""Disks are restored to earlier moments, as Velero and VM snapshots do. Nothing confirmed afterwards is lost."""

import asyncio
import re
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest

from sybline.util.fail_stop import EXIT_CODE
from tests.support.client import logged_in
from tests.support.cluster import SYBLINE, Cluster, Member
from tests.support.waiting import HANG_S

pytestmark = pytest.mark.integration


def bodies(tag: str, count: int) -> list[bytes]:
    return [f"{tag}{number}".encode() for number in range(count)]


async def publish(member: Member, messages: list[bytes]) -> None:
    """Publish one by one. Afterwards this member has applied all of them."""
    async with await logged_in(member.address) as client:
        await client.create_queue("q")
        for body in messages:
            await client.publish("q", body)


async def drain(member: Member) -> list[bytes]:
    async with await logged_in(member.address) as client:
        return await client.drain("q")


def take_snapshot(member: Member) -> None:
    member.pause()
    subprocess.run(["cp", "-a", member.data_dir, f"{member.data_dir}.snapshot"], check=True, timeout=HANG_S)
    member.resume()


def roll_back(member: Member) -> None:
    member.kill()
    shutil.rmtree(member.data_dir)
    Path(f"{member.data_dir}.snapshot").rename(member.data_dir)


def sybline(*arguments: str) -> str:
    return subprocess.run([SYBLINE, *arguments], capture_output=True, text=True, timeout=HANG_S, check=True).stdout


async def test_member_with_a_diverged_log_exits_and_its_data_remains_usable_for_forced_recovery(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        await cluster.start_and_wait()
        await publish(cluster[2], bodies("before", 5))
        take_snapshot(cluster[2])
        take_snapshot(cluster[3])
        await publish(cluster[1], bodies("between", 30))
        assert await asyncio.to_thread(cluster[1].stop) == 0
        roll_back(cluster[2])
        roll_back(cluster[3])
        await cluster.restart(2, 3)

        # First the leader's log is shorter than that of member 1, then it is longer.
        for stops, messages in enumerate((bodies("early", 2), bodies("late", 40)), start=1):
            await publish(cluster[2], messages)
            cluster[1].start()
            assert await asyncio.to_thread(cluster[1].wait_stopped, HANG_S) == EXIT_CODE
            assert cluster[1].log_text().count("has diverged") == stops
        assert "sybline recover" in cluster[1].log_text()
        assert await drain(cluster[3]) == bodies("before", 5) + bodies("early", 2) + bodies("late", 40)

        for other in (2, 3):
            cluster[other].kill()
            cluster.forget(other)
        offer = sybline("recover", str(cluster[1].data_dir))
        sybline(*shlex.split(re.findall(r"sybline (recover .*--i-accept-data-loss \w+)", offer)[0]))
        await cluster.restart(1)
        assert await drain(cluster[1]) == bodies("before", 5) + bodies("between", 30)


async def test_follower_restored_from_an_older_disk_snapshot_catches_up_under_the_same_leader(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        leader = cluster[await cluster.start_and_wait()]
        follower = cluster[leader.id % 3 + 1]
        await publish(follower, bodies("before", 5))
        take_snapshot(follower)
        await publish(follower, bodies("after", 20))
        roll_back(follower)
        await cluster.restart(follower.id)
        assert await drain(follower) == bodies("before", 5) + bodies("after", 20)
