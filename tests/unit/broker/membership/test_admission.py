"""Peer admission rejects members of another cluster, members that lost their disk, and removed members."""

from dataclasses import replace

import pytest

from sybline.membership.admission import AdmissionContext, Introduction, RejectionKind, check_admission
from sybline.membership.configuration import (
    NO_MEMBERS,
    AddLearner,
    Configuration,
    Remove,
    apply_change,
    static_configuration,
    with_cluster_uid,
)

FORMED = with_cluster_uid(static_configuration((1, 2, 3)), 77)  # version 1
OWN = Introduction(1, cluster_uid=77, version=1)


def view(
    configuration: Configuration = FORMED,
    *,
    own: Introduction = OWN,
    committed: Configuration | None = None,
    leaving: frozenset[int] = frozenset(),
    is_authenticated: bool = True,
) -> AdmissionContext:
    """Return a member's view. Pass `committed` if the committed configuration differs from the effective one."""
    stays = configuration if committed is None else committed
    known = {*stays.ids, *configuration.ids, *leaving}
    return AdmissionContext(own, configuration, stays.version, known, is_authenticated)


def test_peer_that_does_not_support_the_clusters_state_machine_version_is_rejected() -> None:
    seen = replace(view(), state_version=3)
    assert check_admission(seen, Introduction(2, cluster_uid=77, version=1, known_state_version=3)) is None
    refusal = check_admission(seen, Introduction(2, cluster_uid=77, version=1, known_state_version=2))
    assert refusal is not None
    assert refusal.text == (
        "member 2 knows the replicated state up to version 2, and the cluster uses version 3: start a newer version of "
        "Sybline there"
    )


def test_peer_below_the_floor_is_rejected_with_the_remedy_even_if_it_knows_the_state_version() -> None:
    seen = replace(view(), state_version=10, floor=11)
    assert check_admission(seen, Introduction(2, cluster_uid=77, version=1, known_state_version=11)) is None
    refusal = check_admission(seen, Introduction(2, cluster_uid=77, version=1, known_state_version=10))
    assert refusal is not None
    assert refusal.text == (
        "member 2 is too old for a rolling upgrade: it knows state version 10, and member 1 needs 11. Take a backup, "
        "stop all members, and start them all on the new release; or start member 1 on the old one again"
    )


def kind(seen: AdmissionContext, peer: Introduction) -> RejectionKind | None:
    refusal = check_admission(seen, peer)
    return None if refusal is None else refusal.kind


@pytest.mark.parametrize("uid", [0, 77])
def test_peers_connect_with_or_without_a_known_cluster_uid(uid: int) -> None:
    assert kind(view(), Introduction(2, cluster_uid=uid, version=1)) is None


def test_member_of_another_cluster_is_rejected_regardless_of_its_id() -> None:
    assert kind(view(), Introduction(2, cluster_uid=78, version=9)) is RejectionKind.ANOTHER_CLUSTER


def test_voter_with_an_empty_disk_is_rejected_after_bootstrap() -> None:
    blank, unformed = Introduction(2, is_blank=True), static_configuration((1, 2, 3))
    assert kind(view(), blank) is RejectionKind.LOST_DISK
    not_sure = view(own=Introduction(1), committed=unformed)
    assert kind(not_sure, blank) is RejectionKind.LOST_DISK, "formed is formed, committed here or not"
    assert kind(view(unformed, own=Introduction(1)), blank) is None


def test_single_member_cluster_accepts_a_peer_only_after_adding_it_to_the_configuration() -> None:
    """On a new disk, the member has bootstrapped another cluster and must not vote in the old one."""
    alone = with_cluster_uid(static_configuration((1,)), 88)
    grown = apply_change(alone, AddLearner(70_000, "", "h:1"))
    joiner = Introduction(70_000, version=8)
    assert kind(view(alone, own=Introduction(1, cluster_uid=88)), joiner) is RejectionKind.OTHER
    assert kind(view(grown, own=Introduction(1, cluster_uid=88)), joiner) is None


def test_member_with_an_empty_disk_is_accepted_only_as_a_learner() -> None:
    grown = apply_change(FORMED, AddLearner(70_000, "", "h:1"))
    shrunk = apply_change(FORMED, Remove(3))
    assert kind(view(grown), Introduction(70_000, is_blank=True)) is None
    assert kind(view(), Introduction(70_000, is_blank=True)) is RejectionKind.REMOVED
    for seen in (view(shrunk), view(shrunk, leaving=frozenset({3})), view(shrunk, committed=FORMED)):
        assert kind(seen, Introduction(3, is_blank=True)) is RejectionKind.REMOVED


def test_removed_member_may_connect_only_until_notified_of_its_removal_or_with_a_newer_configuration() -> None:
    shrunk = apply_change(FORMED, Remove(3))  # version 2
    gone = Introduction(3, cluster_uid=77, version=1)
    assert kind(view(shrunk), gone) is RejectionKind.REMOVED
    assert kind(view(shrunk), replace(gone, version=3)) is None
    assert kind(view(shrunk, leaving=frozenset({3})), gone) is None


def test_an_uncommitted_removal_is_no_reason_to_reject_a_member() -> None:
    shrunk = apply_change(FORMED, Remove(3))
    assert kind(view(shrunk, committed=FORMED), Introduction(3, cluster_uid=77, version=1)) is None


def test_unknown_peer_with_a_newer_cluster_configuration_is_accepted() -> None:
    assert kind(view(), Introduction(70_000, cluster_uid=77, version=5)) is None


def test_a_new_member_without_a_configuration_accepts_every_member() -> None:
    joiner = view(NO_MEMBERS, own=Introduction(70_000, is_blank=True))
    assert kind(joiner, Introduction(1, cluster_uid=77, version=5)) is None


def test_without_a_secret_only_known_members_are_accepted() -> None:
    open_door = view(is_authenticated=False)
    assert kind(open_door, Introduction(2, cluster_uid=77)) is None
    assert kind(open_door, Introduction(9, cluster_uid=77, version=9)) is RejectionKind.OTHER
    joiner = view(NO_MEMBERS, own=Introduction(9), is_authenticated=False)
    assert kind(joiner, Introduction(1)) is None
