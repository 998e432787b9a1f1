"""Filters on real members, through the death of a leader."""

import os
from collections.abc import Callable

import pytest

from tests.support.client import Client, logged_in
from tests.support.cluster import Cluster
from tests.support.filter_model import Comparison

pytestmark = pytest.mark.integration
SEED = int(os.environ.get("SEED", "3"))


async def test_filtered_operations_agree_with_a_plain_loop_when_the_leader_dies_between_two_calls(
    own_cluster: Callable[..., Cluster],
) -> None:
    print(f"SEED={SEED}")
    cluster = own_cluster(settings={"SYBLINE_RAFT__CHECKPOINT_ENTRIES": "100"})
    leader = await cluster.start_and_wait()

    async def fail_over(comparison: Comparison) -> None:
        if cluster[leader].is_running:
            cluster[leader].kill()
            await cluster.wait_leader(among=set(cluster.members) - {leader})
            comparison.client = survivor

    async with await logged_in(cluster[leader].address) as first, Client(cluster[leader % 3 + 1].address) as survivor:
        survivor.metadata = first.metadata
        await Comparison(SEED, first, fail_over).run(operations=8)
    assert not cluster[leader].is_running
