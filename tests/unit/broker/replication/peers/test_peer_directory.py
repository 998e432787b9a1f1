"""How a member reacts when a peer rejects it."""

import pytest

from sybline.membership.admission import Rejection, RejectionKind
from sybline.replication.peers.peer_directory import PeerDirectory
from sybline.util.fail_stop import ExitOnError
from tests.support.node_table import Table, formed

REMOVED = Rejection(RejectionKind.REMOVED, "no member any more")
LOST_DISK = Rejection(RejectionKind.LOST_DISK, "your disk is empty")


def peer_directory(table: Table, member: int, *, is_authenticated: bool) -> PeerDirectory:
    return PeerDirectory(
        node=table.nodes[member],
        journal=table.journals[member],
        name="",
        addresses={},
        is_authenticated=is_authenticated,
        state_version=lambda: 1,
        edge=ExitOnError(pytest.fail),
        wake=lambda: None,
    )


def test_single_member_ignores_an_unauthenticated_removal_notice() -> None:
    table = Table(1)
    table.nodes[1].tick()
    peer_directory(table, 1, is_authenticated=False).rejected_by(9, REMOVED)
    assert not table.nodes[1].is_removed


def test_single_member_keeps_running_if_an_unauthenticated_peer_claims_that_it_lost_its_disk() -> None:
    peer_directory(Table(1), 1, is_authenticated=False).rejected_by(9, LOST_DISK)  # FailStop would fail it


@pytest.mark.parametrize(("by", "is_authenticated"), [(2, False), (9, True)])
def test_removal_notice_from_a_known_or_authenticated_peer_is_trusted(by: int, is_authenticated: bool) -> None:
    table = formed(1, 2, 3)
    peer_directory(table, 1, is_authenticated=is_authenticated).rejected_by(by, REMOVED)
    assert table.nodes[1].is_removed
