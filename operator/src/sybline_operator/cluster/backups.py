"""Reconciles a cluster's backups: the CronJob, a Job for each SyblineBackup, and the status of both.

A failure becomes a condition and blocks nothing else. The Jobs are the record of what happened; the status keeps the
last success and the last failure after the Jobs are gone.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from http import HTTPStatus
from typing import Final

from sybline_operator.cluster.idempotent_apply import apply_if_changed, delete_ours, is_object_error
from sybline_operator.cluster.jobs import JobSeen, see_job
from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.crash_points import reach
from sybline_operator.json_object import Json
from sybline_operator.kubernetes_values import seconds_between
from sybline_operator.manifests.backup import BACKUP, CRON_JOB, JOB, cron_job, requested_job
from sybline_operator.manifests.common import Wanted
from sybline_operator.names import BACKUP_KIND, GROUP, VERSION, Names
from sybline_operator.planning.reasons import Refusal
from sybline_operator.resource.backup import Backup
from sybline_operator.status import Condition, has_changed

CONDITION: Final = "BackedUp"
_REQUEST: Final = (f"{GROUP}/{VERSION}", BACKUP_KIND)
_FINISHED: Final = ("Completed", "Failed")
_RESULT_FIELDS: Final = {
    "id": "id",
    "time": "time",
    "bytes": "bytes",
    "uploadedBytes": "uploaded_bytes",
    "seconds": "seconds",
    "warning": "warning",
}
_HOUR_S: Final = 3_600


@dataclass(frozen=True, slots=True)
class BackupReport:
    """The backups' part of a cluster's status."""

    status: Json | None
    condition: Condition
    is_running: bool = False  # Pods of Jobs are not watched, so they must be polled.


_NOT_ASKED: Final = BackupReport(None, Condition(CONDITION, False, "NotAsked", "spec.backup is not set"))


class Backups:
    """The backups of one cluster, during one reconcile."""

    def __init__(self, api: KubernetesApi, wanted: Wanted, before: Json, *, now: str) -> None:
        """`before` is status.backup."""
        self._api = api
        self._wanted = wanted
        self._names = wanted.names
        self._before = before
        self._now = now

    def reconcile(self, *, is_bootstrapped: bool, is_available: bool) -> BackupReport:
        """Apply `spec.backup`, and report.

        Raises:
            ApiError: the API server does not respond.
        """
        backup = self._wanted.spec.backup
        if backup is None:
            hold_requests(self._api, self._names, self._now, "NotConfigured", "the cluster has no spec.backup")
            self._delete_schedule()
            return _NOT_ASKED
        jobs: list[JobSeen] = []
        rejected = ""
        try:
            jobs = self._list_jobs()
            self._serve_requests(backup, jobs, is_available=is_available)
            if not backup.schedule:
                self._delete_schedule()
            elif is_bootstrapped:
                self._apply_schedule(backup, jobs)
        except ApiError as error:
            if not is_object_error(error):
                raise
            rejected = str(error)
        return self._report(jobs, int(backup.max_age.total_seconds()) if backup.schedule else None, rejected)

    def report(self) -> BackupReport:
        """Report without acting, for a cluster that is paused or has an invalid spec. Its CronJob goes on."""
        hold_requests(
            self._api, self._names, self._now, "ClusterPaused", "the cluster is paused or its spec is invalid"
        )
        return self._report(self._list_jobs(), self._before.get("maxAgeSeconds"), "") if self._before else _NOT_ASKED

    def _report(self, jobs: Sequence[JobSeen], max_age_s: int | None, rejected: str) -> BackupReport:
        status = self._status(jobs, max_age_s)
        running = [job for job in jobs if job.phase == "Running"]
        failing = rejected or next((job.problem for job in running if job.problem), "")
        return BackupReport(status, self._condition(status, failing), bool(running))

    def _list_jobs(self) -> list[JobSeen]:
        names = self._names
        found = self._api.list(*JOB, names.namespace, names.selector)
        jobs = [job for job in found if job["metadata"]["name"] != names.restore_job]
        pods = self._api.list("v1", "Pod", names.namespace, names.component_selector(BACKUP)) if jobs else ()
        return [see_job(job, pods, BACKUP, self._now) for job in jobs]

    def _apply_schedule(self, backup: Backup, jobs: Sequence[JobSeen]) -> None:
        desired = cron_job(self._wanted, backup)
        apply_if_changed(self._api, self._names, desired)
        for job in jobs:
            is_scheduled = any(each["kind"] == CRON_JOB[1] for each in job.body["metadata"].get("ownerReferences", ()))
            if is_scheduled and _is_stuck_with_old_spec(job, desired["spec"]["jobTemplate"]):
                job.delete(self._api)  # It would block the schedule until its timeout.

    def _delete_schedule(self) -> None:
        try:
            delete_ours(self._api, self._wanted, *CRON_JOB, self._names.backup_cron_job)
        except ApiError as error:
            if error.status != HTTPStatus.FORBIDDEN:  # An operator that may not manage CronJobs has created none.
                raise

    def _serve_requests(self, backup: Backup, jobs: Sequence[JobSeen], *, is_available: bool) -> None:
        """Report on each SyblineBackup, and start the oldest one if no backup is running."""
        by_name = {job.name: job for job in jobs}
        running = next((job.name for job in jobs if job.phase == "Running"), "")
        for request in _open_requests(self._api, self._names):
            desired = requested_job(self._wanted, backup, request)
            name = desired["metadata"]["name"]
            if (job := by_name.get(name)) is not None:
                if _is_stuck_with_old_spec(job, desired):
                    job.delete(self._api)
                reach("before-ReportBackup")
                status = _request_status(job.phase, job.phase, job.problem, job=name, **_result(job))
            elif running:
                status = _request_status("Pending", "AnotherBackupRuns", f"waiting for the Job {running}")
            elif not is_available:
                status = _request_status("Pending", "ClusterNotAvailable", "waiting for the cluster to be available")
            else:
                status, running = self._start(desired), name
            _write_request_status(self._api, request, status, self._now)

    def _start(self, job: Json) -> Json:
        try:
            self._api.create(job)
        except ApiError as error:
            if not is_object_error(error):
                raise
            return _request_status("Pending", "JobRejected", str(error))
        reach("after-CreateBackupJob")
        return _request_status("Running", "Running", "", job=job["metadata"]["name"])

    def _status(self, jobs: Sequence[JobSeen], max_age_s: int | None) -> Json:
        successes = [{**_result(job), "finishedAt": job.finished_at} for job in jobs if job.phase == "Completed"]
        failures = [{"finishedAt": job.finished_at, "message": job.problem} for job in jobs if job.phase == "Failed"]
        success = _newest([each for each in successes if each["id"]], self._before.get("lastSuccess"))
        return {
            "since": self._before.get("since", self._now),
            "lastSuccess": success,
            "lastSuccessAge": success and _rough_age(seconds_between(success["time"], self._now)),
            "lastFailure": _newest(failures, self._before.get("lastFailure")),
            "maxAgeSeconds": max_age_s,
        }

    def _condition(self, status: Json, failing: str) -> Condition:
        success, failure, max_age_s = status["lastSuccess"], status["lastFailure"], status["maxAgeSeconds"]
        if not failing and failure and not (success and success["finishedAt"] >= failure["finishedAt"]):
            failing = failure["message"]
        if failing:
            return Condition(CONDITION, False, Refusal.BACKUP_FAILED, failing)
        text = f"the last backup is {success['id']}" if success else "no backup has completed yet"
        if max_age_s and seconds_between(success["time"] if success else status["since"], self._now) > max_age_s:
            return Condition(CONDITION, False, Refusal.BACKUP_TOO_OLD, f"spec.backup.maxAge has passed, and {text}")
        if not success:
            return Condition(CONDITION, False, "NoBackupYet", text)
        return Condition(CONDITION, True, "Completed", "; ".join(filter(None, (text, success.get("warning")))))


def hold_requests(api: KubernetesApi, names: Names, now: str, reason: str, text: str) -> None:
    """Report on each unfinished SyblineBackup of a cluster why it is not served.

    Raises:
        ApiError: the API server does not respond.
    """
    for request in _open_requests(api, names):
        _write_request_status(api, request, _request_status("Pending", reason, text), now)


def _open_requests(api: KubernetesApi, names: Names) -> list[Json]:
    try:
        found = api.list(*_REQUEST, names.namespace, {})
    except ApiError as error:
        if error.status in (HTTPStatus.NOT_FOUND, HTTPStatus.FORBIDDEN):  # CRDs and RBAC may be upgraded separately.
            return []
        raise
    own = (each for each in found if each["spec"]["cluster"]["name"] == names.cluster)
    unfinished = (each for each in own if each.get("status", {}).get("phase") not in _FINISHED)
    requests = (each for each in unfinished if "deletionTimestamp" not in each["metadata"])
    return sorted(requests, key=lambda each: each["metadata"]["creationTimestamp"])


def _is_stuck_with_old_spec(job: JobSeen, desired: Json) -> bool:
    return job.phase == "Running" and bool(job.problem) and not job.is_made_like(desired)


def _result(job: JobSeen) -> Json:
    return {field: job.result.get(key) for field, key in _RESULT_FIELDS.items()}


def _newest(rows: list[Json], stored: Json | None) -> Json | None:
    return max([*rows, *([stored] if stored else [])], key=lambda row: row["finishedAt"], default=None)


def _rough_age(seconds: float) -> str:
    """Return an age in hours, so that it changes the status only once an hour."""
    return f"{seconds // _HOUR_S:.0f}h" if seconds >= _HOUR_S else "<1h"


def _request_status(phase: str, reason: str, message: str, **more: object) -> Json:
    condition = {"type": "Ready", "status": str(phase == "Completed"), "reason": reason, "message": message}
    return {"phase": phase, "message": message, **more, "conditions": [condition]}


def _write_request_status(api: KubernetesApi, request: Json, status: Json, now: str) -> None:
    about, before = request["metadata"], request.get("status", {})
    [condition], [old] = status["conditions"], before.get("conditions") or [{}]
    condition["lastTransitionTime"] = old["lastTransitionTime"] if old.get("status") == condition["status"] else now
    condition["observedGeneration"] = about["generation"]
    if not has_changed(status, before):
        return
    try:
        api.patch_status(*_REQUEST, about["namespace"], about["name"], status, version=about["resourceVersion"])
    except ApiError as error:
        if error.status not in (HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT):  # Its change starts another reconcile.
            raise
