"""Takes the final backup of a cluster that moves, and keeps that cluster from serving again (ADR-0078).

An ordinary backup first shows that backups work, and leaves little for the final one. Then the Services and the
NetworkPolicy close, and all members stop, which ends every connection. They start again where no client reaches them,
are backed up, and hibernate. `status.finalBackup` has the phase. The claims also have the backup's id, because they
outlive the resource.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Final

from sybline_operator import limits
from sybline_operator.cluster.idempotent_apply import try_write
from sybline_operator.cluster.jobs import ObservedJob, observe_job
from sybline_operator.cluster.kubernetes_api import KubernetesApi
from sybline_operator.cluster.services import read_services
from sybline_operator.json_object import Json
from sybline_operator.kubernetes_values import seconds_between
from sybline_operator.manifests.backup import BACKUP, JOB, final_backup_job
from sybline_operator.manifests.common import Wanted
from sybline_operator.manifests.network import selects_members
from sybline_operator.names import DISCARD_FINAL_ANNOTATION, FINAL_BACKUP_ANNOTATION
from sybline_operator.planning.decision import Goal, Plan
from sybline_operator.planning.hibernation import are_members_stopped
from sybline_operator.planning.observation import ObservedCluster
from sybline_operator.planning.reasons import Refusal
from sybline_operator.resource.backup import Backup

_PREPARING: Final = "Preparing"
_DISCONNECTING: Final = "Disconnecting"
_BACKING_UP: Final = "BackingUp"
_COMPLETED: Final = "Completed"


class FinalBackup:
    """The final backup of one cluster, during one reconcile."""

    def __init__(self, api: KubernetesApi, cluster: Json, *, now: str, record: Callable[[Json], None]) -> None:
        """`record` immediately writes fields of the cluster's status."""
        self._api = api
        self._now = now
        self._record = record
        self._state: Json = cluster.get("status", {}).get("finalBackup") or {}
        self._discarded = cluster["metadata"].get("annotations", {}).get(DISCARD_FINAL_ANNOTATION)
        self._waiting = self._first_wait()
        self._unmarked = ""  # why the API server rejects the annotation of a claim

    @property
    def shuts_out_clients(self) -> bool:
        return bool(self._state) and not self.is_preparing

    @property
    def is_preparing(self) -> bool:
        """Return whether the cluster serves on although spec.hibernate is set."""
        return self._state.get("phase") == _PREPARING

    @property
    def is_failing(self) -> bool:
        return self._waiting.refusal is not None

    @property
    def _subject(self) -> str:
        return "the backup before the move" if self.is_preparing else "the final backup"

    def advance(self, wanted: Wanted, seen: ObservedCluster) -> None:
        """Take the next step.

        Raises:
            ApiError: the API server does not respond.
        """
        backup = wanted.spec.backup
        asked = backup if backup and backup.final and wanted.spec.hibernate and seen.claims else None
        marked = max((claim.final_backup for claim in seen.claims.values() if not claim.deleting), default="")
        if marked and not self._state:
            self._enter(_COMPLETED, id=marked)
        phase = self._state.get("phase")
        if phase == _COMPLETED:
            is_discarded = asked is None and self._discarded == self._state["id"]
            self._mark_claims(seen, "" if is_discarded else self._state["id"])
            if is_discarded and not self._unmarked:
                self._end()
        elif asked is None:
            self._end()
        elif phase is None:  # A hibernating cluster must not wake for its clients.
            self._enter(_DISCONNECTING if are_members_stopped(seen) else _PREPARING)
        elif phase != _DISCONNECTING:
            self._back_up(wanted, asked, seen)
        elif self._is_disconnected(seen):
            self._enter(_BACKING_UP)

    def adjust_goal(self, goal: Goal) -> Goal:
        """Return the goal with the members running only while they are backed up."""
        if not self._state:
            return goal
        phase = self._state["phase"]
        if phase == _PREPARING:
            return replace(goal, hibernate=False)
        return replace(goal, hibernate=phase != _BACKING_UP, awaits_final_backup=phase != _COMPLETED)

    def explain(self, plan: Plan) -> Plan:
        """Add to a plan without a step what the final backup waits for, or that it has completed."""
        if not self._state or plan.step is not None:
            return plan
        if self._state["phase"] == _COMPLETED:
            backup = self._state["id"]
            wake = f"this cluster wakes only with the annotation {DISCARD_FINAL_ANNOTATION}={backup}"
            return replace(
                plan,
                notice=f"the final backup {backup} can be restored, and {wake}",
                waiting=plan.waiting or self._unmarked,
            )
        waiting = "; ".join(filter(None, (self._waiting.waiting, plan.waiting)))
        return replace(plan, waiting=waiting, refusal=self._waiting.refusal or plan.refusal)

    def _first_wait(self) -> Plan:
        is_disconnecting = self._state.get("phase") == _DISCONNECTING
        return Plan(waiting=f"{self._subject} {'waits until no client can connect' if is_disconnecting else 'begins'}")

    def _enter(self, phase: str, **more: str) -> None:
        self._state = {"phase": phase, "since": self._now, **more}
        self._record({"finalBackup": self._state})
        self._waiting = self._first_wait()

    def _end(self) -> None:
        self._state = {}
        self._record({"finalBackup": None})

    def _is_disconnected(self, seen: ObservedCluster) -> bool:
        if seen.pods or (seen.workload is not None and seen.workload.replicas):
            return False
        return not any(map(selects_members, read_services(self._api, seen.names).values()))

    def _mark_claims(self, seen: ObservedCluster, backup: str) -> None:
        patch = partial(self._api.patch, "v1", "PersistentVolumeClaim", seen.names.namespace)
        for claim in seen.claims.values():
            if claim.final_backup != backup and not claim.deleting:
                about = {"uid": claim.uid, "annotations": {FINAL_BACKUP_ANNOTATION: backup or None}}
                if error := try_write(partial(patch, claim.name, {"metadata": about})):
                    self._unmarked = str(error)

    def _back_up(self, wanted: Wanted, backup: Backup, seen: ObservedCluster) -> None:
        api, names, phase, since = self._api, seen.names, self._state["phase"], self._state["since"]
        desired = final_backup_job(wanted, backup, f"{phase} {since}")
        name = desired["metadata"]["name"]
        found = api.list(*JOB, names.namespace, names.selector)
        pods = api.list("v1", "Pod", names.namespace, names.component_selector(BACKUP))
        jobs = [job for each in found if (job := observe_job(api, each, pods, self._now)).component == BACKUP]
        done = {job.name: job for job in jobs if job.phase == "Completed" and job.result.get("id")}
        # A scheduled backup is as good a preparation, and with a tight schedule one may always be running.
        if self.is_preparing and (name in done or any(job.finished_at >= since for job in done.values())):
            self._enter(_DISCONNECTING)
        elif name in done:
            self._enter(_COMPLETED, id=done[name].result["id"])
            self._mark_claims(seen, self._state["id"])
        else:
            self._run_job(desired, jobs, seen)

    def _run_job(self, desired: Json, jobs: list[ObservedJob], seen: ObservedCluster) -> None:
        name = desired["metadata"]["name"]
        job = next((each for each in jobs if each.name == name), None)
        # A backup that ended after the final one would make that one look like another history.
        running = next((each for each in jobs if each.phase == "Running"), None)
        self._waiting = Plan(waiting=f"{self._subject} waits for the Job {running.name if running else name}")
        problem = ""
        if job is not None:
            problem = job.problem
            is_due = job.phase == "Failed" and seconds_between(job.finished_at, self._now) > limits.FINAL_BACKUP_RETRY_S
            if is_due or job.phase == "Completed" or not job.matches_template(desired):  # Completed: its pod is gone.
                job.delete(self._api)
        elif running is not None:
            if running.problem and not running.has_failed_once:  # One that the members' restart has hit ends by itself.
                problem = f"the Job {running.name} is in its way: {running.problem}"
        elif seen.membership is None or not seen.serving_count:
            self._waiting = Plan(waiting=f"{self._subject} waits for the members to start")
        else:
            problem = str(try_write(partial(self._api.create, desired)) or "")
        if problem:
            text = f"{self._subject} fails and is retried: {problem}"
            self._waiting = Plan(waiting=text, refusal=Refusal.BACKUP_FAILED)
