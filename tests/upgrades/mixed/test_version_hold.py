"""`member.max_state_version` on a running member. `make test SUITE=rollback` goes back to the last release with it."""

from collections.abc import Callable
from pathlib import Path

import pytest

from sybline.state_machine import versions
from tests.support.cluster import Cluster
from tests.upgrades.mixed.released_output import wait_for_version

pytestmark = pytest.mark.integration


async def test_unsetting_max_state_version_upgrades_the_state_version_without_a_restart(
    own_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    (file := tmp_path / "member.yaml").write_text("{}")
    (optional := Path(f"{file}.optional")).write_text("member: {max_state_version: 5}")
    cluster = own_cluster(members=1, settings={"SYBLINE_CONFIG": str(file)})
    await cluster.start_and_wait()
    await wait_for_version(cluster, 5)
    optional.write_text("{}")
    await wait_for_version(cluster, versions.KNOWN)
