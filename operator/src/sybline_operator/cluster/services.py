"""Reads and writes the Services for clients."""

from functools import partial

from sybline_operator.cluster.idempotent_apply import apply_if_changed, delete_if_owned, try_write
from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.json_object import Json
from sybline_operator.manifests import network
from sybline_operator.manifests.common import Wanted, belongs_to_cluster
from sybline_operator.names import Names


def read_services(api: KubernetesApi, names: Names) -> dict[str, Json]:
    """Return the cluster's existing client Services by name, in order of preference for in-cluster clients.

    Raises:
        ApiError: the API server does not respond.
    """
    wanted = names.client_service, names.http_service, names.external_service
    found = ((name, api.get("v1", "Service", names.namespace, name)) for name in wanted)
    return {name: service for name, service in found if service is not None and belongs_to_cluster(service, names)}


def apply_services(api: KubernetesApi, wanted: Wanted, *, is_open: bool) -> list[ApiError]:
    """Apply the client Services and return the errors. Obsolete Services are deleted only if there were none.

    Raises:
        ApiError: the API server does not respond.
    """
    names, spec = wanted.names, wanted.spec
    bodies = {names.client_service: network.client_service(wanted, is_open=is_open)}
    if spec.service.needs_http_service:
        bodies[names.http_service] = network.http_service(wanted, is_open=is_open)
    if spec.external_service is not None:
        bodies[names.external_service] = network.external_service(wanted, spec.external_service, is_open=is_open)
    applies = (partial(apply_if_changed, api, names, body) for body in bodies.values())
    unwanted = (name for name in (names.http_service, names.external_service) if name not in bodies)
    deletions = (partial(delete_if_owned, api, wanted, "v1", "Service", name) for name in unwanted)
    return [*filter(None, map(try_write, applies))] or [*filter(None, map(try_write, deletions))]
