"""A new cluster records, adopts and bootstraps nothing until the objects of its predecessor are gone."""

from dataclasses import replace

import pytest

from sybline_operator import limits
from sybline_operator.planning.decision import Goal
from sybline_operator.planning.observation import ObservedCluster
from sybline_operator.planning.plan import make_plan
from sybline_operator.planning.reasons import Refusal
from sybline_operator.planning.steps import PermitFounding, RecordFounding, RenewBlankDisk, RestartPod, Step
from tests.unit.operator.planner_loop import settle
from tests.unit.operator.world import NAMES, Claim, World

GOAL = Goal(3, "a")


@pytest.fixture
def made_again() -> ObservedCluster:
    """A running cluster whose resource was recreated without its status."""
    world = World("a")
    settle(world, GOAL)
    return replace(world.observe(), bootstrapped_uid=0, recorded={})


def with_claims_deleted(seen: ObservedCluster) -> ObservedCluster:
    going = {name: replace(claim, deleting=True) for name, claim in seen.claims.items()}
    return replace(seen, claims=going)


def test_uid_of_a_running_cluster_is_recorded_if_missing_from_the_resource_status(made_again: ObservedCluster) -> None:
    assert make_plan(GOAL, made_again).step == RecordFounding(77)


def test_cluster_uid_is_not_adopted_from_the_leftover_volume_of_a_removed_member(made_again: ObservedCluster) -> None:
    """After scaling down, disks stay. The other disks may be deleted before the resource is made again."""
    no_leader = replace(made_again, membership=None)
    assert make_plan(GOAL, no_leader).step == RecordFounding(77)
    for change in ({"removed": True}, {"configured": ()}):
        left = {name: replace(each, **change) for name, each in made_again.statuses.items()}
        plan = make_plan(GOAL, replace(no_leader, statuses=left))
        assert plan.step is None
        assert "delete the claims that are not needed" in plan.waiting


def test_pvc_deletion_is_not_advised_while_members_are_still_starting(made_again: ObservedCluster) -> None:
    """When the resource was deleted, these disks were kept because of their messages."""
    starting = tuple(replace(pod, ready=False, unready_s=5.0) for pod in made_again.pods)
    silent = replace(made_again, membership=None, statuses={}, identities={}, pods=starting)
    told = make_plan(GOAL, silent).waiting
    assert told == "inspecting data-orders-0, data-orders-1, data-orders-2"
    late = tuple(replace(pod, unready_s=limits.START_S) for pod in starting)
    assert "delete the claims" in make_plan(GOAL, replace(silent, pods=late)).waiting


def test_cluster_uid_is_not_recorded_while_volumes_are_terminating(made_again: ObservedCluster) -> None:
    assert made_again.workload is not None
    leaving = replace(made_again, workload=replace(made_again.workload, deleting=True))
    for seen in (
        leaving,
        with_claims_deleted(leaving),
        with_claims_deleted(made_again),
        replace(with_claims_deleted(made_again), workload=None),
    ):
        plan = make_plan(GOAL, seen)
        assert plan.step is None
        assert "being deleted" in plan.waiting
    gone = ObservedCluster(NAMES, None)
    assert make_plan(GOAL, gone).step == PermitFounding()


def test_pod_is_restarted_so_that_deletion_of_its_empty_pvc_can_finish() -> None:
    """The operator may crash between deleting the claim and the pod. The claim remains while the pod exists."""
    world = World("a")
    for _ in range(3):
        world.replicas, world.has_workload, world.template = 1, True, "a"
        world.pass_time()
    [pod] = world.observe().pods
    step = make_plan(GOAL, with_claims_deleted(world.observe())).step
    assert isinstance(step, RestartPod)
    assert step.uid == pod.uid


@pytest.mark.parametrize("is_ours", [True, False])
def test_preexisting_blank_volume_is_recreated_only_if_it_has_the_cluster_labels(is_ours: bool) -> None:
    """A member knows only its own directory. Another program may have stored files beside it."""
    world = World("a", claims={0: Claim(1, 10, 10)})
    steps: list[Step | None] = []
    for _ in range(10):
        world.pass_time()
        seen = world.observe()
        claim = seen.claims[NAMES.claim(0)]
        seen = replace(
            seen,
            claims={**seen.claims, claim.name: replace(claim, is_labelled=is_ours)},
            pods=tuple(replace(pod, running_s=limits.BOOTSTRAP_S) for pod in seen.pods),
        )
        plan = make_plan(GOAL, seen)
        steps.append(plan.step)
        if isinstance(plan.step, RenewBlankDisk):
            break
        if plan.step is not None:
            world.execute_step(plan.step)
    assert isinstance(steps[-1], RenewBlankDisk) == is_ours
    if not is_ours:
        assert plan.refusal is Refusal.FOREIGN_DISK
        assert plan.waiting.startswith("data-orders-0 existed before the cluster")
