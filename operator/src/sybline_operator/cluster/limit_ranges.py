"""Reads the namespace's LimitRanges, so that the operator's default requests never make Kubernetes reject a pod."""

from sybline_operator.cluster.kubernetes_api import KubernetesApi
from sybline_operator.json_object import Json
from sybline_operator.manifests.common import container_limits_of


def read_container_limits(api: KubernetesApi, namespace: str) -> tuple[Json, ...]:
    """Return the LimitRange items that apply to containers.

    Raises:
        ApiError: the API server does not respond.
    """
    return container_limits_of(api.list("v1", "LimitRange", namespace, {}))
