"""A cluster whose disks take a second for each sync is slow, but it has one leader and keeps it."""

import pytest

from sybline.replication.raft.timing import Timing
from tests.simulation.configurations import Configuration
from tests.simulation.simulation import Simulation

pytestmark = pytest.mark.simulation

SYNC_S = 1.0  # as long as the shortest election time-out
FORMS_S = 50.0  # of these a new member needs 22 for the files that it begins with
GOES_ON_S = 40.0
WRITES_MIN = 200


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_a_cluster_on_slow_disks_forms_and_keeps_its_leader(seed: int) -> None:
    configuration = Configuration(timing=Timing(), sync_s=SYNC_S, slow_sync_rate=0.0, is_hasty=False, seconds=FORMS_S)
    cluster = Simulation(configuration, f"slow disks {seed}")
    for host in cluster.hosts.values():
        host.start()
    cluster.events.run_until(FORMS_S)
    nodes = [host.running()[0] for host in cluster.hosts.values()]
    assert len({node.leader for node in nodes} - {None}) == 1
    assert all(node.configuration.cluster_uid and node.ready for node in nodes)
    term = max(node.term for node in nodes)
    cluster.plan_client(FORMS_S + GOES_ON_S)
    cluster.events.run_until(FORMS_S + GOES_ON_S)
    assert {node.term for node in nodes} == {term}
    assert cluster.totals["acknowledged"] >= WRITES_MIN
