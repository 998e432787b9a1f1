"""Snapshots between real members, of this release and of the last one."""

import asyncio
from pathlib import Path

import pytest

from tests.support.absences import SETTINGS, Absences, installs
from tests.support.admin_cli import members
from tests.support.cluster import STEADY, Cluster
from tests.support.releases import installed
from tests.support.waiting import wait_for

pytestmark = pytest.mark.integration
BACKLOG_MB = 10


async def test_lagging_member_catches_up_from_a_snapshot_sent_to_or_from_the_last_release(tmp_path: Path) -> None:
    earlier = installed().program
    with Cluster(tmp_path, settings={**SETTINGS, **STEADY}) as cluster:
        absences = Absences(cluster)
        cluster[3].program = earlier
        await cluster.start_and_wait()
        await absences.publish(kept_mb=BACKLOG_MB)

        async def catch_up(member: int, *, source: int) -> None:
            """Let a member miss traffic, start it beside only `source`, and kill it once during the transfer."""
            third = cluster[6 - member - source]
            await cluster.restart()
            if await cluster.wait_leader() != third.id:  # a leader might retain its log
                await members(third.address, "transfer-leadership", str(third.id))
            await absences.miss_traffic(member)
            await asyncio.to_thread(third.kill)
            group = cluster[member].data_dir / "group-0"
            known = set(group.glob("gen-*"))
            cluster[member].start()
            await wait_for(lambda: set(group.glob("gen-*")) - known, what="a transfer")
            await asyncio.to_thread(cluster[member].kill)
            await cluster.restart(member, source)
            await absences.wait_caught_up(member)

        await catch_up(1, source=2)
        assert all(each["base_index"] for each in installs(cluster[1])), "it reuses its backlog"

        await catch_up(3, source=1)  # The release gets the files that member 1 has joined
        await catch_up(2, source=3)
        await absences.drain(2)
