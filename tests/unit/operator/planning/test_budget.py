"""The disruption budget follows the members' stop check, and never blocks draining a single member."""

from dataclasses import replace

import pytest

from sybline_operator.planning.losses import pdb_min_available
from sybline_operator.planning.observation import (
    ObservedClaim,
    ObservedCluster,
    ObservedStatefulSet,
)
from tests.support.observed_clusters import members
from tests.unit.operator.world import NAMES


def evictable(seen: ObservedCluster, needed: int) -> int:
    """Return how many pods a drain may evict."""
    return max(0, sum(pod.ready for pod in seen.pods) - needed)


@pytest.mark.parametrize(
    ("seen", "away"),
    [
        (members(3), 1),
        (members(5), 2),
        (members(2), 0),
        (members(3, down=1), 0),
        (members(5, down=1), 1),
        (members(5, down=2), 0),
        (members(3, lagging=1), 0),
        (members(5, lagging=1), 1),
        (members(5, down=1, lagging=1), 0),
        (members(3, learners=1), 1),
        (members(1, learners=1), 0),
        (members(3, committed=False), 0),
    ],
)
def test_pdb_allows_only_evictions_that_keep_a_healthy_quorum(seen: ObservedCluster, away: int) -> None:
    needed = pdb_min_available(3, seen)
    assert needed is not None
    assert evictable(seen, needed) == away


def test_a_member_that_is_down_may_be_evicted_while_the_others_are_a_quorum() -> None:
    seen = members(3, down=1)
    needed = pdb_min_available(3, seen)
    assert needed is not None
    # Kubernetes evicts a pod that is not ready if so many others are ready.
    assert sum(pod.ready for pod in seen.pods) >= needed


def test_starting_learner_blocks_evictions_unless_its_node_is_unreachable() -> None:
    seen = members(3, learners=1)
    assert seen.membership is not None
    silent = replace(seen.membership.members[3], healthy=False, caught_up=False)
    membership = replace(seen.membership, members=(*seen.membership.members[:3], silent))
    starts = replace(seen.pods[3], ready=False, unready_s=5.0)
    for pod, away in ((starts, 0), (replace(starts, is_lost=True), 1)):
        now = replace(seen, membership=membership, pods=(*seen.pods[:3], pod))
        assert evictable(now, pdb_min_available(5, now) or 0) == away


def test_a_pod_whose_member_has_left_does_not_count_for_the_quorum() -> None:
    seen = members(4)
    assert seen.membership is not None
    left = replace(seen, membership=replace(seen.membership, members=seen.membership.members[:3]))
    needed = pdb_min_available(3, left)
    assert needed is not None
    assert evictable(left, needed) == 1


@pytest.mark.parametrize(("is_healthy_and_caught_up", "away"), [(True, 1), (False, 0)])
def test_pdb_counts_a_member_outside_kubernetes_as_a_voter_but_not_as_a_pod(
    is_healthy_and_caught_up: bool, away: int
) -> None:
    seen = members(3)
    assert seen.membership is not None
    guest = replace(seen.membership.members[2], id=99, name="vm-1", healthy=is_healthy_and_caught_up)
    membership = replace(seen.membership, members=(*seen.membership.members, guest))
    with_guest = replace(seen, membership=membership)
    needed = pdb_min_available(3, with_guest)
    assert needed is not None
    assert evictable(with_guest, needed) == away


def test_single_member_has_no_disruption_budget() -> None:
    assert pdb_min_available(1, members(1)) is None
    assert pdb_min_available(1, replace(members(1), membership=None)) is None


def test_two_member_cluster_allows_one_eviction() -> None:
    assert evictable(members(2), pdb_min_available(2, members(2)) or 0) == 1
    one_is_away = members(2, down=1)
    assert evictable(one_is_away, pdb_min_available(2, one_is_away) or 0) == 0


def test_no_pdb_is_created_while_only_one_of_three_members_has_joined() -> None:
    assert pdb_min_available(3, members(1)) is None


def test_no_pod_may_be_evicted_while_the_membership_is_unknown() -> None:
    seen = replace(members(3), membership=None)
    assert pdb_min_available(3, seen) == 3


@pytest.mark.parametrize("voters", [2, 3, 5])
def test_one_eviction_is_allowed_while_ready_members_reject_the_operators_password(voters: int) -> None:
    workload = ObservedStatefulSet(voters, {}, "a", "10Gi")
    seen = replace(members(voters), membership=None, workload=workload, locked_out="no entry")
    wanted = 7  # no member joins meanwhile
    assert evictable(seen, pdb_min_available(wanted, seen) or 0) == 1
    one_is_away = replace(seen, pods=seen.pods[1:])
    assert evictable(one_is_away, pdb_min_available(wanted, one_is_away) or 0) == 0
    nobody_leads = replace(seen, pods=tuple(replace(pod, ready=False) for pod in seen.pods))
    assert pdb_min_available(wanted, nobody_leads) == voters


@pytest.mark.parametrize("voters", [1, 2])
def test_pdb_blocks_eviction_in_a_small_cluster_while_a_pvc_is_terminating(voters: int) -> None:
    seen = members(voters)
    claims = {NAMES.claim(0): ObservedClaim(NAMES.claim(0), "1", 1, 1, bound=True, deleting=True)}
    needed = pdb_min_available(voters, replace(seen, claims=claims))
    assert needed is not None
    assert evictable(seen, needed) == 0
