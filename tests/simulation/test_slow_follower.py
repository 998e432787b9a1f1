"""A follower with a slow disk still replies to heartbeats, and entries being written are not resent."""

from collections.abc import Callable
from types import SimpleNamespace

import pytest

from sybline.replication.raft.messages import AppendReply, decode
from sybline.replication.raft.progress import Mode
from tests.simulation.configurations import QUICK
from tests.simulation.stage import Stage

pytestmark = pytest.mark.simulation
LEADER, SLOW = 1, 3
Work = Callable[[], None]


def stage_with_a_slow_follower() -> tuple[Stage, list[tuple[Work, Work]]]:
    """Return a stage on which a follower has received entries, and its pending fsync."""
    stage = Stage()
    stage.lead(LEADER, 2, SLOW)
    for _ in range(3):
        for member in (2, 3, 4, 5):
            stage.exchange(LEADER, member)
    syncs: list[tuple[Work, Work]] = []
    stage.nodes[SLOW]._sync_thread = SimpleNamespace(start=lambda run, done, *, is_awaited: syncs.append((run, done)))
    stage.propose(LEADER, 3)
    stage.deliver((LEADER, SLOW), 1)
    assert len(syncs) == 1
    return stage, syncs


def pass_time(stage: Stage, seconds: float) -> None:
    stage.clock.jumped_s += seconds
    stage.nodes[LEADER].tick()


def test_heartbeat_reply_keeps_a_follower_in_probe_mode_until_its_fsync_completes() -> None:
    stage, [(run, done)] = stage_with_a_slow_follower()
    progress = stage.nodes[LEADER].replicator.progress[SLOW]
    pass_time(stage, QUICK.heartbeat_s)
    pass_time(stage, QUICK.retry_s + 0.01)
    assert progress.mode is Mode.PROBE, "no answer for so long: something may be lost"
    stage.exchange(LEADER, SLOW, rounds=1)
    assert progress.round, "it was heard"
    assert progress.mode is Mode.PROBE
    run()
    done()
    stage.exchange(LEADER, SLOW)
    assert progress.mode is Mode.REPLICATE


def test_follower_reports_missing_entries_while_its_disk_is_busy() -> None:
    stage, _ = stage_with_a_slow_follower()
    stage.propose(LEADER, 1)
    stage.lose()
    pass_time(stage, QUICK.heartbeat_s)
    stage.deliver((LEADER, SLOW), 1)
    [answer] = [decode(*frame) for frame in stage._under_way[SLOW, LEADER]]
    assert isinstance(answer, AppendReply)
    assert not answer.ok
