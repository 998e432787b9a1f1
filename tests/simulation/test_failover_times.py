"""The times of docs/operations/failover.md, with the default timers."""

import pytest

from sybline.replication.raft.timing import Timing
from tests.simulation.configurations import Configuration
from tests.simulation.simulation import Simulation

pytestmark = [pytest.mark.simulation, pytest.mark.slow]

FORMED_S = 10.0


@pytest.mark.parametrize("seed", range(3))
def test_election_timeout_drops_to_at_most_60_ms_when_the_leader_disconnects(seed: int) -> None:
    cluster = Simulation(Configuration(timing=Timing(), slow_sync_rate=0.0, is_hasty=False), f"failover {seed}")
    for host in cluster.hosts.values():
        host.start()
    cluster.events.run_until(FORMED_S)
    nodes = {member: host.running()[0] for member, host in cluster.hosts.items()}
    [leader] = {node.leader for node in nodes.values()}
    del nodes[leader]
    for node in nodes.values():
        assert 0.5 < node.elections.deadline_s - node.now_s() <= 2.1, "a silent leader has a second or two"
        node.peer_disconnected(leader)
        assert node.elections.deadline_s - node.now_s() <= 0.06
