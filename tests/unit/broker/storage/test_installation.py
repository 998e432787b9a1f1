"""The files of a full snapshot are synced and verified while later ones arrive, and no fault gets lost that way."""

import errno
from unittest import mock

import pytest

from sybline.storage.journal import BadSnapshot, Installation
from tests.simulation.disk import SimulatedFile
from tests.support.journal_pair import JournalPair

CHUNK_BYTES = 500


@pytest.fixture
def pair() -> JournalPair:
    pair = JournalPair(seed=1)
    for _ in range(4):
        pair.commit(25, term=1, missed=True)
    pair.follower.set_vote(1, None)
    return pair


def receive(pair: JournalPair, *, share: float = 1.0, runs_jobs: bool = True) -> Installation:
    snapshot = pair.leader.open_snapshot()
    installation = pair.follower.begin_install(
        snapshot.index, snapshot.term, snapshot.total_bytes, snapshot.snapshot_id
    )
    while installation.received < share * snapshot.total_bytes:
        installation.write(installation.received, snapshot.read(installation.received, CHUNK_BYTES))
        while runs_jobs and (work := installation.next_sync_and_verify_job()):
            work.run()
            work.done()
    snapshot.close()
    return installation


def test_most_snapshot_bytes_are_verified_before_the_last_chunk(pair: JournalPair) -> None:
    installation = receive(pair)
    with mock.patch.object(SimulatedFile, "read_at", autospec=True, side_effect=SimulatedFile.read_at) as read_at:
        installation.run_verify()
    assert sum(call.args[2] for call in read_at.call_args_list) < installation.total_bytes / 2
    installation.finish(lambda _state: None)
    pair.restart(power=True)
    assert (pair.follower.last, pair.wrong_bodies()) == (100, [])


def test_snapshot_is_rejected_if_one_of_its_first_files_has_a_corrupt_message_body(pair: JournalPair) -> None:
    span = pair.leader.disk_range_of(3)
    data = bytearray(pair.disks[1].peek(span.path))
    data[span.start + 50] ^= 1
    pair.disks[1].poke(span.path, bytes(data))
    with pytest.raises(BadSnapshot, match="damaged"):
        receive(pair).finish(lambda _state: None)
    assert pair.follower.last == 0


def test_enospc_from_fsync_fails_the_snapshot_transfer_without_stopping_the_member(pair: JournalPair) -> None:
    installation = receive(pair, share=0.5, runs_jobs=False)
    with mock.patch.object(SimulatedFile, "sync", side_effect=OSError(errno.ENOSPC, "no space")):
        installation.next_sync_and_verify_job().run()
    with pytest.raises(OSError, match="no space"):
        installation.write(installation.received, b"x")


def test_a_sync_that_fails_while_the_last_chunk_arrives_rejects_the_snapshot(pair: JournalPair) -> None:
    installation = receive(pair, share=0.5, runs_jobs=False)
    rest = pair.leader.open_snapshot().read(installation.received, installation.total_bytes)

    def fail_late() -> None:
        installation.write(installation.received, rest)
        raise OSError(errno.ENOSPC, "no space")

    with mock.patch.object(SimulatedFile, "sync", side_effect=fail_late):
        installation.next_sync_and_verify_job().run()
    with pytest.raises(OSError, match="no space"):
        installation.run_verify()


def test_fsync_io_error_propagates_from_the_snapshot_install_job(pair: JournalPair) -> None:
    installation = receive(pair, share=0.5, runs_jobs=False)
    pair.disks[2].faults.sync_error = 1.0
    with pytest.raises(OSError, match="input/output error"):
        installation.next_sync_and_verify_job().run()


def test_snapshot_fsync_and_verify_jobs_run_one_at_a_time_and_do_no_io_after_the_transfer_is_aborted(
    pair: JournalPair,
) -> None:
    installation = receive(pair, share=0.5, runs_jobs=False)
    work = installation.next_sync_and_verify_job()
    assert installation.next_sync_and_verify_job() is None
    installation.abandon()
    steps = pair.disks[2].steps
    work.run()
    assert pair.disks[2].steps == steps


@pytest.mark.parametrize(
    ("index", "term", "size", "error"),
    [(1, 0, 0, "was announced"), (0, 1, 0, "was announced"), (0, 0, 1, "do not add up"), (0, 0, -1, "do not add up")],
)
def test_snapshot_that_is_not_the_announced_one_is_rejected(pair: JournalPair, index, term, size, error) -> None:
    snapshot = pair.leader.open_snapshot()
    pair.follower.set_vote(2, None)
    announced = snapshot.index + index, snapshot.term + term, snapshot.total_bytes + size
    installation = pair.follower.begin_install(*announced, snapshot.snapshot_id)
    installation.write(0, snapshot.read(0, 1))  # Too little to judge.
    with pytest.raises(BadSnapshot, match=error):
        installation.write(1, snapshot.read(1, snapshot.total_bytes - 2))


def test_incomplete_snapshot_does_not_replace_the_log(pair: JournalPair) -> None:
    with pytest.raises(BadSnapshot, match="incomplete"):
        receive(pair, share=0.9).finish(lambda _state: None)
    pair.restart(power=True)
    assert pair.follower.last == 0
