"""Generated Secrets that are gone: no member is restarted without them, and the advice can be followed."""

from dataclasses import replace

import pytest

from sybline_operator.planning.decision import Goal, Plan
from sybline_operator.planning.missing_secrets import await_secrets, describe_lost_secret
from sybline_operator.planning.observation import ObservedCluster, RecoveryRecord
from sybline_operator.planning.plan import make_plan
from sybline_operator.planning.reasons import Refusal
from sybline_operator.planning.steps import BeginRecovery, RestartPod, WriteTemplate
from tests.unit.operator.planner_loop import settle
from tests.unit.operator.world import NAMES, World

GOAL = Goal(3, "a")


@pytest.fixture
def settled() -> ObservedCluster:
    """Return a healthy cluster."""
    world = World("a")
    settle(world, GOAL)
    return world.observe()


def test_no_member_is_restarted_while_a_secret_that_pods_mount_is_missing() -> None:
    world, goal = World("a"), Goal(3, "b")
    settle(world, GOAL)
    world.wanted_template = "b"
    for kind in (WriteTemplate, RestartPod):
        seen = world.observe()
        plan = make_plan(goal, seen)
        assert isinstance(plan.step, kind)
        waits = await_secrets(plan, ["the Secret orders-peer is gone"], seen)
        assert (waits.step, waits.refusal) == (None, Refusal.SPEC_REFUSED)
        assert waits.waiting == "the Secret orders-peer is gone"
        assert await_secrets(plan, [], seen) == plan
        world.execute_step(plan.step)


def test_quorum_recovery_does_not_start_while_the_peer_secret_is_missing(settled: ObservedCluster) -> None:
    begins = Plan(BeginRecovery(RecoveryRecord("r", "orders-0", "p", 1, 1, 77, 4, 100, ())))
    assert await_secrets(begins, ["the Secret orders-peer is gone"], settled).step is None
    assert await_secrets(begins, [], settled) == begins


def test_pod_deletion_is_advised_for_a_missing_peer_secret_only_with_a_single_pod_and_an_intact_pvc(
    settled: ObservedCluster,
) -> None:
    alone = replace(settled, pods=settled.pods[:1])
    advice = "delete the pod orders-0"
    assert advice in describe_lost_secret(NAMES.peer_secret, alone)
    assert advice not in describe_lost_secret(NAMES.admin_secret, alone)
    assert advice not in describe_lost_secret(NAMES.peer_secret, settled)
    going = {name: replace(claim, deleting=True) for name, claim in alone.claims.items()}
    doomed = replace(alone, claims=going, membership=None)
    assert advice not in describe_lost_secret(NAMES.peer_secret, doomed)
