"""What members do after disks were rolled back, step by step (rule 10, ADR-0014)."""

import random
from contextlib import closing

import pytest
from structlog.testing import capture_logs

from sybline.replication.raft import rules
from sybline.replication.raft.divergence import Diverged
from sybline.replication.raft.messages import Append, AppendReply, SnapshotChunk, SnapshotReply
from sybline.storage.identity import Identity
from sybline.storage.journal import COMMAND, Entry, Journal
from tests.simulation.configurations import SMALL
from tests.simulation.disk import SimulatedDisk
from tests.simulation.durable import DurableView
from tests.simulation.host import CLUSTER, ROOT
from tests.simulation.simulation import simulate
from tests.simulation.stage import Stage

pytestmark = pytest.mark.simulation


def replicate(stage: Stage, entries: int, followers: tuple[int, ...] = (2, 3, 4)) -> None:
    for _ in range(entries):
        stage.propose(1, 1)
        for follower in followers:
            stage.exchange(1, follower)


def led_by_1(entries: int = 10, **options) -> Stage:
    stage = Stage(**options)
    stage.lead(1, 2, 3)
    replicate(stage, entries)
    return stage


@pytest.mark.slow
def test_disk_rollback_simulation_produces_runs_with_and_without_log_divergence() -> None:
    totals = [simulate("rollback", seed).totals for seed in range(10)]
    restored = [each for each in totals if each["restores"]]
    assert any(each["diverged"] for each in restored)
    assert any(not each["diverged"] for each in restored)


def test_leader_resends_entries_to_a_follower_whose_disk_was_rolled_back_and_logs_the_rollback() -> None:
    stage = led_by_1()
    snapshot = stage.disks[2].durable_copy()
    replicate(stage, 10)
    stage.nodes[1].peer_disconnected(2)
    stage.disks[2].roll_back(snapshot)
    stage.checker.rolled_back(2, DurableView(stage.disks[2], ROOT, Identity(CLUSTER, 2)))
    stage.start(2)
    assert stage.journal(2).last == 11
    with capture_logs() as logs:
        stage.remind(1, 2)
        stage.exchange(1, 2)
    assert stage.journal(2).last == stage.journal(1).last == 21
    assert [(line["event"], line["member"]) for line in logs] == [("follower_rolled_back", 2)]


@pytest.mark.parametrize("is_restarted", [False, True])
@pytest.mark.parametrize(
    "message",
    [
        Append(9, prev=5, prev_term=9, commit=0, round=1, entries=()),
        Append(9, prev=4, prev_term=1, commit=0, round=1, entries=(Entry(5, 9, COMMAND, b"other"),)),
        Append(9, prev=4, prev_term=1, commit=0, round=1, entries=(Entry(5, 1, COMMAND, b"same term"),)),
        SnapshotChunk(9, index=5, index_term=9, snapshot_id=1, total=10, offset=0, round=1, data=b""),
    ],
    ids=["heartbeat", "entry", "payload", "snapshot"],
)
def test_follower_stops_if_the_leader_contradicts_its_committed_entries(message, is_restarted: bool) -> None:
    stage = led_by_1()
    if is_restarted:
        stage.start(2)
    with pytest.raises(Diverged, match=r"leader, member 3, at or before entry 5\."):
        stage.nodes[2].receive(3, message)
    assert stage.journal(2).last == 11


def test_follower_detects_conflicts_in_compacted_entries() -> None:
    stage = led_by_1(60, forgetful=(2,))
    stage.finish_background(2)
    while stage.journal(2).first == 1:
        replicate(stage, 1)
        stage.finish_background(2)
    with pytest.raises(Diverged):
        stage.nodes[2].receive(3, Append(9, prev=2, prev_term=9, commit=0, round=1, entries=()))


def test_leader_ignores_a_match_index_beyond_its_log_and_logs_it_once() -> None:
    stage = led_by_1()
    stage.propose(1, 1)
    leader = stage.nodes[1]
    with capture_logs() as logs:
        for peer in (2, 3, 2, 3):
            leader.receive(peer, AppendReply(leader.term, ok=True, prev=11, match=103, hint=0, round=1))
            leader.tick()
    assert leader.commit_index == 11
    assert [(line["event"], line["member"]) for line in logs] == [("follower_diverged", 2), ("follower_diverged", 3)]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_leader_survives_random_follower_replies(seed: int) -> None:
    rng = random.Random(seed)
    stage = led_by_1(1, forgetful=(1,))
    while stage.journal(1).first == 1:
        replicate(stage, 1)
        stage.finish_background(1)
    leader, last = stage.nodes[1], stage.journal(1).last
    for _ in range(1_000):
        progress = leader.replicator.progress[5]
        numbers = (0, 0, 1, progress.next - 1, rng.randrange(last), last, last + 1, 1 << 63)
        prev, match, other = rng.choices(numbers, k=3)
        if rng.random() < 0.7:
            leader.receive(5, AppendReply(leader.term, rng.random() < 0.3, prev, match, other, 1))
        else:
            snapshot_id = progress.transfer.snapshot.snapshot_id if progress.transfer else 0
            leader.receive(5, SnapshotReply(leader.term, prev, snapshot_id, other, rng.choice((0, 0, match)), 1))
        leader.tick()
    replicate(stage, 1)
    assert leader.commit_index == last + 1


def test_candidate_uses_wall_clock_ms_as_its_term_only_if_it_saw_no_leader_since_its_restart() -> None:
    stage = led_by_1()
    stage.start(2)
    stage.remind(1, 2)
    replicate(stage, 1)
    stage.lose()
    stage.lead(2, 3, 4)
    assert stage.nodes[2].term == 2
    stage.lose()
    stage.start(3)
    stage.lead(3, 4, 5)
    assert stage.nodes[3].term == stage.clock.wall_ms()


def test_term_increases_after_a_restart_even_if_the_wall_clock_is_behind() -> None:
    assert {rules.term_after_restart(5_000, wall_ms=wall_ms) for wall_ms in (0, 1_007, 5_000)} == {5_001, 5_008}


def opened(disk: SimulatedDisk) -> Journal:
    return Journal.open(ROOT, cluster_id=CLUSTER, member=1, files=disk, options=SMALL)


def test_commit_index_is_not_kept_across_restarts_before_bootstrap_completes() -> None:
    disk = SimulatedDisk(random.Random(0))
    with closing(opened(disk)) as journal:
        journal.set_vote(1, None)
        journal.append([Entry(1, 1, COMMAND, b"")])
        journal.sync()
        journal.note_committed(1)
    assert opened(disk).committed == 0


def test_persisted_commit_index_covers_only_previously_synced_entries() -> None:
    disk = SimulatedDisk(random.Random(0))
    with closing(opened(disk)) as journal:
        journal.set_vote(2, None)
        journal.set_cluster_uid(1)
        journal.append([Entry(index, 1, COMMAND, b"old") for index in (1, 2, 3)])
        journal.sync()
        journal.truncate_from(2)
        journal.append([Entry(index, 2, COMMAND, b"new") for index in (2, 3)])
        journal.note_committed(3)
        journal.sync()  # if this write were torn, the old entries 2 and 3 would pass for committed ones
        assert opened(disk.durable_copy()).committed == 1
    assert opened(disk).committed == 3
