"""Reports the operator's actions and blocking problems as Kubernetes events, metrics and log lines.

A blocking problem is reported once, when it first appears as the reason of a status condition. Writing an event is best
effort. A repeated event increments the count of the existing Event object.
"""

import hashlib
from collections.abc import Callable, Iterable

import structlog

from sybline_operator import limits
from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.json_object import Json
from sybline_operator.metrics import Metrics
from sybline_operator.names import FIELD_MANAGER
from sybline_operator.planning.reasons import REFUSALS, STEPS
from sybline_operator.status import Condition

log = structlog.get_logger(__name__)


class EventRecorder:
    """Records events, metrics and log lines about one resource during one reconcile."""

    def __init__(self, api: KubernetesApi, metrics: Metrics, body: Json, now: Callable[[], str]) -> None:
        """`body` is the resource as read at the start of the reconcile."""
        self._api = api
        self._metrics = metrics
        self._body = body
        self._now = now
        metadata = body["metadata"]
        self._log = log.bind(namespace=metadata["namespace"], cluster=metadata["name"])

    def record_step(self, step: str, text: str) -> None:
        """Record a step that was taken."""
        assert step in STEPS, step
        self._log.info("step_taken", step=step, reason=text)
        self._metrics.steps.labels(step).inc()
        self.record_event("Normal", step, text)

    def record_blocking_conditions(self, facts: Iterable[Condition]) -> None:
        """Emit a warning event, metric and log line for each blocking reason that is new in the conditions."""
        reported = {condition["reason"] for condition in self._body.get("status", {}).get("conditions", [])}
        for fact in facts:
            if fact.reason in REFUSALS and fact.reason not in reported:
                reported.add(fact.reason)
                self._log.warning("refused", step=fact.reason, reason=fact.message)
                self._metrics.refusals.labels(fact.reason).inc()
                self.record_event("Warning", fact.reason, fact.message)

    def record_event(self, kind: str, reason: str, text: str) -> None:
        """Write an event about the resource; `kind` is Normal or Warning."""
        write_event(self._api, self._body, kind, reason, text, self._now())


def write_event(api: KubernetesApi, about: Json, kind: str, reason: str, text: str, now: str) -> None:
    """Create an event, or increment the count of an identical one. The arguments are those of `build_event`."""
    body = build_event(about, kind, reason, text, now)
    namespace, name = body["metadata"]["namespace"], body["metadata"]["name"]
    where = (body["apiVersion"], body["kind"], namespace)
    try:
        if api.create(body):
            return
        found = api.get(*where, name)
        if found is not None:
            api.patch(*where, name, {"count": found.get("count", 1) + 1, "lastTimestamp": now})
    except ApiError as error:
        log.warning("event_not_written", namespace=namespace, event_name=name, step=reason, reason=str(error))


def build_event(about: Json, kind: str, reason: str, text: str, now: str) -> Json:
    """Return an event about an object; `kind` is Normal or Warning, `now` RFC 3339."""
    metadata = about["metadata"]
    reported = hashlib.sha256(f"{metadata['uid']} {reason} {text}".encode()).hexdigest()[:12]
    return {
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": {"name": f"{metadata['name']}.{reported}", "namespace": metadata["namespace"]},
        "involvedObject": {
            "apiVersion": about["apiVersion"],
            "kind": about["kind"],
            "name": metadata["name"],
            "namespace": metadata["namespace"],
            "uid": metadata["uid"],
        },
        "type": kind,
        "reason": reason,
        "message": text[: limits.EVENT_MESSAGE_CHARACTERS_MAX],
        "source": {"component": FIELD_MANAGER},
        "firstTimestamp": now,
        "lastTimestamp": now,
        "count": 1,
    }
