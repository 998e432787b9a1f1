"""A lost quorum: the status reports it exactly and not too soon, and the operator does nothing without a request."""

from dataclasses import replace

import pytest

from sybline_operator import limits
from sybline_operator.planning import recovery
from sybline_operator.planning.decision import Goal
from sybline_operator.planning.plan import make_plan
from sybline_operator.planning.reasons import Refusal
from sybline_operator.planning.steps import PermitFounding
from sybline_operator.status import build_cluster_status
from tests.unit.operator.planner_loop import ROUNDS_MAX, run
from tests.unit.operator.recovery_world import LostWorld, facts, lost, plan_for, request_of


# --- what the status says ---
def test_status_advises_checking_nodes_that_are_down() -> None:
    world = LostWorld.of(3)
    seen = world.observe()
    for unnoticed in (True, False):  # by Kubernetes, which counts a pod as ready for half a minute
        pods = tuple(
            replace(pod, ready=unnoticed, is_lost=not unnoticed, unready_s=0.0 if unnoticed else 30.0)
            if pod.ordinal
            else replace(pod, ready=False)
            for pod in seen.pods
        )
        only = {name: status for name, status in seen.statuses.items() if name == "orders-0"}
        loss = recovery.assess_quorum_loss(replace(seen, membership=None, pods=pods, statuses=only))
        assert loss is not None
        assert loss.text.endswith("check whether node2, node3 are off, and switch them on")
        assert not loss.is_offered


def test_election_counts_as_quorum_loss_only_after_a_timeout() -> None:
    seen = replace(LostWorld.of(3).observe(), membership=None)
    for seconds, refusal in ((0.0, None), (limits.ELECTION_S, Refusal.NO_QUORUM)):
        waited = replace(seen.recovery, without_quorum_s=seconds)
        assert make_plan(Goal(3, "a"), replace(seen, recovery=waited)).refusal is refusal
        # A new cluster has had no quorum since it was created.
        assert make_plan(Goal(3, "a"), replace(seen, recovery=waited, was_open=False)).refusal is None


def test_bootstrap_timeout_excludes_time_spent_pulling_the_image() -> None:
    seen = replace(LostWorld.of(3).observe(), membership=None, was_open=False)
    seen = replace(seen, recovery=replace(seen.recovery, without_quorum_s=3_600.0))
    for running_s, refusal in ((10.0, None), (limits.START_S, Refusal.NO_QUORUM)):
        pods = tuple(replace(pod, running_s=running_s) for pod in seen.pods)
        assert make_plan(Goal(3, "a"), replace(seen, pods=pods)).refusal is refusal


def test_a_lost_quorum_is_reported_with_the_members_that_respond_and_those_that_are_missing() -> None:
    told = facts(lost(1, 2))
    assert told["QuorumHealthy"] == (
        False,
        Refusal.QUORUM_LOST,
        "no leader with a quorum: 1 of 3 voters responds, 2 are needed; missing: orders-1 (its pod has "
        "another disk), orders-2 (its pod has another disk); to recover from orders-0 alone, see status.recovery",
    )
    assert told["Available"][0] is False
    assert told["Recovery"][:2] == (False, "Offered")


def test_status_explains_how_to_start_over_if_all_volumes_are_empty() -> None:
    world = lost(0, 1, 2)
    assert "empty status.clusterUid" in facts(world)["QuorumHealthy"][2]
    backed_up = recovery.assess_quorum_loss(replace(world.observe(), last_backup="20260101T030000Z-9"))
    assert all(text in backed_up.text for text in ("20260101T030000Z-9", "spec.bootstrap.from"))
    assert plan_for(world).step is None
    world.bootstrapped_uid = 0
    assert plan_for(world).step == PermitFounding()


def test_disks_are_not_reported_as_empty_while_the_statefulset_is_scaled_to_zero() -> None:
    seen = lost(1, 2).observe()
    assert seen.workload is not None
    away = replace(seen, pods=(), statuses={}, workload=replace(seen.workload, replicas=0))
    loss = recovery.assess_quorum_loss(away)
    assert loss is not None
    assert "empty disks" not in loss.text


@pytest.mark.parametrize("replicas", [0, 1])
def test_deleted_pods_are_recreated_even_if_no_leader_was_ever_seen(replicas: int) -> None:
    """This happens if a restored cluster was scaled down to copy its volumes, or if the status is lost."""
    world = LostWorld.of(3)
    world.recorded, world.replicas = {}, replicas
    world.pods = {ordinal: world.pods[ordinal] for ordinal in range(replicas)}
    run(world, Goal(3, "a"))
    assert len(world.voters()) == 3


def test_recovery_suggestion_prefers_the_survivor_whose_pvc_is_not_terminating_if_logs_are_equal() -> None:
    world = lost(2, 3, 4, replicas=5)
    world.delete_claim(1)
    assert request_of(world).startswith("orders-0/")


def test_status_advises_reverting_the_spec_if_only_unavailable_members_run_the_new_pod_template() -> None:
    world = lost(1, 2)
    seen = world.observe()
    pods = tuple(replace(pod, template="b", running=True) if pod.ordinal else pod for pod in seen.pods)
    loss = recovery.assess_quorum_loss(replace(seen, pods=pods))
    assert loss is not None
    assert "these run another pod template: undo the last change of the spec; or, to" in loss.text


def test_status_lists_survivors_missing_members_and_the_suggested_recovery() -> None:
    world = lost(1, 2)
    shown = recovery.recovery_status(world.observe())
    assert shown == {
        "survivors": [{"name": "orders-0", "memberId": "1", "lastTerm": 4, "lastIndex": 100, "commitIndex": 100}],
        "missing": ["orders-1", "orders-2"],
        "advised": "orders-0",
        "request": f"orders-0/{world.version}/77/4-100",
        "phase": "Offered",
    }


def test_survivors_are_ranked_by_term_and_then_log_length() -> None:
    world = lost(2, 3, 4, replicas=5)
    world.positions = {world.disks[0]: (4, 900), world.disks[1]: (5, 10)}
    assert request_of(world).startswith("orders-1/")
    world.positions = {world.disks[0]: (5, 11), world.disks[1]: (5, 10)}
    assert request_of(world).startswith("orders-0/")
    shown = recovery.recovery_status(world.observe())
    assert shown is not None
    assert [row["name"] for row in shown["survivors"]] == ["orders-0", "orders-1"]


def test_quorum_loss_is_not_reported_before_the_recovery_delay_has_passed() -> None:
    world = LostWorld.of(3)
    world.destroy(1, 2)
    world.wait(limits.RECOVERY_OFFERED_AFTER_S / 2)
    told = facts(world)
    assert told["QuorumHealthy"][:2] == (False, "NoLeader")
    assert told["Recovery"][:2] == (False, "NotNeeded")
    assert recovery.recovery_status(world.observe()) is None


def test_bootstrapping_cluster_does_not_report_quorum_loss() -> None:
    world = LostWorld("a")
    world.without_quorum_s = 10_000.0
    for _ in range(3):
        told = facts(world)
        assert told["QuorumHealthy"][:2] == (False, "NotFounded")
        assert recovery.recovery_status(world.observe()) is None
        step = make_plan(Goal(3, "a"), world.observe()).step
        if step is not None:
            world.execute_step(step)


def test_recovery_is_not_suggested_while_enough_members_for_a_quorum_are_starting() -> None:
    world = LostWorld.of(3)
    world.lose_node(1, 2)
    world.wait()
    assert request_of(world)
    world.node_is_back(1)
    world._create(1)  # a new pod with the old disk, not running yet
    loss = recovery.assess_quorum_loss(world.observe())
    assert loss is not None
    assert not loss.is_offered
    assert "orders-1 (its pod starts)" in loss.text
    assert loss.text.endswith("enough to elect a leader are starting: wait")


def test_status_advises_waiting_if_a_majority_responds_but_has_no_leader() -> None:
    world = lost(2)
    world.leader = 0
    world.without_quorum_s = 10_000.0
    loss = recovery.assess_quorum_loss(world.observe())
    assert loss is not None
    assert not loss.is_offered
    assert "2 of 3 voters respond, 2 are needed; missing: orders-2" in loss.text
    assert loss.text.endswith("enough to elect a leader: wait")


def test_recovery_is_not_suggested_if_no_member_with_data_responds() -> None:
    world = lost(1, 2)
    world.lose_node(0)
    loss = recovery.assess_quorum_loss(world.observe())
    assert loss is not None
    assert (loss.text, loss.request) == ("no member that has a disk of this cluster responds", "")


def test_ready_but_unreachable_members_are_reported() -> None:
    seen = LostWorld.of(3).observe()
    unreached = replace(seen, membership=None, statuses={})
    loss = recovery.assess_quorum_loss(unreached)
    assert loss is not None
    assert not loss.is_offered
    assert "none responds to the operator" in loss.text
    wish = Goal(3, "a")
    _, found = build_cluster_status(unreached, make_plan(wish, unreached), wish, generation=1)
    assert {fact.type: fact.is_true for fact in found}["Available"], "clients are served"


def test_recovery_is_not_suggested_if_members_belong_to_different_clusters() -> None:
    world = lost(1, 2)
    seen = world.observe()
    foreign = replace(seen.statuses["orders-0"], cluster_uid=9)
    seen = replace(seen, statuses={**seen.statuses, "orders-1": foreign}, bootstrapped_uid=0)
    loss = recovery.assess_quorum_loss(seen)
    assert loss is not None
    assert not loss.is_offered
    assert "different clusters" in loss.text


def test_quorum_loss_status_does_not_change_merely_because_time_passes() -> None:
    world = lost(1, 2)
    before = (facts(world), recovery.recovery_status(world.observe()))
    world.wait(1_000.0)
    assert (facts(world), recovery.recovery_status(world.observe())) == before


def test_ready_member_implies_a_leader_even_if_the_operator_cannot_reach_it() -> None:
    world = lost(1, 2)
    seen = world.observe()
    serving = replace(seen.statuses["orders-0"], ready=True)
    loss = recovery.assess_quorum_loss(replace(seen, statuses={"orders-0": serving}))
    assert loss is not None
    assert not loss.is_offered
    assert "orders-0 serves, so there is a leader" in loss.text
    assert "orders-admin" in loss.text


# --- what is never done without a quorum ---
def test_without_a_quorum_nothing_is_scaled() -> None:
    for replicas in (1, 5):
        assert plan_for(lost(1, 2), replicas=replicas).step is None


def test_without_a_quorum_no_running_member_is_restarted() -> None:
    world = lost(1, 2)
    world.wanted_template = "b"
    assert plan_for(world, template_hash="b").step is None


def test_no_pvc_is_deleted_without_a_quorum() -> None:
    world = lost(1, 2)
    assert plan_for(world, replicas=1, delete_claims=True).step is None


def test_without_a_quorum_nothing_is_bootstrapped_even_when_the_status_was_wiped() -> None:
    world = lost(0, 1)
    assert plan_for(world).step is None
    world.bootstrapped_uid = 0
    for _ in range(ROUNDS_MAX):
        world.pass_time()
        step = plan_for(world).step
        if step is not None:
            world.execute_step(step)  # asserts that no second cluster is permitted
    assert world.founded == 1


@pytest.mark.parametrize("wiped", [False, True])
def test_recreated_resource_adopts_the_cluster_on_existing_volumes_without_bootstrapping(wiped: bool) -> None:
    """The status that named the cluster was deleted with the resource. The new one has fewer replicas than members."""
    world = LostWorld.of(3)
    world.lose_workload(with_pods=True)
    world.bootstrapped_uid, world.recorded = 0, {}
    world.has_seed = wiped  # also with a permission that outlived its resource
    if wiped:
        world.disks.pop(0)  # the first pod comes back with an empty disk
        world.claims.pop(0)
    run(world, Goal(1, "a"))
    assert (world.founded, world.bootstrapped_uid, world.has_seed) == (1, 77, False)
    assert len(world.voters()) == 1


def test_empty_volumes_do_not_block_the_bootstrap() -> None:
    """The resource was deleted before its pods could start, and then made again."""
    world = LostWorld("a")
    goal = Goal(3, "a")
    for _ in range(2):
        world.execute_step(make_plan(goal, world.observe()).step)
    world._create(0)
    world.lose_workload(with_pods=True)
    world.has_seed = False
    kinds = [type(step).__name__ for step in run(world, goal)]
    assert kinds[:3] == ["SetReplicas", "PermitFounding", "RenewBlankDisk"]
    assert (world.founded, len(world.voters())) == (1, 3)


def test_existing_volumes_on_unreachable_nodes_prevent_the_bootstrap() -> None:
    world = LostWorld.of(3)
    world.lose_workload(with_pods=True)
    world.bootstrapped_uid, world.recorded = 0, {}
    world.unreachable = {0, 1, 2}
    for _ in range(20):
        world.pass_time()
        step = plan_for(world).step
        if step is not None:
            world.execute_step(step)
    plan = plan_for(world)
    assert plan.step is None
    assert "data-orders-0, data-orders-1, data-orders-2 may have messages" in plan.waiting


def test_statefulset_manually_scaled_to_zero_is_scaled_back_up() -> None:
    world = LostWorld.of(3)
    world.replicas = 0
    world.wait()
    run(world, Goal(3, "a"))
    assert (world.replicas, len(world.voters())) == (3, 3)


def test_members_with_a_different_cluster_uid_are_not_modified() -> None:
    world = LostWorld.of(3)
    world.bootstrapped_uid = 5
    world.lose_disk(1)
    world.pass_time()
    plan = plan_for(world, replicas=1, template_hash="b")
    assert plan.step is None
    assert plan.refusal is Refusal.FOREIGN_CLUSTER


def test_recovery_is_not_suggested_while_a_member_rejects_the_operators_credentials() -> None:
    seen = lost(1, 2).observe()
    loss = recovery.assess_quorum_loss(replace(seen, rejecting_login=frozenset({"orders-1"})))
    assert loss is not None
    assert not loss.is_offered
    assert "orders-1 reject the username and password in the Secret orders-admin" in loss.text
