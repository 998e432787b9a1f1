"""A follower with a full disk discards its data only if that helps and nothing can be lost."""

from types import SimpleNamespace
from unittest import mock

import pytest

from sybline.errors import FailStop
from sybline.membership.integrity import Integrity
from sybline.replication.raft.full_disk import DISCARD_AFTER_CHECKS, FullDiskRecovery
from sybline.replication.raft.messages import HealthReport
from tests.simulation.mutation import Edit

GB = 10**9
SOUND, FULL = HealthReport(integrity=Integrity()), HealthReport(("disk_full",), integrity=Integrity())


def follower(own=FULL, other=SOUND, leader_bytes=GB, own_bytes=10 * GB, commit=200, peers=(1, 2)) -> SimpleNamespace:
    """Return member 3, which follows member 1."""
    reports = {1: HealthReport(integrity=Integrity(), stored_bytes=leader_bytes), 2: other, 3: own}
    return SimpleNamespace(
        member=3,
        leader=1,
        voting_peers=peers,
        is_quorum=lambda members: len(members) >= 2,
        health=SimpleNamespace(report_of=reports.get),
        follower=SimpleNamespace(leader_commit=commit),
        journal=SimpleNamespace(
            last=100, bytes_total=own_bytes, free_bytes=lambda: 0, delete_log_and_state=mock.Mock()
        ),
    )


def test_follower_whose_disk_stays_full_deletes_its_log_and_state_and_exits() -> None:
    watch = FullDiskRecovery(node := follower())
    for _ in range(DISCARD_AFTER_CHECKS - 1):
        watch.check()
    with pytest.raises(FailStop, match="start it again"):
        watch.check()
    node.journal.delete_log_and_state.assert_called_once()


DOUBTS = {
    "it has room": {"own": SOUND},
    "a voter is away or older": {"other": HealthReport()},
    "a voter is unhealthy": {"other": FULL},
    "a voter is damaged": {"other": HealthReport(integrity=Integrity(damaged_files=1))},
    "the quorum needs it": {"peers": (1,)},
    "a commit may have counted it": {"commit": 100},
    "the data is live": {"leader_bytes": 9 * GB},
    "other files fill the disk": {"own_bytes": 10**6, "leader_bytes": 1_000},
}


@pytest.mark.parametrize("doubt", DOUBTS)
def test_follower_with_a_full_disk_keeps_its_data_if_any_safety_condition_for_deletion_fails(doubt: str) -> None:
    watch = FullDiskRecovery(node := follower(**DOUBTS[doubt]))
    for _ in range(2 * DISCARD_AFTER_CHECKS):
        watch.check()
    node.journal.delete_log_and_state.assert_not_called()


@pytest.mark.parametrize(
    ("function", "condition", "doubt"),
    [
        ("check", "self._is_disk_full() and", "it has room"),
        ("check", "and self._would_leader_data_fit()", "the data is live"),
        ("_is_local_data_redundant", "are_sound and", "a voter is damaged"),
        ("_is_local_data_redundant", "node.is_quorum(node.voting_peers) and", "the quorum needs it"),
        (
            "_is_local_data_redundant",
            "and node.follower.leader_commit > node.journal.last",
            "a commit may have counted it",
        ),
    ],
)
def test_mutation_test_catches_removal_of_each_safety_check_before_a_follower_deletes_its_data(
    function: str, condition: str, doubt: str
) -> None:
    with Edit(FullDiskRecovery, function, condition, "").applied(), pytest.raises(FailStop):
        test_follower_with_a_full_disk_keeps_its_data_if_any_safety_condition_for_deletion_fails(doubt)
