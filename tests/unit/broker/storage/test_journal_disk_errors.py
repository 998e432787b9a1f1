"""A full disk is detected early and loses nothing (Z-5). A failed fsync is fatal and never retried (C-8)."""

import contextlib
import random
from pathlib import Path

import pytest

from sybline.storage.journal import CorruptData, Entry, Journal, JournalOptions
from tests.simulation.disk import UNLIMITED, Crashed, Faults, SimulatedDisk
from tests.support.checkpoints import RootOnlyCapture
from tests.support.journal_model import SMALL, JournalModel, entries_of, journal_on, send_image
from tests.support.paged_bytes import finish_install, no_bodies, read_state, remove_dead, save_state

TAIL = Path("/data/group-0/gen-0000000001/log-0000000001")


def opened(disk: SimulatedDisk) -> Journal:
    journal = journal_on(disk)
    journal.set_vote(1, 1)
    return journal


def add(journal: Journal, size: int = 50) -> None:
    journal.append([Entry(journal.last + 1, journal.current_term, 0, bytes(size))])


def fill(journal: Journal, disk: SimulatedDisk) -> None:
    """Write until the next segment cannot be allocated."""
    disk.capacity = disk.used() + 100
    while not journal.is_full:
        add(journal)
        journal.sync()


def go_on(model: JournalModel, steps: int) -> None:
    for _ in range(steps):
        model.step()


@pytest.mark.parametrize("operation", ["append", "vote"])
def test_failed_fsync_fails_all_later_operations_and_is_never_retried(operation: str) -> None:
    disk = SimulatedDisk(random.Random(1))
    journal = opened(disk)
    add(journal)
    journal.sync()
    disk.faults = Faults(sync_error=1.0)
    add(journal)
    with pytest.raises(OSError, match="input/output error"):
        journal.sync() if operation == "append" else journal.set_vote(2, 3)
    disk.faults = Faults()
    before = disk.steps
    with pytest.raises(OSError, match="an earlier write or sync failed"):
        journal.sync()
    with pytest.raises(OSError, match="an earlier write or sync failed"):
        journal.set_vote(3, 1)
    journal.close()
    assert disk.steps == before
    assert journal.durable == 1


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(60))
def test_unsynced_page_cache_data_is_synced_or_dropped_at_startup(seed: int) -> None:
    disk = SimulatedDisk(random.Random(seed))
    model = JournalModel(disk, random.Random(seed))
    model.open()
    disk.faults = Faults(sync_error=0.03)
    with pytest.raises(OSError, match="simulated"):
        go_on(model, 1000)
    disk.faults = Faults()
    model.restart(power=False)  # it reads the page cache
    model.restart(power=True)  # and must not have relied on it
    go_on(model, 10)
    model.restart(power=True)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(60))
def test_a_disk_that_fills_up_at_any_write_loses_nothing(seed: int) -> None:
    disk = SimulatedDisk(random.Random(seed))
    model = JournalModel(disk, random.Random(seed))
    model.open()
    disk.faults = Faults(write_error=0.02)
    with pytest.raises(OSError, match="no space left"):
        go_on(model, 2000)
    disk.faults = Faults()
    model.restart(power=seed % 2 == 0)
    go_on(model, 10)
    model.restart(power=True)


def test_raft_votes_are_still_persisted_when_the_disk_is_too_full_for_another_segment() -> None:
    disk = SimulatedDisk(random.Random(2))
    journal = opened(disk)
    fill(journal, disk)
    held = entries_of(journal)
    for term in range(2, 20):
        journal.set_vote(term, 2)
    assert journal.is_full
    assert journal.free_bytes() < SMALL.segment_bytes
    disk.crash(power=True)
    journal = journal_on(disk)
    assert entries_of(journal) == held
    assert (journal.current_term, journal.voted_for) == (19, 2)


def test_a_member_starts_on_a_full_disk_and_reports_that_it_is_full() -> None:
    disk = SimulatedDisk(random.Random(2))
    journal = opened(disk)
    fill(journal, disk)
    held = entries_of(journal)
    disk.crash(power=False)
    disk.capacity = disk.used() + 300  # enough for the valid part of a segment, but not for a whole one
    journal = journal_on(disk)
    assert journal.is_full
    assert entries_of(journal) == held
    disk.capacity = UNLIMITED
    assert journal.retry_preallocation()
    assert not journal.is_full


def crash_on_a_full_disk(seed: int, crash_at: int | None, *, power: bool) -> int:
    """Fill a disk until the crash or the first failed write, then start without free space.

    Return the file operations.
    """
    disk = SimulatedDisk(random.Random(seed), crash_at=crash_at)
    model = JournalModel(disk, random.Random(seed))
    with contextlib.suppress(Crashed, OSError):
        model.open()
        disk.capacity = disk.used() + 300
        go_on(model, 100)
    steps = disk.steps
    disk.crash(power=power)
    disk.crash_at = None
    disk.capacity = disk.used() if model.opened else UNLIMITED
    model.open()
    disk.capacity = UNLIMITED
    go_on(model, 6)
    model.restart(power=True)
    return steps


@pytest.mark.slow
@pytest.mark.parametrize("power", [False, True], ids=["process crash", "power loss"])
@pytest.mark.parametrize("seed", range(6))
def test_a_member_starts_without_a_free_byte_after_a_crash_at_any_file_operation(seed: int, power: bool) -> None:
    steps = crash_on_a_full_disk(seed, None, power=power)
    assert steps > 50
    for crash_at in range(1, steps + 1):
        crash_on_a_full_disk(seed, crash_at, power=power)


def test_preallocated_spare_file_becomes_the_next_segment_on_a_full_disk() -> None:
    disk = SimulatedDisk(random.Random(2))
    journal = opened(disk)
    disk.capacity = disk.used()
    while not journal.is_full:
        assert journal.has_room
        add(journal)
        journal.sync()
    while journal.has_room:
        add(journal)
        journal.sync()
    held = entries_of(journal)
    disk.crash(power=True)
    disk.capacity = disk.used()
    assert entries_of(journal_on(disk)) == held


def test_member_restarts_without_space_for_the_clean_shutdown_marker() -> None:
    disk = SimulatedDisk(random.Random(2))
    journal = opened(disk)
    fill(journal, disk)
    disk.capacity = UNLIMITED
    while journal.has_room:
        disk.capacity = disk.used()  # no space for a reserve, but for what follows
        add(journal)
        journal.sync()
    disk.capacity = disk.used() + 300
    while disk.used() < disk.capacity - 100:
        add(journal)
        journal.sync()
    disk.capacity = disk.used() + 10  # a part of the last record
    held = entries_of(journal)
    for _ in range(3):
        journal.close()
        journal = journal_on(disk)
        assert entries_of(journal) == held
        assert journal.is_full
    disk.capacity = UNLIMITED
    add(journal)
    journal.sync()
    disk.crash(power=True)
    assert entries_of(journal_on(disk)) == {**held, journal.last: journal.entry(journal.last)}


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(60))
def test_failed_fsync_during_open_neither_restores_discarded_entries_nor_loses_synced_entries(seed: int) -> None:
    disk = SimulatedDisk(random.Random(seed))
    model = JournalModel(disk, random.Random(seed))
    model.open()
    disk.crash_at = 150 + seed
    with pytest.raises(Crashed):
        go_on(model, 1000)
    disk.crash(power=True)
    disk.faults = Faults(sync_error=0.3)
    for _ in range(20):
        with contextlib.suppress(OSError):
            model.open()
        disk.crash(power=False)
    disk.faults = Faults()
    model.open()
    model.restart(power=True)
    go_on(model, 10)
    model.restart(power=True)


@pytest.mark.parametrize("wipe_fails", [False, True], ids=["wiped at once", "after a failed sync"])
@pytest.mark.parametrize("seed", range(20))
def test_record_discarded_after_a_torn_write_never_reappears_on_restart(seed: int, wipe_fails: bool) -> None:
    disk = SimulatedDisk(random.Random(seed))
    journal = opened(disk)
    add(journal)
    journal.sync()
    end = len(disk.peek(TAIL).rstrip(b"\0")) + 50  # the body of the entry is zeros
    journal.append([Entry(2, 1, 0, b"a" * 40), Entry(3, 1, 0, b"b")])
    journal.sync()
    data = bytearray(disk.peek(TAIL))
    data[end : end + 64] = bytes(64)  # the beginning of the last write is lost
    disk.crash(power=False)
    disk.poke(TAIL, bytes(data))
    if wipe_fails:
        disk.before_step = lambda what: fail_sync_of(disk, TAIL, what)
        with pytest.raises(OSError, match="input/output error"):
            journal_on(disk)
        disk.before_step, disk.faults = None, Faults()
        disk.crash(power=False)
    journal = journal_on(disk)
    assert journal.last == 1
    journal.append([Entry(2, 1, 0, b"c" * 14)])  # ends where entry 3 began
    journal.sync()
    disk.crash(power=True)
    assert journal_on(disk).last == 2


def fail_sync_of(disk: SimulatedDisk, path: Path, what: str) -> None:
    disk.faults = Faults(sync_error=float(what == f"sync {path}"))


def test_record_evicted_from_the_page_cache_during_open_is_not_reported_durable() -> None:
    disk = SimulatedDisk(random.Random(4))
    journal = opened(disk)
    add(journal)
    journal.sync()
    held = entries_of(journal)
    disk.faults = Faults(sync_error=1.0)
    journal.append([Entry(2, 1, 0, b"x" * 300)])
    with pytest.raises(OSError, match="input/output error"):
        journal.sync()
    disk.faults = Faults()
    kept = disk.durable_copy().peek(TAIL)
    assert kept != disk.peek(TAIL)

    def forget_clean_pages(what: str) -> None:
        if what.startswith("remove") and what.endswith("reserve"):  # the log is verified before this operation
            disk.poke(TAIL, kept)

    disk.before_step = forget_clean_pages
    disk.crash(power=False)
    with pytest.raises(CorruptData, match="failed verification when reread"):
        journal_on(disk)
    disk.before_step = None
    disk.crash(power=False)
    assert entries_of(journal_on(disk)) == held


def test_disk_full_state_clears_once_space_is_freed() -> None:
    disk = SimulatedDisk(random.Random(2))
    journal = opened(disk)
    fill(journal, disk)
    disk.capacity = UNLIMITED
    add(journal, size=1)
    journal.sync()
    assert not journal.is_full


def test_checkpoint_on_a_full_disk_is_aborted_and_frees_its_space() -> None:
    disk = SimulatedDisk(random.Random(2))
    journal = opened(disk)
    fill(journal, disk)
    used = disk.used()
    assert not save_state(journal, 3, bytes(1000))
    assert disk.used() == used
    assert (journal.checkpoint_index, read_state(journal.load_checkpoint())) == (0, None)
    disk.capacity = UNLIMITED
    assert save_state(journal, 3, bytes(1000))


def test_checkpoint_frees_log_space_on_a_full_disk() -> None:
    disk = SimulatedDisk(random.Random(2))
    journal = opened(disk)
    for _ in range(60):
        add(journal)
        journal.sync()
    fill(journal, disk)
    job = journal.begin_checkpoint(journal.durable, RootOnlyCapture(b""), live=no_bodies)
    disk.capacity += 200
    journal.run_checkpoint(job)
    assert journal.end_checkpoint(job)
    remove_dead(journal)
    assert journal.retry_preallocation()


def test_failed_checkpoint_fsync_raises_an_error_and_keeps_the_previous_checkpoint() -> None:
    disk = SimulatedDisk(random.Random(2))
    journal = opened(disk)
    for _ in range(10):
        add(journal)
    journal.sync()
    assert save_state(journal, 4, b"four")
    job = journal.begin_checkpoint(8, RootOnlyCapture(b"eight"), live=no_bodies)
    disk.faults = Faults(sync_error=1.0)
    with pytest.raises(OSError, match="input/output error"):
        journal.run_checkpoint(job)
    disk.faults = Faults()
    disk.crash(power=True)
    journal = journal_on(disk)
    assert (journal.checkpoint_index, read_state(journal.load_checkpoint())) == (4, b"four")


def test_snapshot_install_aborted_on_a_full_disk_frees_its_space_and_can_be_retried() -> None:
    source = opened(SimulatedDisk(random.Random(1)))
    for _ in range(40):
        add(source)
        source.sync()
    assert save_state(source, 30, b"thirty", live=lambda *_: True)
    disk = SimulatedDisk(random.Random(2))
    target = journal_on(disk, member=2)
    target.set_vote(1, None)
    add(target)
    target.sync()
    used = disk.used()
    disk.capacity = used + 500
    with pytest.raises(OSError, match="no space left"):
        send_image(source, target, 100)
    target.abandon_install()
    remove_dead(target)
    assert disk.used() == used
    assert target.last == 1
    disk.capacity = UNLIMITED
    assert finish_install(send_image(source, target, 100)) == b"thirty"


def test_read_error_is_not_mistaken_for_an_empty_log() -> None:
    disk = SimulatedDisk(random.Random(2))
    journal = journal_on(disk, options=JournalOptions(segment_bytes=600, recent_bytes=0))
    journal.set_vote(1, 1)
    add(journal)
    journal.sync()
    disk.faults = Faults(read_error=1.0)
    with pytest.raises(CorruptData, match="input/output error"):
        journal.entry(1)
    disk.crash(power=False)
    with pytest.raises(CorruptData, match="input/output error"):
        journal_on(disk)
    disk.faults = Faults()
    disk.crash(power=False)
    assert journal_on(disk).last == 1
    assert disk.exists(Path("/data/IDENTITY"))


@pytest.mark.slow
@pytest.mark.parametrize("step", range(1, 8))
@pytest.mark.parametrize("seed", range(30))
def test_failed_vote_fsync_followed_by_power_loss_leaves_one_intact_vote(seed: int, step: int) -> None:
    disk = SimulatedDisk(random.Random(seed))
    journal = opened(disk)
    disk.faults = Faults(sync_error=1.0)
    with pytest.raises(OSError, match="input/output error"):
        journal.set_vote(2, 3)
    disk.faults = Faults()
    disk.crash(power=False)  # the page cache still has what never reached the disk
    disk.crash_at = disk.steps + step
    with contextlib.suppress(Crashed):
        journal_on(disk)
    disk.crash_at = None
    disk.crash(power=True)
    journal = journal_on(disk)
    assert (journal.current_term, journal.voted_for) in ((1, 1), (2, 3))
