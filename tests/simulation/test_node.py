"""Raft node behaviour that the simulator's invariants do not cover."""

from dataclasses import replace

import pytest

from sybline import limits
from sybline.replication.raft.applier import APPLY_S_PER_TICK
from sybline.replication.raft.repair.repairs import POLL_S
from tests.simulation.disk import UNLIMITED
from tests.simulation.stage import Stage
from tests.simulation.tags import TAG

pytestmark = pytest.mark.simulation


def test_proposal_after_lost_leadership_is_rejected_but_not_as_overload() -> None:
    stage = Stage()
    stage.lead(1, 2, 3)
    stage.exchange(1, 2)
    stage.exchange(1, 3)
    node = stage.nodes[1]
    overloaded: list[bool] = []
    node.propose(TAG.pack(1), overloaded.append)
    assert overloaded == []
    node.elections.become_follower(node.term + 1, None)
    node.tick()
    assert overloaded == [False]


def write_control_files(stage: Stage) -> None:
    """Let the leader write its mirrors and ORIGIN, so that only checkpoints are left for its file thread."""
    for _ in range(5):
        stage.clock.jumped_s += POLL_S
        stage.exchange(1, 2)
        stage.exchange(1, 3)
        stage.nodes[1].tick()
        stage.finish_background(1)
    assert stage.journal(1).directory.owner.inherited is not None


def test_checkpoint_backs_off_on_a_full_disk() -> None:
    stage = Stage(forgetful=(1,))
    stage.lead(1, 2, 3)
    write_control_files(stage)
    for _ in range(60):
        stage.propose(1, 1)
        stage.exchange(1, 2)
        stage.exchange(1, 3)
    disk = stage.disks[1]
    disk.capacity = disk.used()
    assert stage.finish_background(1) == 1
    node = stage.nodes[1]
    for _ in range(5):
        node.tick()
    assert stage.finish_background(1) == 0, "each try costs a capture of the whole state"
    disk.capacity = UNLIMITED
    stage.clock.jumped_s += 10.0
    node.tick()
    assert stage.finish_background(1) == 1
    assert stage.journal(1).checkpoint_index == node.applied_index


def test_checkpoint_is_taken_once_the_total_time_spent_applying_entries_reaches_the_threshold() -> None:
    stage = Stage()
    stage.lead(1, 2, 3)
    node = stage.nodes[1]
    write_control_files(stage)
    node.checkpointing.thresholds = replace(node.checkpointing.thresholds, work_s=0.2)
    apply = node.state.apply

    def slow(index: int, term: int, payload: bytes) -> None:
        stage.clock.jumped_s += 0.06
        apply(index, term, payload)

    node.state.apply = slow
    due_after = []
    for _ in range(10):
        stage.propose(1, 1)
        stage.exchange(1, 2)
        stage.exchange(1, 3)
        due_after.append(stage.finish_background(1) > 0)
    assert due_after.index(True) in (3, 4)
    assert any(due_after[5:]), "the next one after as much work again"


def test_slow_entries_are_applied_in_small_batches_so_heartbeats_continue() -> None:
    stage = Stage()
    stage.lead(1, 2, 3)
    stage.exchange(1, 2)
    stage.exchange(1, 3)
    node = stage.nodes[1]
    apply, turn, turns = node.state.apply, node.applier.apply_committed, []

    def slow(index: int, term: int, payload: bytes) -> None:
        stage.clock.jumped_s += APPLY_S_PER_TICK / 2
        apply(index, term, payload)

    def counted() -> None:
        before = node.applied_index
        turn()
        turns.append(node.applied_index - before)

    node.state.apply, node.applier.apply_committed = slow, counted
    stage.propose(1, 6)
    stage.exchange(1, 2)
    stage.exchange(1, 3)
    while node.tick() == 0.0:  # the next turn follows at once
        pass
    assert sum(turns) == 6
    assert max(turns) == 2


def test_large_entry_is_not_resent_before_its_estimated_transfer_time() -> None:
    stage = Stage()
    stage.lead(1, 2, 3)
    stage.exchange(1, 2)
    stage.exchange(1, 3)
    size_bytes = 8 * limits.APPEND_BYTES_MAX
    stage.nodes[1].count_proposal_for_group_commit()
    stage.nodes[1].queue_command(bytes(size_bytes), lambda _result, _error: None)
    stage.nodes[1].tick()
    arrives_after_s = size_bytes / limits.LARGE_ENTRY_BYTES_PER_S

    def copies_sent(after_s: float) -> int:
        stage.clock.jumped_s += after_s
        stage.nodes[1].tick()
        return sum(len(body) >= size_bytes for _, body in stage._under_way[1, 2])

    assert copies_sent(after_s=0.0) == 1
    assert [copies_sent(after_s=arrives_after_s / 5) for _ in range(4)] == [1] * 4
    assert copies_sent(after_s=arrives_after_s / 4 + stage.nodes[1].timing.retry_s) == 2
    assert copies_sent(after_s=arrives_after_s / 2) == 2, "nor while it is probed for"


@pytest.mark.slow
def test_a_slow_connection_is_not_filled_with_copies_of_large_entries() -> None:
    stage = Stage()
    stage.lead(1, 2, 3)
    stage.exchange(1, 2)
    leader, to_follower = stage.nodes[1], (1, 2)
    for _ in range(12):
        leader.count_proposal_for_group_commit()
        leader.queue_command(bytes(4 * limits.APPEND_BYTES_MAX), lambda _result, _error: None)
    leader.tick()
    while leader.replicator.progress[2].match < leader.journal.last:
        for _ in range(10):  # one of them arrives in 0.3 s, which is slow
            stage.clock.jumped_s += 0.03
            leader.tick()
            stage.exchange(1, 3)
            stage.exchange(1, 4)
        sizes = [len(body) for _, body in stage._under_way[to_follower]]
        assert sum(sizes) < 2 * limits.WINDOW_BYTES_MAX
        large = next((at for at, size in enumerate(sizes) if size > limits.APPEND_BYTES_MAX), len(sizes) - 1)
        stage.deliver(to_follower, large + 1)
        stage.deliver((2, 1), len(stage._under_way[2, 1]))
