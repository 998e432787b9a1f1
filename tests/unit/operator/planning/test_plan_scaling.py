"""Bootstrap and scaling, with the planner on a cluster model, including pods that do not start."""

from dataclasses import replace

import pytest

from sybline_operator.planning.decision import Goal, Plan
from sybline_operator.planning.plan import make_plan
from sybline_operator.planning.reasons import Refusal
from sybline_operator.planning.steps import (
    AddMember,
    DeleteClaim,
    HandOver,
    PromoteMember,
    RecordFounding,
    RemoveMember,
    RestartPod,
    SetReplicas,
    WriteTemplate,
)
from tests.unit.operator.planner_loop import settle, strive
from tests.unit.operator.world import NAMES, World


def test_first_pod_bootstraps_and_the_others_join() -> None:
    world = World("a")
    steps = settle(world, Goal(3, "a"))
    kinds = [type(step).__name__ for step in steps]
    assert kinds == [
        "PermitFounding",
        "SetReplicas",
        "RecordFounding",
        "AddMember",
        "AddMember",
        "PromoteMember",
        "PromoteMember",
    ]
    assert not world.has_seed


@pytest.mark.parametrize("replicas", [3, 5])
def test_scale_up_from_one_member_promotes_no_learner_until_two_learners_have_caught_up(replicas: int) -> None:
    world = World("a")
    settle(world, Goal(1, "a"))
    while len(world.voters()) < 3:
        world.pass_time()
        plan = make_plan(Goal(replicas, "a"), world.observe())
        if plan.step is not None:
            world.execute_step(plan.step)
        if len(world.voters()) == 2:
            assert [member.behind for member in world.members] == [0, 0, 0]


def test_second_voter_is_added_although_the_third_pod_is_unschedulable() -> None:
    world = World("a")
    settle(world, Goal(2, "a"))
    world.members[1].voter = False
    world.replicas = 3
    seen = world.observe()
    third = replace(seen.pods[1], name=NAMES.pod(2), ordinal=2, ready=False, running=False)
    starts = replace(seen, pods=(*seen.pods, third))
    assert make_plan(Goal(3, "a"), starts).waiting == f"{NAMES.pod(2)} starts"
    unplaced = replace(seen, pods=(*seen.pods, replace(third, trouble="0/2 nodes")))
    assert isinstance(make_plan(Goal(3, "a"), unplaced).step, PromoteMember)


def test_member_outside_kubernetes_does_not_block_convergence_or_rollouts() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    seen = world.observe()
    assert seen.membership is not None
    guest = replace(seen.membership.members[2], id=99, name="vm-1", leads=False)
    membership = replace(seen.membership, members=(*seen.membership.members, guest))
    with_guest = replace(seen, membership=membership)
    assert make_plan(Goal(3, "a"), with_guest).is_done
    assert seen.workload is not None
    rolling = replace(with_guest, workload=replace(seen.workload, template_hash="b"))
    assert isinstance(make_plan(Goal(3, "b"), rolling).step, RestartPod)


def test_learner_outside_kubernetes_is_not_promoted() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    seen = world.observe()
    assert seen.membership is not None
    guest = replace(seen.membership.members[2], id=99, name="vm-1", leads=False, voter=False)
    membership = replace(seen.membership, members=(*seen.membership.members, guest))
    assert make_plan(Goal(3, "a"), replace(seen, membership=membership)).is_done


def test_no_operation_is_planned_for_a_stable_cluster() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    assert settle(world, Goal(3, "a")) == []


def test_scale_down_removes_one_member_and_then_its_pod() -> None:
    world = World("a")
    settle(world, Goal(5, "a"))
    steps = settle(world, Goal(3, "a"))
    told = [
        s.name if isinstance(s, RemoveMember) else s.replicas
        for s in steps
        if isinstance(s, RemoveMember | SetReplicas)
    ]
    assert told == [NAMES.pod(4), 4, NAMES.pod(3), 3]


def test_terminating_pvc_left_by_a_scale_down_blocks_neither_pvc_cleanup_nor_rollouts() -> None:
    world = World("a")
    settle(world, Goal(5, "a"))
    settle(world, Goal(3, "a"))
    seen = world.observe()
    last = NAMES.claim(4)
    claims = {**seen.claims, last: replace(seen.claims[last], deleting=True)}
    goal = Goal(3, "b", delete_claims=True)
    first = make_plan(goal, replace(seen, claims=claims)).step
    assert isinstance(first, DeleteClaim)
    assert first.claim == NAMES.claim(3)
    del claims[first.claim]
    assert isinstance(make_plan(goal, replace(seen, claims=claims)).step, WriteTemplate)


def test_leader_transfers_leadership_before_its_removal() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    world.leader = next(m.id for m in world.members if m.name == NAMES.pod(2))
    steps = settle(world, Goal(1, "a"))
    kinds = [type(step) for step in steps]
    assert kinds.index(HandOver) < kinds.index(RemoveMember)


def test_scale_down_transfers_leadership_to_a_member_that_will_remain() -> None:
    world = World("a")
    settle(world, Goal(5, "a"))
    world.leader = next(m.id for m in world.members if m.name == NAMES.pod(4))
    seen = world.observe()
    assert seen.membership is not None
    members = tuple(replace(m, lag_entries=9 - m.id) for m in seen.membership.members[::-1])
    behind = replace(seen, membership=replace(seen.membership, members=members))
    plan = make_plan(Goal(1, "a"), behind)
    assert isinstance(plan.step, HandOver)
    assert plan.step.target == next(m.id for m in world.members if m.name == NAMES.pod(0))


def test_scale_down_completes_if_the_pvcs_of_the_members_to_remove_are_already_terminating() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    world.delete_claim(1)
    world.delete_claim(2)
    settle(world, Goal(1, "a"))


def test_missing_pod_is_reported_as_unable_to_start_only_once_the_statefulset_generation_is_observed() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    world.replicas = 5
    seen = world.observe()
    assert seen.workload is not None
    just_scaled = replace(seen, workload=replace(seen.workload, is_generation_observed=False))
    assert make_plan(Goal(5, "a"), just_scaled) == Plan(waiting=f"{NAMES.pod(3)} starts")
    assert make_plan(Goal(5, "a"), seen).refusal is Refusal.POD_CANNOT_START


def test_new_member_joins_although_an_earlier_one_is_unschedulable() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    del world.members[1:]
    seen = world.observe()
    second = replace(seen.pods[1], ready=False, running=False, node="", trouble="0/3 nodes")
    third = {NAMES.pod(2): seen.identities[NAMES.pod(2)]}
    seen = replace(seen, pods=(seen.pods[0], second, seen.pods[2]), identities=third)
    step = make_plan(Goal(3, "a"), seen).step
    assert isinstance(step, AddMember)
    assert step.pod == NAMES.pod(2)


@pytest.mark.parametrize("third", ["has no pod", "hangs", "is on a lost node"])
def test_second_voter_is_added_although_the_third_never_starts(third: str) -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    for member in world.members[1:]:
        member.voter = False
    if third != "is on a lost node":
        world.members.pop()
    seen = world.observe()
    assert seen.membership is not None
    lost = replace(seen.pods[2], ready=False, is_lost=True, unready_s=300.0)
    creating = replace(lost, is_lost=False, running=False, stuck_s=300.0)  # usually because of a volume
    rows = [replace(m, healthy=m.name != lost.name, connected=m.name != lost.name) for m in seen.membership.members]
    # A quota prevents the pod.
    others = {"has no pod": (), "hangs": (creating,), "is on a lost node": (lost,)}
    pods = (*seen.pods[:2], *others[third])
    membership = replace(seen.membership, members=tuple(rows))
    seen = replace(seen, pods=pods, membership=membership, identities={})
    step = make_plan(Goal(3, "a"), seen).step
    assert isinstance(step, PromoteMember)
    assert step.pod == NAMES.pod(1)


def test_bootstrap_config_map_is_removed_after_a_crash_between_bootstrap_and_status_update() -> None:
    world = World("a")
    settle(world, Goal(1, "a"))
    world.has_seed = True
    assert make_plan(Goal(1, "a"), world.observe()).step == RecordFounding(77)


def test_learner_promotion_takes_precedence_over_scaling_and_rollouts() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    world.members[2].voter = False
    plan = make_plan(Goal(5, "b"), world.observe())
    assert isinstance(plan.step, PromoteMember)


@pytest.mark.parametrize(("before", "after", "lost"), [(3, 1, {1}), (5, 3, {1, 3})])
def test_scale_down_removes_failed_members_before_healthy_members(before: int, after: int, lost: set[int]) -> None:
    world = World("a")
    settle(world, Goal(before, "a"))
    world.unreachable = lost
    strive(world, Goal(after, "a"))
    assert [member.name for member in world.members] == [NAMES.pod(at) for at in range(after)]


def test_unsafe_scale_down_is_refused_and_the_message_names_the_unhealthy_members() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    world.unreachable = {0}
    plan = strive(world, Goal(2, "a"))
    assert plan.refusal is Refusal.NOT_SAFE_TO_REMOVE
    assert plan.waiting.endswith(f"these are not: {NAMES.pod(0)}")


def test_new_cluster_starts_after_a_manual_scale_to_zero() -> None:
    world = World("a")
    while not world.has_workload:
        step = make_plan(Goal(3, "a"), world.observe()).step
        assert step is not None
        world.execute_step(step)
    world.replicas = 0
    settle(world, Goal(3, "a"))
