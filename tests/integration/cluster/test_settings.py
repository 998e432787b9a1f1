"""A running member applies or rejects a changed settings file within seconds."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import yaml

from sybline.v1 import admin_pb2 as pb
from tests.support.admin_cli import ask, members
from tests.support.client import Client, logged_in
from tests.support.cluster import STEADY, Cluster
from tests.support.volumes import MountedVolume
from tests.support.waiting import wait_for, wait_until

pytestmark = pytest.mark.integration


def config(level: str, lease_s: float, **more: Any) -> dict[str, bytes]:
    tree = {"log": {"level": level}, "queues": {"lease_s": lease_s}, **more}
    return {"sybline.yaml": yaml.safe_dump(tree).encode()}


async def test_changed_file_is_reloaded_and_an_invalid_one_is_rejected(
    own_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    volume = MountedVolume(tmp_path / "config", config("error", 300))
    path = str(tmp_path / "config" / "sybline.yaml")
    cluster = own_cluster(members=1, settings={"SYBLINE_CONFIG": path})
    await cluster.start_and_wait()
    process = cluster[1].process

    async def status() -> Any:
        return await members(cluster[1].address, "status")

    async def metric(name: str) -> float:
        return (await cluster.metrics(1))[name]

    async with await logged_in(cluster[1].address) as first:
        await first.create_queue("q")
        await first.publish("q", b"one")
        old = (await status())["config_sha256"]
        await _wait_for_lease_duration(cluster, 1, "300")

        volume.update(config("info", 0.1, raft={"heartbeat_s": 0.2}))
        # The last thing that a member does with a new file. The new level of the log counts already.
        await wait_for(lambda: "settings_in_force" in cluster[1].log_text(), what="the file is in force")
        assert await metric("sybline_settings_reloads_total") == 1
        told = await status()
        assert told["config_sha256"] != old
        assert told["settings_pending"] == ["raft.heartbeat_s"]
        assert "member_ready" not in cluster[1].log_text(), "the level at the start"
        await _wait_for_lease_duration(cluster, 1, "0.1")
        assert len(await first.fetch("q")) == 1, "leased for a tenth of a second"
        async with await logged_in(cluster[1].address) as second:
            await wait_until(lambda: _fetched(second), what="the short lease has ended")

        volume.update(config("loud", 0.1))
        await wait_for(lambda: "settings_refused" in cluster[1].log_text(), what="the bad file is refused")
        assert await metric("sybline_settings_reloads_refused_total") == 1
        refused = await status()
        assert "log.level" in refused["settings_refused_because"]
        assert refused["config_sha256"] == told["config_sha256"]
    assert cluster[1].process is process
    assert await cluster.stop_all() == {1: 0}
    await wait_for(lambda: "member_stopped" in cluster[1].log_text(), what="its last line")


async def test_members_use_the_leaders_cluster_wide_settings_and_report_differences(
    own_cluster: Callable[..., Cluster],
) -> None:
    cluster = own_cluster(settings=STEADY)
    for number, member in cluster.members.items():
        member.environment["NODE_TTL"] = str(100 + number)
    leader = await cluster.start_and_wait()
    for member in cluster.members:
        await _wait_for_lease_duration(cluster, member, str(100 + leader))
    follower = next(member for member in cluster.members if member != leader)
    [told] = (await members(cluster[follower].address, "status"))["settings_outweighed"]
    assert told.startswith(f"queues.lease_s: {100 + follower} here, {100 + leader} in the cluster")

    await members(cluster[leader].address, "transfer-leadership", str(follower))
    await _wait_for_lease_duration(cluster, leader, str(100 + follower))
    await ask(cluster[follower].address, "UpdateSettings", pb.UpdateSettingsRequest(values={"queues.lease_s": "9"}))
    await asyncio.to_thread(cluster[follower].stop)
    await cluster.restart()
    for member in cluster.members:
        await _wait_for_lease_duration(cluster, member, "9")


async def _wait_for_lease_duration(cluster: Cluster, member: int, seconds: str) -> None:
    """Wait until a member leases messages for this time."""

    async def is_so() -> bool:
        listed = await ask(cluster[member].address, "ListSettings", pb.ListSettingsRequest())
        return any((each.name, each.value) == ("queues.lease_s", seconds) for each in listed.settings)

    await wait_until(is_so, what=f"member {member} leases messages for {seconds} s")


async def _fetched(client: Client) -> bool:
    return len(await client.fetch("q")) == 1
