"""Reads the namespace's LimitRanges, so that the operator's default requests never make Kubernetes reject a pod."""

from http import HTTPStatus

from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.json_object import Json


def read_container_limits(api: KubernetesApi, namespace: str) -> tuple[Json, ...]:
    """Return the LimitRange items that apply to containers.

    Raises:
        ApiError: the API server does not respond.
    """
    try:
        ranges = api.list("v1", "LimitRange", namespace, {})
    except ApiError as error:
        if error.status != HTTPStatus.FORBIDDEN:
            raise
        return ()  # The operator still has the RBAC rules of an earlier version.
    return tuple(item for each in ranges for item in each["spec"].get("limits") or () if item["type"] == "Container")
