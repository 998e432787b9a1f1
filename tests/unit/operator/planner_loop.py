"""Runs the planner on a model of a cluster, one step after the other."""

from dataclasses import replace

from sybline_operator.planning.decision import Goal, Plan
from sybline_operator.planning.plan import make_plan
from sybline_operator.planning.steps import Step
from sybline_operator.planning.storage_class import moving_to_status, needs_trial
from tests.unit.operator.world import NAMES, World

ROUNDS_MAX = 400


def _plan(world: World, goal: Goal) -> Plan:
    world.wanted_template, world.wanted_class = goal.template_hash, goal.storage_class
    world.pass_time()
    seen = world.observe()
    seen = replace(seen, trial=world.run_trial(is_needed=needs_trial(goal, seen)))
    world.is_moving = moving_to_status(goal, seen) is not None
    return make_plan(goal, seen)


def run(world: World, goal: Goal) -> list[Step]:
    """Reconcile until nothing is left to do and return the steps taken."""
    steps: list[Step] = []
    for _ in range(ROUNDS_MAX):
        plan = _plan(world, goal)
        if plan.step is not None:
            steps.append(plan.step)
            world.execute_step(plan.step)
        elif plan.is_done:
            return steps
    raise AssertionError(f"still at it: {make_plan(goal, world.observe())}, {world}")


def strive(world: World, goal: Goal, *, rounds: int = 20) -> Plan:
    """Reconcile so many times, and return the last plan."""
    for _ in range(rounds):
        plan = _plan(world, goal)
        if plan.step is not None:
            world.execute_step(plan.step)
    return plan


def settle(world: World, goal: Goal) -> list[Step]:
    """Reconcile until nothing is left to do, check that the cluster is as wanted, and return the steps."""
    steps = run(world, goal)
    assert [m.name for m in world.members if not m.voter] == []
    names = sorted(member.name for member in world.members)
    assert names == sorted(NAMES.pod(ordinal) for ordinal in range(goal.replicas))
    assert {pod.template for pod in world.pods.values()} == {goal.template_hash}
    assert world.replicas == goal.replicas
    assert f"{world.template_gib}Gi" == goal.storage_size
    for member in world.members:
        claim = world.claims[NAMES.ordinal(member.name) or 0]
        assert world.recorded[member.id].claim_uid == str(claim.uid)
    grown = {world.claims[ordinal].has_gib for ordinal in range(goal.replicas)}
    assert grown == {world.template_gib}
    return steps
