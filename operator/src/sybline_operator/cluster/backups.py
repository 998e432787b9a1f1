"""Reconciles a cluster's backups: the CronJobs, a Job for each SyblineBackup, and the status of both.

A failure only sets a status condition, and does not block other work. Results are read from the Jobs; the status keeps
the last success and the last failure after the Jobs are deleted.
"""

import contextlib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from http import HTTPStatus
from typing import Final

from sybline_operator.cluster.backup_requests import BackupRequests
from sybline_operator.cluster.idempotent_apply import (
    ForeignObjectError,
    apply_if_changed,
    delete_if_owned,
    is_rejection_or_webhook_failure,
    try_write,
)
from sybline_operator.cluster.jobs import ObservedJob, component_of, observe_job
from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.cluster.missed_backups import MissedRuns, find_missed_runs, schedule_status
from sybline_operator.crash_points import reach_crash_point
from sybline_operator.json_object import Json
from sybline_operator.kubernetes_values import seconds_between
from sybline_operator.manifests.backup import (
    BACKUP,
    CRON_JOB,
    JOB,
    VERIFY,
    cron_job,
    on_demand_backup_job,
    store_digest,
    verify_cron_job,
)
from sybline_operator.manifests.common import Wanted
from sybline_operator.names import STORE_ANNOTATION
from sybline_operator.planning.reasons import HIBERNATED, Refusal
from sybline_operator.resource.backup import Backup
from sybline_operator.status import Condition

CONDITION: Final = "BackedUp"
VERIFIED: Final = "BackupVerified"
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
    conditions: tuple[Condition, ...]
    is_running: bool = False  # Pods of Jobs are not watched, so they must be polled.
    invalid: str = ""  # Why the API server finds a schedule invalid.
    warning: str = ""  # That of the last backup, which has succeeded nevertheless.


_NOT_VERIFIED: Final = Condition(VERIFIED, False, "NotAsked", "spec.backup.verifySchedule is not set")
_NOT_ASKED: Final = BackupReport(
    None, (Condition(CONDITION, False, "NotAsked", "spec.backup is not set"), _NOT_VERIFIED)
)


class Backups:
    """The backups of one cluster, during one reconcile. Its methods raise ApiError if the API server is unreachable."""

    def __init__(self, api: KubernetesApi, wanted: Wanted, before: Json, *, now: str) -> None:
        """`before` is the cluster's `status.backup` from the previous reconcile."""
        self._api = api
        self._wanted = wanted
        self._names = wanted.names
        self._before = before
        self._now = now
        self._requests = BackupRequests(api, wanted.names, now)
        self._rejected: dict[str, ApiError] = {}  # by component

    def reconcile(self, *, is_bootstrapped: bool, is_available: bool, is_asleep: bool = False) -> BackupReport:
        """Apply `spec.backup` and return the backup status.

        `is_asleep` suspends the schedules during a hibernation.
        """
        backup = self._wanted.spec.backup
        if backup is None:
            self._requests.mark_all_pending("NotConfigured", "the cluster has no spec.backup")
            for component in (BACKUP, VERIFY) if self._before else (BACKUP,):
                self._delete_cron_job(component)
            return _NOT_ASKED
        if is_asleep:
            backup = backup.model_copy(update={"suspend": True})
        jobs: list[ObservedJob] = []
        with self._record_rejection(BACKUP):
            jobs = self._list_jobs()
            self._reconcile_requests(backup, jobs, is_available=is_available)
            self._clean_up_after_jobs(jobs)
        verifying = verify_cron_job(self._wanted, backup, has_backup=bool(self._before.get("lastSuccess")))
        for component, desired in ((BACKUP, cron_job(self._wanted, backup)), (VERIFY, verifying)):
            with self._record_rejection(component):
                if not desired["spec"]["schedule"]:
                    self._delete_cron_job(component)
                elif is_bootstrapped:
                    self._apply_cron_job(desired, [job for job in jobs if job.component == component])
        max_age_s = int(backup.max_age.total_seconds()) if backup.schedule else None
        is_scheduled = is_bootstrapped and not is_asleep
        schedule = schedule_status(backup, self._before.get("schedule"), self._now) if is_scheduled else None
        report = self._build_report(jobs, max_age_s, schedule, is_verified=bool(backup.verify_schedule))
        if not is_asleep:
            return report
        suspended = Condition(CONDITION, False, HIBERNATED, "backups are suspended until the cluster is awake")
        return replace(report, conditions=(*(each for each in report.conditions if each.type != CONDITION), suspended))

    def report(self) -> BackupReport:
        """Report backup status without changes, for a paused or invalid cluster. Its CronJobs keep running."""
        self._requests.mark_all_pending("ClusterPaused", "the cluster is paused or its spec is invalid")
        if not self._before:
            return _NOT_ASKED
        jobs = self._list_jobs()
        is_verified = "lastVerification" in self._before or any(job.component == VERIFY for job in jobs)
        max_age_s, schedule = self._before.get("maxAgeSeconds"), self._before.get("schedule")
        return self._build_report(jobs, max_age_s, schedule, is_verified=is_verified)

    @contextlib.contextmanager
    def _record_rejection(self, component: str) -> Iterator[None]:
        try:
            yield
        except ApiError as error:
            if not is_rejection_or_webhook_failure(error):
                raise
            self._rejected[component] = error

    def _build_report(
        self, jobs: Sequence[ObservedJob], max_age_s: int | None, schedule: Json | None, *, is_verified: bool
    ) -> BackupReport:
        backups = [job for job in jobs if job.component == BACKUP]
        status = {**self._build_status(backups, max_age_s), "schedule": schedule}
        verifications = [
            {**_outcome_status_fields(job), "id": job.result.get("id", "")}
            for job in jobs
            if job.component == VERIFY and (job.phase == "Failed" or job.result)
        ]
        status["lastVerification"] = self._last_outcome(verifications, "lastVerification") if is_verified else None
        running = [job for job in jobs if job.phase == "Running" or job.is_held_open]
        failing = {job.component: job.problem for job in running if job.problem and job.phase == "Running"}
        failing |= {component: str(error) for component, error in self._rejected.items()}
        verified = _verified_condition(status, is_asked=is_verified, failing=failing.get(VERIFY, ""))
        missed = find_missed_runs(self._api, self._names, status, backups, self._now)
        is_running = any(job.phase == "Running" for job in backups)
        conditions = {BACKUP: self._backed_up_condition(status, failing.get(BACKUP, ""), missed, is_running=is_running)}
        conditions[VERIFY], invalid = verified, []
        for component, error in self._rejected.items():
            if isinstance(error, ForeignObjectError):
                conditions[component] = replace(conditions[component], reason=Refusal.FOREIGN_OBJECT)
            elif error.status == HTTPStatus.UNPROCESSABLE_ENTITY:
                invalid.append(str(error))
        warning = (status["lastSuccess"] or {}).get("warning") or ""
        return BackupReport(status, tuple(conditions.values()), bool(running), "; ".join(invalid), warning)

    def _list_jobs(self) -> list[ObservedJob]:
        api, names = self._api, self._names
        found = api.list(*JOB, names.namespace, names.selector)
        jobs = [job for job in found if job["metadata"]["name"] not in (names.restore_job, names.trial)]
        selectors = map(names.component_selector, sorted({component_of(job) for job in jobs}))
        pods = [pod for selector in selectors for pod in api.list("v1", "Pod", names.namespace, selector)]
        observed = (observe_job(api, job, pods, self._now) for job in jobs)
        return [replace(job, problem=_with_field(job.problem, self._wanted.spec.backup)) for job in observed]

    def _apply_cron_job(self, desired: Json, jobs: Sequence[ObservedJob]) -> None:
        apply_if_changed(self._api, self._names, desired)
        for job in jobs:
            if job.is_scheduled and _is_stuck_with_old_spec(job, desired["spec"]["jobTemplate"]):
                job.delete(self._api)  # It would block the schedule until its timeout.

    def _delete_cron_job(self, component: str) -> None:
        try:
            delete_if_owned(self._api, self._wanted, *CRON_JOB, self._names.cron_job(component))
        except ApiError as error:
            if error.status != HTTPStatus.FORBIDDEN:  # An operator that may not manage CronJobs has created none.
                raise

    def _reconcile_requests(self, backup: Backup, jobs: Sequence[ObservedJob], *, is_available: bool) -> None:
        """Update the status of unfinished SyblineBackups, and start the oldest one if no backup is running."""
        by_name = {job.name: job for job in jobs}
        running = next((job.name for job in jobs if job.phase == "Running" and job.component == BACKUP), "")
        for request in self._requests.unfinished:
            desired = on_demand_backup_job(self._wanted, backup, request)
            name, report = desired["metadata"]["name"], partial(self._requests.write_status, request)
            if (job := by_name.get(name)) is not None:
                if _is_stuck_with_old_spec(job, desired):
                    job.delete(self._api)
                reach_crash_point("before-ReportBackup")
                place = {"location": job.result.get("location"), "clusterUid": job.result.get("cluster_uid")}
                report(job.phase, job.phase, job.problem, job=name, **_result_status_fields(job), **place)
            elif running:
                report("Pending", "AnotherBackupRuns", f"waiting for the Job {running}")
            elif not is_available:
                report("Pending", "ClusterNotAvailable", "waiting for the cluster to be available")
            elif (error := try_write(partial(self._api.create, desired))) is not None:
                report("Pending", "JobRejected", str(error))
            else:
                reach_crash_point("after-CreateBackupJob")
                running = name
                report("Running", "Running", "", job=name)

    def _clean_up_after_jobs(self, jobs: Sequence[ObservedJob]) -> None:
        """Expire SyblineBackups whose backup was pruned, and delete finished Jobs that a pod keeps active."""
        awaited = {self._names.backup_job(each["metadata"]["uid"]) for each in self._requests.unfinished}
        for job in jobs:
            self._requests.expire_pruned_backups(job.result, since=self._before.get("since", self._now))
            field = "lastSuccess" if job.phase == "Completed" else "lastFailure"
            recorded = self._before.get("lastVerification" if job.component == VERIFY else field) or {}
            is_reported = recorded.get("finishedAt", "") >= job.finished_at or not (job.result or job.problem)
            is_reported = is_reported or self._is_superseded(_outcome_status_fields(job))
            if job.is_held_open and is_reported and job.name not in awaited:
                job.delete(self._api)

    def _build_status(self, jobs: Sequence[ObservedJob], max_age_s: int | None) -> Json:
        successes = [
            {**_result_status_fields(job), "finishedAt": job.finished_at} for job in jobs if job.phase == "Completed"
        ]
        failures = [_outcome_status_fields(job) for job in jobs if job.phase == "Failed"]
        success = _most_recently_finished([each for each in successes if each["id"]], self._before.get("lastSuccess"))
        return {
            "since": self._before.get("since", self._now),
            "lastSuccess": success,
            "lastSuccessAge": success and _format_age_in_hours(seconds_between(success["time"], self._now)),
            "lastFailure": self._last_outcome(failures, "lastFailure"),
            "maxAgeSeconds": max_age_s,
        }

    def _last_outcome(self, rows: list[Json], field: str) -> Json | None:
        rows = [*rows, *filter(None, [self._before.get(field)])]
        return _most_recently_finished([row for row in rows if not self._is_superseded(row)], None)

    def _is_superseded(self, row: Json) -> bool:
        """Return whether this is a failure with another `spec.backup.s3`, which says nothing about the current one."""
        backup = self._wanted.spec.backup
        return bool(backup and row.get("message") and row.get("store") not in (None, store_digest(backup.s3)))

    def _backed_up_condition(self, status: Json, failing: str, missed: MissedRuns, *, is_running: bool) -> Condition:
        success, failure, max_age_s = status["lastSuccess"], status["lastFailure"], status["maxAgeSeconds"]
        if not failing and failure and not (success and success["finishedAt"] >= failure["finishedAt"]):
            failing = failure["message"]
        if failing:
            schedule = status["schedule"]
            needs_user = missed.is_overdue if schedule and not schedule["suspended"] else not is_running
            text = "; ".join(filter(None, (failing, missed.text)))
            return Condition(CONDITION, False, Refusal.BACKUP_FAILED, text, needs_user)
        text = f"the last backup is {success['id']}" if success else "no backup has completed yet"
        if missed.is_overdue:
            text = "; ".join(filter(None, (missed.text, text)))
            return Condition(CONDITION, False, Refusal.BACKUPS_MISSED, text, needs_user=not missed.may_resume)
        if max_age_s and seconds_between(success["time"] if success else status["since"], self._now) > max_age_s:
            return Condition(CONDITION, False, Refusal.BACKUP_TOO_OLD, f"spec.backup.maxAge has passed, and {text}")
        if not success:
            return Condition(CONDITION, False, "NoBackupYet", text)
        return Condition(CONDITION, True, "Completed", "; ".join(filter(None, (text, success.get("warning")))))


def _is_stuck_with_old_spec(job: ObservedJob, desired: Json) -> bool:
    return job.phase == "Running" and bool(job.problem) and not job.matches_template(desired)


def _with_field(problem: str, backup: Backup | None) -> str:
    """Prefix a Job's problem with the field whose value it quotes."""
    if backup is None:
        return problem
    s3 = backup.s3
    objects = {
        "s3.secretName": s3.secret_name,
        "s3.serviceAccountName": s3.service_account_name,
        "s3.caSecretRef": s3.ca_secret_ref and s3.ca_secret_ref.name,
        "s3.encryptionKeySecretRef": s3.encryption_key_secret_ref and s3.encryption_key_secret_ref.name,
        "certificateSecretName": backup.certificate_secret_name,
    }
    # An error that names the location may also be about the endpoint or the credentials.
    quotes = {field: f'"{name}"' for field, name in objects.items() if name} | {"s3": s3.url.rstrip("/")}
    return next((f"spec.backup.{field}: {problem}" for field, text in quotes.items() if text in problem), problem)


def _outcome_status_fields(job: ObservedJob) -> Json:
    store = job.body["metadata"].get("annotations", {}).get(STORE_ANNOTATION)
    return {"finishedAt": job.finished_at, "message": job.problem, "store": store}


def _result_status_fields(job: ObservedJob) -> Json:
    return {field: job.result.get(key) for field, key in _RESULT_FIELDS.items()}


def _most_recently_finished(rows: list[Json], stored: Json | None) -> Json | None:
    return max([*rows, *([stored] if stored else [])], key=lambda row: row["finishedAt"], default=None)


def _format_age_in_hours(seconds: float) -> str:
    """Return an age in hours, so that it changes the status only once an hour."""
    return f"{seconds // _HOUR_S:.0f}h" if seconds >= _HOUR_S else "<1h"


def _verified_condition(status: Json, *, is_asked: bool, failing: str) -> Condition:
    last = status["lastVerification"]
    if not is_asked:
        return _NOT_VERIFIED
    if failing := failing or (last and last["message"]):
        return Condition(VERIFIED, False, Refusal.VERIFICATION_FAILED, failing)
    if not last:
        return Condition(VERIFIED, False, "NotVerifiedYet", "no verification has completed yet")
    return Condition(VERIFIED, True, "Verified", f"the backup {last['id']} restores")
