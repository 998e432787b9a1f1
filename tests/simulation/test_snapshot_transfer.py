"""A follower without space for a snapshot pauses the transfer and retries later."""

import errno
from collections.abc import Iterator
from unittest import mock

import pytest

from sybline import limits
from sybline.errors import FailStop
from sybline.replication.raft.messages import SnapshotChunk, SnapshotReply, decode
from tests.simulation.configurations import QUICK
from tests.simulation.disk import UNLIMITED, SimulatedDisk
from tests.simulation.stage import Stage

pytestmark = pytest.mark.simulation
LEADER, BEHIND = 1, 5
HEARTBEAT_S = QUICK.heartbeat_s
RETRY_HEARTBEATS = 25
WINDOW_CHUNKS = 2


@pytest.fixture(autouse=True)
def small_snapshot_chunks_and_short_pauses() -> Iterator[None]:
    with (
        mock.patch.object(limits, "INSTALL_CHUNK_BYTES", 300),
        mock.patch.object(limits, "INSTALL_SPARE_BYTES", 0),
        mock.patch.object(limits, "INSTALL_WINDOW_CHUNKS", WINDOW_CHUNKS),
        mock.patch.object(limits, "INSTALL_RESUME_S", 2 * HEARTBEAT_S),
        mock.patch.object(limits, "INSTALL_RETRY_S", RETRY_HEARTBEATS * HEARTBEAT_S),
    ):
        yield


@pytest.fixture
def stage() -> Stage:
    """Member 1 leads and has dropped the log that member 5 lacks; member 4 is away."""
    stage = Stage(forgetful=(LEADER,))
    stage.lead(LEADER, 2, 3)
    stage.nodes[LEADER].peer_disconnected(4)
    for _ in range(60):
        stage.propose(LEADER, 1)
        stage.exchange(LEADER, 2)
        stage.exchange(LEADER, 3)
    stage.finish_background(LEADER)
    for _ in range(3):  # The mirrors of the control files must not take the space that a test leaves.
        stage.nodes[BEHIND].tick()
        stage.finish_background(BEHIND)
    stage.lose()
    pass_heartbeats(stage, 1)  # the leader learns the base, and sends the first chunk
    return stage


def pass_heartbeats(stage: Stage, count: int) -> list[SnapshotChunk]:
    """Run heartbeat rounds, and return the chunks sent to the lagging member."""
    chunks = []
    for _ in range(count):
        stage.clock.jumped_s += HEARTBEAT_S
        stage.remind(LEADER, BEHIND)
        for other in (2, 3):
            stage.exchange(LEADER, other, rounds=1)
        messages = [decode(*frame) for frame in stage._under_way.get((LEADER, BEHIND), [])]
        chunks += [message for message in messages if isinstance(message, SnapshotChunk)]
        stage.exchange(LEADER, BEHIND, rounds=1)
    return chunks


def fill(disk: SimulatedDisk, *, but: int = 0) -> None:
    disk.capacity = disk.used() + but


def installs(stage: Stage) -> bool:
    pass_heartbeats(stage, 4)
    stage.exchange(LEADER, BEHIND)
    stage.finish_background(BEHIND)
    return stage.nodes[BEHIND].applied_index >= stage.journal(LEADER).checkpoint_index > 0


def test_a_snapshot_transfer_that_cannot_fit_does_not_start_and_sends_no_data(stage: Stage) -> None:
    fill(stage.disks[BEHIND])
    pass_heartbeats(stage, 1)
    assert stage.nodes[BEHIND].is_out_of_disk_space
    later = pass_heartbeats(stage, 20)
    assert len(later) == 20, "chunks are the heartbeats of a member that takes an image"
    assert {chunk.data for chunk in later} == {b""}
    assert stage.nodes[BEHIND].role == "follower"
    assert stage.nodes[BEHIND].leader == LEADER


def test_member_that_needs_a_snapshot_is_not_ready_until_the_snapshot_is_installed(stage: Stage) -> None:
    behind = stage.nodes[BEHIND]
    fill(stage.disks[BEHIND])
    pass_heartbeats(stage, 4)
    assert behind.leader == LEADER
    assert not behind.ready, "it lacks everything that the image has"
    stage.disks[BEHIND].capacity = UNLIMITED
    pass_heartbeats(stage, RETRY_HEARTBEATS)
    assert installs(stage)
    pass_heartbeats(stage, 4)
    assert behind.ready


def test_snapshot_is_installed_once_disk_space_is_free_and_the_retry_delay_has_passed(stage: Stage) -> None:
    fill(stage.disks[BEHIND])
    pass_heartbeats(stage, 2)
    stage.disks[BEHIND].capacity = UNLIMITED
    assert not installs(stage)
    pass_heartbeats(stage, RETRY_HEARTBEATS)
    assert installs(stage)
    pass_heartbeats(stage, RETRY_HEARTBEATS)
    assert not stage.nodes[BEHIND].is_out_of_disk_space


def test_chunks_are_pipelined_and_not_resent_on_a_slow_link(stage: Stage) -> None:
    pass_heartbeats(stage, 1)
    for _ in range(10):
        stage.clock.jumped_s += HEARTBEAT_S
        stage.nodes[LEADER].tick()
        for other in (2, 3):
            stage.exchange(LEADER, other, rounds=1)
    assert [chunk.offset for chunk in pass_heartbeats(stage, 1) if chunk.data] == [300, 600]


def test_received_snapshot_files_are_fsynced_during_the_transfer(stage: Stage) -> None:
    disk = stage.disks[BEHIND]
    pass_heartbeats(stage, 4)
    received, total = stage.nodes[BEHIND].snapshot_progress
    assert 0 < received < total
    syncs = disk.syncs
    stage.finish_background(BEHIND)
    assert disk.syncs > syncs


def test_a_transfer_resumes_where_the_connection_broke(stage: Stage) -> None:
    pass_heartbeats(stage, 2)
    received, total = stage.nodes[BEHIND].snapshot_progress
    assert 0 < received < total
    stage.nodes[LEADER].peer_disconnected(BEHIND)
    stage.lose()
    assert sum(len(chunk.data) for chunk in pass_heartbeats(stage, 20)) == total - received
    assert installs(stage)


def test_leader_releases_the_snapshot_of_a_disconnected_member_after_the_resume_timeout(stage: Stage) -> None:
    pass_heartbeats(stage, 1)
    leader, images = stage.nodes[LEADER], stage.journal(LEADER)._snapshots
    before = len(images)
    leader.peer_disconnected(BEHIND)
    assert len(images) == before, "the transfer may resume"
    stage.clock.jumped_s += limits.INSTALL_RESUME_S
    leader.tick()
    assert len(images) == before - 1
    assert installs(stage)


@pytest.mark.slow
def test_member_catches_up_even_if_checkpoints_outpace_the_snapshot_transfer(stage: Stage) -> None:
    leader, behind = stage.nodes[LEADER], stage.nodes[BEHIND]
    for _ in range(100):
        stage.propose(LEADER, 15)
        pass_heartbeats(stage, 1)
        for member in (LEADER, BEHIND):
            stage.finish_background(member)
    assert behind.applied_index >= leader.applied_index - 30
    assert stage.journal(LEADER).checkpoint_index >= leader.applied_index - 100, "and they go on"


def test_full_disk_during_a_snapshot_transfer_discards_the_partial_snapshot_and_retries_later(stage: Stage) -> None:
    disk = stage.disks[BEHIND]
    names = set(disk.durable_files(stage.journal(BEHIND)._path.parent))
    pass_heartbeats(stage, 1)  # begun
    fill(disk, but=100)
    stage.exchange(LEADER, BEHIND)
    assert stage.nodes[BEHIND].is_out_of_disk_space
    assert set(disk.durable_files(stage.journal(BEHIND)._path.parent)) == names
    disk.capacity = UNLIMITED
    pass_heartbeats(stage, RETRY_HEARTBEATS)
    assert installs(stage)


def test_new_snapshot_transfer_waits_until_files_of_the_superseded_one_are_deleted(stage: Stage) -> None:
    pass_heartbeats(stage, 1)
    stage.exchange(LEADER, BEHIND, rounds=2)
    behind, disk = stage.nodes[BEHIND], stage.disks[BEHIND]
    received, snapshot_bytes = behind.snapshot_progress
    assert 0 < received < snapshot_bytes
    stage.nodes[LEADER].replicator.progress[BEHIND].enter_probe_mode(0.0)  # the next image is another one
    stage.lose()
    fill(disk, but=snapshot_bytes - received // 2)
    pass_heartbeats(stage, 2)
    assert behind.snapshot_progress == (0, 0)
    while stage.journal(BEHIND).is_removing_files:
        assert not behind.is_out_of_disk_space
        stage.finish_background(BEHIND)
        pass_heartbeats(stage, 1)
    assert installs(stage)


def test_full_disk_during_snapshot_verification_retries_the_transfer_later(stage: Stage) -> None:
    no_space = OSError(errno.ENOSPC, "No space left on device")
    pass_heartbeats(stage, 1)
    stage.exchange(LEADER, BEHIND)
    with mock.patch("sybline.storage.snapshot.open_as_active_segment", side_effect=no_space) as open_as_active_segment:
        stage.finish_background(BEHIND)
    open_as_active_segment.assert_called_once()
    assert stage.nodes[BEHIND].is_out_of_disk_space
    pass_heartbeats(stage, RETRY_HEARTBEATS)
    assert installs(stage)


def test_io_error_during_snapshot_install_stops_the_member(stage: Stage) -> None:
    broken = OSError(errno.EIO, "Input/output error")
    with (
        mock.patch.object(type(stage.journal(BEHIND)), "begin_install", side_effect=broken),
        pytest.raises(FailStop, match="Input/output error"),
    ):
        pass_heartbeats(stage, 1)


def test_snapshot_transfer_paused_by_a_full_follower_disk_switches_to_the_newest_snapshot(stage: Stage) -> None:
    fill(stage.disks[BEHIND])
    pass_heartbeats(stage, 2)
    before = stage.journal(LEADER).checkpoint_index
    for _ in range(60):
        stage.propose(LEADER, 1)
        stage.exchange(LEADER, 2)
        stage.exchange(LEADER, 3)
    stage.finish_background(LEADER)
    assert stage.journal(LEADER).checkpoint_index > before
    pass_heartbeats(stage, 2)
    image = stage.nodes[LEADER].replicator.progress[BEHIND].transfer
    assert image is not None
    assert image.snapshot.index == stage.journal(LEADER).checkpoint_index


def test_snapshot_reply_requests_no_transfer_pause_by_default() -> None:
    assert SnapshotReply(1, 2, 3, 4, 5, 6).pause_ms == 0
