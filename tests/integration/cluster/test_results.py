"""Results on real members: through a failover, a compaction, a restart and a restore (ADR-0081)."""

import asyncio
from asyncio import to_thread
from contextlib import closing
from pathlib import Path

import pytest

import sybline
from sybline.v1.results_pb2 import NewResult
from tests.support.absences import SETTINGS, Absences
from tests.support.backups import Store, succeeded
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.repairs import run
from tests.support.tunnels import open_results
from tests.support.waiting import HANG_S

pytestmark = pytest.mark.integration


async def test_results_survive_what_jobs_survive(tmp_path: Path) -> None:
    (tmp_path / "store").mkdir()
    backups = Store(str(tmp_path / "store"))
    values = {f"job {number}": b"value %d" % number * 100 for number in range(200)}
    with Cluster(tmp_path / "first", settings=SETTINGS, amqp=True) as cluster:
        leader = cluster[await cluster.start_and_wait()]
        members = sorted(cluster.members.values(), key=lambda each: each is not leader)
        results, tunnel = open_results([f"127.0.0.1:{each.amqp_port}" for each in members], ADMIN, ADMIN_PASSWORD)
        client = sybline.connect(*[each.address for each in members], username=ADMIN, password=ADMIN_PASSWORD)
        with closing(tunnel):
            async with client:
                await to_thread(results.store, *[NewResult(queue="q", key=k, value=v) for k, v in values.items()])
                await to_thread(results.forget, ["job 7"])
                over_amqp = asyncio.ensure_future(to_thread(next, results.wait(["job 7"], HANG_S)))
                over_grpc = asyncio.ensure_future(client.wait_for_result("job 7", timeout=HANG_S))
                await client.create_queue("q")
                await to_thread(leader.kill)
                await client.store_result("q", "job 7", values["job 7"])
                assert (await over_amqp).value == (await over_grpc).value == values["job 7"]
            await cluster.restart()
            await Absences(cluster).publish(kept_mb=0, acked_mb=20)
            await to_thread(cluster.kill_all)
            await cluster.restart()
            assert {key: each.value for key, each in (await to_thread(results.get, values)).items()} == values
        await backups.backup(cluster)
    with Cluster(tmp_path / "second", members=1) as restored:
        succeeded(await backups.restore(restored[1]))
        await restored.start_and_wait()
        assert "value 7value 7" in (await run(restored[1], "queues", "job", "q", "job 7")).stdout
        assert (await restored.metrics(1))["sybline_results"] == len(values)
