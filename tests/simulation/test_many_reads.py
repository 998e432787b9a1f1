"""Frequent reads cause no resent entries, no lost leadership and no stale results."""

from types import SimpleNamespace
from unittest import mock

import pytest

from sybline.replication.raft.replicator import ROUNDS_REMEMBERED
from sybline.replication.raft.timing import Timing
from tests.simulation import network
from tests.simulation.configurations import QUICK, Configuration
from tests.simulation.simulation import Simulation
from tests.simulation.stage import Stage

READ_EVERY_S = 0.001


def read_for_a_second(stage: Stage, *followers: int) -> tuple[int, int]:
    """Read at member 1 a thousand times; return how many were answered, and the bytes sent to the last follower."""
    answered: list[int | None] = []
    sent_bytes = 0
    for _ in range(1_000):
        stage.clock.jumped_s += READ_EVERY_S
        stage.nodes[1].read_index(answered.append)
        stage.nodes[1].tick()
        frames = stage._under_way.get((1, followers[-1]), [])
        sent_bytes += sum(len(payload) for _, payload in frames)
        for follower in followers:
            stage.exchange(1, follower, rounds=1)
    return sum(index is not None for index in answered), sent_bytes


def led_by_one() -> Stage:
    stage = Stage(voters=(1, 2, 3))
    stage.lead(1, 2, 3)
    for follower in (2, 3):
        stage.exchange(1, follower)
    return stage


def test_read_index_requests_do_not_each_resend_entries_to_a_slow_follower() -> None:
    stage = led_by_one()
    stage.nodes[3]._sync_thread = SimpleNamespace(start=lambda *_, is_awaited: None)  # its disk takes its time
    for _ in range(10):
        stage.nodes[1].queue_command(bytes(100_000), lambda _result, _error: None)
    stage.nodes[1].tick()
    answered, sent_bytes = read_for_a_second(stage, 2, 3)
    assert answered > 900
    assert sent_bytes < 15_000_000, "a megabyte a few times, not with each of a thousand reads"


def test_read_index_requests_do_not_each_load_log_entries_for_unresponsive_members() -> None:
    stage = led_by_one()
    stage.nodes[1].peer_disconnected(3)
    stage.propose(1, 50)
    stage.exchange(1, 2)
    journal = stage.journal(1)
    with mock.patch.object(journal, "slice", wraps=journal.slice) as sliced:
        assert read_for_a_second(stage, 2)[0] > 900
    assert sliced.call_count <= 20, "members 4 and 5 are there and silent: a few times a second each"


@pytest.mark.slow
def test_leader_under_read_load_keeps_leadership_despite_slow_replies() -> None:
    one_way_s = 0.05
    settings = Configuration(timing=Timing(), is_hasty=False, seconds=10.0, slow_sync_rate=0.0)
    with mock.patch.object(network, "LATENCY_S", (one_way_s, one_way_s * 1.05)):
        cluster = Simulation(settings, "many reads")
        for host in cluster.hosts.values():
            host.start()
        events = cluster.events
        events.run_until(12.0)
        [leader] = [host for host in cluster.hosts.values() if host.node.role == "leader"]
        term = leader.node.term

        def read() -> None:
            leader.act(lambda: (leader.node.read_index(lambda _index: None), leader.wake()))
            events.after(READ_EVERY_S, read)

        read()
        began = leader.node.replicator.round
        events.run_until(16.0)
        assert leader.node.replicator.round - began > ROUNDS_REMEMBERED
        assert (leader.node.role, leader.node.term) == ("leader", term)
        assert leader.node.quorum_confirmed


def test_stale_snapshot_reply_does_not_count_toward_the_read_index_quorum_after_a_restart() -> None:
    """The reply has a round number from before the restart, which the leader may not have reached yet."""
    stage = Stage(forgetful=(1,), voters=(1, 2, 5))
    stage.lead(1, 2)
    for _ in range(60):
        stage.propose(1, 1)
        stage.exchange(1, 2)
    stage.finish_background(1)
    for _ in range(200):
        stage.clock.jumped_s += QUICK.heartbeat_s
        stage.nodes[1].tick()
        stage.exchange(1, 2)
    stage.lose()
    stage.remind(1, 5)
    stage.exchange(1, 5)  # the image is there, and is being verified
    stage.lose()
    stage.start(1)
    stage.lead(1, 2)
    stage.exchange(1, 2)
    stage.exchange(1, 5)
    stage.finish_background(5)
    stage.exchange(1, 5)
    stage.lose()
    stage.lead(2, 5)  # member 1 is cut off
    stage.exchange(2, 5)
    stage.propose(2, 5)
    stage.exchange(2, 5)
    assert stage.nodes[2].commit_index > stage.nodes[1].commit_index
    read: list[int | None] = []
    stage.nodes[1].read_index(read.append)
    stage.nodes[1].tick()
    assert read == [], "no majority confirmed that it still leads"
