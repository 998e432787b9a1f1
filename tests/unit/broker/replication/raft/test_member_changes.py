"""A new leader judges a change of members only by what its followers have reported to it."""

import pytest

from sybline.errors import NoLeader
from sybline.membership.configuration import AddLearner
from tests.unit.broker.replication.raft.stepped_cluster import TICK_S, SteppedCluster


def test_new_leader_changes_no_member_until_a_silent_follower_has_had_time_to_report():
    cluster, changed = SteppedCluster(), []
    cluster.leader.stop()
    leader = cluster.leader.node

    def add_learner():
        version = leader.configuration.version
        leader.changes.propose_change(
            AddLearner(4, "m4", "m4:1111"), expected_version=version, force=False, done=changed.append
        )

    with pytest.raises(NoLeader, match="has not heard from all followers yet"):
        add_learner()
    cluster.tick(round(leader.timing.election_s / TICK_S) + 1)
    add_learner()
    cluster.until(lambda: changed)
    assert 4 in changed[0].learners
