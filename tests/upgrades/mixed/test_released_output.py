"""A script that was written for any release finds every key that it could read there, with the same type."""

import asyncio
import json
from collections.abc import Callable

import pytest

from sybline.state_machine import versions
from tests.support.cluster import Cluster
from tests.support.releases import THIS, Release, installed, since
from tests.upgrades.mixed.released_output import PINNED, RELEASES, probe_keys, wait_for_version

pytestmark = pytest.mark.integration


async def find_missing(cluster: Cluster, commands: Release) -> dict[tuple[str, str], object]:
    """Return the keys that are missing, by release and source."""
    await cluster.start_and_wait()
    await wait_for_version(cluster, versions.KNOWN)
    found, pinned = await asyncio.to_thread(probe_keys, cluster, commands), json.loads(PINNED.read_text())
    return {
        (commit, source): missing
        for commit in RELEASES
        for source, keys in pinned[commit].items()
        if (missing := sorted({*keys.split()} - found[source]) if source in found else "it failed")
    }


async def test_output_keeps_all_keys_of_earlier_releases(own_cluster: Callable[..., Cluster]) -> None:
    assert await find_missing(own_cluster(members=1, management=True), THIS) == {}


@pytest.mark.parametrize("release", since(5))
async def test_released_cli_keeps_its_output_keys_against_a_current_member(
    own_cluster: Callable[..., Cluster], release: str
) -> None:
    missing = await find_missing(own_cluster(members=1, management=True), await asyncio.to_thread(installed, release))
    # It need not read the backups of a later one, or print the keys of one.
    for commit, source in list(missing):
        if source.startswith("backup") or RELEASES.index(commit) > RELEASES.index(release):
            del missing[commit, source]
    assert missing == {}
