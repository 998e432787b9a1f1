"""An upgrade with `member.max_state_version`, and its rollback: `make test SUITE=rollback`."""

import asyncio
import os
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.checker import check
from tests.support.cluster import Cluster
from tests.support.load import LIGHT, Load, running_load
from tests.support.releases import LATEST, LATEST_VERSION, THIS, installed
from tests.support.repairs import bodies, connect, fill, flip, reaches
from tests.support.upgrades import membership, replace_program
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.timeout(1500)]
SEED, BULK_MIB = 63, 900


async def compact(cluster: Cluster) -> None:
    async with connect(cluster[1]) as broker:
        await broker.create_queue("bulk", max_messages=1, overflow="drop_oldest")
        for _ in range(BULK_MIB):
            await broker.publish("bulk", os.urandom(1 << 20))

    async def has_compacted() -> bool:
        return all([(await cluster.metrics(each))["sybline_log_rewrites_total"] for each in cluster.members])

    await wait_until(has_compacted, what="every member has compacted its log")


async def test_upgrade_with_pinned_state_version_can_be_rolled_back_after_compaction_and_repair(
    own_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    (file := tmp_path / "member.yaml").write_text("{}")
    Path(f"{file}.optional").write_text(f"member: {{max_state_version: {LATEST_VERSION}}}")
    old = await asyncio.to_thread(installed, LATEST)
    cluster = own_cluster(settings={"NODE_TTL": f"{LIGHT.lease_s:g}", "SYBLINE_CONFIG": str(file)})
    for member in cluster.members.values():
        member.program = old.program
    await fill(cluster)
    async with running_load(Load(cluster.addresses, LIGHT, SEED)) as load:
        for member in cluster.members:
            await replace_program(cluster, member, THIS)
        flip(cluster[1], b"<s 1>")
        await read_stream(cluster)
        await reaches(cluster, 1, "sybline_repairs_total", 1)
        await reaches(cluster, 1, "sybline_damaged_files", 0)
        await compact(cluster)
        seen = await membership(cluster, 1)
        assert (seen.state_version, seen.state_version_held_back_because) == (
            LATEST_VERSION,
            f"the setting member.max_state_version is {LATEST_VERSION}",
        )
        for member in cluster.members:
            await replace_program(cluster, member, old)
        await read_stream(cluster)
        await load.stop()
        await load.log_out()
        drained = await load.drain(quiet_s=1.0)
    report = check(load.history, drained=drained, lease_s=LIGHT.lease_s)
    print(f"seed {SEED}: {report.summary()}")
    assert report.is_clean, f"seed {SEED}: {report}"


async def read_stream(cluster: Cluster) -> None:
    async with connect(cluster[1]) as broker, broker.consume("s", start="first") as consumer:
        assert [(await anext(consumer)).body for _ in range(5)] == bodies("s")
