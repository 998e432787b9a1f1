"""How the status reports unhealthy members: name, reason and remedy."""

from dataclasses import replace
from types import SimpleNamespace
from typing import Any, cast

import pytest

from sybline_operator.cluster.observe import _client_addresses, _fetch_member_statuses, parse_pod
from sybline_operator.names import Names
from sybline_operator.planning.decision import Goal, Plan
from sybline_operator.planning.observation import (
    ObservedCluster,
    ObservedPod,
    ObservedStatefulSet,
    RecordedMember,
)
from sybline_operator.planning.reasons import Refusal
from sybline_operator.planning.steps import SetReplicas
from sybline_operator.planning.troubles import DegradedReason, list_cluster_problems
from sybline_operator.reconcile import requeue_after_s
from sybline_operator.status import Condition, build_cluster_status, member_rows
from tests.support.observed_clusters import members, well
from tests.unit.operator.planner_loop import settle
from tests.unit.operator.world import NAMES, World, own_status

NOW = "2026-01-01T00:00:00Z"
NO_ROOM = "0/3 nodes are available: 3 Insufficient cpu."
TIED = (
    "0/3 nodes are available: 1 node(s) had untolerated taint(s), 2 node(s) didn't match "
    "PersistentVolume's node affinity."
)


def test_terminating_pvc_of_a_single_member_is_reported_while_its_pod_still_runs() -> None:
    seen = well(1)
    name = NAMES.claim(0)
    doomed = replace(seen, claims={name: replace(seen.claims[name], deleting=True)})
    [trouble] = list_cluster_problems(doomed, 1)
    assert trouble.reason is Refusal.DISK_DELETED
    assert "scale up to 3" in trouble.text
    [*_, trouble] = list_cluster_problems(replace(doomed, membership=None, bootstrapped_uid=77), 1)
    assert trouble.reason is Refusal.DISK_DELETED
    assert "do not delete the pod" in trouble.text


def with_pod(seen: ObservedCluster, ordinal: int, **changed: Any) -> ObservedCluster:
    """Return the observation with another state of one pod, which does not answer."""
    pods = tuple(replace(pod, **changed) if pod.ordinal == ordinal else pod for pod in seen.pods)
    statuses = {k: v for k, v in seen.statuses.items() if k != NAMES.pod(ordinal)}
    return replace(seen, pods=pods, statuses=statuses)


def test_healthy_cluster_reports_no_problem() -> None:
    assert list_cluster_problems(well(), 3) == []


def test_a_full_disk_is_reported_with_the_name_of_its_member() -> None:
    full = "disk is almost full on member 2"
    seen = replace(well(), statuses={NAMES.pod(0): own_status(1, publishes_refused_because=full)})
    [trouble] = list_cluster_problems(seen, 3)
    assert trouble.reason is Refusal.PUBLISHES_REFUSED
    assert trouble.text == "publishes are rejected: disk is almost full on orders-1"


def test_resource_alarms_of_a_single_member_are_reported() -> None:
    seen = replace(well(), statuses={NAMES.pod(1): own_status(2, alarms=("disk", "open_files"))})
    [trouble] = list_cluster_problems(seen, 3)
    assert trouble.text == "orders-1 is low on disk and open files"


def test_a_configuration_that_a_member_rejects_is_reported_with_its_reason() -> None:
    refusing = own_status(2, settings_refused_because="limits.x: unknown key")
    [trouble] = list_cluster_problems(replace(well(), statuses={NAMES.pod(1): refusing}), 3)
    assert trouble.reason is Refusal.SETTINGS_REFUSED
    assert trouble.text == "orders-1 rejects its configuration: limits.x: unknown key"
    new = ObservedStatefulSet(replicas=3, template={}, template_hash="new", storage_size="1Gi")
    assert list_cluster_problems(replace(well(), workload=new, statuses={NAMES.pod(1): refusing}), 3) == [], (
        "it is restarted soon"
    )


def test_overridden_settings_are_reported_without_degrading_the_cluster() -> None:
    statuses = {NAMES.pod(at): own_status(at + 1, settings_outweighed=(f"as {at} sees it", "b")) for at in range(3)}
    seen = replace(well(), statuses=statuses)
    leader = NAMES.ordinal(seen.leader)
    _, facts = build_cluster_status(seen, Plan(), Goal(3, "a"), generation=1)
    assert facts[0] == Condition("SpecValid", True, "Accepted", f"as {leader} sees it; b")
    assert not facts[-1].is_true, "it may be what an administrator wants, so nothing is degraded"


def test_redis_failure_is_reported_with_the_affected_members_and_the_error() -> None:
    said = {NAMES.pod(0): "wrong password", NAMES.pod(1): "", NAMES.pod(2): "wrong password"}
    statuses = {name: own_status(1, session_store_unreachable_because=why) for name, why in said.items()}
    [trouble] = list_cluster_problems(replace(well(), statuses=statuses), 3)
    assert trouble.reason is Refusal.SESSION_STORE_UNREACHABLE
    assert trouble.text == "orders-0, orders-2: logins are rejected, because Redis cannot be used: wrong password"


def test_pod_on_an_unreachable_node_is_reported_with_a_remedy() -> None:
    seen = with_pod(well(), 2, ready=False, is_lost=True, trouble="node3 does not respond")
    [trouble] = list_cluster_problems(seen, 3)
    assert trouble.reason is Refusal.NODE_LOST
    assert "orders-2: node3 does not respond" in trouble.text
    assert "lost for good, delete the claim data-orders-2" in trouble.text


def test_pod_whose_volume_is_on_a_drained_node_is_reported_with_advice_to_uncordon() -> None:
    [trouble] = list_cluster_problems(with_pod(well(), 2, ready=False, running=False, node="", trouble=TIED), 3)
    assert trouble.reason is Refusal.DISK_UNREACHABLE
    assert trouble.text.startswith(
        "orders-2: its disk is on node3, which accepts no pods now: after a drain, run `kubectl uncordon node3`; "
        "only if its disk, created on node3, is lost for good, delete the claim data-orders-2"
    )


def test_drain_blocked_by_colocated_members_is_reported_with_a_remedy() -> None:
    seen = with_pod(well(), 2, ready=False, running=False, node="", trouble=TIED)
    [trouble] = list_cluster_problems(with_pod(seen, 0, node="node3"), 3)
    assert trouble.text.startswith(
        "orders-2: its disk is on node3, which accepts no pods now; a drain of node3 cannot end, because orders-0 must "
        "serve there until orders-2 does: run `kubectl uncordon node3`"
    )
    assert "delete" not in trouble.text


def test_member_unreachable_from_the_leader_is_unready_despite_its_pod_status() -> None:
    """For half a minute after its node lost power, its pod counts as ready."""
    seen = well()
    assert seen.membership is not None
    silent = tuple(replace(each, healthy=each.id != 2) for each in seen.membership.members)
    seen = replace(seen, membership=replace(seen.membership, members=silent))
    assert all(pod.ready for pod in seen.pods)
    status, _ = build_cluster_status(seen, Plan(), Goal(3, "a"), generation=1)
    assert status["readyReplicas"] == 2
    assert status["phase"] == "2 of 3 members serve"


@pytest.mark.parametrize(
    "state", [{"is_lost": True, "trouble": "node3 does not respond"}, {"running": False, "node": "", "trouble": TIED}]
)
def test_without_a_leader_there_is_no_advice_to_delete_a_disk(state: dict[str, Any]) -> None:
    """The disk may have messages that no other disk has, for instance in a cluster of one member."""
    seen = replace(with_pod(well(), 2, ready=False, **state), membership=None)
    [trouble] = list_cluster_problems(seen, 3)
    assert "delete the claim" not in trouble.text
    assert "do not delete its claim" in trouble.text
    assert "by force" not in trouble.text


def test_there_is_no_advice_to_delete_the_only_disk_of_a_leader_on_an_unreachable_node() -> None:
    [trouble] = list_cluster_problems(with_pod(well(1), 0, ready=False, is_lost=True, trouble="silent"), 1)
    assert "do not delete its claim" in trouble.text


def test_status_warns_against_deleting_a_pod_with_a_terminating_pvc_on_an_unreachable_node() -> None:
    lost = with_pod(well(1), 0, ready=False, is_lost=True, trouble="node3 does not respond")
    claims = {name: replace(claim, deleting=True) for name, claim in lost.claims.items()}
    told = list_cluster_problems(replace(lost, claims=claims, membership=None, bootstrapped_uid=77), 1)
    assert [trouble.reason for trouble in told] == [Refusal.DISK_DELETED, Refusal.NODE_LOST]
    assert all("do not delete the pod" in trouble.text for trouble in told)


def test_a_pod_whose_disk_is_on_a_lost_node_is_reported_with_the_node() -> None:
    seen = with_pod(well(), 2, ready=False, running=False, node="", trouble=TIED)
    [trouble] = list_cluster_problems(seen, 3)
    assert trouble.reason is Refusal.DISK_UNREACHABLE
    assert "its disk, created on node3, is lost for good, delete the claim data-orders-2" in trouble.text


def test_volume_deletion_is_not_advised_when_nodes_lack_capacity() -> None:
    seen = with_pod(well(), 1, ready=False, running=False, node="", trouble=NO_ROOM)
    seen = with_pod(seen, 2, ready=False, running=False, node="", trouble=NO_ROOM)
    [trouble] = list_cluster_problems(seen, 3)
    assert trouble.reason is Refusal.POD_CANNOT_START
    assert trouble.text == f"orders-1, orders-2: {NO_ROOM}"


def test_a_voter_that_lags_is_reported_although_its_pod_is_ready() -> None:
    [trouble] = list_cluster_problems(members(3, lagging=1), 3)
    assert trouble.reason is DegradedReason.MEMBERS_UNFIT
    assert trouble.text == "orders-2 lags"


def test_unhealthy_voter_is_reported_with_its_reason() -> None:
    seen = well()
    stalled = replace(seen.members[2], healthy=False, unhealthy_because="the disk hangs or is very slow")
    seen = replace(seen, membership=replace(seen.membership, members=(*seen.members[:2], stalled)))
    [trouble] = list_cluster_problems(seen, 3)
    assert trouble.text == "orders-2 is unhealthy: the disk hangs or is very slow"


def test_all_cluster_problems_are_listed_with_the_most_severe_first() -> None:
    seen = with_pod(well(5), 1, ready=False, running=False)
    seen = with_pod(seen, 4, ready=False, is_lost=True, trouble="node3 does not respond")
    found = list_cluster_problems(seen, 5)
    assert [trouble.reason for trouble in found] == [Refusal.NODE_LOST, DegradedReason.PODS_MISSING]


def test_a_degraded_cluster_is_reconciled_more_often() -> None:
    well, ill = Condition("Degraded", False, "AllFit"), Condition("Degraded", True, "PublishesRefused")
    rest, ailing = requeue_after_s([well], is_done=True), requeue_after_s([ill], is_done=True)
    assert requeue_after_s([ill], is_done=False) < ailing < rest


# --- rows ---
def row(seen: ObservedCluster, ordinal: int) -> dict[str, Any]:
    return next(each for each in member_rows(seen) if each["name"] == NAMES.pod(ordinal))


def test_member_status_has_version_node_and_volume() -> None:
    found = row(well(), 1)
    assert found["version"] == "0.1.0"
    assert found["node"] == "node2"
    assert found["claimUid"] == "claim-orders-1"
    assert found["lagEntries"] == 0
    assert found["trouble"] == ""


def test_member_status_keeps_the_original_pvc_uid_after_the_pvc_is_recreated() -> None:
    known = {2: RecordedMember(NAMES.pod(1), "old")}
    away = replace(with_pod(well(), 1, ready=False, running=False), recorded=known)
    assert row(away, 1)["claimUid"] == "old"
    assert "its claim was created again" in row(away, 1)["trouble"]


def test_status_of_a_sole_member_shows_its_current_pvc_uid() -> None:
    seen = replace(well(1), recorded={1: RecordedMember(NAMES.pod(0), "old")})
    assert row(seen, 0)["claimUid"] == "claim-orders-0"


def test_member_status_response_with_an_unexpected_member_id_is_ignored() -> None:
    known = {2: RecordedMember(NAMES.pod(1), "old")}
    other = replace(well(), recorded=known, statuses={NAMES.pod(1): own_status(9)})
    assert row(other, 1)["claimUid"] == "old"
    assert row(other, 1)["version"] == ""


def test_status_keeps_member_ids_and_pvc_uids_without_a_leader() -> None:
    known = {each: RecordedMember(NAMES.pod(each - 1), f"claim-{each}") for each in (1, 2, 3)}
    seen = replace(well(), membership=None, statuses={}, recorded=known)
    rows = member_rows(seen)
    assert [each["memberId"] for each in rows] == ["1", "2", "3"]
    assert [each["claimUid"] for each in rows] == ["claim-1", "claim-2", "claim-3"]
    assert {each["role"] for each in rows} == {"unknown"}


def test_member_status_lists_pods_even_if_the_membership_is_unknown() -> None:
    seen = replace(members(2), membership=None)
    assert [each["name"] for each in member_rows(seen)] == [NAMES.pod(0), NAMES.pod(1)]
    assert all("memberId" not in each for each in member_rows(seen))


def test_joining_pod_reports_why_it_does_not_start() -> None:
    seen = with_pod(well(), 2, ready=False, running=False, trouble=NO_ROOM)
    assert seen.membership is not None
    seen = replace(seen, membership=replace(seen.membership, members=seen.membership.members[:2]))
    assert len(member_rows(seen)) == 3
    assert row(seen, 2)["role"] == "unknown"
    assert "memberId" not in row(seen, 2)
    assert NO_ROOM in row(seen, 2)["trouble"]


# --- a pod as Kubernetes reports it ---
def pod_body(*, ready: str, containers_ready: str) -> dict[str, Any]:
    return {
        "metadata": {"name": "orders-2", "uid": "u"},
        "spec": {"nodeName": "node3"},
        "status": {
            "conditions": [{"type": "Ready", "status": ready}, {"type": "ContainersReady", "status": containers_ready}],
            "containerStatuses": [{"name": "broker", "ready": True, "state": {"running": {}}}],
        },
    }


@pytest.mark.parametrize(
    ("broker", "stuck_s"),
    [
        ({"state": {"running": {"startedAt": "2025-12-31T23:59:50Z"}}, "started": True}, 10.0),
        ({"state": {"running": {"startedAt": "2025-12-31T23:00:00Z"}}, "started": True}, 300.0),
        ({"state": {"waiting": {"reason": "ContainerCreating"}}, "started": False}, 300.0),
    ],
)
def test_node_downtime_does_not_count_toward_the_stuck_pod_timeout(broker: dict[str, Any], stuck_s: float) -> None:
    body = pod_body(ready="False", containers_ready="False")
    body["status"]["containerStatuses"] = [{"name": "broker", **broker}]
    for condition in body["status"]["conditions"]:
        condition["lastTransitionTime"] = "2025-12-31T23:55:00Z"
    found = parse_pod(body, 2, NOW)
    assert (found.unready_s, found.stuck_s) == (300.0, stuck_s)


def test_terminating_pod_is_not_ready() -> None:
    body = pod_body(ready="True", containers_ready="True")
    assert parse_pod(body, 2, NOW).ready
    body["metadata"]["deletionTimestamp"] = NOW
    assert not parse_pod(body, 2, NOW).ready


@pytest.mark.parametrize(("ip", "target"), [("10.0.0.1", "10.0.0.1:2221"), ("fd00::7", "[fd00::7]:2221")])
def test_members_are_queried_at_their_ipv4_or_ipv6_pod_address(ip: str, target: str) -> None:
    [pod] = [replace(pod, ip=ip) for pod in members(1).pods]
    assert _client_addresses((pod,)) == [target]


@pytest.mark.parametrize(
    ("ready", "containers_ready", "lost"), [("True", "True", False), ("False", "False", False), ("False", "True", True)]
)
def test_unreachable_node_is_distinguished_from_an_unready_pod(ready: str, containers_ready: str, lost: bool) -> None:
    found: ObservedPod = parse_pod(pod_body(ready=ready, containers_ready=containers_ready), 2, NOW)
    assert found.is_lost is lost
    assert ("node3 does not respond" in found.trouble) is lost
    assert Names("here", "orders").pod(2) == found.name


def test_unmet_readiness_gate_is_not_reported_as_a_lost_node() -> None:
    body = pod_body(ready="False", containers_ready="True")
    [readiness] = [each for each in body["status"]["conditions"] if each["type"] == "Ready"]
    readiness |= {"reason": "ReadinessGatesNotReady", "message": "the gate lb.test/healthy is shut"}
    found = parse_pod(body, 2, NOW)
    assert not found.is_lost
    assert found.trouble == "the gate lb.test/healthy is shut"


def test_missing_statefulset_degrades_the_cluster_unless_it_is_being_recreated() -> None:
    """For instance, the operator was paused after it had deleted the StatefulSet to enlarge disks."""
    goal = Goal(3, "a")
    gone = replace(well(), bootstrapped_uid=77)
    while_paused = degraded(gone, Plan(waiting="paused"), goal)
    assert while_paused.reason == DegradedReason.PODS_MISSING
    assert "no StatefulSet orders" in while_paused.message
    assert not degraded(gone, Plan(SetReplicas(3, "")), goal).is_true
    whole = replace(gone, workload=ObservedStatefulSet(3, {}, "a", "10Gi"))
    assert not degraded(whole, Plan(), goal).is_true


def degraded(seen: ObservedCluster, plan: Plan, goal: Goal) -> Condition:
    _, facts = build_cluster_status(seen, plan, goal, generation=1)
    return next(fact for fact in facts if fact.type == "Degraded")


@pytest.mark.parametrize(
    ("deleted", "advice"), [(1, "or wait for its next restart"), (2, "one by one"), (3, "one by one")]
)
def test_terminating_pvc_is_reported_while_its_volume_is_in_use(deleted: int, advice: str) -> None:
    seen = well(3)
    claims = {name: replace(found, deleting=at < deleted) for at, (name, found) in enumerate(seen.claims.items())}
    found = list_cluster_problems(replace(seen, claims=claims), 3)
    assert [trouble.reason for trouble in found] == [Refusal.DISK_DELETED]
    assert advice in found[0].text
    rows = member_rows(replace(seen, claims=claims))
    assert [bool(row["trouble"]) for row in rows] == [at < deleted for at in range(3)]


def test_deleted_pod_is_reported_first_as_missing_and_then_as_unable_to_start() -> None:
    gone = replace(well(), bootstrapped_uid=77, workload=ObservedStatefulSet(3, {}, "a", "10Gi"), degraded_s=3_600.0)
    gone = replace(gone, pods=gone.pods[:2])
    for before, reason in (("NodeLost", DegradedReason.PODS_MISSING), ("PodsMissing", Refusal.POD_CANNOT_START)):
        [trouble] = list_cluster_problems(replace(gone, degraded_as=before), 3)
        assert trouble.reason is reason


def test_pod_that_never_starts_is_reported_with_a_debugging_hint() -> None:
    starts = with_pod(well(), 2, ready=False, running=False, stuck_s=10.0)
    [trouble] = list_cluster_problems(starts, 3)
    assert trouble.text == "orders-2: not ready"
    [trouble] = list_cluster_problems(with_pod(starts, 2, stuck_s=3_600.0), 3)
    assert trouble.reason is Refusal.POD_CANNOT_START
    assert "its events say why" in trouble.text


def test_unprovisioned_volume_is_reported_with_its_claim() -> None:
    """The pod's own events say only that it waits for the disk."""
    seen = with_pod(well(), 2, ready=False, running=False, stuck_s=3_600.0)
    name = NAMES.claim(2)
    unmade = replace(seen.claims[name], bound=False, capacity_bytes=0)
    [trouble] = list_cluster_problems(replace(seen, claims={**seen.claims, name: unmade}), 3)
    assert trouble.text == f"orders-2: it does not start: the events of its claim {name} say why"


def test_unready_member_is_reported_with_its_own_reason() -> None:
    seen = with_pod(well(), 2, ready=False, stuck_s=3_600.0)
    waiting = own_status(3, ready=False, not_ready_because="no leader is known")
    seen = replace(seen, statuses={**seen.statuses, NAMES.pod(2): waiting})
    [trouble] = list_cluster_problems(seen, 3)
    assert trouble.text == "orders-2: it runs, but is not ready: no leader is known"


@pytest.mark.parametrize(
    ("trouble", "field"),
    [
        ("ImagePullBackOff: x", "spec.image"),
        ("0/3 nodes are available: 3 node(s) didn't match Pod's node affinity/selector.", "scheduling.nodeSelector"),
        ("logger: ImagePullBackOff: x", None),
    ],
)
def test_pod_that_cannot_start_is_reported_with_the_field_to_check(trouble: str, field: str | None) -> None:
    [found] = list_cluster_problems(with_pod(well(), 1, ready=False, running=False, trouble=trouble), 3)
    assert field in found.text if field else found.text.endswith(trouble)


def test_lost_node_takes_precedence_over_a_pod_that_cannot_start() -> None:
    seen = with_pod(well(), 1, ready=False, running=False, trouble="ImagePullBackOff: x")
    seen = with_pod(seen, 2, ready=False, is_lost=True, trouble="node3 does not respond")
    assert [trouble.reason for trouble in list_cluster_problems(seen, 3)] == [
        Refusal.NODE_LOST,
        Refusal.POD_CANNOT_START,
    ]


def test_ready_member_is_queried_again_after_one_timeout() -> None:
    """Otherwise its details would flap in the status, with a write each time."""
    answers = {1: [None, own_status(1)], 2: [None, None]}
    admin = SimpleNamespace(refused_at=set(), member_status=lambda address: answers[int(address[3])].pop(0))
    ready = ObservedPod("orders-0", 0, "p", "10.1.0.1", "n", True, False, True, "a")
    starts = replace(ready, name="orders-1", ip="10.2.0.1", ready=False)
    assert _fetch_member_statuses(cast(Any, admin), (ready, starts)) == {"orders-0": own_status(1)}
    assert answers == {1: [], 2: [None]}


def test_a_terminating_member_is_named_with_its_finalizers() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    seen = world.observe()
    held = replace(seen.pods[0], ready=False, terminating=True, finalizers=("example.com/hold",))
    found = list_cluster_problems(replace(seen, pods=(held, *seen.pods[1:])), 3)
    expected = f"{held.name}: it is terminating, and stays until these finalizers are removed: example.com/hold"
    assert expected in [each.text for each in found]
