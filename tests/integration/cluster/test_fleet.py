"""The checker verifies a many-client workload while members are killed and during an upgrade."""

import asyncio
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.faults.chaos.fleet import FLEET_LOAD, SMALL_FLEET, running_fleet
from tests.faults.chaos.rounds import FLEET_QUICK
from tests.faults.chaos.run import judge, run_chaos
from tests.support.cluster import Cluster
from tests.support.load import Load, running_load
from tests.support.releases import THIS, installed
from tests.support.upgrades import replace_program, wait_for_newest_version

pytestmark = [pytest.mark.integration, pytest.mark.timeout(1500)]  # a minute on two idle cores
SEED = 32


async def test_many_clients_lose_nothing_while_members_are_killed(tmp_path: Path) -> None:
    outcome = await run_chaos(tmp_path, FLEET_QUICK, SEED)
    assert outcome.is_clean, f"seed {SEED}: {outcome.summary()}"


async def test_clients_are_served_throughout_an_upgrade_from_the_last_release(
    own_cluster: Callable[..., Cluster],
) -> None:
    earlier = await asyncio.to_thread(installed)
    cluster = own_cluster(settings={"NODE_TTL": f"{FLEET_LOAD.lease_s:g}"})
    for member in cluster.members.values():
        member.program = earlier.program
    await cluster.start_and_wait()
    async with (
        running_load(Load(cluster.addresses, FLEET_LOAD, SEED)) as load,
        running_fleet(load, SMALL_FLEET) as fleet,
    ):
        for member in cluster.members:
            await replace_program(cluster, member, THIS)
            await fleet.wait_all_served()
        await wait_for_newest_version(cluster)
        await fleet.wait_all_served()  # also on the streams that were opened before the version rose
        report = await judge(cluster, load, fleet)
    assert report.is_clean, f"seed {SEED}: {report}"
    print(f"seed {SEED}: {report.summary()}")
