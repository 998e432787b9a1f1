"""Snapshots between real members, of this release and of 0.4.0."""

import asyncio
from pathlib import Path

import pytest

from tests.support.absences import SETTINGS, Absences, current_generation
from tests.support.cluster import STEADY, Cluster
from tests.support.releases import FOURTH, installed
from tests.support.waiting import wait_for

pytestmark = pytest.mark.integration
BACKLOG_MB = 10  # so small that no leader retains its log


async def test_snapshots_pass_between_releases_and_the_earlier_one_opens_an_incremental_one(tmp_path: Path) -> None:
    earlier = installed(FOURTH).program
    with Cluster(tmp_path, settings={**SETTINGS, **STEADY}) as cluster:
        absences = Absences(cluster)
        cluster[3].program = earlier
        await cluster.start_and_wait()
        await absences.publish(kept_mb=BACKLOG_MB)

        async def catch_up(member: int, *, source: int) -> None:
            """Start a member beside only one other, and kill it once during the transfer."""
            await asyncio.to_thread(cluster[6 - member - source].kill)
            group = cluster[member].data_dir / "group-0"
            known = set(group.glob("gen-*"))
            cluster[member].start()
            await wait_for(lambda: set(group.glob("gen-*")) - known, what="a transfer")
            await asyncio.to_thread(cluster[member].kill)
            await cluster.restart(member, source)
            await absences.wait_caught_up(member)

        first_file = next(cluster[1].data_dir.glob("group-0/gen-*/log-0000000001"))
        (tmp_path / "first").hardlink_to(first_file)
        await absences.miss_traffic(1)
        await catch_up(1, source=2)
        assert (current_generation(cluster[1]) / first_file.name).samefile(tmp_path / "first"), "it reuses its backlog"

        await absences.miss_traffic(3)
        await catch_up(3, source=1)  # 0.4.0 gets the files that member 1 has joined
        await absences.miss_traffic(2)
        await catch_up(2, source=3)
        await absences.drain(2)
