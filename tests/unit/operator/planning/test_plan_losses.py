"""The planner and a model of a cluster: lost disks, and a lost quorum."""

from dataclasses import replace

import pytest

from sybline_operator.planning.decision import Goal
from sybline_operator.planning.observation import ObservedIdentity
from sybline_operator.planning.plan import make_plan
from sybline_operator.planning.reasons import Refusal
from sybline_operator.planning.steps import AddMember, HandOver, PromoteMember, RemoveMember, UpdateMember
from tests.unit.operator.planner_loop import settle, strive
from tests.unit.operator.world import NAMES, World


def test_a_member_that_lost_its_disk_is_replaced_by_a_new_one() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    lost = world.disks[1]
    world.lose_disk(1)
    steps = settle(world, Goal(3, "a"))
    assert any(isinstance(s, RemoveMember) and s.id == lost for s in steps)
    assert any(isinstance(s, AddMember) and s.pod == NAMES.pod(1) for s in steps)
    assert lost not in {member.id for member in world.members}


def test_wrong_member_address_in_the_raft_membership_is_corrected() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    world.lead_astray(1)
    [step] = settle(world, Goal(3, "a"))
    assert step == UpdateMember(world.disks[1], NAMES.pod(1), world.version - 1)


def test_wrong_member_address_is_corrected_only_once_no_other_member_has_the_correct_address() -> None:
    world, goal = World("a"), Goal(5, "a")
    settle(world, goal)
    world.lead_astray(1)
    taker = next(member for member in world.members if member.name == NAMES.pod(2))
    taker.address = NAMES.peer_address(NAMES.pod(1))
    steps = settle(world, goal)
    assert [s.pod for s in steps if isinstance(s, UpdateMember)] == [NAMES.pod(2), NAMES.pod(1)]


def test_member_on_a_restored_volume_is_removed_and_rejoins_as_a_learner() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    copied = world.disks[1]
    world.copy_disk(1)
    steps = settle(world, Goal(3, "a"))
    [removed] = [s for s in steps if isinstance(s, RemoveMember)]
    assert removed.id == copied
    assert "older copy" in removed.why
    assert sum(isinstance(s, PromoteMember) for s in steps) == 1
    assert copied in {member.id for member in world.members}


def test_learner_on_a_restored_volume_is_removed_and_added_again_before_promotion() -> None:
    """Otherwise it would be removed as a voter, and one of two members would be left alone."""
    world, goal = World("a"), Goal(2, "a")
    while [member.voter for member in world.members] != [True, False]:
        strive(world, goal, rounds=1)
    strive(world, goal, rounds=1)  # its claim is recorded
    world.copy_disk(1)
    steps = settle(world, goal)
    assert [type(step) for step in steps] == [RemoveMember, AddMember, PromoteMember]


@pytest.mark.parametrize("replicas", [3, 5])
def test_members_on_restored_volumes_are_replaced_one_at_a_time(replicas: int) -> None:
    """This happens when every disk is moved to another storage class."""
    world, goal = World("a"), Goal(replicas, "a")
    settle(world, goal)
    for ordinal in range(replicas):
        world.copy_disk(ordinal)
    steps = []
    for _ in range(100):
        steps.append(type(strive(world, goal, rounds=1).step))
        assert len(world.voters()) >= replicas - 1
    assert (steps.count(RemoveMember), steps.count(HandOver)) == (replicas, 1)
    settle(world, goal)


def test_member_on_a_restored_volume_is_not_replaced_until_the_previously_removed_one_rejoins() -> None:
    world, goal = World("a"), Goal(3, "a")
    settle(world, goal)
    for ordinal in range(3):
        world.copy_disk(ordinal)
    for _ in range(20):
        if len(world.voters()) == 3:
            strive(world, goal, rounds=1)
    [last] = {NAMES.pod(ordinal) for ordinal in range(3)} - {each.name for each in world.members}
    seen = world.observe()
    answering = {name: found for name, found in seen.identities.items() if name != last}
    plan = make_plan(goal, replace(seen, identities=answering))
    assert plan.step is None
    assert f"{last} starts" in plan.waiting


def test_only_member_of_a_cluster_is_not_replaced_when_its_volume_is_restored_from_a_copy() -> None:
    world = World("a")
    settle(world, Goal(1, "a"))
    world.copy_disk(0)
    assert settle(world, Goal(1, "a")) == []


@pytest.mark.parametrize("replicas", [1, 2])
@pytest.mark.parametrize("template", ["b", "bad"])
def test_pod_is_not_restarted_if_its_terminating_pvc_holds_the_only_copy_of_the_data(
    replicas: int, template: str
) -> None:
    world = World("a")
    settle(world, Goal(replicas, "a"))
    world.delete_claim(0)
    plan = strive(world, Goal(replicas, template))
    assert 0 in world.disks
    assert plan.refusal in (Refusal.NOT_SAFE_TO_STOP, Refusal.NO_QUORUM, Refusal.POD_CANNOT_START)


def test_scale_down_waits_until_a_remaining_member_that_lost_its_disk_has_caught_up() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    world.lose_disk(0)
    while len(world.members) == 3:
        strive(world, Goal(3, "a"), rounds=1)
    world.unreachable.add(0)
    goal = Goal(2, "a", delete_claims=True)
    assert "orders-0" in strive(world, goal).waiting
    assert world.fit() == 2
    world.unreachable.clear()
    settle(world, goal)


@pytest.mark.parametrize("template", ["b", "bad"])
def test_terminating_volume_needed_for_quorum_is_kept_even_if_the_status_is_lost(template: str) -> None:
    world = World("a")
    settle(world, Goal(2, "a"))
    world.delete_claim(1)
    world.bootstrapped_uid, world.recorded = 0, {}
    world.unreachable.add(0)
    strive(world, Goal(2, template))
    assert 1 in world.disks


def test_new_cluster_bootstraps_even_if_its_pvcs_were_deleted() -> None:
    world = World("bad")
    strive(world, Goal(3, "bad"))
    for ordinal in list(world.claims):
        world.delete_claim(ordinal)
    settle(world, Goal(3, "good"))
    assert len(world.voters()) == 3


def test_cluster_with_a_lost_status_and_a_terminating_pvc_still_scales_up() -> None:
    world = World("a")
    settle(world, Goal(2, "a"))
    world.delete_claim(1)
    world.bootstrapped_uid, world.recorded = 0, {}
    strive(world, Goal(3, "a"))
    assert len(world.voters()) == 3  # so that the deleted one may be removed


def test_no_member_is_changed_while_another_volume_is_terminating() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    world.delete_claim(0)
    plan = make_plan(Goal(1, "a"), world.observe())
    assert plan.refusal is Refusal.NOT_SAFE_TO_REMOVE
    assert "when 3 members are healthy, delete the pod" in plan.waiting
    world.kill(0)
    settle(world, Goal(1, "a"))


def test_no_operation_is_planned_without_a_quorum() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    world.kill(0)
    world.kill(1)
    plan = make_plan(Goal(1, "b"), world.observe())
    assert plan.step is None
    assert "quorum" in plan.waiting


def test_cluster_is_never_bootstrapped_twice_even_after_total_loss() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    for ordinal in range(3):
        world.lose_disk(ordinal)
    strive(world, Goal(3, "a"), rounds=30)
    assert world.founded == 1


def test_other_members_join_although_a_learners_node_is_lost() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    while not any(member.name == NAMES.pod(3) for member in world.members):
        strive(world, Goal(5, "a"), rounds=1)
    world.unreachable.add(3)
    strive(world, Goal(5, "a"))
    assert {member.name for member in world.voters()} == {NAMES.pod(each) for each in (0, 1, 2, 4)}
    world.lose_disk(1)
    waits = strive(world, Goal(5, "a"))
    assert len(world.voters()) == 4
    assert waits.waiting == f"{NAMES.pod(3)} must catch up, but the leader cannot reach it"
    world.unreachable.clear()
    settle(world, Goal(5, "a"))


def test_member_on_a_restored_volume_is_not_replaced_while_a_learner_is_unreachable() -> None:
    """Otherwise only one full copy would be left."""
    world, goal = World("a"), Goal(3, "a")
    settle(world, goal)
    for ordinal in range(3):
        world.copy_disk(ordinal)
    while all(member.voter for member in world.members):
        strive(world, goal, rounds=1)
    [learner] = [member for member in world.members if not member.voter]
    world.unreachable.add(NAMES.ordinal(learner.name) or 0)
    strive(world, goal)
    assert len(world.voters()) == 2


def test_cloned_volume_is_reported_and_does_not_block_repair_of_other_members() -> None:
    world = World("a")
    settle(world, Goal(5, "a"))
    world.disks[2] = world.disks[0]
    world.lose_disk(3)
    plan = strive(world, Goal(5, "a"))
    assert plan.refusal is Refusal.FOREIGN_DISK
    assert "the disk of orders-2 is a copy of the disk of orders-0" in plan.waiting
    assert len(world.voters()) == 4


def test_status_advises_keeping_a_volume_that_was_restored_under_another_pod_name() -> None:
    """It may be the only disk with the messages."""
    world = World("a")
    settle(world, Goal(2, "a"))
    seen = world.observe()
    assert seen.membership is not None
    member, *_ = seen.membership.members
    membership = replace(seen.membership, members=(replace(member, name=NAMES.pod(1)),))
    own = ObservedIdentity(member.id, NAMES.pod(0), world.cluster_uid)
    renamed = replace(seen, membership=membership, identities={NAMES.pod(0): own})
    plan = make_plan(Goal(2, "a"), renamed)
    assert plan.refusal is Refusal.FOREIGN_DISK
    assert "keep it" in plan.waiting
    assert "delete" not in plan.waiting


def test_disk_of_another_cluster_does_not_join() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    seen = world.observe()
    *others, last = seen.membership.members
    foreign = {**seen.identities, last.name: ObservedIdentity(77, last.name, world.cluster_uid + 1)}
    plan = make_plan(
        Goal(3, "a"), replace(seen, membership=replace(seen.membership, members=tuple(others)), identities=foreign)
    )
    assert (plan.step, plan.refusal) == (None, Refusal.FOREIGN_DISK)
    assert "belongs to another cluster" in plan.waiting


def test_leader_is_not_removed_because_its_pod_seems_to_have_another_disk() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    seen = world.observe()
    leader = next(each for each in seen.membership.members if each.leads)
    members = tuple(replace(each, connected=each is not leader) for each in seen.membership.members)
    identities = {**seen.identities, leader.name: ObservedIdentity(77, leader.name, 0)}
    plan = make_plan(
        Goal(3, "a"), replace(seen, membership=replace(seen.membership, members=members), identities=identities)
    )
    assert (plan.step, plan.refusal) == (None, Refusal.LEADER_WITHOUT_DISK)


def test_no_member_is_removed_while_a_membership_change_is_uncommitted() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    world.lead_astray(1)
    seen = world.observe()
    assert isinstance(make_plan(Goal(3, "a"), seen).step, UpdateMember)
    assert make_plan(Goal(3, "a"), replace(seen, membership=replace(seen.membership, committed=False))).step is None
