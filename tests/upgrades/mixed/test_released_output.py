"""A script that was written for the last release finds every key that it could read there, with the same type."""

import asyncio
import json
import re
from collections.abc import Callable

import pytest

from sybline.state_machine import versions
from tests.support.cluster import Cluster
from tests.support.releases import THIS, Release, installed
from tests.upgrades.mixed.released_output import PINNED, probe_keys, wait_for_version

pytestmark = pytest.mark.integration
# The keys whose removal the release notes name: the old names of limits in exports.
REMOVED = re.compile(r"\.(queues\.[\w-]+|settings\.queues)\.(messages|bytes|deliveries|exported_limits)\b")


async def find_missing(cluster: Cluster, commands: Release) -> dict[str, object]:
    """Return the keys that are missing, by source."""
    await cluster.start_and_wait()
    await wait_for_version(cluster, versions.KNOWN)
    found, pinned = await asyncio.to_thread(probe_keys, cluster, commands), json.loads(PINNED.read_text())
    promised = {source: {key for key in keys.split() if not REMOVED.search(key)} for source, keys in pinned.items()}
    return {
        source: missing
        for source, keys in promised.items()
        if (missing := sorted(keys - found[source]) if source in found else "it failed")
    }


async def test_output_keeps_all_keys_of_the_last_release(own_cluster: Callable[..., Cluster]) -> None:
    assert await find_missing(own_cluster(members=1, management=True), THIS) == {}


async def test_released_cli_keeps_its_output_keys_against_a_current_member(own_cluster: Callable[..., Cluster]) -> None:
    missing = await find_missing(own_cluster(members=1, management=True), await asyncio.to_thread(installed))
    # It need not read the backups of a later release.
    assert {source: keys for source, keys in missing.items() if not source.startswith("backup")} == {}
