"""Backups and restores in whole reconciles, with Jobs whose outcome the test decides."""

import pytest

from sybline.cli.main import build_parser
from sybline_operator.cluster.kubernetes_api import KubernetesApi
from sybline_operator.json_object import Json
from sybline_operator.manifests import backup, network
from sybline_operator.manifests.workload import pod_template
from sybline_operator.metrics import Metrics
from sybline_operator.names import RESTORE_ANNOTATION, Names
from sybline_operator.reconcile import Context, reconcile
from sybline_operator.resource.parsing import SpecError, parse_spec
from tests.support.backup_jobs import BACKUP, BUCKET, JOBS, RESTORE, begin_restore, end_job
from tests.unit.operator.desired import NAMES, wanted
from tests.unit.operator.kube import CLAIM, CLUSTER, NOW, ROOT, WORKLOAD, Kube, reconcile_once, settle

SEED = f"{ROOT}/configmaps/orders-seed"
REQUEST = "/apis/sybline.io/v1alpha1/namespaces/shop/syblinebackups/now"
RESULT = {"id": "20260101T000000Z-9", "time": NOW, "bytes": 70, "uploaded_bytes": 7, "seconds": 1.5, "warning": ""}


def add_request(kube: Kube, **more: Json) -> None:
    about = {"name": "now", "namespace": "shop", "uid": "r", "generation": 1, "resourceVersion": "1"}
    spec = {"cluster": {"name": "orders"}}
    kube.objects[REQUEST] = {"metadata": {**about, "creationTimestamp": NOW}, "spec": spec, **more}


def test_backup_pods_are_allowed_by_the_network_policy_and_do_not_affect_member_pods() -> None:
    desired = wanted(backup=BACKUP, bootstrap={"from": {}})
    assert pod_template(desired) == pod_template(wanted())
    scheduled = backup.cron_job(desired, desired.spec.backup)["spec"]["jobTemplate"]
    for job in (scheduled, backup.restore_job(desired, desired.spec.bootstrap.source, voters=2)):
        assert not job["spec"]["template"]["metadata"]["labels"].items() & NAMES.selector.items()
    rules = network.network_policy(wanted(backup=BACKUP, networkPolicy={"clients": []}))["spec"]["ingress"]
    peers = [peer for rule in rules if {"protocol": "TCP", "port": 2221} in rule["ports"] for peer in rule["from"]]
    labels = scheduled["spec"]["template"]["metadata"]["labels"]
    assert any(peer["podSelector"]["matchLabels"].items() <= labels.items() for peer in peers)


def test_the_longest_cluster_names_give_valid_and_distinct_job_names() -> None:
    one, other = (Names("shop", "a" * 51 + last) for last in "bc")
    assert one.backup_cron_job != other.backup_cron_job
    assert (len(one.backup_cron_job), len(one.backup_job("uid"))) == (52, 63)


@pytest.mark.parametrize(
    ("spec", "text"),
    [
        ({"bootstrap": {"from": {}}}, "name the location"),
        ({"backup": {**BACKUP, "timeZone": "Berlin"}}, "is not an IANA time zone"),
        ({"backup": BACKUP, "tls": {"clientAuth": "Required"}}, "certificateSecretName"),
    ],
)
def test_invalid_backup_or_restore_spec_is_rejected(spec: Json, text: str) -> None:
    with pytest.raises(SpecError, match=text):
        parse_spec(spec)


@pytest.mark.slow
def test_no_member_starts_before_the_restore_has_succeeded(kube: Kube) -> None:
    begin_restore(kube)
    end_job(kube, RESTORE, "restore", {"error": "wrong pepper"})
    ready = reconcile_once(kube)["Ready"]
    assert (ready["reason"], "wrong pepper" in ready["message"]) == ("RestoreFailed", True)
    for _ in range(2):
        reconcile_once(kube, "2026-01-01T00:02:00Z")
    assert "status" not in kube.objects[RESTORE], "it is retried"
    assert not {WORKLOAD, SEED} & kube.objects.keys()
    end_job(kube, RESTORE, "restore", {"backup": {**RESULT, "cluster_id": "shop.old"}})
    settle(kube)
    assert kube.objects[CLUSTER]["status"]["restoredFrom"] == {
        "backup": RESULT["id"],
        "time": NOW,
        "clusterId": "shop.old",
    }
    assert RESTORE_ANNOTATION not in kube.objects[CLAIM]["metadata"]["annotations"]
    assert {WORKLOAD, SEED, RESTORE} & kube.objects.keys() == {WORKLOAD}


@pytest.mark.slow
def test_abandoned_restore_deletes_its_job_and_partly_restored_volume(kube: Kube) -> None:
    begin_restore(kube)
    kube.objects[CLUSTER]["spec"] = {}
    settle(kube)
    assert {CLAIM, RESTORE, SEED} & kube.objects.keys() == {SEED}


@pytest.mark.parametrize(
    ("given", "flags"),
    [
        ({}, "--keep=14 --keep-for=1d --keep-daily=14"),
        ({"keep": 14}, "--keep=14 --keep-for=1d --keep-daily=14"),  # as the API server stores it
        ({"keep": 50, "keepDaily": 30}, "--keep=50 --keep-for=1d --keep-daily=30"),
        ({"keepFor": "2h"}, "--keep=14 --keep-for=2h --keep-daily=14"),
        ({"keep": 3, "keepHourly": 24}, "--keep=3 --keep-hourly=24"),
    ],
)
def test_retention_keeps_a_day_of_all_backups_and_two_weeks_of_daily_ones_unless_fewer_are_asked_for(
    given: dict[str, object], flags: str
) -> None:
    desired = wanted(backup={**BACKUP, **given})
    [container] = backup.cron_job(desired, desired.spec.backup)["spec"]["jobTemplate"]["spec"]["template"]["spec"][
        "containers"
    ]
    assert " ".join(each for each in container["args"] if each.startswith("--keep")) == flags


@pytest.mark.slow
def test_status_keeps_the_last_successful_backup_and_reports_failed_or_overdue_backups(kube: Kube) -> None:
    kube.objects[CLUSTER]["spec"] = {"backup": BACKUP}
    assert reconcile_once(kube)["BackedUp"]["reason"] == "NoBackupYet"
    end_job(kube, f"{JOBS}/first", "backup", RESULT)
    assert reconcile_once(kube)["BackedUp"]["status"] == "True"
    del kube.objects[f"{JOBS}/first"]
    settle(kube)
    assert reconcile_once(kube, "2026-01-02T03:00:00Z")["BackedUp"]["reason"] == "BackupTooOld"
    end_job(kube, f"{JOBS}/second", "backup", {"error": "the store is full"}, at="2026-01-02T03:00:00Z")
    failed = reconcile_once(kube, "2026-01-02T03:00:00Z")["BackedUp"]
    assert (failed["reason"], failed["message"]) == ("BackupFailed", "the store is full")
    status, metrics = kube.objects[CLUSTER]["status"], Metrics()
    assert (status["backup"]["lastSuccess"]["id"], status["backup"]["lastSuccessAge"]) == (RESULT["id"], "27h")
    metrics.clusters.update(("shop", "orders"), status)
    values = {
        name: metrics.registry.get_sample_value(
            f"sybline_operator_backup_{name}", {"namespace": "shop", "cluster": "orders"}
        )
        for name in ("last_success_timestamp_seconds", "max_age_seconds", "failing")
    }
    assert list(values.values()) == [1_767_225_600, 26 * 3600, 1]


@pytest.mark.slow
def test_pending_backup_reports_missing_configuration_or_a_missing_or_unavailable_cluster(kube: Kube) -> None:
    def reason() -> str:
        reconcile(Context(KubernetesApi(kube.new_client()), "sybline:1", now=lambda: NOW), "shop", "orders")
        return kube.objects[REQUEST]["status"]["conditions"][0]["reason"]

    add_request(kube)
    assert reason() == "NotConfigured"
    kube.objects[CLUSTER]["spec"] = {"backup": BACKUP}
    assert reason() == "ClusterNotAvailable"
    del kube.objects[CLUSTER]
    assert reason() == "ClusterNotFound"


def hold_open(kube: Kube, path: str) -> None:
    """Give the pod of an ended Job a sidecar that still runs."""
    del kube.objects[path]["status"]
    status = kube.objects[f"{ROOT}/pods/of-a-job"]["status"]
    status["phase"] = "Running"
    status["containerStatuses"].append({"name": "proxy", "state": {"running": {}}})


@pytest.mark.slow
@pytest.mark.parametrize(("report", "reason"), [(RESULT, "Completed"), ({"error": "no"}, "BackupFailed")])
def test_job_kept_running_by_a_sidecar_is_reported_and_deleted(kube: Kube, report: Json, reason: str) -> None:
    kube.objects[CLUSTER]["spec"] = {"backup": BACKUP}
    end_job(kube, f"{JOBS}/first", "backup", report)
    hold_open(kube, f"{JOBS}/first")
    assert (reconcile_once(kube)["BackedUp"]["reason"], f"{JOBS}/first" in kube.objects) == (reason, True)
    settle(kube)
    assert (reconcile_once(kube)["BackedUp"]["reason"], f"{JOBS}/first" in kube.objects) == (reason, False)


@pytest.mark.slow
def test_verification_updates_status_and_metrics_without_counting_as_a_backup(kube: Kube) -> None:
    kube.objects[CLUSTER]["spec"] = {"backup": {**BACKUP, "verifySchedule": "@weekly"}}
    end_job(kube, f"{JOBS}/first", "verify", {"id": RESULT["id"]})
    told = reconcile_once(kube)
    assert (told["BackupVerified"]["status"], told["BackedUp"]["reason"]) == ("True", "NoBackupYet")
    end_job(kube, f"{JOBS}/second", "verify", {"error": "it is damaged"}, at="2026-01-01T01:00:00Z")
    assert reconcile_once(kube)["BackupVerified"]["message"] == "it is damaged"
    (metrics := Metrics()).clusters.update(("shop", "orders"), kube.objects[CLUSTER]["status"])
    labels = {"namespace": "shop", "cluster": "orders"}
    assert metrics.registry.get_sample_value("sybline_operator_backup_verification_failing", labels) == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    ("later", "phase"),
    [
        ({"remaining": {"indexes": [9, 20], "until": 20}}, "Completed"),
        ({"remaining": {"indexes": [20], "until": 20}}, "Expired"),
        ({"remaining": {"indexes": [20], "until": 20}, "time": "2025-12-31T23:59:00Z"}, "Completed"),
        ({"remaining": {"indexes": [5], "until": 5}}, "Completed"),
        ({"remaining": {"indexes": [20], "until": 20}, "cluster_uid": "of a successor"}, "Completed"),
    ],
)
def test_backup_resource_expires_once_its_backup_is_pruned(kube: Kube, later: Json, phase: str) -> None:
    kube.objects[CLUSTER]["spec"] = {"backup": BACKUP}
    status = {"phase": "Completed", "id": RESULT["id"], "location": BUCKET["url"], "clusterUid": "a"}
    conditions = [{"type": "Ready", "status": "True", "lastTransitionTime": NOW}]
    add_request(kube, status={**status, "conditions": conditions})
    end_job(kube, f"{JOBS}/later", "backup", {**RESULT, "location": BUCKET["url"], "cluster_uid": "a", **later})
    reconcile_once(kube)
    assert kube.objects[REQUEST]["status"]["phase"] == phase


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ({"ifNone": "Empty"}, ["shop.orders"]),
        ({"s3": {**BUCKET, "url": f"{BUCKET['url']}/"}}, ["shop.orders"]),
        ({"clusterId": "shop.old"}, ["shop.old"]),
        ({"backup": RESULT["id"]}, []),
        ({"s3": {**BUCKET, "url": "s3://other"}}, []),
        ({"s3": {**BUCKET, "url": "s3://other"}, "ifNone": "Empty"}, ["*"]),
    ],
)
def test_restore_is_limited_to_the_clusters_own_backups_unless_a_source_is_specified(
    source: Json, expected: list[str]
) -> None:
    desired = wanted(backup=BACKUP, bootstrap={"from": source})
    job = backup.restore_job(desired, desired.spec.bootstrap.source, voters=1)
    arguments = build_parser().parse_args(job["spec"]["template"]["spec"]["containers"][0]["args"])
    assert list(filter(None, [arguments.source_cluster])) == expected


def test_backup_jobs_get_service_mesh_labels_resource_limits_and_proxy_variables_from_the_spec() -> None:
    s3 = {"url": "s3://backups", "serviceAccountName": "backups", "addressingStyle": "Virtual"}
    desired = wanted(
        backup={"s3": {**s3, "encryptionKeySecretRef": {"name": "key"}}, "keepFor": "30d"},
        resources={"requests": {"cpu": 4, "memory": "1Gi"}, "limits": {"memory": "1Gi"}},
        podTemplate={"labels": {"sidecar.istio.io/inject": "false", "app": "broker"}, "annotations": {"mesh": "off"}},
        jobTemplate={"env": [{"name": "HTTPS_PROXY", "value": "http://proxy:3128"}]},
    )
    taking, verifying = (
        backup.cron_job(desired, desired.spec.backup),
        backup.verify_cron_job(desired, desired.spec.backup, has_backup=True),
    )
    for cron_job in (taking, verifying):
        pod = cron_job["spec"]["jobTemplate"]["spec"]["template"]
        [container], about = pod["spec"]["containers"], pod["metadata"]
        assert (about["labels"]["sidecar.istio.io/inject"], about["annotations"]["mesh"]) == ("false", "off")
        assert ("app" in about["labels"], pod["spec"]["serviceAccountName"]) == (False, "backups")
        assert container["resources"] == {"requests": {"cpu": "50m", "memory": "128Mi"}, "limits": {"memory": "1Gi"}}
        names = {each["name"] for each in container["env"]}
        assert names & {"HTTPS_PROXY", "AWS_ACCESS_KEY_ID"} == {"HTTPS_PROXY"}
        arguments = build_parser().parse_args(container["args"])
        assert (arguments.addressing_style, arguments.encryption_key_file.name) == ("virtual", "key")


def test_restore_job_is_configured_with_the_max_state_version_from_the_spec() -> None:
    desired = wanted(backup=BACKUP, bootstrap={"from": {}}, maxStateVersion=500)
    pod = backup.restore_job(desired, desired.spec.bootstrap.source, voters=1)["spec"]["template"]
    [container] = pod["spec"]["containers"]
    assert "--set=member.max_state_version=500" in container["args"]
