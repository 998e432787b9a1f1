"""Writes the status of a resource, and its events, only if something has changed."""

from collections.abc import Callable
from http import HTTPStatus
from typing import Final

import structlog

from sybline_operator import limits
from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.event_recorder import write_event
from sybline_operator.json_object import Json
from sybline_operator.kubernetes_values import seconds_between
from sybline_operator.resource.claimed import BINDING_KIND
from sybline_operator.resource.topology import QUEUE_KIND, USER_KIND
from sybline_operator.status import resource_conditions
from sybline_operator.topology.observed import Outcome
from sybline_operator.topology.queues import COUNTS
from sybline_operator.topology.resources import API_VERSION, ClusterUnavailable, NotReady, Reason, Resource

log = structlog.get_logger(__name__)
# With these reasons, an applied resource has no known problem of its own.
_SOUND: Final = (Reason.APPLIED, Reason.HIBERNATED, Reason.CLUSTER_UNREACHABLE, Reason.CLUSTER_PAUSED)


class Reporter:
    """Writes the status and events of the resources that declare a cluster's queues, users and other broker objects."""

    def __init__(self, api: KubernetesApi, now: Callable[[], str], resources: int) -> None:
        self._api = api
        self._now = now
        # With many busy queues, each one's counts are written less often.
        self._counts_interval_s = resources / limits.COUNT_WRITES_PER_S

    def record_event(self, about: Json, kind: str, reason: str, text: str) -> None:
        """Log and write an event."""
        where = {"kind": about["kind"], "namespace": about["metadata"]["namespace"], "name": about["metadata"]["name"]}
        (log.warning if kind == "Warning" else log.info)("topology_event", **where, step=reason, reason=text)
        write_event(self._api, about, kind, reason, text, self._now())

    def report(self, resource: Resource, outcome: Outcome, problem: NotReady | None) -> bool:
        """Write the events and the status. Return False if the resource has changed or gone since it was read.

        Raises:
            ApiError: the API server does not respond.
        """
        status = self._build_status(resource, outcome, problem)
        for event in outcome.events:
            self.record_event(resource.body, *event)
        if outcome.adoption:
            status["adoptionChanges"] = "; ".join(outcome.adoption)[: limits.STATUS_TEXT_CHARACTERS_MAX]
            self.record_event(resource.body, "Warning", "AdoptionChanged", status["adoptionChanges"])
        if outcome.drift:
            text = "; ".join(outcome.drift)[: limits.STATUS_TEXT_CHARACTERS_MAX]
            status["lastDrift"] = {"time": self._now(), "message": text}
            self.record_event(resource.body, "Warning", "DriftRepaired", text)
        changed = {key for key, value in status.items() if resource.status.get(key) != value}
        if changed and changed <= {*COUNTS} and not self._is_message_count_update_due(resource):
            return True
        if changed.intersection(COUNTS):
            status["countsChangedAt"] = self._now()
        if changed and not self._patch_status(resource, status):
            return False
        is_new = problem is not None and problem.reason != _ready_condition(resource).get("reason")
        if problem is not None and is_new and not isinstance(problem, ClusterUnavailable):  # The cluster has its own.
            self.record_event(resource.body, "Warning", problem.reason, str(problem))
        return True

    def report_hibernation(self, resource: Resource) -> None:
        """Report an applied, unchanged resource of a hibernating cluster as ready, unless it had a problem before.

        Raises:
            ApiError: the API server does not respond.
        """
        if _ready_condition(resource).get("reason") in _SOUND:
            self.report(resource, Outcome(), ClusterUnavailable(Reason.HIBERNATED, "the cluster has spec.hibernate"))

    def _build_status(self, resource: Resource, outcome: Outcome, problem: NotReady | None) -> Json:
        generation, reason = resource.metadata["generation"], problem.reason if problem else Reason.APPLIED
        conditions = resource_conditions(
            resource.body,
            str(reason),
            str(problem or ""),
            is_ready=reason in (Reason.APPLIED, Reason.HIBERNATED),
            is_stalled=problem is not None and self._is_stalled(resource, problem),
            now=self._now(),
        )
        is_applied = problem is None or problem.reason is Reason.DISABLED
        applied: Json = {"appliedGeneration": generation} if is_applied else {}
        if problem is not None and problem.reason is Reason.NOT_ALLOWED:
            applied["appliedGeneration"] = None  # What the operator revokes is no drift when it is allowed again.
        observed = {"ownNamespace": resource.namespace, "observedGeneration": generation, "conditions": conditions}
        return {**_initial_status_fields(resource), **outcome.status, **applied, **observed}

    def _is_stalled(self, resource: Resource, problem: NotReady) -> bool:
        """Return whether a problem is permanent, and so sets the Stalled condition.

        NotAllowed gets a grace period, because a GitOps sync may create a resource just before it adds the resource's
        namespace to `spec.tenants`.
        """
        if problem.reason is not Reason.NOT_ALLOWED:
            return problem.is_permanent
        ready = _ready_condition(resource)
        return (
            ready.get("reason") == problem.reason
            and seconds_between(ready["lastTransitionTime"], self._now()) >= limits.TENANT_ENTRY_DELAY_S
        )

    def _is_message_count_update_due(self, resource: Resource) -> bool:
        written = resource.status.get("countsChangedAt")
        return written is None or seconds_between(written, self._now()) >= self._counts_interval_s

    def _patch_status(self, resource: Resource, status: Json) -> bool:
        where = API_VERSION, resource.kind, resource.namespace, resource.name
        try:
            self._api.patch_status(*where, status, version=resource.metadata["resourceVersion"])
        except ApiError as error:
            if error.status not in (HTTPStatus.CONFLICT, HTTPStatus.NOT_FOUND):
                raise
            return False
        return True


def _initial_status_fields(resource: Resource) -> Json:
    if resource.kind == QUEUE_KIND:
        # Counts that are not known are removed, so that nobody takes an old one for current.
        return {"queue": resource.target, **dict.fromkeys(COUNTS)}
    if resource.kind == USER_KIND:
        return {"username": resource.target}
    return {} if resource.kind == BINDING_KIND else {"name": resource.target}


def _ready_condition(resource: Resource) -> Json:
    return next((each for each in resource.status.get("conditions", ()) if each["type"] == "Ready"), {})
