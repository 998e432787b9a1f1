"""A start keeps what is intact in a damaged log, and remembers what the member may have acknowledged (ADR-0035)."""

import itertools
import random

import pytest
from structlog.testing import capture_logs

from sybline.membership.configuration import static_configuration, with_learner
from sybline.storage.journal import COMMAND, NO_OP, CorruptData, DamagePolicy, Entry, Journal
from sybline.storage.log import segment
from sybline.storage.log.log_index import NO_ENTRY, EntryId
from sybline.storage.log.runs import EntryRun, most_up_to_date_log
from sybline.storage.salvage import startup
from sybline.storage.salvage.local_repair import LocalRepair
from sybline.storage.salvage.remains import SalvagedGeneration
from tests.simulation.disk import Crashed, SimulatedDisk
from tests.simulation.mutation import Edit
from tests.support.damaged_journal import ENTRIES, ROOT, files_of, flip_entry, flipped, start, stored_log

GROUP = ROOT / "group-0"
LAST = EntryId(term=2, log_index=10)


def kept(journal: Journal) -> list[int]:
    """Return the indexes of the entries in log and salvage, after comparing them with what was written."""
    entries = [
        entry
        for run in journal.salvage.runs
        for each in journal.salvage.generations.values()
        for entry in each.entries(run)
    ]
    entries += map(journal.entry, range(journal.first, journal.last + 1))
    assert all(entry == ENTRIES[entry.index - 1] for entry in entries)
    return sorted({entry.index for entry in entries})


def position(journal: Journal) -> EntryId:
    return max(journal.salvage.floor, EntryId(journal.term(journal.last), journal.last))


@pytest.mark.slow
@pytest.mark.parametrize(("checkpoint", "is_closed"), [(0, False), (7, True)])
def test_log_corruption_never_lowers_the_last_log_term_and_index_used_for_voting(
    checkpoint: int, is_closed: bool
) -> None:
    original = stored_log(checkpoint=checkpoint, is_closed=is_closed)
    for path, data in files_of(original).items():
        places = range(len(data.rstrip(b"\0")))
        for damaged in (None, *(flipped(data, at) for at in places), *(data[:at] for at in places[::3])):
            disk = original.durable_copy()
            disk.damage(path, damaged)
            journal = start(disk)
            assert position(journal) >= LAST, (path, damaged)
            is_flip = damaged and len(damaged) == len(data)
            assert len(kept(journal)) >= (9 if is_flip else 6), (path, damaged)


def test_power_loss_during_log_salvage_keeps_intact_entries_and_the_last_term_and_index_used_for_voting() -> None:
    original = stored_log(checkpoint=5)
    flip_entry(original, 3)
    for step in itertools.count(1):
        disk = original.durable_copy()
        disk.rng, disk.crash_at = random.Random(step), step
        try:
            start(disk)
            break
        except Crashed:
            disk.crash(power=True)
        journal = start(disk)
        assert (journal.salvage.floor, kept(journal)) == (LAST, [1, 2, *range(4, 11)]), step
        assert [journal.read_stored_entry(index) for index in (1, 2, 4, 5)] == [ENTRIES[at] for at in (0, 1, 3, 4)]
    assert step > 20


def test_deleting_quarantined_log_files_keeps_the_last_term_and_index_used_for_voting() -> None:
    disk = stored_log()
    flip_entry(disk, 3)
    start(disk).close()
    [directory] = [GROUP / name for name in disk.names(GROUP) if name.startswith("damaged-")]
    for name in disk.names(directory):
        disk.remove(directory / name)
    assert start(disk).salvage.floor == LAST


@pytest.mark.parametrize("name", ["CURRENT", "MEMBERS"])
@pytest.mark.parametrize("content", [None, b"{}"], ids=["missing", "damaged"])
def test_missing_or_corrupt_current_or_members_file_loses_no_log_entries(name: str, content: bytes | None) -> None:
    disk = stored_log(voters=1, checkpoint=5)
    disk.damage(GROUP / name, content)
    journal = start(disk)
    assert (journal.salvage.floor, kept(journal)) == (LAST, list(range(1, 11)))


def test_single_member_with_a_corrupt_entry_fails_startup_with_files_unchanged_and_advises_recovery() -> None:
    disk = stored_log(voters=1, checkpoint=5)
    flip_entry(disk, 8)
    before = files_of(disk), disk.names(GROUP)
    with pytest.raises(CorruptData, match=r"log-0000000002 at byte .* `sybline recover`"):
        start(disk)
    assert (files_of(disk), disk.names(GROUP)) == before


def test_saved_membership_survives_log_loss_on_the_member_that_bootstrapped_the_cluster() -> None:
    disk, grown = stored_log(voters=1), with_learner(static_configuration([1], 9), 2, "second", "localhost:1")
    start(disk).salvage.save_peers(grown)
    for path in files_of(disk):
        disk.remove(path)
    assert start(disk).salvage.configuration() == grown


@pytest.mark.parametrize(
    ("name", "cluster", "reason"),
    [("VOTE", "test", "older than the log"), ("gen-0000000001/log-0000000001", "other", "another cluster")],
)
def test_member_with_a_corrupt_log_does_not_start_with_a_reset_vote_file_or_another_clusters_files(
    name: str, cluster: str, reason: str
) -> None:
    disk, other = stored_log(), SimulatedDisk(random.Random(1))
    Journal.open(ROOT, cluster_id=cluster, member=1, first=static_configuration([1], 9), files=other).close()
    flip_entry(disk, 8)
    disk.poke(GROUP / name, other.peek(GROUP / name)[:10_000])
    with pytest.raises(CorruptData, match=reason):
        start(disk)


@pytest.mark.parametrize("sector", range(1, 4))
def test_torn_last_write_is_dropped_with_a_warning(sector: int) -> None:
    disk = stored_log()
    journal = start(disk)
    journal.append([Entry(11, 2, COMMAND, b"x" * 1_500)])
    journal.sync()
    path, data = max(files_of(disk).items())
    disk.poke(path, data[: sector * 512] + bytes(512) + data[(sector + 1) * 512 :])
    with capture_logs() as lines:
        journal = start(disk)
    assert (journal.last, journal.salvage.floor) == (10, NO_ENTRY)
    assert [line["event"] for line in lines] == ["last_write_dropped"]


def test_salvaged_entry_ranges_of_two_terms_are_joined_only_if_the_previous_log_term_matches() -> None:
    earlier = [EntryRun(1, 1, 3, term_before=0), EntryRun(1, 4, 9)]
    assert most_up_to_date_log(NO_ENTRY, [*earlier, EntryRun(3, 7, 8)]) == [EntryRun(0, 1, 0), EntryRun(1, 1, 9, 0)]
    assert most_up_to_date_log(NO_ENTRY, [*earlier, EntryRun(3, 7, 8, 2)])[-1].end == (1, 9)
    assert most_up_to_date_log(NO_ENTRY, [*earlier, EntryRun(3, 7, 8, 1)])[1:] == [
        EntryRun(1, 1, 6, 0),
        EntryRun(3, 7, 8, 1),
    ]


def test_segment_with_a_zeroed_header_keeps_all_its_entries() -> None:
    disk = stored_log(voters=1)
    path, data = min(files_of(disk).items())
    disk.poke(path, bytes(78) + data[78:])
    assert kept(start(disk)) == list(range(1, 11))


def test_empty_files_after_the_newest_segment_and_checkpoint_are_ignored() -> None:
    disk = stored_log(voters=1, checkpoint=5)
    tail = max(files_of(disk))
    for name in (f"log-{int(tail.name[4:]) + 1:010}", f"checkpoint-{6:020}"):
        disk.create(tail.with_name(name)).close()
    journal = start(disk)
    assert (journal.checkpoint_index, journal.last, journal.salvage.floor) == (5, 10, NO_ENTRY)


def test_logs_are_joined_if_one_lacks_the_last_entry_of_a_term_and_the_other_the_next_entry() -> None:
    runs = []
    for index in (5, 6):
        disk = stored_log()
        flip_entry(disk, index)
        runs += start(disk).salvage.runs
    assert most_up_to_date_log(NO_ENTRY, runs)[-1].end == LAST


def test_flipped_term_of_a_damaged_record_does_not_join_the_log_with_a_replaced_entry() -> None:
    disk = stored_log()
    journal = start(disk)
    journal.set_vote(3, None)
    journal.append([Entry(11, 3, NO_OP, b"<first>"), Entry(12, 3, COMMAND, b"second")])
    journal.sync()
    journal.close()
    path, data = max(files_of(disk).items())
    term_at = data.index(b"<first>") - 8
    disk.poke(path, data[:term_at] + b"\x02" + data[term_at + 1 :])
    assert start(disk).salvage.runs[-1] == EntryRun(3, 12, 12, term_before=None)


def test_member_with_a_damaged_pointer_during_a_snapshot_votes_for_no_log_of_its_term() -> None:
    disk = stored_log()
    disk.make_directory(GROUP / "gen-0000000002")
    disk.damage(GROUP / "CURRENT", None)
    journal = start(disk)
    assert kept(journal) == list(range(1, 11))
    assert journal.salvage.floor > EntryId(term=2, log_index=10**9)


@pytest.mark.parametrize(
    ("cluster", "member", "is_restoring"), [("other", 1, False), ("test", 2, False), ("test", 1, True)]
)
def test_missing_identity_is_not_restored_for_another_owner_or_an_unfinished_restore(cluster, member, is_restoring):
    disk = stored_log()
    disk.damage(ROOT / "IDENTITY", None)
    if is_restoring:
        disk.make_directory(ROOT / "restoring")
    with pytest.raises(CorruptData, match="IDENTITY"):
        Journal.open(ROOT, cluster_id=cluster, member=member, files=disk, on_damage=DamagePolicy.RECOVER)
    assert not disk.exists(ROOT / "IDENTITY")


@pytest.mark.parametrize(
    ("edit", "test"),
    [
        (
            Edit(LocalRepair, "_is_empty", "not file.size()", "False"),
            test_empty_files_after_the_newest_segment_and_checkpoint_are_ignored,
        ),
        (
            Edit(segment, "recover_seed", "return derived", "pass"),
            test_segment_with_a_zeroed_header_keeps_all_its_entries,
        ),
        (
            Edit(SalvagedGeneration, "_identify_damaged_entry", "== expected", "is None"),
            test_logs_are_joined_if_one_lacks_the_last_entry_of_a_term_and_the_other_the_next_entry,
        ),
        (
            Edit(SalvagedGeneration, "_identify_damaged_entry", "[1:] == expected", "[4:] == expected[3:]"),
            test_flipped_term_of_a_damaged_record_does_not_join_the_log_with_a_replaced_entry,
        ),
        (
            Edit(startup, "_find_generation", "announced.generation == max(numbers)", "True"),
            test_member_with_a_damaged_pointer_during_a_snapshot_votes_for_no_log_of_its_term,
        ),
    ],
    ids=lambda each: getattr(each, "function", ""),
)
def test_mutation_of_each_salvage_rule_is_detected(edit, test):
    with edit.applied(), pytest.raises((AssertionError, CorruptData)):
        test()
