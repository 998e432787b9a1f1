"""Restores a new cluster from the backup in `spec.bootstrap.from`, instead of bootstrapping it empty (ADR-0018).

The operator creates the first member's PVC, and a Job restores the backup into it. Until the Job completes, an
annotation on the PVC blocks the creation of the StatefulSet. The planner then adopts the cluster on that volume. Each
step is derived from the existing objects, so the restore survives an operator crash at any point.
"""

from collections.abc import Callable
from typing import Final

from sybline.util.shell import format_command
from sybline_operator import limits
from sybline_operator.cluster.idempotent_apply import is_rejection_or_webhook_failure
from sybline_operator.cluster.jobs import observe_job
from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.crash_points import reach_crash_point
from sybline_operator.json_object import Json
from sybline_operator.kubernetes_values import bytes_of, seconds_between
from sybline_operator.manifests.backup import JOB, RESTORE, pvc_for_restore, restore_job
from sybline_operator.manifests.common import Wanted, belongs_to_cluster
from sybline_operator.names import RESTORE_ANNOTATION
from sybline_operator.planning.decision import Plan
from sybline_operator.planning.losses import majority
from sybline_operator.planning.observation import ObservedClaim, ObservedCluster
from sybline_operator.planning.reasons import Refusal
from sybline_operator.planning.steps import PermitFounding, SetReplicas
from sybline_operator.resource.backup import RestoreSource

_CLAIM: Final = ("v1", "PersistentVolumeClaim")


class Restore:
    """The restore of one cluster, during one reconcile."""

    def __init__(
        self,
        api: KubernetesApi,
        wanted: Wanted,
        *,
        now: str,
        record: Callable[[Json], None],
        notify: Callable[[str, str, str], None],
    ) -> None:
        """`record` immediately writes fields of the cluster's status. `notify` writes an event: type, reason, text."""
        self.needs_user = False  # Set by `advance` if the restore fails for a reason that will not pass by itself.
        self._notify = notify
        self._api = api
        self._wanted = wanted
        self._names = wanted.names
        self._now = now
        self._record = record

    def advance(self, plan: Plan, seen: ObservedCluster, why_blocked: Callable[[], str]) -> Plan:
        """Take the next step of a restore and return its plan. If no restore is needed, return `plan` unchanged.

        `why_blocked` returns the reason why the restore cannot start yet, or "".

        Raises:
            ApiError: the API server does not respond.
        """
        source, claim = self._wanted.spec.bootstrap.source, seen.claims.get(self._names.claim(0))
        try:
            if claim is not None and claim.is_being_restored and not claim.deleting:
                return self._run_restore_job(claim, source)
            if seen.bootstrapped_uid or source is None:
                return plan
            if not seen.claims and seen.workload is None and plan.step is not None:
                return Plan(waiting=why_blocked() or self._create_claim())
        except ApiError as error:
            if not is_rejection_or_webhook_failure(error):
                raise
            return Plan(waiting=f"the restore cannot begin: {error}", refusal=Refusal.RESTORE_FAILED)
        if isinstance(plan.step, PermitFounding):
            text = "spec.bootstrap.from needs a cluster without disks: delete the resource and its empty claims first"
            self.needs_user = True
            return Plan(waiting=text, refusal=Refusal.RESTORE_FAILED)
        if isinstance(plan.step, SetReplicas) and seen.workload is None:
            return Plan(SetReplicas(plan.step.replicas, "the first disk is ready"))
        return plan

    def _create_claim(self) -> str:
        self._delete_job()  # It filled a claim that is gone.
        reach_crash_point("before-CreateRestoreClaim")
        self._api.create(pvc_for_restore(self._wanted))
        reach_crash_point("after-CreateRestoreClaim")
        return f"creating {self._names.claim(0)} for the restore"

    def _run_restore_job(self, claim: ObservedClaim, source: RestoreSource | None) -> Plan:
        api, names = self._api, self._names
        storage = self._wanted.spec.storage
        is_outdated = claim.has_other_class(storage.class_name) or claim.requested_bytes < bytes_of(storage.size)
        if source is None or is_outdated:
            self._delete_job()
            api.delete(*_CLAIM, names.namespace, claim.name, uid=claim.uid)
            return Plan(waiting=f"deleting the incomplete {claim.name}, because the spec has changed")
        desired = restore_job(self._wanted, source, voters=majority(self._wanted.spec.replicas))
        command = format_command("kubectl", "logs", f"job/{names.restore_job}")
        restoring = Plan(waiting=f"restoring the backup: {command} shows the progress")
        found = api.get(*JOB, names.namespace, names.restore_job)
        if found is None:
            api.create(desired)
            reach_crash_point("after-CreateRestoreJob")
            return restoring
        if not belongs_to_cluster(found, names):
            return Plan(waiting=f"the Job {names.restore_job} has another owner", refusal=Refusal.FOREIGN_OBJECT)
        pods = api.list("v1", "Pod", names.namespace, names.component_selector(RESTORE))
        job = observe_job(api, found, pods, self._now)
        if job.phase == "Completed" and job.result:
            self._finish_restore(claim, job.result)
            return Plan(waiting="the first disk is ready")
        is_due = job.phase == "Failed" and seconds_between(job.finished_at, self._now) > limits.RESTORE_RETRY_S
        # If the pod with the result is gone, another Job reports the same result without changing the disk.
        if is_due or job.phase == "Completed" or not job.matches_template(desired):
            job.delete(api)
        if job.problem:
            self.needs_user = job.phase == "Failed" or job.has_failed_once
            return Plan(waiting=f"the restore fails and is retried: {job.problem}", refusal=Refusal.RESTORE_FAILED)
        return restoring

    def _finish_restore(self, claim: ObservedClaim, result: Json) -> None:
        backup = result.get("backup") or {}
        row = {"backup": backup.get("id", ""), "time": backup.get("time"), "clusterId": backup.get("cluster_id")}
        if expiring := result.get("expiring_messages"):
            row["expiringMessages"] = expiring
        row["warning"] = result.get("warning") or None
        self._record({"restoredFrom": row})
        if backup:
            self._notify("Normal", "Restored", f"Restored the backup {row['backup']} of {row['clusterId']}")
        else:
            self._notify("Normal", "StartedEmpty", "The location has no backup of this cluster, so it starts empty")
        if row["warning"]:
            outcome = "A named backup was restored" if backup else "Nothing was restored"
            advice = "to use one, correct spec.bootstrap.from, and create the cluster again without its claims"
            self._notify("Warning", "BackupsNotUsed", f"{outcome}, but {row['warning']}; {advice}")
        reach_crash_point("after-RecordRestore")
        self._delete_job()  # Even a completed pod would block the deletion of the claim.
        reach_crash_point("after-DeleteRestoreJob")
        about = {"uid": claim.uid, "annotations": {RESTORE_ANNOTATION: None}}
        self._api.patch(*_CLAIM, self._names.namespace, claim.name, {"metadata": about})
        reach_crash_point("after-FinishRestore")

    def _delete_job(self) -> None:
        found = self._api.get(*JOB, self._names.namespace, self._names.restore_job)
        if found is not None and belongs_to_cluster(found, self._names):
            self._api.delete(*JOB, self._names.namespace, self._names.restore_job, uid=found["metadata"]["uid"])
