"""Results and cancellations pass every way in which a member's files are repaired, rewritten or copied (ADR-0081)."""

import asyncio
import json
import os
import shlex

import pytest

from sybline.v1 import queues_pb2 as pb
from tests.support.absences import installs
from tests.support.admin_cli import members
from tests.support.cluster import STEADY, Cluster
from tests.support.preloaded import SMALL_FILES
from tests.support.repairs import COMMAND, connect, reaches, recover, run
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.long_form]


async def store_outcomes(member, queue):
    """Store a result, and cancel a job, in a queue of their own."""
    async with connect(member) as broker:
        await broker.create_queue(queue)
        await broker.store_result(queue, queue, f"<result {queue}>")
        await broker.publish(queue, f"<job {queue}>".encode(), {"task": "t", "id": f"job {queue}"})
        await broker.cancel_jobs(f"job {queue}")


async def check_outcomes(member, queue):
    """Read both bodies through a member. That claims the orphan, so it works once for each queue."""
    async with connect(member) as broker:
        assert (await broker.get_result(queue)).value == f"<result {queue}>".encode()
        assert (await broker.get_result(f"job {queue}")).status == "cancelled"
        claimed = await broker._call("Queues.ClaimOrphan", pb.ClaimOrphanRequest(name=queue), None)
        assert f"<job {queue}>".encode() in claimed.SerializeToString()


def damage(member, queue):
    for body in (f"<result {queue}>".encode(), f"<job {queue}>".encode()):
        [path] = [each for each in member.data_dir.glob("group-0/gen-*/*") if body in each.read_bytes()]
        with path.open("r+b") as file:
            os.pwrite(file.fileno(), b"=", path.read_bytes().index(body))


async def rewrite_first_segment(member):
    async with connect(member) as broker:
        await broker.create_queue("bulk", max_messages=1, overflow="drop_oldest")

        async def is_rewritten():
            await broker.publish("bulk", bytes(64 * 1024))
            return not any(member.data_dir.rglob("log-0000000001"))

        await wait_until(is_rewritten, what="the first segment is a cold file", poll_s=0.001)


async def test_outcomes_pass_a_rewrite_a_snapshot_a_repair_and_a_recovery_and_a_loss_takes_only_its_own(tmp_path):
    with Cluster(tmp_path, members=1, settings=STEADY | {SMALL_FILES: "1", "SNAPSHOT_THRESHOLD": "100"}) as cluster:
        await cluster.start_and_wait()
        first = cluster[1]
        for queue in ("rewritten", "copied", "recovered"):
            await store_outcomes(first, queue)
        await rewrite_first_segment(first)
        await check_outcomes(first, "rewritten")

        second = cluster.add_joiner()
        second.start()
        await members(first.address, "add", second.peer_address)
        await cluster.wait_serving(second.id)
        assert installs(second)
        await check_outcomes(second, "copied")

        for queue in ("repaired", "lost"):
            await store_outcomes(second, queue)
        await cluster.stop_all()
        await cluster.start_and_wait()
        damage(second, "repaired")
        await check_outcomes(second, "repaired")
        await reaches(cluster, second.id, "sybline_damaged_files", 0)

        await cluster.stop_all()
        cluster.forget(first.id)
        [command] = COMMAND.findall((await asyncio.to_thread(recover, str(second.data_dir))).stdout)
        assert (await asyncio.to_thread(recover, *shlex.split(command)[1:])).returncode == 0
        second.start()
        await cluster.wait_serving(second.id)
        damage(second, "lost")
        async with connect(second) as broker:
            reading = asyncio.create_task(broker.get_result("lost"))
            await reaches(cluster, second.id, "sybline_lost_messages", 2)
            [listed] = json.loads((await run(second, "lost-messages", "--output", "json")).stdout)["queues"]
            assert (listed["queue"], int(listed["messages"])) == ("(results of jobs)", 2)
            assert (await run(second, "lost-messages", "--discard", "--yes")).stdout == "discarded 2 messages\n"
            assert (await reading, (await broker.get_result("job lost")).status) == (None, "cancelled")
        await check_outcomes(second, "recovered")
