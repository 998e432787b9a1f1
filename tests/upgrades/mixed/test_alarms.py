"""Resource alarms in a cluster with members of the last release."""

from pathlib import Path

import pytest

from tests.faults.chaos.alarms import add_settings_file, memory_alarm, wait_for_alarms
from tests.support import releases
from tests.support.admin_cli import members, run_members
from tests.support.client import logged_in
from tests.support.cluster import STEADY, Cluster

pytestmark = pytest.mark.integration


async def test_leader_with_an_alarm_yields_to_a_member_of_the_previous_release(tmp_path: Path) -> None:
    with Cluster(tmp_path, settings=STEADY) as cluster:
        new = cluster[1]
        add_settings_file(new)
        cluster[2].program = cluster[3].program = releases.installed().program
        await cluster.start_and_wait()
        await members(new.address, "transfer-leadership", "1")
        with memory_alarm(new):
            await wait_for_alarms(new, {1: ["memory"]})
            async with await logged_in(new.address) as client:
                await client.create_queue("orders")
                await client.publish("orders", b"confirmed")
            assert "has a memory alarm" in (await run_members(new.address, "transfer-leadership", "1")).err
