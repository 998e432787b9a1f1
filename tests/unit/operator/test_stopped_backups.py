"""Jobs with a pod on a dead node, and schedules that stop."""

from datetime import datetime

import pytest

from sybline_operator.cluster.jobs import observe_job
from sybline_operator.cluster.kubernetes_api import KubernetesApi
from sybline_operator.cluster.missed_backups import second_run_after
from sybline_operator.json_object import Json
from sybline_operator.metrics import Metrics
from tests.support.backup_jobs import BUCKET, JOBS, RESTORE, begin_restore, end_job
from tests.unit.operator.kube import CLUSTER, NOW, ROOT, Kube, reconcile_once, settle

JOB = f"{JOBS}/orders-backup-1"
RESULT = {"id": "20260101T000000Z-9", "time": NOW}


def at(minute: int) -> str:
    return f"2026-01-01T00:{minute:02}:00Z"


def start(kube: Kube, **more: object) -> None:
    kube.objects[CLUSTER]["spec"] = {"backup": {"s3": BUCKET, "schedule": "*/5 * * * *", **more}}
    kube.objects[CLUSTER]["status"] = {"clusterUid": "7"}
    settle(kube)


def end_with_stuck_pod(kube: Kube, path: str, container: str, report: Json) -> None:
    """End a Job as Kubernetes 1.31 does while an earlier pod is terminating. Its grace period ends at minute 1."""
    end_job(kube, path, container, report)
    kube.objects[path]["status"]["conditions"][0]["type"] = (
        "FailureTarget" if "error" in report else "SuccessCriteriaMet"
    )
    about = {"name": "stuck", "creationTimestamp": "2025-12-31T23:50:00Z", "deletionTimestamp": at(1)}
    kube.objects[f"{ROOT}/pods/stuck"] = {
        "metadata": kube.objects[f"{ROOT}/pods/of-a-job"]["metadata"] | about,
        "spec": {},
        "status": {"phase": "Running", "containerStatuses": [{"name": container, "state": {"running": {}}}]},
    }


@pytest.mark.slow
@pytest.mark.parametrize(
    ("component", "report", "field"),
    [
        ("backup", RESULT, "lastSuccess"),
        ("backup", {"error": "full"}, "lastFailure"),
        ("verify", RESULT, "lastVerification"),
    ],
)
def test_a_job_with_a_stuck_pod_is_recorded_and_then_deleted(
    kube: Kube, component: str, report: Json, field: str
) -> None:
    start(kube, verifySchedule="@daily")
    end_with_stuck_pod(kube, JOB, component, report)
    settle(kube)
    assert kube.objects[CLUSTER]["status"]["backup"][field]["finishedAt"] == NOW
    assert JOB in kube.objects, "its pod may still end in time"
    reconcile_once(kube, at(2))
    assert JOB not in kube.objects


@pytest.mark.slow
def test_a_restore_with_a_stuck_pod_is_retried(kube: Kube) -> None:
    begin_restore(kube)
    end_with_stuck_pod(kube, RESTORE, "restore", {"error": "no room"})
    reconcile_once(kube, at(2))
    assert RESTORE not in kube.objects


def test_a_job_whose_only_pod_is_stuck_fails_at_its_deadline(kube: Kube) -> None:
    end_with_stuck_pod(kube, JOB, "trial", {"error": ""})
    kube.objects[JOB]["status"]["conditions"][0]["message"] = "past its deadline"
    api = KubernetesApi(kube.new_client())
    job = observe_job(api, kube.objects[JOB], [kube.objects[f"{ROOT}/pods/stuck"]], at(2))
    assert (job.phase, job.problem, job.is_held_open) == ("Failed", "past its deadline", True)


@pytest.mark.slow
@pytest.mark.parametrize(
    "cause", ["has created no Job", "spec.backup.suspend", "orders-backup-2 has not ended", "quota"]
)
def test_status_and_event_say_why_two_runs_were_missed(kube: Kube, cause: str) -> None:
    needs_user = cause in ("has created no Job", "quota")
    start(kube, suspend="suspend" in cause)
    end_job(kube, JOB, "backup", RESULT)
    if "not ended" in cause:
        about = {"name": "orders-backup-2", "namespace": "shop", "uid": "2", "creationTimestamp": NOW}
        about["ownerReferences"] = [{"kind": "CronJob"}]
        kube.objects[f"{JOBS}/orders-backup-2"] = {"metadata": about}
        pod = kube.objects[f"{ROOT}/pods/of-a-job"]["metadata"] | {"ownerReferences": [{"uid": "2", "kind": "Job"}]}
        kube.objects[f"{ROOT}/pods/running"] = {"metadata": pod, "spec": {}, "status": {"phase": "Running"}}
    if cause == "quota":
        kube.objects[f"{ROOT}/events/e"] = {"metadata": {"name": "e"}, "reason": "FailedCreate", "message": "quota"}
    assert reconcile_once(kube, at(10))["BackedUp"]["status"] == "True"
    missed = reconcile_once(kube, at(11))["BackedUp"]
    assert (missed["status"], missed["reason"]) == ("False", "BackupsMissed")
    assert cause in missed["message"]
    assert f"backups: {missed['message']}" in kube.objects[CLUSTER]["status"]["phase"]
    reconcile_once(kube, at(12))
    [event] = [each for each in kube.objects.values() if each.get("reason") == "BackupsMissed"]
    assert (event["type"], event["count"], cause in event["message"]) == ("Warning", 1, True)
    assert (reconcile_once(kube, "2026-01-03T00:00:00Z")["Stalled"]["reason"] == "BackupsMissed") is needs_user
    metrics = Metrics()
    metrics.clusters.update(("shop", "orders"), kube.objects[CLUSTER]["status"])
    [failing] = [each for each in metrics.clusters.collect() if each.name == "sybline_operator_backup_failing"]
    assert failing.samples[0].value == 1


@pytest.mark.slow
def test_a_job_that_starts_after_two_missed_runs_counts_only_once_it_succeeds(kube: Kube) -> None:
    start(kube)
    end_job(kube, JOB, "backup", RESULT)
    reconcile_once(kube)
    about = {"name": "late", "namespace": "shop", "uid": "2", "creationTimestamp": at(30)}
    kube.objects[f"{JOBS}/late"] = {"metadata": {**about, "ownerReferences": [{"kind": "CronJob"}]}}
    conditions = reconcile_once(kube, at(31))
    assert (conditions["BackedUp"]["status"], conditions["Stalled"]["status"]) == ("False", "False")


@pytest.mark.slow
@pytest.mark.parametrize(("schedule", "stalls"), [("*/5 * * * *", [False, True]), ("", [True, True])])
def test_failed_backups_stall_once_no_next_run_is_likely_to_help(kube: Kube, schedule: str, stalls: list[bool]) -> None:
    start(kube, schedule=schedule)
    for minute, expected in zip((6, 11), stalls, strict=True):
        end_job(kube, JOB, "backup", {"error": "the store is full"}, at(minute))
        assert (reconcile_once(kube, at(minute))["Stalled"]["reason"] == "BackupFailed") is expected
        assert "backups: the store is full" in kube.objects[CLUSTER]["status"]["phase"]
    end_job(kube, JOB, "backup", RESULT, at(12))
    assert reconcile_once(kube, at(12))["Stalled"]["status"] == "False"
    assert "backup" not in kube.objects[CLUSTER]["status"]["phase"]


@pytest.mark.slow
def test_runs_before_a_change_of_the_schedule_were_not_missed(kube: Kube) -> None:
    start(kube, schedule="@daily")
    kube.objects[CLUSTER]["spec"]["backup"]["schedule"] = "* * * * *"
    reasons = [reconcile_once(kube, at(minute))["BackedUp"]["reason"] for minute in (30, 32, 33)]
    assert reasons == ["NoBackupYet", "NoBackupYet", "BackupsMissed"]


@pytest.mark.parametrize(
    ("cron", "zone", "expected"),
    [
        ("*/5 * * * *", "UTC", at(10)),
        ("@hourly", "UTC", "2026-01-01T02:00:00Z"),
        ("0 3 ? * MON-FRI", "Europe/Berlin", "2026-01-02T02:00:00Z"),
        ("@every 1h30m", "UTC", "2026-01-01T03:00:00Z"),
        ("@every 15s", "UTC", at(2)),
        ("@every 3600000ms", "UTC", "2026-01-01T02:00:00Z"),
        ("@every 99999999999h", "UTC", None),
        ("0 0 30 2 *", "UTC", None),
    ],
)
def test_schedules_are_read_as_kubernetes_reads_them(cron: str, zone: str, expected: str | None) -> None:
    assert second_run_after(cron, zone, datetime.fromisoformat(NOW)) == (expected and datetime.fromisoformat(expected))
