"""Recovery from a lost quorum: only as requested, by one survivor, and with an interruption at any point."""

from collections.abc import Callable

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from sybline_operator.planning import recovery
from sybline_operator.planning.decision import Goal
from sybline_operator.planning.plan import make_plan
from sybline_operator.planning.reasons import Refusal
from sybline_operator.planning.steps import BeginRecovery, CancelRecovery, FinishRecovery
from tests.unit.operator.planner_loop import ROUNDS_MAX, run, strive
from tests.unit.operator.recovery_world import LostWorld, facts, lost, plan_for, request_of


# --- the request ---
def test_quorum_recovery_does_not_start_unless_requested() -> None:
    assert plan_for(lost(1, 2)).step is None


@pytest.mark.parametrize("change", [lambda r: r + " ", lambda r: r[:-1], lambda _: "yes", str.upper])
def test_recovery_annotation_differing_from_the_suggested_value_is_rejected_and_both_values_are_shown(change) -> None:
    world = lost(1, 2)
    asked = change(request_of(world))
    assert plan_for(world, recovery=asked).step is None
    is_true, reason, message = facts(world, recovery=asked)["Recovery"]
    assert (is_true, reason) == (False, Refusal.RECOVERY_REFUSED)
    assert repr(asked) in message
    assert repr(request_of(world)) in message


def test_recovery_request_is_rejected_just_after_quorum_loss_or_while_a_quorum_exists() -> None:
    world = lost(1, 2)
    request = request_of(world)
    world.without_quorum_s = 0.0
    assert plan_for(world, recovery=request).step is None
    assert "a recovery is not offered yet" in facts(world, recovery=request)["Recovery"][2]
    healthy = LostWorld.of(3)
    assert plan_for(healthy, recovery=request).is_done
    assert "remove the annotation" in facts(healthy, recovery=request)["Recovery"][2]


def test_recovery_request_from_an_earlier_quorum_loss_does_not_apply_to_a_later_loss() -> None:
    world = lost(1, 2)
    request = request_of(world)
    world.positions[world.disks[0]] = (5, 101)  # a leader was there meanwhile
    assert plan_for(world, recovery=request).step is None


def take_steps(world: LostWorld, goal: Goal, count: int) -> None:
    """Execute the given number of steps, advancing the time after each reconcile."""
    while count:
        step = make_plan(goal, world.observe()).step
        if step is not None:
            world.execute_step(step)
            count -= 1
        world.pass_time()


def test_recovery_is_rejected_if_the_last_surviving_pvc_is_terminating() -> None:
    world = lost(1, 2)
    request = request_of(world)
    world.delete_claim(0)
    told = facts(world, recovery=request)
    assert told["Recovery"][:2] == (False, Refusal.RECOVERY_REFUSED)
    assert "the claim data-orders-0 was deleted" in told["QuorumHealthy"][2]
    assert strive(world, Goal(3, "a", recovery=request)).step is None
    assert world.record is None


@pytest.mark.parametrize("done", [1, 2, 3, 4])
def test_running_recovery_keeps_the_last_volume_even_if_its_pvc_is_terminating(done: int) -> None:
    world = lost(1, 2)
    goal = Goal(3, "a", recovery=request_of(world))
    last = world.disks[0]
    take_steps(world, goal, done)
    world.delete_claim(0)
    assert strive(world, goal).refusal is Refusal.DISK_DELETED
    assert world.disks[0] == last


def _begun(world: LostWorld) -> Goal:
    """Begin the recovery that is offered, before any pod is fenced."""
    goal = Goal(world.replicas, "a", recovery=request_of(world))
    step = make_plan(goal, world.observe()).step
    assert isinstance(step, BeginRecovery)
    world.execute_step(step)
    return goal


def _with_more_on_a_silent_node() -> LostWorld:
    """Return five members, of which three are lost. The one with the longest log is on a node that does not answer."""
    world = LostWorld.of(5)
    world.positions = {world.disks[0]: (4, 90), world.disks[1]: (4, 100)}
    world.lose_node(1)
    world.destroy(2, 3, 4)
    world.wait()
    return world


def test_recovery_is_cancelled_and_keeps_other_disks_if_the_chosen_survivor_loses_its_disk() -> None:
    """The disk of another member may then be the last one, for instance if the survivor's was lost during a pause."""
    world = lost(2, 3, 4, replicas=5)
    last = world.disks[0]
    goal = _begun(world)
    assert world.record is not None
    assert world.record.pod == "orders-1"
    world.lose_disk(1)
    strive(world, goal)
    assert world.disks[0] == last
    assert world.record is None


def test_recovery_is_cancelled_if_the_log_of_the_survivor_has_changed_since_the_request() -> None:
    world = lost(2, 3, 4, replicas=5)
    goal = _begun(world)
    world.positions[world.record.member] = (5, 101)  # A leader was there meanwhile.
    step = make_plan(goal, world.observe()).step
    assert isinstance(step, CancelRecovery)
    assert "has changed since the request" in str(step)


def test_no_other_member_is_fenced_while_the_survivor_does_not_respond() -> None:
    world = lost(2, 3, 4, replicas=5)
    last = world.disks[0]
    goal = _begun(world)
    world.lose_node(1)
    assert "delete the ConfigMap orders-recovery" in strive(world, goal).waiting
    assert world.disks[0] == last


def test_returning_member_with_a_newer_log_is_not_fenced() -> None:
    world = _with_more_on_a_silent_node()
    more, goal = world.disks[1], _begun(world)
    world.node_is_back(1)
    strive(world, goal)
    assert world.disks[1] == more
    assert world.record is None


@pytest.mark.parametrize("done", [1, 2, 3, 4])
def test_recovery_continues_after_a_scale_to_zero(done: int) -> None:
    """The documentation asks for this, to save the volume of a survivor whose claim was deleted."""
    world = lost(1, 2)
    survivor, goal = world.disks[0], Goal(3, "a", recovery=request_of(world))
    take_steps(world, goal, done)
    for ordinal in list(world.leaving):
        world.node_is_given_up(ordinal)
    world.replicas = 0
    run(world, goal)
    assert survivor in {member.id for member in world.members}
    assert len(world.voters()) == 3


def test_a_paused_cluster_is_not_recovered() -> None:
    world = lost(1, 2)
    assert plan_for(world, recovery=request_of(world), paused=True).step is None


# --- carrying it out ---
def test_recovery_fences_the_others_then_recovers_the_survivor_and_scales_up() -> None:
    world = lost(1, 2)
    survivor = world.disks[0]
    goal = Goal(3, "a", recovery=request_of(world))
    kinds = [type(step).__name__ for step in run(world, goal)]
    assert kinds == [
        "BeginRecovery",
        "FenceMember",
        "FenceMember",
        "OrderRecovery",
        "RestartPod",
        "FinishRecovery",
        "AddMember",
        "AddMember",
        "PromoteMember",
        "PromoteMember",
    ]
    assert world.bootstrapped_uid == world.cluster_uid != 77
    assert survivor in {member.id for member in world.members}
    assert len(world.voters()) == 3
    assert run(world, goal) == [], "the annotation that stays asks for nothing more"
    shown = recovery.recovery_status(world.observe())
    assert shown is not None
    assert (shown["phase"], shown["request"]) == ("Completed", goal.recovery)
    assert facts(world, recovery=goal.recovery)["Recovery"][:2] == (False, "NotNeeded")


def test_recovery_also_fences_surviving_members_that_were_not_chosen() -> None:
    world = lost(2, 3, 4, replicas=5)
    goal = Goal(5, "a", recovery=request_of(world))
    run(world, goal)
    assert len(world.old & set(world.disks.values())) == 0
    assert len(world.voters()) == 5


def test_recovery_waits_for_a_pod_on_an_unreachable_node() -> None:
    world = LostWorld.of(3)
    world.lose_node(1, 2)
    world.wait()
    goal = Goal(3, "a", recovery=request_of(world))
    plan = strive(world, goal, rounds=50)
    assert plan.refusal is Refusal.NODE_LOST
    assert "node.kubernetes.io/out-of-service" in plan.waiting
    assert not world.is_ordered
    for ordinal in (1, 2):
        world.node_is_given_up(ordinal)
    run(world, goal)
    assert world.cluster_uid != 77


def test_recovery_completes_if_a_pod_is_recreated_while_its_pvc_is_being_deleted() -> None:
    """The StatefulSet may make the pod before the claim is gone. The claim then waits for that pod."""
    world = lost(1, 2)
    goal = _begun(world)
    world.delete_claim(1)
    world.pods[1].uid = 1_000
    run(world, goal)
    assert world.cluster_uid != 77


def test_restored_quorum_cancels_the_recovery() -> None:
    world = LostWorld.of(3)
    world.lose_node(1, 2)
    world.wait()
    goal = _begun(world)
    world.node_is_back(1)
    world.node_is_back(2)
    steps = run(world, goal)
    assert type(steps[0]).__name__ == "CancelRecovery"
    assert world.cluster_uid == 77
    assert len(world.voters()) == 3


def test_cancelled_recovery_restarts_only_if_requested_again() -> None:
    world = _with_more_on_a_silent_node()
    more, goal = world.disks[1], _begun(world)
    world.node_is_back(1)
    strive(world, goal)
    assert world.record is None
    world.lose_node(1)
    strive(world, goal)
    assert "was cancelled" in facts(world, replicas=5, recovery=goal.recovery)["Recovery"][2]
    assert world.disks[1] == more
    strive(world, Goal(5, "a"))  # the annotation is removed
    assert world.cancelled_request == ""
    strive(world, goal)
    assert world.record is not None, "asked for once more, it begins"


def test_recovery_is_not_suggested_while_a_member_with_a_possibly_newer_log_is_starting() -> None:
    world = _with_more_on_a_silent_node()
    world.node_is_back(1)
    assert request_of(world).startswith("orders-1/")
    world.kill(1)  # its pod is made again, its disk stays
    assert not recovery.assess_quorum_loss(world.observe()).is_offered


@pytest.mark.parametrize("make", [lambda: lost(2, 3, 4, replicas=5), _with_more_on_a_silent_node])
def test_recovery_is_cancelled_if_the_survivors_pvc_is_deleted_and_an_equally_up_to_date_member_returns(
    make: Callable[[], LostWorld],
) -> None:
    world = make()
    goal = _begun(world)
    survivor = world.record.pod
    world.delete_claim(int(survivor[-1]))
    world.node_is_back(1)
    strive(world, goal)
    assert world.record is None
    assert not request_of(world).startswith(f"{survivor}/")


def test_recovery_is_cancelled_if_the_survivors_log_position_changes() -> None:
    world = lost(1, 2)
    goal = Goal(3, "a", recovery=request_of(world))
    for _ in range(ROUNDS_MAX):
        world.pass_time()
        plan = make_plan(goal, world.observe())
        if plan.step is not None:
            world.execute_step(plan.step)
        if world.is_ordered:
            break
    world.is_mounted_late = True
    world.kill(0)
    world.pass_time()
    world.positions[world.disks[0]] = (9, 9)
    plan = make_plan(goal, world.observe())
    assert type(plan.step).__name__ == "CancelRecovery"


def test_survivor_is_restarted_again_if_it_started_before_the_recovery_instructions_were_mounted() -> None:
    world = lost(1, 2)
    world.is_mounted_late = True
    goal = Goal(3, "a", recovery=request_of(world))
    kinds = [type(step).__name__ for step in run(world, goal)]
    assert kinds.count("RestartPod") == 2
    assert len(world.voters()) == 3


@pytest.mark.slow
@settings(max_examples=200, deadline=None)
@given(
    gone=st.sampled_from([(0, 1), (0, 2), (1, 2)]),
    silent=st.booleans(),
    rounds=st.lists(st.sampled_from(["", "", "skip", "half", "stale", "twice", "kill"]), max_size=40),
)
def test_quorum_recovery_restores_three_voters_without_a_second_bootstrap_under_random_faults(
    gone: tuple[int, int], silent: bool, rounds: list[str]
) -> None:
    world = LostWorld.of(3)
    (world.lose_node if silent else world.destroy)(*gone)
    world.wait()
    [left] = {0, 1, 2} - set(gone)
    survivor, goal = world.disks[left], Goal(3, "a", recovery=request_of(world))
    stale = world.observe()
    for turn in rounds:
        world.pass_time()
        fresh = world.observe()
        step = make_plan(goal, stale if turn == "stale" else fresh).step
        stale = fresh
        if turn == "kill":
            world.kill(left)
        if step is None or turn == "skip":
            continue
        if turn == "half":
            world.do_half(step)
            continue
        world.execute_step(step)
        if turn == "twice":  # two operators at once
            world.execute_step(step)
    for ordinal in gone:
        if silent:
            world.node_is_given_up(ordinal)
    run(world, goal)
    assert survivor in {member.id for member in world.members}
    assert len(world.voters()) == 3
    assert (world.founded, world.record) == (1, None)


def test_recovery_completes_after_an_operator_crash_during_its_final_step() -> None:
    world = lost(1, 2)
    goal = Goal(3, "a", recovery=request_of(world))
    for _ in range(ROUNDS_MAX):
        world.pass_time()
        step = make_plan(goal, world.observe()).step
        if isinstance(step, FinishRecovery):
            break
        if step is not None:
            world.execute_step(step)
    world.do_half(step)  # killed between the two
    run(world, goal)
    assert len(world.voters()) == 3
