"""A merged job history is whole on a member that was down during the merge, and in a backup."""

import sys
from pathlib import Path

import pytest

import sybline
from sybline.v1 import queues_pb2 as pb
from tests.support.admin_cli import ask
from tests.support.backups import Store, succeeded
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, ROOT, STEADY, Cluster
from tests.support.releases import write_program
from tests.support.waiting import HANG_S, wait_for, wait_until

pytestmark = [pytest.mark.integration, pytest.mark.slow]
MEMBER = Path(__file__).with_name("programs") / "merging_member.py"
IDS = [f"{number:04}" for number in range(3_000)]  # More batches than a segment has.


async def list_runs(address):
    request, page, ids = pb.FindJobRunsRequest(name="q", page_size=1_000), pb.FindJobRunsResponse(), []
    while not page.progress.complete:
        request.cursor = page.progress.cursor
        page = await ask(address, "Queues.FindJobRuns", request)
        ids += [each.job_id for each in page.runs]
    return sorted(ids)


async def run_jobs(address):
    async def has_all():
        return len(await list_runs(address)) >= len(IDS)

    async with sybline.connect(address, username=ADMIN, password=ADMIN_PASSWORD) as broker:
        await broker.create_queue("q", job_history_ms="1d")
        await broker.publish_many("q", [f'{{"actor_name": "job", "message_id": "{each}"}}'.encode() for each in IDS])
        async with broker.consume("q", prefetch=100) as messages:
            for _ in IDS:
                (await messages.receive(timeout=HANG_S)).ack()
    await wait_until(has_all, what="all runs are recorded", poll_s=1)


async def test_merged_history_survives_a_failover_and_a_restore(tmp_path):
    store = Store(str(tmp_path / "backups"))
    write_program(tmp_path / "program", ROOT, Path(sys.executable), f'-P "{MEMBER}" ')
    with Cluster(tmp_path / "cluster", settings=STEADY) as cluster:
        for member in cluster.members.values():
            member.program = tmp_path / "program"
        leader = cluster[await cluster.start_and_wait()]
        absent, follower = (each for each in cluster.members.values() if each is not leader)
        absent.kill()
        await run_jobs(follower.address)
        await wait_for(lambda: "merged a segment" in leader.log_text() + follower.log_text(), what="a merge")
        leader.kill()
        await cluster.restart(absent.id)
        assert await list_runs(absent.address) == await list_runs(follower.address) == IDS
        await cluster.restart(leader.id)
        await store.backup(cluster)
    with Cluster(tmp_path / "restored", members=1) as restored:
        succeeded(await store.restore(restored[1], "--voters", "1"))
        await restored.start_and_wait()
        assert await list_runs(restored[1].address) == IDS
