"""Reconciles the web console's objects. A failure only sets a status condition, and does not block other work."""

from collections.abc import Iterable
from http import HTTPStatus
from typing import Final

from sybline.util.shell import format_command
from sybline_operator import limits
from sybline_operator.cluster.idempotent_apply import (
    apply_if_changed,
    delete_if_owned,
    is_rejection_or_webhook_failure,
    rejection_condition,
)
from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.cluster.pod_trouble import why_pod_is_not_running
from sybline_operator.json_object import Json
from sybline_operator.kubernetes_values import seconds_between
from sybline_operator.manifests import console
from sybline_operator.manifests.common import Wanted, belongs_to_cluster
from sybline_operator.names import Names
from sybline_operator.planning.reasons import HIBERNATED, Refusal
from sybline_operator.status import Condition

CONDITION: Final = "Console"
_STARTING: Final = "ConsoleStarting"
_UPDATING: Final = "ConsoleUpdating"
POLLED_REASONS: Final = frozenset({_STARTING, _UPDATING, Refusal.CONSOLE_UNAVAILABLE})
_NOT_ASKED: Final = Condition(CONDITION, False, "NotAsked", "spec.console.enabled is false")


def reconcile_console(api: KubernetesApi, wanted: Wanted, now: str) -> Condition:
    """Create or delete the console's objects to match the spec, and return the Console condition.

    Raises:
        ApiError: the API server does not respond. A rejection becomes the condition.
    """
    asked, name = wanted.spec.console, wanted.names.console
    try:
        if asked.enabled:
            apply_if_changed(api, wanted.names, console.service(wanted))
            _delete_if_selector_differs(api, wanted)
            apply_if_changed(api, wanted.names, console.deployment(wanted))
        else:
            delete_if_owned(api, wanted, *console.DEPLOYMENT, name)
            delete_if_owned(api, wanted, *console.SERVICE, name)
        if asked.enabled and asked.ingress.host:
            apply_if_changed(api, wanted.names, console.ingress(wanted))
        else:
            delete_if_owned(api, wanted, *console.INGRESS, name)
    except ApiError as error:
        if not asked.enabled and error.status == HTTPStatus.FORBIDDEN:
            return _NOT_ASKED  # An operator that may not manage Deployments has created none.
        if not is_rejection_or_webhook_failure(error):
            raise
        return rejection_condition(CONDITION, Refusal.CONSOLE_REFUSED, error)
    return console_condition(api, wanted.names, now) if asked.enabled else _NOT_ASKED


def console_condition(api: KubernetesApi, names: Names, now: str) -> Condition:
    """Return the Console condition: whether a console pod is ready, and why the newest one is not.

    Raises:
        ApiError: the API server does not respond.
    """
    try:
        found = api.get(*console.DEPLOYMENT, names.namespace, names.console)
    except ApiError as error:
        if error.status != HTTPStatus.FORBIDDEN:
            raise
        found = None  # An operator that may not manage Deployments has created none.
    if found is None or not belongs_to_cluster(found, names):
        return Condition(CONDITION, False, _NOT_ASKED.reason, "there is no console")
    if found["spec"].get("replicas") == 0:
        return Condition(CONDITION, False, HIBERNATED, "spec.hibernate has stopped it")
    status = found.get("status", {})
    is_ready = bool(status.get("readyReplicas"))
    is_observed = status.get("observedGeneration") == found["metadata"].get("generation")
    if is_ready and is_observed and status.get("updatedReplicas") == status.get("replicas"):
        return Condition(CONDITION, True, "ConsoleReady")
    trouble = _explain_unready(status, api.list("v1", "Pod", names.namespace, names.console_selector), now)
    if is_ready:
        reason = Refusal.CONSOLE_UNAVAILABLE if trouble else _UPDATING
        return Condition(CONDITION, True, reason, f"the previous pod serves; the new one: {trouble or 'starting'}")
    if trouble:
        return Condition(CONDITION, False, Refusal.CONSOLE_UNAVAILABLE, trouble)
    return Condition(CONDITION, False, _STARTING, "its pod is not ready yet")


def _explain_unready(status: Json, pods: Iterable[Json], now: str) -> str:
    """Return why the Deployment has no ready pod of its current template, or "" if it may just be starting."""
    for condition in status.get("conditions", ()):
        if condition["type"] == "ReplicaFailure" and condition["status"] == "True":
            return str(condition.get("message", "Kubernetes rejects its pod"))
    for pod in pods:
        about = pod["metadata"]
        conditions = pod.get("status", {}).get("conditions", ())
        readiness: Json = next((each for each in conditions if each["type"] == "Ready"), {})
        if "deletionTimestamp" in about or readiness.get("status") == "True":
            continue
        if trouble := why_pod_is_not_running(pod, console.COMPONENT):
            return f"{about['name']}: {trouble}"
        if seconds_between(readiness.get("lastTransitionTime") or about["creationTimestamp"], now) >= limits.START_S:
            command = format_command("kubectl", "describe", "pod", about["name"])
            return f"{about['name']} is not ready: `{command}` says why"
    return ""


def _delete_if_selector_differs(api: KubernetesApi, wanted: Wanted) -> None:
    """Delete the Deployment if its immutable selector is outdated (as in release 0.2.0), so it is recreated."""
    found = api.get(*console.DEPLOYMENT, wanted.names.namespace, wanted.names.console)
    if found is not None and found["spec"]["selector"] != {"matchLabels": wanted.names.console_selector}:
        delete_if_owned(api, wanted, *console.DEPLOYMENT, wanted.names.console)
