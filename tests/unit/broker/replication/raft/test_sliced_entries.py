"""An entry that takes several ticks is still applied at one instant (ADR-0038)."""

import pytest

from sybline.replication.calls import codec
from sybline.state_machine import commands as c
from sybline.state_machine.replies import Done
from sybline.state_machine.vhosts import change_batches
from tests.support.lone_broker import CALLER
from tests.support.queue_definitions import stream_declaration
from tests.unit.broker.replication.raft.stepped_cluster import SteppedCluster, SteppedMember

KEYS = [f"k{number}" for number in range(60)]
SEQUENCE = 1_000


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> SteppedCluster:
    """Return a cluster whose members have all made a part of the changes."""
    monkeypatch.setattr(change_batches, "CHANGES_PER_SLICE", 1)
    cluster = SteppedCluster()
    cluster.apply(stream_declaration(CALLER, "s"))
    batch = c.ChangeBatch(CALLER, tuple(c.Bind(CALLER, "s", key) for key in KEYS))
    cluster.leader.node.propose(codec.encode_request(0, SEQUENCE, 0, batch), lambda _obstacle: None)
    cluster.until(lambda: all(0 < count_bound(each) < len(KEYS) for each in cluster.members))
    return cluster


def count_bound(member: SteppedMember) -> int:
    return sum(bool(member.state.machine.vhost(0).queues_of(key)) for key in KEYS)


def assert_equal_states(cluster: SteppedCluster) -> None:
    cluster.publish(KEYS[-1], [b"It needs the last binding."])
    cluster.heal()
    assert len({each.state.machine.dump() for each in cluster.members}) == 1


def test_later_entries_wait_for_a_large_entry_and_leadership_is_kept(cluster: SteppedCluster) -> None:
    term = cluster.leader.node.term
    assert_equal_states(cluster)
    assert (cluster.leader.node.term, cluster.leader.replies[SEQUENCE]) == (term, Done())


def test_partly_applied_state_is_neither_checkpointed_nor_compared_between_members(cluster: SteppedCluster) -> None:
    member = cluster.followers[0]
    index, saved = member.node.applied_index, member.journal.checkpoint_index
    member.node.applier.call_at_index(index, lambda: pytest.fail("the state is not that of this index"))
    member.node.checkpointing.request(index)
    cluster.until(lambda: member.journal.checkpoint_index > saved)
    assert member.journal.checkpoint_index == index + 1


def test_leader_that_crashes_while_applying_a_large_entry_replays_all_of_it(cluster: SteppedCluster) -> None:
    leader = cluster.leader
    leader.stop(power=True)
    leader.start()
    assert_equal_states(cluster)


def test_snapshot_supersedes_a_partly_applied_entry(cluster: SteppedCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    member = cluster.followers[0]
    with monkeypatch.context() as patch:
        patch.setattr(member.state, "apply_slice", lambda *_: None)
        member.node.request_full_snapshot("a test", is_state_diverged=True)
        cluster.until(lambda: member.installs)
    assert_equal_states(cluster)
