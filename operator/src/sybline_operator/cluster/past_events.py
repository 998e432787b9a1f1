"""Reads Kubernetes Events, the only source for some failure causes, such as an exceeded quota."""

from http import HTTPStatus

from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi


def last_event(api: KubernetesApi, namespace: str, uid: str, reason: str) -> str:
    """Return the message of an object's last event with this reason, or "".

    Raises:
        ApiError: the API server does not respond.
    """
    try:
        events = api.list("v1", "Event", namespace, {}, fields={"involvedObject.uid": uid, "reason": reason})
    except ApiError as error:
        if error.status != HTTPStatus.FORBIDDEN:
            raise
        return ""  # The operator still has the RBAC rules of an earlier version.
    last = max(events, key=lambda each: (each.get("lastTimestamp") or "", each["metadata"]["name"]), default={})
    return str(last.get("message", ""))
