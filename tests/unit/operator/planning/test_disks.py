"""Volume expansion: the order of steps, waiting for the provisioner, and rejections."""

from dataclasses import replace

from sybline_operator.planning import disks
from sybline_operator.planning.decision import Goal, Plan
from sybline_operator.planning.observation import ObservedClaim, ObservedCluster, ObservedPod, ObservedStatefulSet
from sybline_operator.planning.plan import make_plan
from sybline_operator.planning.reasons import Refusal
from sybline_operator.planning.steps import ExpandClaim, ReplaceWorkload, SetReplicas
from sybline_operator.status import build_cluster_status
from tests.unit.operator.planner_loop import settle, strive
from tests.unit.operator.world import NAMES, World

GIB = 1 << 30


def claim(ordinal: int, asked: int, has: int | None = None) -> ObservedClaim:
    """Return a claim that requests the given GiB and, by default, has that capacity."""
    has_gib = asked if has is None else has
    return ObservedClaim(NAMES.claim(ordinal), f"uid-{ordinal}", asked * GIB, has_gib * GIB, True)


def seen(*claims: ObservedClaim, template: str = "1Gi", replicas: int = 3) -> ObservedCluster:
    """Return an observation of a StatefulSet with its pods and claims."""
    return ObservedCluster(
        NAMES,
        ObservedStatefulSet(replicas, {}, "a", template, uid="first"),
        claims={each.name: each for each in claims},
    )


def test_pvcs_are_expanded_before_the_statefulset_is_recreated() -> None:
    found = seen(claim(0, 2), claim(1, 1), claim(2, 1))
    assert disks.next_step("2Gi", found) == ExpandClaim(NAMES.claim(1), "uid-1", "2Gi")
    found = seen(claim(0, 2), claim(1, 2), claim(2, 2))
    assert disks.next_step("2Gi", found) == ReplaceWorkload("first", "2Gi")


def test_equal_size_in_another_unit_changes_nothing() -> None:
    found = seen(claim(0, 1), claim(1, 1), claim(2, 1), template="1024Mi")
    assert disks.next_step("1Gi", found) is None
    assert not disks.describe_pending_expansion("1Gi", found)
    assert not disks.expansion_blocker("1Gi", found)


def test_no_pvc_is_expanded_if_any_pvc_is_not_expandable() -> None:
    barred = replace(claim(2, 1), refused="the class does not allow it")
    found = seen(claim(0, 1), claim(1, 1), barred)
    assert disks.next_step("2Gi", found) is None
    assert "data-orders-2 cannot grow to 2Gi: the class" in disks.expansion_blocker("2Gi", found)


def test_statefulset_recreation_waits_for_the_resize_and_reports_the_provisioner_error() -> None:
    slow = replace(claim(1, 2, has=1), resizing="ControllerResizeError: no space")
    found = seen(claim(0, 2), slow, claim(2, 2))
    assert disks.next_step("2Gi", found) is None
    assert disks.describe_pending_expansion("2Gi", found) == (
        "data-orders-1 grows to 2Gi, ControllerResizeError: no space"
    )


def test_pending_or_terminating_pvc_does_not_block_volume_expansion() -> None:
    pending = replace(claim(1, 1), bound=False)
    going = replace(claim(2, 1), deleting=True)
    found = seen(claim(0, 2), pending, going)
    assert disks.next_step("2Gi", found) == ReplaceWorkload("first", "2Gi")


def test_volumes_left_by_a_scale_down_are_not_expanded() -> None:
    found = seen(claim(0, 2), claim(1, 1), template="2Gi", replicas=1)
    assert disks.next_step("2Gi", found) is None


def test_only_a_new_statefulset_gets_the_expanded_claim_template() -> None:
    found = seen(claim(0, 2), claim(1, 1), claim(2, 1))
    assert disks.pvc_template_size("2Gi", found) == "1Gi"
    pods = tuple(pod(ordinal) for ordinal in range(2))
    half = replace(found, workload=None, pods=pods)
    assert disks.pvc_template_size("2Gi", half) == str(GIB)
    grown = replace(half, claims={NAMES.claim(0): claim(0, 2), NAMES.claim(1): claim(1, 2)})
    assert disks.pvc_template_size("2Gi", grown) == "2Gi"


def test_recreated_statefulset_uses_the_actual_pvc_capacity_not_the_requested_size() -> None:
    """The status has the real size, with or without pods of the last StatefulSet, and the spec may return to it."""
    asked = replace(seen(claim(0, 9, has=1), claim(1, 9, has=2)), workload=None)
    for pods in ((), (pod(0), pod(1))):
        assert disks.pvc_template_size("9Gi", replace(asked, pods=pods)) == str(GIB)


def pod(ordinal: int) -> ObservedPod:
    """Return a ready pod."""
    return ObservedPod(NAMES.pod(ordinal), ordinal, f"pod-{ordinal}", "10.0.0.1", "node1", True, False, True, "a")


def test_volume_expansion_restarts_no_pod() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    pods = {ordinal: each.uid for ordinal, each in world.pods.items()}
    steps = settle(world, Goal(3, "a", storage_size="20Gi"))
    kinds = [type(step).__name__ for step in steps]
    assert kinds == ["ExpandClaim"] * 3 + ["ReplaceWorkload", "SetReplicas"]
    assert {ordinal: each.uid for ordinal, each in world.pods.items()} == pods


def test_recreated_statefulset_keeps_the_applied_pod_template() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    goal = Goal(3, "b", may_restart=False, storage_size="20Gi")
    world.wanted_template = "b"
    while (step := make_plan(goal, world.observe()).step) is not None:
        world.execute_step(step)
        world.pass_time()
    assert world.template_gib == 20
    assert world.template == "a"


def test_volumes_are_expanded_without_a_quorum() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    world.kill(0)
    world.kill(1)
    plan = make_plan(Goal(3, "a", storage_size="20Gi"), world.observe())
    assert isinstance(plan.step, ExpandClaim)


def test_blocked_volume_expansion_is_reported_even_without_a_quorum() -> None:
    world = World("a", may_grow=False)
    settle(world, Goal(3, "a"))
    world.kill(0)
    world.kill(1)
    plan = make_plan(Goal(3, "a", storage_size="20Gi"), world.observe())
    assert plan.refusal is Refusal.DISK_CANNOT_GROW


def test_blocked_volume_expansion_is_reported_and_does_not_block_scaling_or_rollouts() -> None:
    world = World("a", may_grow=False)
    settle(world, Goal(3, "a"))
    goal = Goal(5, "b", storage_size="20Gi")
    plan = strive(world, goal, rounds=60)
    assert plan.refusal is Refusal.DISK_CANNOT_GROW
    assert {each.template for each in world.pods.values()} == {"b"}
    assert len(world.voters()) == 5
    assert {each.asked_gib for each in world.claims.values()} == {10}


def test_failed_volume_expansion_can_be_reverted_to_the_previous_size() -> None:
    """The CRD allows shrinking the request to the size in the status."""
    world, before, mistyped = World("a"), Goal(3, "a"), Goal(3, "a", storage_size="100Gi")
    settle(world, before)
    barred = {name: replace(each, refused="no") for name, each in world.observe().claims.items()}
    tried = {
        name: replace(each, requested_bytes=100 * GIB, resizing="ControllerResizeError")
        for name, each in barred.items()
    }
    for claims in (barred, tried):
        found = replace(world.observe(), claims=claims)
        plan = make_plan(mistyped, found)
        assert plan.step is None
        assert not plan.is_done
        assert build_cluster_status(found, plan, mistyped, generation=1)[0]["storageSize"] == "10Gi"
        assert make_plan(before, found) == Plan()


def test_deleted_statefulset_is_recreated_with_replicas_for_all_members() -> None:
    world = World("a")
    settle(world, Goal(5, "a"))
    world.lose_workload(with_pods=True)
    plan = make_plan(Goal(1, "a"), world.observe())
    assert plan.step == SetReplicas(5, "the StatefulSet is gone")
