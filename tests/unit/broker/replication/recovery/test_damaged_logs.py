"""A forced recovery of damaged directories loses only the entries of which none has a good copy."""

import random
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from sybline import limits
from sybline.membership.configuration import ClusterOrigin, Configuration, MemberInfo, with_origins_of
from sybline.replication.calls.codec import decode_command
from sybline.replication.recovery.forced_configuration import (
    RecoveryRefused,
    SurvivorComparison,
    compare_survivors,
    make_sole_voter,
)
from sybline.replication.recovery.inspection import read_survivor, verify
from sybline.service.positions import HistoryMarks
from sybline.storage.data_directory import DataDirectory
from sybline.storage.journal import NO_OP
from tests.simulation.disk import SimulatedDisk
from tests.support.damaged_journal import ENTRIES, OPTIONS, ROOT, files_of, flip_entry, start, stored_log


def damaged(*lost: tuple[int, ...], voters: int = 3) -> tuple[SimulatedDisk, SurvivorComparison]:
    """Return a directory for each member, in which these entries are damaged."""
    disk, survivors = SimulatedDisk(random.Random(1)), []
    for member, indexes in enumerate(lost, 1):
        root = Path(f"/member-{member}")
        stored_log(voters=voters, checkpoint=2, member=member, disk=disk, root=root)
        for index in indexes:
            flip_entry(disk, index, root)
        survivors.append(read_survivor(disk, root))
    return disk, compare_survivors(survivors)


def test_forced_recovery_is_not_needed_if_each_damaged_entry_is_intact_on_another_member() -> None:
    assert damaged((3,), (4,), (10,))[1].can_start_without_recovery
    assert damaged((3,), (4,))[1].can_start_without_recovery


def test_forced_recovery_is_needed_if_a_majority_has_damaged_logs_and_one_lacks_its_last_entry() -> None:
    assert not damaged((3,), (10,))[1].can_start_without_recovery


@pytest.mark.parametrize(("lost", "everywhere"), [([(3, 7), (4, 7, 8), (7, 9)], [7]), ([(3, 5, 6, 9)], [3, 5, 6, 9])])
def test_forced_recovery_replaces_only_entries_without_an_intact_copy(
    lost: list[tuple[int, ...]], everywhere: list[int]
) -> None:
    disk, outlook = damaged(*lost, voters=len(lost))
    assert not outlook.can_start_without_recovery
    assert [index for gap in outlook.merged_log.gaps for index in range(gap.first, gap.last + 1)] == everywhere
    others = [each for each in outlook.survivors if each is not outlook.best]
    make_sole_voter(disk, outlook.best, others=others, options=OPTIONS)
    assert not read_survivor(disk, outlook.best.directory).damage
    journal = start(disk, outlook.best.directory)
    assert [entry.index for entry in ENTRIES if journal.read_stored_entry(entry.index) != entry] == everywhere
    marks = [decode_command(each.payload) for each in map(journal.entry, everywhere) if each.kind != NO_OP]
    assert sum(each.entries for each in marks) == len(everywhere)
    assert journal.cluster_uid != outlook.best.cluster_uid


def marks_at(log: SimpleNamespace, index: int) -> HistoryMarks:
    machine = SimpleNamespace(version=11, applied_index=index, term_starts=(), term_id=lambda _: 1)
    return HistoryMarks(SimpleNamespace(log=log, machine=lambda: machine))


@pytest.mark.parametrize(("lost", "last_valid"), [([()], 10), ([(5, 8)], 4), ([(3, 7), (4, 7)], 6), ([(3,), (4,)], 10)])
def test_recovery_keeps_the_positions_before_the_first_entry_that_no_survivor_has(
    lost: list[tuple[int, ...]], last_valid: int
) -> None:
    disk, outlook = damaged(*lost, voters=5)
    log = SimpleNamespace(configuration=outlook.best.configuration)
    issued = {each.index: marks_at(log, each.index).issue() for each in ENTRIES}
    others = [each for each in outlook.survivors if each is not outlook.best]
    log.configuration = make_sole_voter(disk, outlook.best, others=others, options=OPTIONS)
    assert max(index for index, mark in issued.items() if not marks_at(log, 11).is_lost(mark)) == last_valid


def test_repeated_recovery_trusts_only_the_checkpoint_because_the_first_may_have_filled_gaps() -> None:
    disk, outlook = damaged((5,))
    with closing(start(disk, outlook.best.directory)) as journal:
        journal.switch_to_new_cluster(77)
    assert make_sole_voter(disk, read_survivor(disk, outlook.best.directory), options=OPTIONS).origin.index == 2


def test_position_of_an_earlier_origin_ends_where_a_later_recovery_has_lost_an_entry() -> None:
    log = SimpleNamespace(configuration=Configuration(1, 7, ()))
    issued = [marks_at(log, index).issue() for index in (4, 5)]
    log.configuration = Configuration(3, 9, (), origin=ClusterOrigin(8, 4), earlier_origins=(ClusterOrigin(7, 6),))
    assert [marks_at(log, 11).is_lost(each) for each in issued] == [False, True]


def test_cluster_keeps_its_latest_origins_and_they_fit_into_its_files() -> None:
    members = tuple(MemberInfo((1 << 47) + at, "n" * 253, "a" * 261, voter=True) for at in range(limits.MEMBERS_MAX))
    origins = [ClusterOrigin((1 << 63) + at, 1 << 40, True, 1 << 40, 1 << 42) for at in range(limits.ORIGINS_MAX + 2)]
    configuration = Configuration(1, 1, members)
    for origin in origins:
        configuration = with_origins_of(Configuration(1, 1, members, origin=origin), configuration)
    assert list(configuration.origins) == origins[2:]
    with closing(DataDirectory.open_to_read(stored_log(), ROOT)) as place:
        place.save_peers(configuration)
        assert place.load_peers() == configuration


def test_forced_recovery_advises_restoring_a_backup_if_the_start_of_the_log_is_missing() -> None:
    disk = stored_log(voters=1)
    disk.remove(min(files_of(disk)))
    with pytest.raises(RecoveryRefused, match="restore a backup"):
        compare_survivors([read_survivor(disk, ROOT)])


def test_verify_reports_a_damaged_last_write_and_an_unfinished_recovery() -> None:
    disk = stored_log(is_closed=False)
    flip_entry(disk, 10)
    assert [each.reason for each in verify(disk, ROOT)] == ["the last write is damaged"]
    start(disk).close()
    assert "has not recovered" in verify(disk, ROOT)[0].reason
