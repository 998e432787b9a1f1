"""The planner and a model of a cluster: with any faults in between, it converges and never breaks a quorum itself."""

from dataclasses import dataclass, replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from sybline_operator.planning.decision import Goal
from sybline_operator.planning.observation import ObservedCluster
from sybline_operator.planning.plan import make_plan
from sybline_operator.planning.steps import RemoveMember, RestartPod, Step, WriteTemplate
from tests.unit.operator.planner_loop import settle
from tests.unit.operator.world import NAMES, World


@dataclass
class Round:
    """The faults and spec changes around one reconcile."""

    fault: str
    ordinal: int
    stale: bool
    interrupted: bool


ROUNDS = st.lists(
    st.builds(
        Round,
        fault=st.sampled_from(
            [
                "",
                "",
                "",
                "kill",
                "disk",
                "claim",
                "copy",
                "address",
                "node",
                "node is back",
                "workload",
                "all pods",
                "seed left",
            ]
        ),
        ordinal=st.integers(0, 4),
        stale=st.booleans(),
        interrupted=st.booleans(),
    ),
    max_size=60,
)


def _never_shrinking(goals: list[Goal]) -> list[Goal]:
    """Order the sizes, because the API server refuses to shrink disks."""
    sizes = sorted(goal.storage_size for goal in goals)
    return [replace(goal, storage_size=size) for goal, size in zip(goals, sizes, strict=True)]


@pytest.mark.slow
@settings(max_examples=300, deadline=None)
@given(
    rounds=ROUNDS,
    goals=st.lists(
        st.builds(
            Goal,
            st.sampled_from([1, 2, 3, 5]),
            st.sampled_from(["a", "b", "b", "bad", "ends", "beside"]),
            st.booleans(),
            storage_size=st.sampled_from(["10Gi", "10Gi", "20Gi"]),
            may_restart=st.booleans(),
            may_repair=st.booleans(),
        ),
        min_size=1,
        max_size=4,
    ).map(_never_shrinking),
)
def test_planner_converges_and_keeps_quorum_under_random_faults(rounds: list[Round], goals: list[Goal]) -> None:
    world = World("a")
    stale: ObservedCluster = world.observe()
    for at, turn in enumerate(rounds):
        goal = goals[at * len(goals) // len(rounds)]
        world.wanted_template = goal.template_hash
        _happen(world, turn)
        world.pass_time()
        fresh = world.observe()
        seen, stale = (stale if turn.stale else fresh), fresh
        plan = make_plan(goal, seen)
        _check_restarts(goal, seen, plan.step)
        if plan.step is not None and not turn.interrupted:
            fit = world.fit()
            world.execute_step(plan.step)
            if isinstance(plan.step, RemoveMember):
                assert world.fit() >= min(fit, goal.replicas, 2), "a member alone has all there is"
    world.unreachable.clear()
    if _survives(world) and not world.doomed:  # otherwise it waits until the administrator scales up
        settle(world, replace(goals[-1], template_hash="c", may_restart=True, may_repair=True))


def _check_restarts(goal: Goal, seen: ObservedCluster, step: Step | None) -> None:
    """Without an approval, no member that serves is restarted, or would get another template after a loss."""
    if goal.may_restart:
        return
    stuck = {pod.name for pod in seen.pods if pod.trouble and not pod.ready}
    if isinstance(step, RestartPod):
        assert step.pod in stuck
    if isinstance(step, WriteTemplate):
        assert stuck
        assert goal.may_repair


def _happen(world: World, turn: Round) -> None:
    """Inject a fault that the cluster can survive."""
    members = [m for m in world.voters() if NAMES.ordinal(m.name) == turn.ordinal]
    bears = world.fit() - bool(members) >= world.quorum
    if world.doomed and not bears:
        return  # the disk would be deleted with its pod
    if turn.fault == "kill":
        world.kill(turn.ordinal)
    elif turn.fault == "disk" and bears and world.cluster_uid:
        world.lose_disk(turn.ordinal)
    elif turn.fault == "claim" and world.bootstrapped_uid and turn.ordinal in world.pods:
        world.delete_claim(turn.ordinal)
    elif turn.fault == "copy" and bears:
        world.copy_disk(turn.ordinal)
    elif turn.fault == "address" and bears:
        world.lead_astray(turn.ordinal)
    elif turn.fault == "node" and bears:
        world.unreachable.add(turn.ordinal)
    elif turn.fault == "node is back":
        world.unreachable.discard(turn.ordinal)
    elif turn.fault == "workload":
        world.lose_workload()
    elif turn.fault == "all pods" and not world.doomed:
        world.lose_workload(with_pods=True)
    elif turn.fault == "seed left" and world.bootstrapped_uid and len(world.members) == 1:
        world.has_seed = True  # by a crash; it is removed before a member joins


def _survives(world: World) -> bool:
    """Return whether the disks that are left can form a quorum."""
    held = sum(m.id in world.disks.values() for m in world.voters())
    return not world.members or held >= world.quorum
