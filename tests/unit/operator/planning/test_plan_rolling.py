"""Rolling restarts and broken pod templates, with the planner on a cluster model."""

from dataclasses import replace

import pytest

from sybline_operator import limits
from sybline_operator.planning.decision import Goal, Plan
from sybline_operator.planning.observation import ObservedPod, StopVerdict
from sybline_operator.planning.plan import make_plan
from sybline_operator.planning.reasons import Refusal
from sybline_operator.planning.steps import HandOver, ReplaceWorkload, RestartPod, WriteTemplate
from tests.unit.operator.planner_loop import settle, strive
from tests.unit.operator.world import CUT_OFF, NAMES, World


def test_rolling_restart_goes_one_by_one_with_the_leader_last() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    leader = next(m.name for m in world.members if m.id == world.leader)
    steps = settle(world, Goal(3, "b"))
    restarted = [s.pod for s in steps if isinstance(s, RestartPod)]
    assert sorted(restarted) == [NAMES.pod(ordinal) for ordinal in range(3)]
    assert restarted[-1] == leader
    assert isinstance(steps[0], WriteTemplate)
    assert sum(isinstance(s, HandOver) for s in steps) == 1


def test_two_member_cluster_is_restarted_one_by_one() -> None:
    world = World("a")
    settle(world, Goal(2, "a"))
    leader = next(m.name for m in world.members if m.id == world.leader)
    restarted = [s.pod for s in settle(world, Goal(2, "b")) if isinstance(s, RestartPod)]
    assert sorted(restarted) == [NAMES.pod(0), NAMES.pod(1)]
    assert restarted[-1] == leader


def test_unapproved_restart_does_not_touch_pods() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    plan = make_plan(Goal(3, "b", may_restart=False), world.observe())
    assert plan.is_done
    assert plan.refusal is Refusal.RESTART_WAITS


def test_rolling_restart_pauses_when_approval_is_withdrawn_and_resumes_when_it_is_granted() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    world.wanted_template = "b"
    taken: list[object] = []
    for _ in range(50):
        world.pass_time()
        is_half = any(isinstance(step, RestartPod) for step in taken)
        plan = make_plan(Goal(3, "b", may_restart=not is_half), world.observe())
        if plan.step is not None:
            taken.append(plan.step)
            world.execute_step(plan.step)
    assert sorted(pod.template for pod in world.pods.values()) == ["a", "a", "b"]
    assert plan == Plan(refusal=Refusal.RESTART_WAITS)
    steps = settle(world, Goal(3, "b"))
    assert sum(isinstance(step, RestartPod) for step in steps) == 2


@pytest.mark.parametrize("template", ["bad", "ends", "mute"])
def test_broken_template_stops_the_rollout_at_the_first_pod_until_fixed(template: str) -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    goal = Goal(3, template)
    strive(world, goal, rounds=50)
    assert [pod.template for pod in world.pods.values()].count(template) == 1
    assert world.has_quorum
    mended = Goal(3, "c", may_restart=False)
    strive(world, mended, rounds=50)
    assert sorted(pod.template for pod in world.pods.values()) == ["a", "a", "c"]
    settle(world, Goal(3, "c"))


def test_redis_failure_after_a_restart_halts_the_rollout() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    plan = strive(world, Goal(3, CUT_OFF), rounds=50)
    assert [pod.template for pod in world.pods.values()].count(CUT_OFF) == 1
    assert (plan.waiting, plan.refusal) == ("orders-2 cannot use Redis: no answer", Refusal.SESSION_STORE_UNREACHABLE)
    settle(world, Goal(3, "c"))


@pytest.mark.parametrize("template", ["bad", "ends", "mute", "idle"])
@pytest.mark.parametrize("replicas", [0, 1, 2])
def test_new_or_small_cluster_regains_quorum_once_a_broken_pod_template_is_fixed(template: str, replicas: int) -> None:
    """This applies to a new cluster, and to one of one or two members."""
    world = World("a")
    if replicas:
        settle(world, Goal(replicas, "a"))
    strive(world, Goal(replicas or 3, template))
    assert not world.has_quorum
    settle(world, Goal(replicas or 3, "c"))


@pytest.mark.parametrize("replicas", [1, 2, 3])
def test_pod_with_a_broken_sidecar_is_restarted_first_once_the_template_is_fixed(replicas: int) -> None:
    """Also if the member leads, or the cluster has no quorum without it."""
    world = World("a")
    settle(world, Goal(replicas, "a"))
    strive(world, Goal(replicas, "beside"))
    [stuck] = [ordinal for ordinal, pod in world.pods.items() if pod.template == "beside"]
    world.leader = world.disks[stuck]
    steps = settle(world, Goal(replicas, "c"))
    assert next(s.pod for s in steps if isinstance(s, RestartPod)) == NAMES.pod(stuck)


@pytest.mark.parametrize("replicas", [0, 1, 2, 3])
def test_template_fix_needs_no_approval_if_pod_creation_is_rejected(replicas: int) -> None:
    """For instance, a quota demands a limit that the template lacks. Then there is no pod that could say so."""
    world = World("a", refused={"refused"})
    if replicas:
        settle(world, Goal(replicas, "a"))
    size = replicas or 3
    strive(world, Goal(size, "refused"))
    assert len(world.pods) < size
    strive(world, Goal(size, "c", may_restart=False))
    assert len(world.pods) == size
    settle(world, Goal(size, "c"))


def test_scale_up_pods_rejected_at_admission_are_created_once_the_pod_template_is_fixed() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    world.refused = {"a"}
    strive(world, Goal(5, "a"))
    assert len(world.pods) == 3
    strive(world, Goal(5, "c", may_restart=False), rounds=30)
    assert [world.pods[ordinal].template for ordinal in range(5)] == ["a", "a", "a", "c", "c"]


def test_new_cluster_whose_pods_and_pvcs_were_rejected_gets_the_fixed_pod_template() -> None:
    world = World("a", refused={"a"})
    strive(world, Goal(3, "a"))
    seen = replace(world.observe(), claims={})
    assert isinstance(make_plan(Goal(3, "c"), seen).step, WriteTemplate)
    assert seen.workload is not None
    just_made = replace(seen, workload=replace(seen.workload, is_generation_observed=False))
    assert make_plan(Goal(3, "c"), just_made).step is None, "the controller has not tried to create them yet"


def test_deleting_a_pod_does_not_bypass_restart_approval() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    seen = world.observe()
    assert make_plan(Goal(3, "b", may_restart=False), replace(seen, pods=seen.pods[:2])).step is None


@pytest.mark.parametrize("is_running", [False, True])
@pytest.mark.parametrize("in_force", ["a", "b"])
def test_only_a_persistently_crashing_pod_gets_a_new_template_without_approval(in_force: str, is_running: bool) -> None:
    """An OOM-killed container restarts by itself, even during a rollout."""
    world = World("a")
    settle(world, Goal(3, "a"))
    world.template = in_force
    seen = world.observe()
    waits = Goal(3, "c", may_restart=False)
    follower = next(o for o in range(3) if world.disks[o] != world.leader)
    crashed = replace(seen.pods[follower], ready=False, running=is_running, trouble="OOMKilled", unready_s=1.0)

    def plan_with(pod: ObservedPod) -> Plan:
        pods = tuple(pod if each.ordinal == follower else each for each in seen.pods)
        return make_plan(waits, replace(seen, pods=pods))

    assert plan_with(crashed).step is None
    lasting = replace(crashed, unready_s=limits.STUCK_S, stuck_s=1.0)  # it crashes again and again
    assert isinstance(plan_with(lasting).step, WriteTemplate)


def test_member_with_an_unmet_readiness_gate_is_not_restarted_without_approval() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    seen = world.observe()
    gated = replace(
        seen.pods[2], ready=False, is_gated=True, trouble="the gate is shut", unready_s=900.0, stuck_s=900.0
    )
    behind = replace(seen, pods=(*seen.pods[:2], gated))
    assert make_plan(Goal(3, "b", may_restart=False), behind).step is None


def test_member_needed_for_quorum_is_not_restarted_after_a_single_crash() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    world.template = "b"  # a roll is under way
    seen = world.observe()
    shaken = replace(seen.pods[1], ready=False, trouble="ended soon after its start")
    others = {m.id: StopVerdict(False, "TOO_FEW_HEALTHY", "no") for m in world.members}
    pods = (seen.pods[0], shaken, seen.pods[2])
    plan = make_plan(Goal(3, "b"), replace(seen, pods=pods, verdicts=others))
    assert plan.step is None


@pytest.mark.parametrize("in_force", ["a", "b"])
def test_pod_on_an_unreachable_node_does_not_bypass_restart_approval(in_force: str) -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    world.template = in_force
    seen = world.observe()
    lost = replace(seen.pods[2], ready=False, is_lost=True, trouble="node2 does not respond")
    plan = make_plan(Goal(3, "b", may_restart=False), replace(seen, pods=(*seen.pods[:2], lost)))
    assert plan.step is None


def test_template_metadata_is_updated_without_a_restart() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    plan = make_plan(Goal(3, "a", template_summary="of another spec"), world.observe())
    assert plan.step == WriteTemplate()


def test_unschedulable_pod_bypasses_restart_approval_only_if_the_change_affects_scheduling() -> None:
    """A drain causes such pods. Only a change of the scheduling rules can help them."""
    world = World("a")
    settle(world, Goal(3, "a"))
    seen = world.observe()
    unplaced = replace(seen.pods[2], ready=False, running=False, node="", trouble="0/3 nodes")
    drained = replace(seen, pods=(*seen.pods[:2], unplaced))
    waits = Goal(3, "b", may_restart=False, affects_scheduling=False)
    assert make_plan(waits, drained).step is None
    placed = replace(waits, affects_scheduling=True)
    assert isinstance(make_plan(placed, drained).step, WriteTemplate)


def test_rollout_proceeds_despite_an_unschedulable_new_pod() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    world.replicas = 4
    seen = world.observe()
    fourth = replace(
        seen.pods[2], name=NAMES.pod(3), ordinal=3, ready=False, running=False, node="", trouble="0/3 nodes"
    )
    stuck = replace(seen, pods=(*seen.pods, fourth))
    assert make_plan(Goal(4, "a"), stuck).refusal is Refusal.POD_CANNOT_START
    assert seen.workload is not None
    rolling = replace(
        seen, workload=replace(seen.workload, template_hash="b"), pods=(*seen.pods, replace(fourth, template="b"))
    )
    step = make_plan(Goal(4, "b"), rolling).step
    assert isinstance(step, RestartPod | HandOver)
    failing = replace(fourth, template="b", node="node1", trouble="ImagePullBackOff")
    shown = make_plan(Goal(4, "b"), replace(rolling, pods=(*seen.pods, failing)))
    assert shown.refusal is Refusal.POD_CANNOT_START, "no other pod gets a template that fails there"


def test_template_that_causes_quorum_loss_can_still_be_replaced() -> None:
    """The rollout stops at the first pod. A second pod gets the template when its node is drained."""
    world = World("a")
    settle(world, Goal(3, "a"))
    strive(world, Goal(3, "idle"))
    world.kill(1)
    assert strive(world, Goal(3, "idle")).refusal is Refusal.NO_QUORUM
    assert world.pods[0].template == "a", "a member that still answers keeps its template"
    settle(world, Goal(3, "c"))


def test_rollout_ends_only_when_the_last_member_is_ready() -> None:
    """Otherwise a tool that waits for the end of Progressing would find the cluster degraded."""
    world = World("a")
    settle(world, Goal(3, "a"))
    world.wanted_template = "b"
    while {pod.template for pod in world.pods.values()} != {"b"}:
        world.pass_time()
        plan = make_plan(Goal(3, "b"), world.observe())
        if plan.step is not None:
            world.execute_step(plan.step)
    seen = world.observe()
    [away] = [pod for pod in seen.pods if not pod.ready]
    assert make_plan(Goal(3, "b"), seen).waiting == f"{away.name} does not serve again yet"
    left = replace(seen, pods=tuple(pod for pod in seen.pods if pod is not away))
    assert make_plan(Goal(3, "b"), left).waiting == f"{away.name} does not serve again yet"
    assert make_plan(Goal(3, "b"), replace(left, degraded_s=limits.START_S)).is_done


def test_unreachable_pod_left_by_a_scale_down_does_not_block_the_rollout() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    seen = world.observe()
    left = replace(
        seen.pods[2],
        name=NAMES.pod(4),
        ordinal=4,
        uid="99",
        ready=False,
        terminating=True,
        is_lost=True,
        trouble="node5 does not respond",
    )
    small = replace(seen.claims[NAMES.claim(2)], name=NAMES.claim(4), requested_bytes=20 << 30)
    grown = {
        name: replace(claim, requested_bytes=20 << 30, capacity_bytes=20 << 30) for name, claim in seen.claims.items()
    }
    claims = {**grown, small.name: small}
    seen = replace(seen, pods=(*seen.pods, left), claims=claims)
    assert isinstance(make_plan(Goal(3, "a", storage_size="20Gi"), seen).step, ReplaceWorkload)
    assert seen.workload is not None
    rolling = replace(seen, workload=replace(seen.workload, template_hash="b"))
    assert isinstance(make_plan(Goal(3, "b"), rolling).step, RestartPod)


@pytest.mark.parametrize("template", ["bad", "ends", "mute"])
def test_rollout_of_a_broken_pod_template_stops_after_the_first_of_two_members(template: str) -> None:
    """The running member may be needed as the sole survivor."""
    world = World("a")
    settle(world, Goal(2, "a"))
    strive(world, Goal(2, template), rounds=50)
    assert sorted(pod.template for pod in world.pods.values()) == ["a", template]
    settle(world, Goal(2, "c"))


# --- a change that lets members catch up, such as more CPU ---
def test_rollout_completes_if_a_lagging_member_can_catch_up_only_with_the_new_template() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    world.starved = {(1, "a")}
    settle(world, Goal(3, "b"))


def test_rollout_proceeds_if_a_learner_can_catch_up_only_with_the_new_template() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    world.starved = {(2, "a")}
    world.lose_disk(2)
    assert "catches up" in strive(world, Goal(3, "a")).waiting
    settle(world, Goal(3, "b"))


def test_rollout_precedes_scale_down_if_lagging_members_need_the_new_template() -> None:
    world = World("a")
    settle(world, Goal(5, "a"))
    world.starved = {(1, "a"), (2, "a")}
    settle(world, Goal(3, "b"))


def test_scale_down_to_one_updates_the_lagging_remaining_member_first() -> None:
    world = World("a")
    settle(world, Goal(2, "a"))
    world.leader, world.starved = world.disks[1], {(0, "a")}
    strive(world, Goal(2, "a"))
    settle(world, Goal(1, "b"))


def test_leadership_is_not_transferred_while_the_member_removal_of_a_scale_down_is_blocked() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    world.starved = {(1, "b")}
    strive(world, Goal(3, "b"))
    strive(world, Goal(2, "b"))
    leader = world.leader
    assert "cannot leave" in strive(world, Goal(2, "b"), rounds=1).waiting
    assert world.leader == leader
