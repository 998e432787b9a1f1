"""Forced recovery after quorum loss: inspecting directories, choosing the survivor, and crash safety."""

import random
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from sybline.membership.configuration import (
    Configuration,
    encode_configuration,
    static_configuration,
    with_cluster_uid,
    with_learner,
    without_member,
)
from sybline.replication.recovery.forced_configuration import (
    RecoveryRefused,
    check_chosen_survivor,
    compare_survivors,
    confirmation_token,
    make_sole_voter,
)
from sybline.replication.recovery.inspection import Survivor, inspect, read_survivor
from sybline.storage.errors import CorruptData
from sybline.storage.identity import Identity
from sybline.storage.journal import COMMAND, CONFIGURATION, DirectoryInUse, Entry, Journal, JournalOptions
from sybline.storage.log.runs import EntryRun
from tests.simulation.disk import Crashed, SimulatedDisk

CLUSTER = "shop"
UID = 0xC0FFEE
OPTIONS = JournalOptions(segment_bytes=4096)
FIRST = static_configuration((1, 2, 3))
FORMED = with_cluster_uid(FIRST, UID)


@dataclass
class Disk:
    """A disk with the directories of several members."""

    files: SimulatedDisk

    def journal(self, member: int, *, cluster: str = CLUSTER) -> Journal:
        return Journal.open(
            directory(member), cluster_id=cluster, member=member, first=FIRST, files=self.files, options=OPTIONS
        )

    def member(
        self,
        member: int,
        *,
        term: int = 3,
        entries: int = 5,
        cluster: str = CLUSTER,
        uid: int = UID,
        configuration: Configuration = FORMED,
    ) -> Survivor:
        """Store a configuration and a log of commands, and return the survivor."""
        journal = self.journal(member, cluster=cluster)
        journal.set_vote(term, None)
        journal.append([Entry(1, 1, CONFIGURATION, encode_configuration(configuration))])
        journal.append([Entry(n, term, COMMAND, b"%d" % n) for n in range(2, entries + 1)])
        journal.sync()
        if uid:
            journal.set_cluster_uid(uid)
        journal.close()
        return self.read_survivor(member)

    def read_survivor(self, member: int) -> Survivor:
        return read_survivor(self.files, directory(member))

    def recover(self, survivor: Survivor) -> Configuration:
        return make_sole_voter(self.files, survivor, options=OPTIONS)


def directory(member: int) -> Path:
    return Path(f"/data/{member}")


@pytest.fixture
def disk() -> Disk:
    return Disk(SimulatedDisk(random.Random(7)))


# --- what a directory says ---
def test_inspection_reports_term_log_cluster_and_configuration(disk: Disk) -> None:
    found = disk.member(2, term=4, entries=9)
    assert found == Survivor(
        directory(2),
        Identity(CLUSTER, 2),
        UID,
        term=4,
        last_index=9,
        last_term=4,
        checkpoint_index=0,
        configuration=FORMED,
        runs=(EntryRun(1, 1, 1, term_before=0), EntryRun(4, 2, 9, term_before=1)),
    )


def test_inspection_of_a_member_with_an_empty_log_reports_its_initial_configuration(disk: Disk) -> None:
    disk.journal(1).close()
    found = disk.read_survivor(1)
    assert (found.term, found.position, found.cluster_uid) == (0, (0, 0), 0)
    assert found.configuration == FIRST


def test_inspection_reports_the_latest_configuration_in_the_log(disk: Disk) -> None:
    disk.member(1)
    journal = disk.journal(1)
    later = with_learner(FORMED, 1 << 20, "new", "new:1111")
    journal.append([Entry(6, 3, CONFIGURATION, encode_configuration(later))])
    journal.append([Entry(7, 3, COMMAND, b"7")])
    journal.sync()
    journal.close()
    assert disk.read_survivor(1).configuration == later


def test_inspection_is_read_only(disk: Disk) -> None:
    disk.member(1)
    steps = disk.files.steps
    disk.read_survivor(1)
    assert disk.files.steps == steps


def test_inspection_fails_while_the_data_directory_is_in_use(disk: Disk) -> None:
    journal = disk.journal(1)
    with pytest.raises(DirectoryInUse):
        disk.read_survivor(1)
    journal.close()
    disk.read_survivor(1)


def test_inspection_rejects_an_empty_data_directory(disk: Disk) -> None:
    disk.files.make_directory(directory(1))
    with pytest.raises(CorruptData, match="no member has used this directory"):
        disk.read_survivor(1)
    assert disk.files.names(directory(1)) == []


@pytest.mark.parametrize("read", [read_survivor, inspect])
def test_inspection_rejects_a_stale_corrupt_or_missing_vote_file(
    disk: Disk, read: Callable[[SimulatedDisk, Path], object]
) -> None:
    disk.journal(1).close()
    path = directory(1) / "group-0" / "VOTE"
    older = disk.files.peek(path)
    disk.member(1)
    disk.files.poke(path, older)
    with pytest.raises(CorruptData, match="older than the log"):
        read(disk.files, directory(1))
    disk.files.poke(path, bytes(len(older)))
    with pytest.raises(CorruptData, match="all copies of the term and vote are damaged"):
        read(disk.files, directory(1))
    disk.files.remove(path)
    with pytest.raises(CorruptData, match="missing"):
        read(disk.files, directory(1))


# --- which survivor goes on ---
def test_surviving_members_are_ranked_by_term_before_log_length(disk: Disk) -> None:
    short, long = disk.member(1, term=5, entries=4), disk.member(2, term=4, entries=90)
    assert compare_survivors([long, short]).best == short
    longer = disk.member(3, term=5, entries=6)
    assert compare_survivors([short, longer, long]).best == longer


def test_quorum_of_surviving_members_is_computed_from_the_configuration_in_the_newest_log(disk: Disk) -> None:
    grown = Configuration(9, UID, (*FORMED.members, *static_configuration((4, 5)).members))
    learner = with_learner(grown, 6, "", "")
    survivors = [disk.member(1, configuration=learner), disk.member(6, configuration=learner)]
    outlook = compare_survivors(survivors)
    assert (outlook.voters, outlook.quorum, outlook.voters_here) == (5, 3, 1)


@pytest.mark.parametrize("other", [{"cluster": "bakery"}, {"configuration": with_cluster_uid(FIRST, UID + 1)}])
def test_recovery_rejects_data_directories_from_different_clusters(disk: Disk, other: dict[str, Any]) -> None:
    survivors = [disk.member(1), disk.member(2, **other)]
    with pytest.raises(RecoveryRefused, match="different clusters"):
        compare_survivors(survivors)


def test_survivor_without_a_stored_cluster_uid_is_accepted_as_part_of_the_same_cluster(disk: Disk) -> None:
    compare_survivors([disk.member(1), disk.member(2, uid=0)])


def test_interrupted_recovery_can_be_rerun_with_the_same_survivor(disk: Disk) -> None:
    five = with_cluster_uid(static_configuration(range(1, 6)), UID)
    disk.member(1, entries=50, configuration=five)
    less = disk.member(2, entries=9, configuration=five)
    journal = disk.journal(1)
    journal.switch_to_new_cluster(UID + 1)
    journal.close()
    outlook = compare_survivors([disk.read_survivor(1), less])
    assert outlook.best.member == 1
    check_chosen_survivor(outlook, outlook.best, confirmation_token(outlook.best))
    assert disk.recover(outlook.best).ids == (1,)


def test_recovery_rejects_two_data_directories_of_the_same_member(disk: Disk) -> None:
    found = disk.member(1)
    with pytest.raises(RecoveryRefused, match="must be a copy"):
        compare_survivors([found, found])


# --- what stands in the way ---
def test_recovery_is_rejected_while_a_majority_survives(disk: Disk) -> None:
    survivors = [disk.member(1), disk.member(2)]
    with pytest.raises(RecoveryRefused, match="2 of 3 voters survive, a quorum"):
        check_chosen_survivor(compare_survivors(survivors), survivors[0], confirmation_token(survivors[0]))


def test_recovery_from_a_member_is_rejected_if_another_surviving_member_has_a_longer_log(disk: Disk) -> None:
    five = static_configuration(range(1, 6))
    less = disk.member(1, entries=5, configuration=five)
    more = disk.member(2, entries=6, configuration=five)
    with pytest.raises(RecoveryRefused, match="member 2 has a longer log: recover from /data/2"):
        check_chosen_survivor(compare_survivors([less, more]), less, confirmation_token(less))
    check_chosen_survivor(compare_survivors([less, more]), more, confirmation_token(more))


def test_forced_recovery_from_a_removed_member_is_rejected(disk: Disk) -> None:
    found = disk.member(3, configuration=without_member(FORMED, 3))
    with pytest.raises(RecoveryRefused, match="member 3 was removed from its cluster"):
        check_chosen_survivor(compare_survivors([found]), found, confirmation_token(found))


def test_confirmation_token_from_a_dry_run_is_valid_until_the_data_directory_changes(disk: Disk) -> None:
    found = disk.member(1)
    token = confirmation_token(found)
    check_chosen_survivor(compare_survivors([found]), found, token)
    assert confirmation_token(disk.read_survivor(1)) == token
    journal = disk.journal(1)
    journal.set_vote(4, 1)
    journal.close()
    changed = disk.read_survivor(1)
    for wrong in (token, "", token[:-1]):
        with pytest.raises(RecoveryRefused, match="the confirmation token does not match"):
            check_chosen_survivor(compare_survivors([changed]), changed, wrong)
    with pytest.raises(RecoveryRefused, match="has changed since it was inspected"):
        disk.recover(found)


# --- going on ---
def test_survivor_becomes_sole_voter_of_a_new_cluster_and_keeps_its_data(disk: Disk) -> None:
    before = disk.member(2, entries=40)
    made = disk.recover(before)
    after = disk.read_survivor(2)
    assert after.configuration == made
    assert (made.version, made.ids, made.voters) == (FORMED.version + 1, (2,), {2})
    assert made.cluster_uid == after.cluster_uid != UID
    assert (after.term, after.position) == (before.term + 1, (before.term + 1, 41))
    check_content(disk, 2, 40)


def test_sole_surviving_learner_becomes_the_voter(disk: Disk) -> None:
    found = disk.member(9, configuration=with_learner(FORMED, 9, "nine", "nine:1111"))
    made = disk.recover(found)
    assert (made.voters, made.members[0].name) == ({9}, "nine")


def test_each_recovery_creates_a_new_cluster_uid(disk: Disk) -> None:
    first = disk.recover(disk.member(1))
    second = disk.recover(disk.read_survivor(1))
    assert len({0, UID, first.cluster_uid, second.cluster_uid}) == 4


@pytest.mark.parametrize("power", [False, True], ids=["process crash", "power loss"])
@pytest.mark.slow
def test_crash_at_any_file_operation_leaves_the_member_unchanged_or_recoverable(power: bool) -> None:
    seen = set()
    for crash_at in range(1, 200):
        disk = Disk(SimulatedDisk(random.Random(crash_at)))
        before = disk.member(1, entries=20)
        disk.files.crash_at = disk.files.steps + crash_at
        try:
            disk.recover(before)
        except Crashed:
            pass
        else:
            break
        disk.files.crash(power=power)
        disk.files.crash_at = None
        left = disk.read_survivor(1)
        is_renumbered = left.cluster_uid != UID
        is_alone = left.configuration.ids == (1,)
        assert is_renumbered or not is_alone, "never alone and still known to the old members"
        assert (left.last_index, left.configuration) == (20, FORMED) or is_alone
        seen.add((is_renumbered, is_alone))
        disk.recover(left)
        check_content(disk, 1, 20)
        assert disk.read_survivor(1).configuration.ids == (1,)
    assert seen >= {(False, False), (True, False)}, "crashes met every stage"


def check_content(disk: Disk, member: int, entries: int) -> None:
    journal = disk.journal(member)
    kept = journal.slice(2, entries, 1 << 20)
    journal.close()
    assert [entry.payload for entry in kept] == [b"%d" % n for n in range(2, entries + 1)]
