"""spec.hibernate stops all members, is no problem in the status, and brings the same members back."""

from dataclasses import replace

import pytest

from sybline_operator.planning.decision import Goal
from sybline_operator.planning.plan import make_plan
from sybline_operator.planning.reasons import Refusal
from sybline_operator.planning.steps import SetReplicas, WriteTemplate
from sybline_operator.status import Condition, merge_conditions
from tests.unit.operator.planner_loop import run, settle
from tests.unit.operator.world import World

ASLEEP = Goal(3, "a", hibernate=True)


def running(replicas: int = 3) -> World:
    world = World("a")
    settle(world, Goal(replicas, "a"))
    return world


def stop(world: World) -> None:
    assert make_plan(ASLEEP, world.observe()).step == SetReplicas(0, "spec.hibernate is set")
    world.replicas = 0  # The model rejects this step, because it breaks the quorum.
    assert "these pods stop" in make_plan(ASLEEP, world.observe()).waiting
    assert run(world, ASLEEP) == []
    assert not world.pods


@pytest.mark.parametrize(("before", "after"), [(1, 1), (3, 3), (5, 3), (3, 5)])
def test_members_wake_with_their_disks_even_if_replicas_changed_meanwhile(before: int, after: int) -> None:
    world = running(before)
    disks = dict(world.disks)
    stop(world)
    settle(world, Goal(after, "a"))
    assert disks.items() <= world.disks.items()
    assert world.founded == 1


def test_hibernation_needs_no_login() -> None:
    seen = replace(running().observe(), membership=None, statuses={}, locked_out="rejected")
    assert isinstance(make_plan(ASLEEP, seen).step, SetReplicas)


def test_hibernation_waits_while_it_would_delete_a_disk() -> None:
    world = running()
    world.delete_claim(1)
    plan = make_plan(ASLEEP, world.observe())
    assert (plan.step, plan.refusal) == (None, Refusal.NOT_SAFE_TO_STOP)


def test_a_new_template_is_applied_during_the_hibernation_only_if_it_is_approved() -> None:
    world = running()
    stop(world)
    assert run(world, replace(ASLEEP, template_hash="b", may_restart=False)) == []
    assert [type(step) for step in run(world, replace(ASLEEP, template_hash="b"))] == [WriteTemplate]
    assert [type(step) for step in settle(world, Goal(3, "b"))] == [SetReplicas]


def test_a_new_cluster_that_hibernates_is_not_bootstrapped() -> None:
    assert run(World("a"), ASLEEP) == []


def test_time_without_a_quorum_begins_anew_after_a_hibernation() -> None:
    before = merge_conditions([Condition("QuorumHealthy", False, "Hibernated")], [], generation=1, now="then")
    [after] = merge_conditions([Condition("QuorumHealthy", False, "NoLeader")], before, generation=2, now="now")
    assert after["lastTransitionTime"] == "now"
