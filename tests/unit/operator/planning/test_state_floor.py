"""Members below the floor of state versions get a new template only during a hibernation."""

from dataclasses import replace

import pytest

from sybline.state_machine.versions import FLOOR, KNOWN
from sybline_operator.planning.decision import Goal
from sybline_operator.planning.plan import make_plan
from sybline_operator.planning.reasons import Refusal
from sybline_operator.planning.steps import RestartPod, SetReplicas, WriteTemplate
from sybline_operator.resource.parsing import SpecError, parse_spec
from sybline_operator.status import build_cluster_status
from tests.unit.operator.planner_loop import run, settle, strive
from tests.unit.operator.world import World

OLD, NEW = Goal(3, "old"), Goal(3, "new")


def running(state_version: int) -> World:
    world = World("old")
    world.state_version = state_version
    settle(world, OLD)
    return world


@pytest.mark.parametrize("version", [0, FLOOR - 1])
@pytest.mark.parametrize("is_approved", [True, False])
def test_rolling_restart_is_refused_with_the_remedy(version: int, is_approved: bool) -> None:
    world, goal = running(version), replace(NEW, may_restart=is_approved)
    plan = strive(world, goal)
    assert (plan.step, plan.refusal, world.template) == (None, Refusal.MEMBERS_TOO_OLD, "old")
    _, conditions = build_cluster_status(world.observe(), plan, goal, generation=1)
    assert any(each.reason == Refusal.MEMBERS_TOO_OLD and "spec.hibernate" in each.message for each in conditions)


def test_members_at_the_floor_are_rolled() -> None:
    assert sum(isinstance(step, RestartPod) for step in settle(running(FLOOR), NEW)) == 3


def test_hibernation_gives_all_members_the_new_template_at_once() -> None:
    world, asleep = running(FLOOR - 1), replace(NEW, hibernate=True)
    assert make_plan(asleep, world.observe()).step == SetReplicas(0, "spec.hibernate is set")
    world.replicas = 0  # The model rejects this step, because it breaks the quorum.
    assert [type(step) for step in run(world, asleep)] == [WriteTemplate]
    world.state_version = KNOWN
    assert [type(step) for step in settle(world, NEW)] == [SetReplicas]


def test_cluster_below_the_floor_still_grows_with_its_template() -> None:
    world = running(FLOOR - 1)
    assert strive(world, Goal(5, "new"), rounds=60).refusal is Refusal.MEMBERS_TOO_OLD
    assert [pod.template for pod in world.pods.values()] == ["old"] * 5


def test_pod_that_was_rolled_by_mistake_stops_the_rollout_and_can_go_back() -> None:
    seen = running(FLOOR - 1).observe()
    assert seen.workload is not None
    *others, last = seen.pods
    seen = replace(
        seen,
        workload=replace(seen.workload, template_hash="new"),
        pods=(*others, replace(last, template="new", ready=False)),
    )
    assert make_plan(NEW, seen).refusal is Refusal.MEMBERS_TOO_OLD
    assert isinstance(make_plan(OLD, seen).step, WriteTemplate)


def test_held_version_below_the_floor_makes_the_spec_invalid() -> None:
    assert parse_spec({"maxStateVersion": FLOOR}).max_state_version == FLOOR
    with pytest.raises(SpecError, match=f"spec.maxStateVersion is {FLOOR - 1}.*remove it"):
        parse_spec({"maxStateVersion": FLOOR - 1})
