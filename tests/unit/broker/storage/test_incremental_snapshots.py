"""Incremental snapshots reuse the follower's bodies, and never lose or mix up a body."""

import errno
from itertools import count
from unittest import mock

import pytest

from sybline.storage.journal import BadSnapshot, Installation
from sybline.storage.log.log_index import NO_ENTRY, EntryId
from tests.simulation.disk import UNLIMITED, Crashed
from tests.simulation.stage import Stage
from tests.support.journal_model import send_image
from tests.support.journal_pair import BODY_BYTES, JournalPair


def install(installation: Installation) -> None:
    installation.finish(lambda _state: None)


def after_absence(seed: int = 1, *, backlog: int = 25, live_share: float = 1.0) -> JournalPair:
    pair = JournalPair(seed, live_share=live_share)
    for _ in range(backlog // 25):
        pair.commit(25, term=1)
    pair.commit(20, term=2, missed=True)
    return pair


@pytest.mark.parametrize("backlog", [25, 300])
def test_snapshot_size_and_disk_usage_depend_on_the_missed_entries_and_not_on_the_backlog(backlog: int) -> None:
    pair = after_absence(backlog=backlog)
    disk = pair.disks[2]
    allowed = 2 * 20 * (BODY_BYTES + 60) + pair.leader.checkpoint_bytes
    disk.capacity = disk.used() + allowed
    installation = pair.transfer()
    install(installation)
    assert installation.total_bytes < allowed
    assert (pair.follower.last, pair.wrong_bodies()) == (pair.leader.last, [])


@pytest.mark.parametrize("seeds", [range(1), pytest.param(range(1, 30), marks=pytest.mark.slow)], ids=["one", "many"])
def test_repeated_snapshots_keep_members_in_sync_across_terms_and_restarts(seeds: range) -> None:
    for seed in seeds:
        print("seed", seed)
        pair = JournalPair(seed, live_share=(0.3, 0.6, 1.0)[seed % 3])
        for term in range(1, 12, 3):
            pair.commit(25, term=term)
            pair.commit(20, term=term + 1, missed=True)
            pair.commit(20, term=term + 2, missed=True)
            if term > 1:
                pair.restart()
            if term == 7:  # a full snapshot of files that were joined before
                pair.follower.set_vote(term + 2, None)
                install(send_image(pair.leader, pair.follower, 1_000))
            else:
                install(installation := pair.transfer())
                assert installation.base != NO_ENTRY
            assert (pair.follower.last, pair.wrong_bodies()) == (pair.leader.last, [])
            for file in pair.follower.cold.tier:
                if file.has_sidecar and pair.rng.random() < 0.5:
                    pair.disks[pair.follower.identity.member].poke(file.sidecar_path, b"damaged")
            pair.restart()
            assert pair.wrong_bodies() == []
            pair.leader, pair.follower = pair.follower, pair.leader


@pytest.mark.slow
@pytest.mark.parametrize("power", [False, True], ids=["crash", "power loss"])
def test_a_crash_at_any_step_leaves_the_old_or_the_new_state(power: bool) -> None:
    found = set()
    for step in count(1):
        pair = after_absence(live_share=0.6)
        pair.disks[2].crash_at = pair.disks[2].steps + step
        try:
            install(pair.transfer())
            while work := pair.follower.cold.next_maintenance_job(0, lambda payload, _runs: payload):
                work.run()
                work.done()
            break
        except Crashed:
            pair.restart(power=power)
        found.add(pair.follower.last)
        assert pair.wrong_bodies() == [], f"step {step}"
    assert found == {25, 45}


def test_snapshot_verification_fails_on_a_full_disk_and_a_retry_succeeds_once_space_is_freed() -> None:
    pair = after_absence()
    installation = pair.transfer()
    pair.disks[2].capacity = pair.disks[2].used()
    with pytest.raises(OSError, match="no space"):
        installation.run_verify()
    pair.disks[2].capacity = UNLIMITED
    install(pair.transfer())
    assert (pair.follower.last, pair.wrong_bodies()) == (45, [])


def test_corrupt_body_on_a_follower_is_reported_as_damage_after_installing_an_incremental_snapshot() -> None:
    pair = after_absence()
    span = pair.follower.disk_range_of(3)
    data = bytearray(pair.disks[2].peek(span.path))
    data[span.start + 50] ^= 1
    pair.disks[2].poke(span.path, bytes(data))
    install(pair.transfer())
    assert list(pair.follower.damage.files) == [pair.follower.disk_range_of(3).path] != [span.path]


def test_follower_rejects_an_incremental_snapshot_with_an_unknown_base() -> None:
    pair = after_absence()
    with pytest.raises(BadSnapshot, match="snapshot based on entry 27"):
        install(send_image(pair.leader, pair.follower, 1_000, EntryId(2, 27)))


def stage_after_absence() -> Stage:
    """Member 1 leads, and has dropped the log that member 5 has missed."""
    stage = Stage(forgetful=(1,))
    stage.lead(1, 2, 3)
    for number in range(60):
        stage.propose(1, 1)
        for member in (2, 3, 5) if number < 15 else (2, 3):
            stage.exchange(1, member, rounds=3)
    stage.finish_background(1)
    stage.nodes[1].peer_disconnected(5)
    stage.lose()
    return stage


def test_follower_needing_an_incremental_snapshot_reports_out_of_disk_space_while_its_log_is_full() -> None:
    stage = stage_after_absence()
    with mock.patch.object(type(stage.journal(5)), "is_full", True):
        stage.remind(1, 5)
        stage.exchange(1, 5)
    assert stage.nodes[5].is_out_of_disk_space


@pytest.mark.parametrize("has_links", [True, False])
def test_a_member_falls_back_to_a_full_snapshot_only_without_hard_links(has_links: bool) -> None:
    stage = stage_after_absence()
    if not has_links:
        stage.disks[5].link = mock.Mock(side_effect=OSError(errno.EPERM, "Operation not permitted"))
    for _ in range(3):
        stage.remind(1, 5)
        stage.exchange(1, 5)
        stage.finish_background(5)
    assert stage.journal(5).checkpoint_index == 40
    assert stage.nodes[5].applied_index == stage.nodes[1].applied_index
    assert stage.checker.totals["incremental installs"] == has_links
