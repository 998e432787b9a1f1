"""Reads the outcome of a backup or restore Job from its status and the termination messages of its pods."""

import json
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Literal

from sybline_operator import limits
from sybline_operator.cluster.kubernetes_api import KubernetesApi
from sybline_operator.cluster.pod_trouble import container_status, pod_trouble
from sybline_operator.json_object import Json
from sybline_operator.kubernetes_values import seconds_between
from sybline_operator.manifests.backup import JOB
from sybline_operator.names import TEMPLATE_ANNOTATION


@dataclass(frozen=True, slots=True)
class JobSeen:
    """A Job and what has become of it."""

    body: Json
    phase: Literal["Running", "Completed", "Failed"]
    finished_at: str = ""
    result: Json = field(default_factory=dict)  # What the command reported. Empty if its pod is gone.
    problem: str = ""  # Why it failed or, while it runs, why its pod cannot start or its last attempt failed.

    @property
    def name(self) -> str:
        return str(self.body["metadata"]["name"])

    def is_made_like(self, desired: Json) -> bool:
        """Return whether its pods are those of a Job or a Job template that was built from the current spec."""
        hashes = {each["metadata"].get("annotations", {}).get(TEMPLATE_ANNOTATION) for each in (self.body, desired)}
        return len(hashes) == 1

    def delete(self, api: KubernetesApi) -> None:
        """Delete the Job with its pods."""
        about = self.body["metadata"]
        api.delete(*JOB, about["namespace"], about["name"], uid=about["uid"])


def see_job(job: Json, pods: Sequence[Json], container: str, now: str) -> JobSeen:
    """Return the outcome of a Job. List `pods` after reading it; they may include those of other Jobs."""
    uid = job["metadata"]["uid"]
    own = [pod for pod in pods if any(each["uid"] == uid for each in pod["metadata"].get("ownerReferences", ()))]
    own.sort(key=lambda pod: pod["metadata"]["creationTimestamp"], reverse=True)
    conditions = {
        each["type"]: each for each in job.get("status", {}).get("conditions", ()) if each["status"] == "True"
    }
    if done := conditions.get("Complete"):
        results = (_report(pod, container) for pod in own if pod["status"].get("phase") == "Succeeded")
        return JobSeen(job, "Completed", done["lastTransitionTime"], next(results, {}))
    problems = (_report(pod, container).get("error") or pod_trouble(pod, container) for pod in own)
    problem = str(next(filter(None, problems), ""))[: limits.STATUS_TEXT_CHARACTERS_MAX]
    if failed := conditions.get("Failed"):
        return JobSeen(job, "Failed", failed["lastTransitionTime"], problem=problem or failed.get("message", "failed"))
    has_started = any(pod["status"].get("phase") != "Pending" for pod in own)
    if (
        not (problem or has_started)
        and seconds_between(job["metadata"].get("creationTimestamp", now), now) > limits.START_S
    ):
        problem = f"no pod has started: see the events of the Job {job['metadata']['name']} and its pod"
    return JobSeen(job, "Running", problem=problem)


def _report(pod: Json, container: str) -> Json:
    """Return the command's result file. Without one, the termination message is the end of the log."""
    text = container_status(pod, container).get("state", {}).get("terminated", {}).get("message", "").strip()
    try:
        found = json.loads(text)
    except ValueError:
        found = None
    if isinstance(found, dict):
        return found
    trouble = pod_trouble(pod, container)
    return {"error": f"{trouble}: {text.splitlines()[-1]}"} if text and trouble else {}
