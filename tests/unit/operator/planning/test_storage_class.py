"""A changed storage class replaces one disk at a time. The model rejects any step that endangers the quorum."""

import random
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from sybline_operator.planning.decision import Goal
from sybline_operator.planning.disks import pvc_template_size
from sybline_operator.planning.observation import ObservedIntegrity, ObservedTrial
from sybline_operator.planning.plan import make_plan
from sybline_operator.planning.reasons import Refusal
from sybline_operator.planning.restarts import PendingRestart, assess_disk_move
from sybline_operator.planning.steps import PromoteMember, ReplaceDisk
from sybline_operator.resource.restarts import Restarts
from sybline_operator.status import build_cluster_status
from tests.unit.operator.planner_loop import settle, strive
from tests.unit.operator.world import NO_CLASS, World

FAST = Goal(3, "a", storage_class="fast")
HELD = replace(FAST, may_move_disks=False)


def running(replicas: int = 3) -> World:
    world = World("a")
    settle(world, Goal(replicas, "a", storage_class="slow"))
    return world


def classes(world: World) -> list[str]:
    return [claim.storage_class for _, claim in sorted(world.claims.items())]


@pytest.mark.parametrize("replicas", [3, 5])
def test_each_disk_is_replaced_after_the_previous_member_votes_again_and_the_leaders_last(replicas: int) -> None:
    world = running(replicas)
    steps = settle(world, replace(FAST, replicas=replicas))
    moves = [step for step in steps if isinstance(step, ReplaceDisk | PromoteMember)]
    assert [type(step) for step in moves] == [ReplaceDisk, PromoteMember] * replicas
    assert moves[-2].victim.pod == "orders-0"
    assert (classes(world), world.is_moving) == (["fast"] * replicas, False)


@pytest.mark.parametrize("seed", range(20))
def test_move_ends_although_pods_are_killed_meanwhile(seed: int) -> None:
    world, rng = running(), random.Random(seed)
    for _ in range(10):
        strive(world, FAST, rounds=rng.randint(1, 5))
        world.kill(rng.randrange(3))
    settle(world, FAST)
    assert classes(world) == ["fast"] * 3


def test_no_disk_is_replaced_without_an_approval() -> None:
    world = running()
    assert strive(world, HELD).refusal is Refusal.RESTART_WAITS
    assert classes(world) == ["slow"] * 3


@pytest.mark.parametrize("before", ["slow", None])
@pytest.mark.parametrize("goal", [FAST, HELD, replace(FAST, storage_size="20Gi")])
def test_mistyped_class_changes_no_disk_or_template_and_its_revert_ends_the_trial(goal: Goal, before: str) -> None:
    world = World("a")
    settle(world, Goal(3, "a", storage_class=before))
    disks = dict(world.disks)
    plan = strive(world, replace(goal, storage_class=NO_CLASS), rounds=40)
    assert (plan.refusal, plan.waiting.partition(":")[0]) == (Refusal.DISK_CANNOT_MOVE, "spec.storage.className")
    assert (world.template_class, world.is_moving) == (before, False)
    settle(world, replace(goal, storage_class=before))
    assert (world.disks, world.trial) == (disks, None)


def test_lost_disk_is_replaced_and_members_join_while_the_class_is_mistyped() -> None:
    world = running()
    world.lose_disk(1)
    strive(world, Goal(5, "b", storage_class=NO_CLASS), rounds=100)
    assert (classes(world), world.fit(), world.template) == (["slow"] * 5, 5, "b")


def test_each_disk_has_a_trial_of_its_own() -> None:
    world = running()
    world.volumes_max = 1
    assert strive(world, FAST, rounds=60).refusal is Refusal.DISK_CANNOT_MOVE
    assert (classes(world), world.fit()) == (["slow", "slow", "fast"], 3)
    world.volumes_max = 3
    settle(world, FAST)
    assert (classes(world), world.trial) == (["fast"] * 3, None)


@pytest.mark.parametrize("goal", [HELD, replace(FAST, hibernate=True)])
def test_no_trial_claim_is_kept_while_no_disk_may_move(goal: Goal) -> None:
    world = running()
    strive(world, HELD, rounds=1)
    assert world.trial is not None
    world.replicas *= not goal.hibernate
    strive(world, goal)
    assert world.trial is None


def test_removal_of_the_class_stops_a_move_and_new_disks_get_the_default() -> None:
    world = running()
    world.volumes_max = 1
    strive(world, FAST, rounds=60)
    settle(world, Goal(3, "a"))
    assert (classes(world), world.template_class, world.is_moving) == (["slow", "slow", "fast"], None, False)


def test_class_that_a_webhook_gave_the_statefulset_is_left_alone() -> None:
    seen = running().observe()
    assert make_plan(Goal(3, "a"), replace(seen, workload=replace(seen.workload, is_class_named=False))).is_done


@pytest.mark.parametrize("corrected", ["slow", None])
def test_new_cluster_with_a_mistyped_class_starts_after_the_correction(corrected: str | None) -> None:
    world = World("a")
    strive(world, replace(FAST, storage_class=NO_CLASS))
    settle(world, replace(HELD, storage_class=corrected))
    assert classes(world) == [corrected or ""] * 3


def test_move_is_not_finished_while_retained_claims_have_the_old_class() -> None:
    world = running(5)
    settle(world, Goal(3, "a", storage_class="slow"))
    settle(world, FAST)
    status, _ = build_cluster_status(world.observe(), strive(world, FAST), FAST, generation=1)
    assert status["phase"].endswith("to finish the move, delete data-orders-3, data-orders-4")
    assert (classes(world), world.is_moving) == (["fast"] * 3 + ["slow"] * 2, True)
    world.delete_claim(3)
    world.delete_claim(4)
    assert (strive(world, FAST).refusal, world.is_moving) == (None, False)


def test_single_member_keeps_its_disk() -> None:
    world = running(1)
    assert strive(world, replace(FAST, replicas=1)).refusal is Refusal.DISK_CANNOT_MOVE
    settle(world, FAST)
    assert classes(world) == ["fast"] * 3


def test_no_disk_is_replaced_while_another_member_has_damaged_data() -> None:
    world = running()
    strive(world, HELD)
    seen = replace(world.observe(), trial=ObservedTrial(has_passed=True))
    assert isinstance(make_plan(FAST, seen).step, ReplaceDisk)
    first, *others = seen.members
    members = (replace(first, integrity=ObservedIntegrity(damaged_files=1)), *others)
    plan = make_plan(FAST, replace(seen, membership=replace(seen.membership, members=members)))
    assert (plan.step, plan.refusal) == (None, Refusal.NOT_SAFE_TO_STOP)


def test_new_disks_get_the_new_size_although_the_old_ones_cannot_grow() -> None:
    world = running()
    world.lose_workload()
    assert pvc_template_size("20Gi", world.observe(), "fast") == "20Gi"


def pending(world: World, policy: str = "Automatic", approval: str = "") -> PendingRestart:
    rules, now = Restarts(policy=policy), datetime(2026, 1, 1, tzinfo=UTC)
    return assess_disk_move("fast", world.observe(), rules, replicas=3, approved_with=approval, now=now)


def test_move_follows_the_policy_of_restarts() -> None:
    world = running()
    assert pending(world).may_restart
    held = pending(world, "Approval")
    assert (held.may_restart, len(held.pods)) == (False, 3)
    assert pending(world, "Approval", held.approve_with).may_restart


def test_adopted_disks_of_another_class_wait_for_an_approval() -> None:
    """An operator upgrade must not begin to delete disks."""
    world = running()
    world.template_class = "fast"
    assert (pending(world).cause, pending(world).may_restart) == ("operator", False)
