"""Whole reconciles: the admin Secret and its reset, the outcome of a restore, held images, and hibernation."""

import base64
import json
from dataclasses import replace

import pytest

from sybline_operator.cluster.admin_reset import AdminReset
from sybline_operator.cluster.kubernetes_api import KubernetesApi
from sybline_operator.json_object import Json
from sybline_operator.metrics import Metrics
from sybline_operator.names import APPROVE_ANNOTATION, RESET_ADMIN_ANNOTATION
from sybline_operator.planning.decision import Goal
from tests.support.backup_jobs import BACKUP, RESTORE, begin_restore, end_job
from tests.unit.operator import planner_loop
from tests.unit.operator.desired import wanted
from tests.unit.operator.kube import CLUSTER, NOW, ROOT, WORKLOAD, Kube, add_claim, reconcile_once, settle
from tests.unit.operator.world import World

pytestmark = pytest.mark.slow

ADMIN, PEER = f"{ROOT}/secrets/orders-admin", f"{ROOT}/secrets/orders-peer"
CONSOLE = "/apis/apps/v1/namespaces/shop/deployments/orders-console"


def encoded(**values: str) -> Json:
    return {key: base64.b64encode(value.encode()).decode() for key, value in values.items()}


def events(kube: Kube) -> dict[str, tuple[str, str]]:
    found = (each for each in kube.objects.values() if each.get("kind") == "Event")
    return {each["reason"]: (each["type"], each["message"]) for each in found}


def cron_jobs(kube: Kube) -> list[Json]:
    return [each["spec"] for each in kube.objects.values() if each.get("kind") == "CronJob"]


def bootstrap(kube: Kube, **spec: object) -> None:
    kube.objects[CLUSTER]["spec"] = {"backup": BACKUP, "console": {"enabled": True}, **spec}
    settle(kube)
    status = kube.objects[CLUSTER]["status"]
    status["clusterUid"] = "7"
    next(each for each in status["conditions"] if each["type"] == "Available")["reason"] = "Serving"
    settle(kube)


def test_lost_admin_secret_stalls_until_the_annotation_creates_another(kube: Kube) -> None:
    settle(kube)
    add_claim(kube)
    before = kube.objects.pop(ADMIN)["stringData"]
    stalled = reconcile_once(kube)["Stalled"]
    assert (stalled["status"], ADMIN in kube.objects) == ("True", False)
    assert "kubectl annotate --overwrite syb orders sybline.io/reset-admin=" in stalled["message"]
    kube.objects[CLUSTER]["metadata"]["annotations"] = {RESET_ADMIN_ANNOTATION: "1"}
    assert reconcile_once(kube)["Stalled"]["status"] == "False"
    assert kube.objects[ADMIN]["stringData"]["password"] != before["password"]


def test_reset_asks_members_only_while_it_is_requested_and_the_login_fails(kube: Kube) -> None:
    kube.objects[ADMIN] = {
        "metadata": {"labels": wanted().names.labels},
        "data": encoded(username="boss", password="new\n"),
    }
    kube.objects[PEER] = {"metadata": {"uid": "p", "generation": 0}, "data": encoded(secret="s")}
    world, resource, told = World("a"), {"metadata": {"annotations": {}}, "status": {}}, []
    planner_loop.settle(world, Goal(3, "a"))
    logged_in = replace(world.observe(), pods=())
    locked_out = replace(logged_in, membership=None, locked_out="rejected")
    api = KubernetesApi(kube.new_client())
    reset = AdminReset(api, wanted(), resource["status"].update, lambda *event: told.append(event[1]))

    def request_after(seen: object, annotation: str) -> Json | None:
        resource["metadata"]["annotations"][RESET_ADMIN_ANNOTATION] = annotation
        reset.advance(resource, seen)
        value = kube.objects[PEER]["data"].get("reset-admin")
        return value and json.loads(base64.b64decode(value))

    assert request_after(locked_out, "") is None
    assert request_after(locked_out, "1") == {"username": "boss", "password": "new"}
    assert request_after(locked_out, "") is None, "removing the annotation cancels it"
    assert request_after(locked_out, "1")
    assert request_after(logged_in, "1") is None
    assert (resource["status"], told) == ({"adminReset": "1"}, ["AdminReset"])
    assert request_after(locked_out, "1") is None, "an annotation that stays does not follow later changes"
    assert request_after(locked_out, "2")
    assert kube.objects[PEER]["data"]["secret"] == encoded(secret="s")["secret"]


def test_named_admin_secret_is_awaited_and_never_generated(kube: Kube) -> None:
    kube.objects[CLUSTER]["spec"] = {"adminSecretName": "vault"}
    kube.objects[CLUSTER]["metadata"]["annotations"] = {RESET_ADMIN_ANNOTATION: "1"}
    settle(kube)
    told = reconcile_once(kube)
    assert told["Ready"]["message"].count("spec.adminSecretName: the Secret vault does not exist") == 1
    assert told["Stalled"]["status"] == "False"
    assert not {WORKLOAD, ADMIN, f"{ROOT}/secrets/vault"} & kube.objects.keys()
    kube.objects[f"{ROOT}/secrets/vault"] = {"metadata": {}, "data": encoded(username="a", password="b")}
    settle(kube)
    assert '"secretName": "vault"' in json.dumps(kube.objects[WORKLOAD])
    assert "orders-admin" not in json.dumps(kube.objects)


def test_restore_names_its_backup(kube: Kube) -> None:
    begin_restore(kube)
    end_job(kube, RESTORE, "restore", {"backup": {"id": "B-1", "time": NOW, "cluster_id": "shop.orders"}})
    settle(kube)
    assert events(kube)["Restored"] == ("Normal", "Restored the backup B-1 of shop.orders")
    assert "BackupsNotUsed" not in events(kube)


def test_empty_start_beside_the_backups_of_another_cluster_is_a_warning(kube: Kube) -> None:
    begin_restore(kube)
    end_job(kube, RESTORE, "restore", {"backup": None, "warning": "the location has backups of other clusters: a.b"})
    settle(kube)
    assert "starts empty" in events(kube)["StartedEmpty"][1]
    kind, text = events(kube)["BackupsNotUsed"]
    assert (kind, "other clusters: a.b" in text) == ("Warning", True)


def test_failed_restore_stalls_and_names_the_field_for_another_backup(kube: Kube) -> None:
    begin_restore(kube)
    end_job(kube, RESTORE, "restore", {"error": "backup B-2 was not restored; earlier backups: B-1"})
    stalled = reconcile_once(kube)["Stalled"]
    assert (stalled["status"], stalled["reason"]) == ("True", "RestoreFailed")
    assert all(words in stalled["message"] for words in ("B-1", "spec.bootstrap.from.backup"))
    assert kube.objects[CLUSTER]["status"]["image"] == "sybline:1", "the plugin needs it to list the backups"


def test_jobs_and_console_keep_the_members_image_until_its_rollout(kube: Kube) -> None:
    def images() -> set[str]:
        pods = [each["jobTemplate"]["spec"] for each in cron_jobs(kube)] + [kube.objects[CONSOLE]["spec"]]
        return {each["template"]["spec"]["containers"][0]["image"] for each in pods}

    bootstrap(kube, image="old", restarts={"policy": "Approval"})
    kube.objects[CLUSTER]["spec"] |= {"image": "new", "hibernate": True}  # No pod runs here, so nothing could roll.
    settle(kube)
    assert images() == {"old"}
    approval = kube.objects[CLUSTER]["status"]["pendingRestart"]["approveWith"]
    kube.objects[CLUSTER]["metadata"]["annotations"] = {APPROVE_ANNOTATION: approval}
    settle(kube)
    assert images() == {"new"}


def test_hibernation_stops_everything_and_exports_nothing_that_an_alert_matches(kube: Kube) -> None:
    bootstrap(kube)
    kube.objects[CLUSTER]["spec"]["hibernate"] = True
    settle(kube)
    assert (kube.objects[WORKLOAD]["spec"]["replicas"], kube.objects[CONSOLE]["spec"]["replicas"]) == (0, 0)
    assert [each["suspend"] for each in cron_jobs(kube)] == [True]
    warnings = {reason for reason, (kind, _) in events(kube).items() if kind == "Warning"}
    told, metrics = reconcile_once(kube, "2026-02-01T00:00:00Z"), Metrics()
    assert [told[kind]["status"] for kind in ("Hibernated", "Ready", "Available")] == ["True", "True", "False"]
    assert (kube.objects[CLUSTER]["status"]["phase"], told["Stalled"]["message"]) == ("Hibernated", "")
    assert warnings == {reason for reason, (kind, _) in events(kube).items() if kind == "Warning"}
    metrics.clusters.update(("shop", "orders"), kube.objects[CLUSTER]["status"])
    page = metrics.render().decode()
    assert not any(each in page for each in ('condition="Available"', 'condition="Degraded"', "max_age_seconds{"))
    kube.objects[CLUSTER]["spec"]["hibernate"] = False
    assert reconcile_once(kube)["Hibernated"]["reason"] == "Waking"
    assert (kube.objects[WORKLOAD]["spec"]["replicas"], kube.objects[CONSOLE]["spec"]["replicas"]) == (3, 1)
    assert [each["suspend"] for each in cron_jobs(kube)] == [True], "a backup would fail before the members serve"
