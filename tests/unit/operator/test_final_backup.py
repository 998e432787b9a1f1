"""spec.backup.final in whole reconciles. tests/e2e/move.py shows that it loses nothing."""

from dataclasses import replace

import pytest

from sybline_operator.cluster.final_backup import FinalBackup
from sybline_operator.cluster.kubernetes_api import KubernetesApi
from sybline_operator.json_object import Json
from sybline_operator.manifests.network import selects_members
from sybline_operator.names import DISCARD_FINAL_ANNOTATION
from sybline_operator.planning.decision import Goal, Plan
from tests.support.backup_jobs import BACKUP, JOBS, end_job
from tests.unit.operator.desired import NAMES, wanted
from tests.unit.operator.kube import CLUSTER, NOW, ROOT, WORKLOAD, Kube, add_claim, reconcile_once, settle
from tests.unit.operator.planner_loop import settle as settle_world
from tests.unit.operator.world import World

pytestmark = pytest.mark.slow
ID = "20260101T000000Z-9"
ASKED = {"hibernate": True, "backup": {**BACKUP, "final": True}}


@pytest.fixture
def moving(kube: Kube) -> Kube:
    kube.objects[CLUSTER]["spec"] = {"backup": BACKUP}
    settle(kube)
    add_claim(kube)
    available = {"type": "Available", "status": "True", "reason": "Serving", "lastTransitionTime": NOW}
    members = [{"name": "orders-0", "memberId": "1", "role": "leader", "claimUid": "c"}]
    kube.objects[CLUSTER]["status"] = {"clusterUid": "7", "conditions": [available], "members": members}
    settle(kube)
    assert is_open(kube)
    kube.objects[CLUSTER]["spec"] = ASKED
    settle(kube)
    return kube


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
    final.advance(wanted(**ASKED), replace(world.observe(), names=NAMES))
    return final.explain(Plan())


def list_jobs(kube: Kube) -> list[str]:
    return [path for path in kube.objects if path.startswith(JOBS)]


def complete(kube: Kube) -> None:
    advance_with_members(kube)
    end_job(kube, *list_jobs(kube), "backup", {"id": ID, "time": NOW})
    advance_with_members(kube)
    settle(kube)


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
