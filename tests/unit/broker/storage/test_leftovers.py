"""Files of replaced generations and aborted snapshots are deleted in the background, even after a crash."""

import random
from pathlib import Path

import pytest

from sybline.storage.journal import COMMAND, Entry, Journal
from tests.simulation.disk import SimulatedDisk
from tests.support.journal_model import entries_of, journal_on, send_image
from tests.support.paged_bytes import finish_install, read_state, remove_dead, save_state

GROUP = Path("/data/group-0")


def fill(journal: Journal, count: int) -> None:
    for _ in range(count):
        journal.append([Entry(journal.last + 1, 1, COMMAND, bytes(100))])
        journal.sync()


@pytest.fixture
def source() -> Journal:
    """A member that has a checkpoint to send."""
    journal = journal_on(SimulatedDisk(random.Random(1)))
    journal.set_vote(1, 1)
    fill(journal, 60)
    assert save_state(journal, 50, b"fifty", live=lambda *_: True)
    return journal


def newer(source: Journal) -> Journal:
    """Let the source write another checkpoint."""
    assert save_state(source, 60, b"sixty", live=lambda *_: True)
    return source


@pytest.fixture
def disk() -> SimulatedDisk:
    return SimulatedDisk(random.Random(2))


@pytest.fixture
def target(disk: SimulatedDisk) -> Journal:
    """A member that lags behind and has a log of several segments."""
    journal = journal_on(disk, member=2)
    journal.set_vote(1, 1)
    fill(journal, 20)
    return journal


def run_next_job(journal: Journal) -> None:
    """Run one background file job."""
    work = journal.cold.next_maintenance_job(journal.checkpoint_index, lambda payload, _: payload)
    assert work is not None
    work.run()
    work.done()


def generations(disk: SimulatedDisk) -> list[str]:
    return [name for name in disk.names(GROUP) if name.startswith("gen-")]


def removals(disk: SimulatedDisk) -> list[str]:
    """Return a list to which every later removal is added."""
    found: list[str] = []

    def look(step: str) -> None:
        if step.startswith("remove "):
            found.append(step)

    disk.before_step = look
    return found


def test_installing_or_aborting_a_snapshot_deletes_no_files_on_the_event_loop(
    source: Journal, target: Journal, disk: SimulatedDisk
) -> None:
    removed = removals(disk)
    send_image(source, target, 100).abandon()
    assert finish_install(send_image(source, target, 100)) == b"fifty"
    assert removed == []
    assert len(generations(disk)) == 3
    while target.is_removing_files:
        before = len(removed)
        run_next_job(target)
        assert len(removed) == before + 1, "a checkpoint need not wait for more than one file"
    assert len(generations(disk)) == 1
    assert entries_of(target) == {i: source.entry(i) for i in range(source.first, 51)}


def test_member_can_append_right_after_installing_a_snapshot_although_obsolete_files_fill_its_disk(
    source: Journal, target: Journal, disk: SimulatedDisk
) -> None:
    install = send_image(source, target, 100)
    disk.capacity = disk.used() + 300  # less than a segment
    assert finish_install(install) == b"fifty"
    assert target.is_removing_files, "only as much is removed as it takes"
    fill(target, 4)
    assert target.durable == 54


@pytest.mark.slow
@pytest.mark.parametrize("power", [False, True], ids=["killed", "power-loss"])
@pytest.mark.parametrize("pieces", range(0, 30, 3))
def test_crash_while_deleting_obsolete_files_keeps_the_installed_snapshot_and_log(
    source: Journal, target: Journal, disk: SimulatedDisk, pieces: int, power: bool
) -> None:
    send_image(source, target, 100).abandon()
    finish_install(send_image(source, target, 100))
    for _ in range(pieces):
        run_next_job(target)
    assert target.is_removing_files
    disk.crash(power=power)
    target = journal_on(disk, member=2)
    assert read_state(target.load_checkpoint()) == b"fifty"
    assert entries_of(target) == {i: source.entry(i) for i in range(source.first, 51)}
    assert len(generations(disk)) == 1
    assert finish_install(send_image(newer(source), target, 100)) == b"sixty"


def test_obsolete_files_are_still_deleted_if_the_completion_callback_of_a_deletion_job_is_skipped(
    source: Journal, target: Journal, disk: SimulatedDisk
) -> None:
    """`removed` is not called when another generation takes over in between."""
    send_image(source, target, 100).abandon()
    while len(generations(disk)) > 1:
        work = target.cold.next_maintenance_job(0, lambda payload, _: payload)
        assert work is not None
        work.run()
    assert target.is_removing_files
    assert finish_install(send_image(source, target, 100)) == b"fifty"
    remove_dead(target)
    assert not target.is_removing_files
    assert len(generations(disk)) == 1


def test_hidden_file_among_the_segments_does_not_prevent_a_start(disk: SimulatedDisk, target: Journal) -> None:
    target.close()
    hidden = GROUP / generations(disk)[0] / ".nfs000000000001"
    disk.create(hidden).close()
    assert journal_on(disk, member=2).last == 20
    assert disk.exists(hidden)
