"""spec.backup.final in whole reconciles. tests/e2e/move.py shows that it loses nothing."""

from dataclasses import replace

import pytest

from sybline_operator.cluster.claims import parse_claim
from sybline_operator.cluster.final_backup import FinalBackup
from sybline_operator.cluster.kubernetes_api import KubernetesApi
from sybline_operator.json_object import Json
from sybline_operator.manifests.common import Owner
from sybline_operator.manifests.network import selects_members
from sybline_operator.names import DISCARD_FINAL_ANNOTATION
from sybline_operator.planning.decision import Goal, Plan
from tests.support.backup_jobs import BACKUP, JOBS, end_job
from tests.unit.operator.desired import NAMES, wanted
from tests.unit.operator.kube import (
    CLAIM,
    CLUSTER,
    NOW,
    ROOT,
    WORKLOAD,
    Kube,
    add_claim,
    reconcile_once,
    recreate,
    settle,
)
from tests.unit.operator.planner_loop import settle as settle_world
from tests.unit.operator.world import World

pytestmark = pytest.mark.slow
ID = "20260101T000000Z-9"
ASKED = {"hibernate": True, "backup": {**BACKUP, "final": True}}


@pytest.fixture
def serving(kube: Kube) -> Kube:
    kube.objects[CLUSTER]["spec"] = {"backup": BACKUP}
    settle(kube)
    add_claim(kube)
    available = {"type": "Available", "status": "True", "reason": "Serving", "lastTransitionTime": NOW}
    members = [{"name": "orders-0", "memberId": "1", "role": "leader", "claimUid": "c"}]
    kube.objects[CLUSTER]["status"] = {"clusterUid": "7", "conditions": [available], "members": members}
    settle(kube)
    assert is_open(kube)
    return kube


@pytest.fixture
def preparing(serving: Kube) -> Kube:
    serving.objects[CLUSTER]["spec"] = {**ASKED, "console": {"enabled": True}}
    settle(serving)
    return serving


@pytest.fixture
def moving(preparing: Kube) -> Kube:
    advance_with_members(preparing)
    [job] = list_jobs(preparing)
    end_job(preparing, job, "backup", {"id": "20260101T000000Z-1", "time": NOW})
    settle(preparing)
    del preparing.objects[job]
    return preparing


def is_open(kube: Kube) -> bool:
    rules = kube.objects["/apis/networking.k8s.io/v1/namespaces/shop/networkpolicies/orders"]["spec"]["ingress"]
    is_selected = selects_members(kube.objects[f"{ROOT}/services/orders"])
    assert is_selected == any("from" not in rule for rule in rules)
    return is_selected


def status(kube: Kube) -> Json:
    return kube.objects[CLUSTER]["status"]


def advance_with_members(kube: Kube, now: str = NOW) -> Plan:
    """Take a step as if the members served, which none does behind the stub."""
    world = World("a")
    settle_world(world, Goal(3, "a"))
    final = FinalBackup(KubernetesApi(kube.new_client()), kube.objects[CLUSTER], now=now, record=status(kube).update)
    final.advance(
        replace(wanted(**ASKED), owner=Owner("orders", "1")),
        replace(world.observe(), names=NAMES, claims={"data-orders-0": parse_claim(kube.objects[CLAIM])}),
    )
    return final.explain(Plan())


def list_jobs(kube: Kube) -> list[str]:
    return [path for path in kube.objects if path.startswith(JOBS)]


def complete(kube: Kube) -> None:
    advance_with_members(kube)
    end_job(kube, *list_jobs(kube), "backup", {"id": ID, "time": NOW})
    advance_with_members(kube)
    settle(kube)


def test_the_cluster_serves_on_and_is_stalled_while_the_backup_before_the_move_fails(preparing: Kube) -> None:
    advance_with_members(preparing)
    end_job(preparing, *list_jobs(preparing), "backup", {"error": "the store is full"})
    stalled = reconcile_once(preparing)["Stalled"]
    assert (stalled["status"], stalled["reason"], is_open(preparing)) == ("True", "BackupFailed", True)
    assert "the backup before the move fails and is retried: the store is full" in status(preparing)["phase"]
    console = preparing.objects["/apis/apps/v1/namespaces/shop/deployments/orders-console"]
    assert (preparing.objects[WORKLOAD]["spec"]["replicas"], console["spec"]["replicas"]) == (3, 1)


def test_a_rejected_job_shuts_nobody_out(preparing: Kube) -> None:
    preparing.instead = lambda method, path: (403, {"message": "quota"}) if (method, path) == ("POST", JOBS) else None
    plan = advance_with_members(preparing)
    assert (plan.refusal, "quota" in plan.waiting) == ("BackupFailed", True)
    assert status(preparing)["finalBackup"]["phase"] == "Preparing"


@pytest.mark.parametrize(("at", "phase"), [("2025-12-31T23:59:00Z", "Preparing"), (NOW, "BackingUp")])
def test_a_scheduled_backup_prepares_the_move_unless_it_is_older(preparing: Kube, at: str, phase: str) -> None:
    end_job(preparing, f"{JOBS}/scheduled", "backup", {"id": ID, "time": at}, at)
    settle(preparing)
    assert status(preparing)["finalBackup"]["phase"] == phase


def test_the_backup_before_the_move_is_never_taken_for_the_final_one(preparing: Kube) -> None:
    advance_with_members(preparing)
    end_job(preparing, *list_jobs(preparing), "backup", {"id": ID, "time": NOW}, "2025-12-31T23:59:00Z")  # a slow clock
    settle(preparing)
    assert (status(preparing)["finalBackup"]["phase"], is_open(preparing)) == ("BackingUp", False)


def test_a_hibernating_cluster_does_not_wake_for_its_clients(serving: Kube) -> None:
    for spec in ({"hibernate": True, "backup": BACKUP}, ASKED):
        serving.objects[CLUSTER]["spec"] = spec
        settle(serving)
    assert (status(serving)["finalBackup"]["phase"], is_open(serving)) == ("BackingUp", False)


def test_members_restart_without_clients_and_hibernate_only_after_the_backup(moving: Kube) -> None:
    stops = [each for each in moving.objects.values() if "spec.hibernate is set" in each.get("message", "")]
    assert stops, "the members were not stopped, so their connections remain"
    assert (status(moving)["finalBackup"]["phase"], is_open(moving)) == ("BackingUp", False)
    assert moving.objects[WORKLOAD]["spec"]["replicas"]
    assert (reconcile_once(moving)["Hibernated"]["status"], list_jobs(moving)) == ("False", [])
    complete(moving)
    assert (reconcile_once(moving)["Hibernated"]["status"], status(moving)["finalBackup"]["id"]) == ("True", ID)
    assert ID in status(moving)["phase"]


def test_a_failed_final_backup_is_reported_and_retried(moving: Kube) -> None:
    advance_with_members(moving)
    end_job(moving, *list_jobs(moving), "backup", {"error": "the store is full"})
    assert reconcile_once(moving)["Stalled"]["reason"] == "BackupFailed"
    assert "the store is full" in advance_with_members(moving, "2026-01-01T00:02:00Z").waiting
    assert (list_jobs(moving), status(moving)["finalBackup"]["phase"]) == ([], "BackingUp")


def test_the_final_backup_waits_for_a_running_one(moving: Kube) -> None:
    moving.objects[f"{JOBS}/earlier"] = {"metadata": {"name": "earlier", "namespace": "shop", "uid": "e"}}
    assert "earlier" in advance_with_members(moving).waiting
    assert len(list_jobs(moving)) == 1


def test_a_move_can_be_cancelled_before_its_backup(moving: Kube) -> None:
    moving.objects[CLUSTER]["spec"] = {"backup": BACKUP}
    settle(moving)
    assert (status(moving).get("finalBackup"), is_open(moving)) == (None, True)


def test_a_moved_cluster_stays_shut_when_it_is_applied_again(moving: Kube) -> None:
    complete(moving)
    moving.objects[CLUSTER]["spec"] = {"backup": BACKUP}
    recreate(moving)
    for _ in range(3):
        reconcile_once(moving)
        assert (is_open(moving), WORKLOAD in moving.objects) == (False, False)


@pytest.mark.parametrize("has_status", [True, False])
def test_a_moved_cluster_wakes_only_with_the_id_of_its_backup(moving: Kube, has_status: bool) -> None:
    complete(moving)
    moving.objects[CLUSTER]["spec"] = {"backup": BACKUP}
    if not has_status:  # as in a resource that was created again
        del status(moving)["finalBackup"]
    for value, wakes in (("true", False), (ID, True)):
        moving.objects[CLUSTER]["metadata"]["annotations"] = {DISCARD_FINAL_ANNOTATION: value}
        settle(moving)
        assert moving.objects["/apis/batch/v1/namespaces/shop/cronjobs/orders-backup"]["spec"]["suspend"]
        replicas = moving.objects[WORKLOAD]["spec"]["replicas"]
        assert (bool(replicas), is_open(moving)) == (wakes, wakes)
