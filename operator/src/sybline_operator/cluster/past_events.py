"""Reads Kubernetes Events, the only source for some failure causes, such as an exceeded quota."""

from sybline_operator.cluster.kubernetes_api import KubernetesApi


def last_event(api: KubernetesApi, namespace: str, uid: str, reason: str) -> str:
    """Return the message of an object's last event with this reason, or "".

    Raises:
        ApiError: the API server does not respond.
    """
    events = api.list("v1", "Event", namespace, {}, fields={"involvedObject.uid": uid, "reason": reason})
    last = max(events, key=lambda each: (each.get("lastTimestamp") or "", each["metadata"]["name"]), default={})
    return str(last.get("message", ""))
