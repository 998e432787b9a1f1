"""A job history keeps its records through a stop, and names what a crash may have lost."""

from urllib.parse import quote

import pytest

import sybline
from sybline.v1 import queues_pb2 as pb
from tests.support.admin_cli import ask
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster

pytestmark = [pytest.mark.integration, pytest.mark.slow]


async def test_stop_loses_no_record_and_a_crash_leaves_a_gap(tmp_path):
    with Cluster(tmp_path, members=1) as cluster:
        await cluster.start_and_wait()

        async def run(job_id):
            async with sybline.connect(f"sybline://{ADMIN}:{quote(ADMIN_PASSWORD)}@{cluster.addresses[0]}") as broker:
                await broker.create_queue("q", job_history_ms="1d")
                await broker.publish("q", b"[]", {"task": "nightly", "id": job_id})
                async with broker.consume("q") as messages:
                    (await messages.receive()).ack()

        async def restart_and_find():
            await cluster.restart(1)
            found = await ask(cluster.addresses[0], "Queues.FindJobRuns", pb.FindJobRunsRequest(name="q"))
            return found.runs[-1].job_id, [each.kind for each in found.gaps]

        await run("first")
        await cluster.stop_all()
        assert await restart_and_find() == ("first", [])
        await run("second")
        cluster[1].kill()
        assert await restart_and_find() == ("first", ["unflushed"])
