"""Decides on which ports members serve REST. Pure."""

from itertools import count

from sybline_operator.names import REST_PORT
from sybline_operator.resource.spec import ClusterSpec


def rest_port(spec: ClusterSpec) -> int:
    """Return the members' REST port, avoiding REST_PORT if a sidecar already uses it."""
    taken = {port["containerPort"] for each in spec.pod_template.containers for port in each.get("ports", ())}
    return next(port for port in count(REST_PORT) if port not in taken)


def may_serve_rest_on_metrics_port(spec: ClusterSpec) -> bool:
    """Return whether REST can share the metrics port without bypassing the NetworkPolicy.

    A NetworkPolicy filters ports, not URL paths. So every source that may scrape metrics must also be an allowed
    client.
    """
    policy = spec.network_policy
    if not policy.enabled or policy.clients is None:
        return True
    return policy.metrics is not None and all(peer in policy.clients for peer in policy.metrics)
