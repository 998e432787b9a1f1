"""Reads the outcome of a Job from its status and the termination messages of its pods."""

import json
import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final, Literal

from sybline_operator import limits
from sybline_operator.cluster.kubernetes_api import KubernetesApi
from sybline_operator.cluster.past_events import last_event
from sybline_operator.cluster.pod_trouble import container_status, why_pod_is_not_running
from sybline_operator.json_object import Json
from sybline_operator.kubernetes_values import seconds_between
from sybline_operator.manifests.backup import BACKUP, CRON_JOB, JOB
from sybline_operator.names import TEMPLATE_ANNOTATION

_MOUNT_S: Final = 20.0  # A kubelet that has yet to see a new Secret fails to mount it for a moment.
_BEFORE_CAUSE: Final = re.compile(r'.*Error creating: (pods "[^"]*" is forbidden: )?')  # The name differs each time.


@dataclass(frozen=True, slots=True)
class ObservedJob:
    """An observed Job and its outcome."""

    body: Json
    phase: Literal["Running", "Completed", "Failed"]
    finished_at: str = ""
    result: Json = field(default_factory=dict)  # What the command reported. Empty if its pod is gone.
    problem: str = ""  # Why it failed or, while it runs, why its pod cannot start or its last attempt failed.
    has_failed_once: bool = False  # Its command has run and failed, so waiting for Kubernetes will not help.
    is_held_open: bool = False  # It has an outcome, but an injected sidecar or a stuck pod keeps the Job active.

    @property
    def name(self) -> str:
        return str(self.body["metadata"]["name"])

    @property
    def component(self) -> str:
        return component_of(self.body)

    @property
    def is_scheduled(self) -> bool:
        return any(each["kind"] == CRON_JOB[1] for each in self.body["metadata"].get("ownerReferences", ()))

    def matches_template(self, desired: Json) -> bool:
        """Return whether this Job has the same pod template hash as `desired`, a Job or a Job template."""
        hashes = {each["metadata"].get("annotations", {}).get(TEMPLATE_ANNOTATION) for each in (self.body, desired)}
        return len(hashes) == 1

    def delete(self, api: KubernetesApi) -> None:
        """Delete the Job with its pods."""
        about = self.body["metadata"]
        api.delete(*JOB, about["namespace"], about["name"], uid=about["uid"])


def component_of(job: Json) -> str:
    """Return a Job's component, which is also the name of its container."""
    labels = job.get("spec", {}).get("template", {}).get("metadata", {}).get("labels", {})
    return str(labels.get("app.kubernetes.io/component", BACKUP))


def observe_job(api: KubernetesApi, job: Json, pods: Sequence[Json], now: str) -> ObservedJob:
    """Return the outcome of a Job. `pods` must be listed after `job` was read, and may include unrelated pods.

    Raises:
        ApiError: the API server does not respond.
    """
    uid, container = job["metadata"]["uid"], component_of(job)
    own = [pod for pod in pods if any(each["uid"] == uid for each in pod["metadata"].get("ownerReferences", ()))]
    own.sort(key=lambda pod: pod["metadata"]["creationTimestamp"], reverse=True)
    conditions = {
        each["type"]: each for each in job.get("status", {}).get("conditions", ()) if each["status"] == "True"
    }
    # Kubernetes decides the outcome first, and adds Complete or Failed only when all pods have ended. A pod on a dead
    # node never does.
    is_stuck = not conditions.keys() & {"Complete", "Failed"} and any(_is_overdue(pod, now) for pod in own)
    if done := conditions.get("SuccessCriteriaMet") or conditions.get("Complete"):
        results = (
            _parse_termination_message(pod, container) for pod in own if pod["status"].get("phase") == "Succeeded"
        )
        return ObservedJob(job, "Completed", done["lastTransitionTime"], next(results, {}), is_held_open=is_stuck)
    # Only the command's own container counts. A sidecar may run on, or fail after it.
    failed = conditions.get("FailureTarget") or conditions.get("Failed")
    ended = _terminated_state(own[0], container) if own else {}
    is_held_open = bool(ended) and not failed and _has_running_container(own[0])
    if ended.get("exitCode") == 0 and (is_held_open or failed):
        return ObservedJob(
            job,
            "Completed",
            ended["finishedAt"],
            _parse_termination_message(own[0], container),
            is_held_open=is_held_open or is_stuck,
        )
    problems = (
        _parse_termination_message(pod, container).get("error") or why_pod_is_not_running(pod, container) for pod in own
    )
    problem = str(next(filter(None, problems), "") or _why_not_started(api, job, own, now))
    problem = problem[: limits.STATUS_TEXT_CHARACTERS_MAX]
    if is_held_open:
        return ObservedJob(job, "Failed", ended["finishedAt"], problem=problem, is_held_open=True)
    if failed:
        problem = problem or failed.get("message", "failed")
        return ObservedJob(job, "Failed", failed["lastTransitionTime"], problem=problem, is_held_open=is_stuck)
    has_started = any(pod["status"].get("phase") != "Pending" for pod in own)
    if not (problem or has_started) and _age_s(job, now) > limits.START_S:
        problem = f"no pod has started: see the events of the Job {job['metadata']['name']} and its pod"
    has_failed_once = any(_terminated_state(pod, container).get("exitCode") for pod in own)
    return ObservedJob(job, "Running", problem=problem, has_failed_once=has_failed_once)


def _why_not_started(api: KubernetesApi, job: Json, pods: Sequence[Json], now: str) -> str:
    """Return why Kubernetes rejects a Job's pod or cannot mount its volumes, or ""."""
    about = job["metadata"]
    if not pods and (event := last_event(api, about["namespace"], about["uid"], "FailedCreate")):
        return f"the pod of the Job {about['name']} is rejected: {_BEFORE_CAUSE.sub('', event)}"
    if pods and pods[0]["status"].get("phase") == "Pending" and _age_s(pods[0], now) > _MOUNT_S:
        event = last_event(api, about["namespace"], pods[0]["metadata"]["uid"], "FailedMount")
        return "" if "timed out" in event else event
    return ""


def _is_overdue(pod: Json, now: str) -> bool:
    """Return whether a deleted pod has outlived its grace period, whose end is the deletionTimestamp."""
    return seconds_between(pod["metadata"].get("deletionTimestamp", now), now) > 0


def _age_s(found: Json, now: str) -> float:
    return seconds_between(found["metadata"].get("creationTimestamp", now), now)


def _terminated_state(pod: Json, container: str) -> Json:
    return container_status(pod, container).get("state", {}).get("terminated") or {}


def _has_running_container(pod: Json) -> bool:
    """Return whether any regular container has not terminated. Native sidecars (init containers) are ignored."""
    return any("terminated" not in each.get("state", {}) for each in pod["status"].get("containerStatuses", ()))


def _parse_termination_message(pod: Json, container: str) -> Json:
    """Parse the container's termination message as the JSON result, or build an error from its last log line."""
    text = _terminated_state(pod, container).get("message", "").strip()
    try:
        found = json.loads(text)
    except ValueError:
        found = None
    if isinstance(found, dict):
        return found
    trouble = why_pod_is_not_running(pod, container)
    return {"error": trouble} if text and trouble else {}
