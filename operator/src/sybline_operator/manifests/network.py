"""Builds the Services for members and for clients, and the NetworkPolicy."""

from collections.abc import Sequence
from ipaddress import ip_network
from typing import Final

from sybline.addresses import join_address
from sybline_operator.json_object import Json
from sybline_operator.manifests.backup import BACKUP
from sybline_operator.manifests.common import Wanted, metadata
from sybline_operator.manifests.rest import rest_port
from sybline_operator.names import (
    AMQP_PORT_NAME,
    CLIENT_PORT,
    HTTP_PORT,
    MANAGEMENT_PORT_NAME,
    OPERATOR_LABELS,
    PEER_PORT,
    PORTS,
    REST_PORT,
)
from sybline_operator.resource.services import ExternalService, Service

POLICY: Final = ("networking.k8s.io/v1", "NetworkPolicy")
NAMESPACE_LABEL: Final = "kubernetes.io/metadata.name"  # Kubernetes sets it on every namespace
# No pod has this label, so a Service with this selector has no endpoints.
CLOSED: Final = {"sybline.io/waits-for": "majority"}


def _port(name: str) -> Json:
    return {"name": name, "port": PORTS[name], "targetPort": name, "protocol": "TCP"}


def _grpc_port(wanted: Wanted) -> Json:
    return {**_port("grpc"), "appProtocol": _app_protocol(wanted, plain="kubernetes.io/h2c")}


def _rest_port(wanted: Wanted) -> Json:
    """Return the REST Service port. Its targetPort is numeric, because older pods lack the named port."""
    target, protocol = rest_port(wanted.spec), _app_protocol(wanted, plain="http")
    return {"name": "rest", "port": REST_PORT, "targetPort": target, "protocol": "TCP", "appProtocol": protocol}


def _optional_port(wanted: Wanted, name: str, *, plain: str) -> list[Json]:
    """Return a list with the AMQP or management Service port, or [] if that listener is disabled.

    The targetPort is a name, so that during a rollout the Service skips old pods that do not declare the port.
    """
    port, protocol = wanted.spec.optional_ports.get(name), _app_protocol(wanted, plain=plain)
    if port is None:
        return []
    return [{"name": name, "port": port, "targetPort": name, "protocol": "TCP", "appProtocol": protocol}]


def _api_ports(wanted: Wanted) -> list[Json]:
    """Return the ports of the HTTP APIs."""
    return [_rest_port(wanted), *_optional_port(wanted, MANAGEMENT_PORT_NAME, plain="http")]


def peer_service(wanted: Wanted) -> Json:
    """Return the headless Service. It includes unready pods, as members must reach each other to become ready."""
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": metadata(wanted, wanted.names.peer_service),
        "spec": {
            "clusterIP": "None",
            "publishNotReadyAddresses": True,
            "selector": wanted.names.selector,
            "ports": [
                # By Istio's convention, so that it does not try to detect the protocol.
                {**_port("peer"), "name": "tcp-peer", "appProtocol": "tcp"},
                # Without appProtocol, a mesh takes the name for the protocol, and so expects plaintext.
                _grpc_port(wanted),
                {**_port("http"), "appProtocol": _app_protocol(wanted, plain="http")},
                *_api_ports(wanted),
                *_optional_port(wanted, AMQP_PORT_NAME, plain="tcp"),
            ],
        },
    }


def client_service(wanted: Wanted, *, is_open: bool = True) -> Json:
    """Return the client Service. It has no endpoints unless `is_open` is set."""
    service = wanted.spec.service
    return _service(wanted, wanted.names.client_service, service, _client_ports(wanted, service), is_open=is_open)


def external_service(wanted: Wanted, service: ExternalService, *, is_open: bool = True) -> Json:
    """Return the Service for clients outside Kubernetes."""
    fixed = {name: {"nodePort": port} for name, port in service.node_ports if port}
    ports = [port | fixed.get(port["name"], {}) for port in _client_ports(wanted, service)]
    body = _service(wanted, wanted.names.external_service, service, ports, is_open=is_open)
    if service.load_balancer_class:
        body["spec"]["loadBalancerClass"] = service.load_balancer_class
    return body


def http_service(wanted: Wanted, *, is_open: bool = True) -> Json:
    """Return the internal Service for REST and the management API, used if the client Service omits them."""
    service = Service(ip_family_policy=wanted.spec.service.ip_family_policy)
    return _service(wanted, wanted.names.http_service, service, _api_ports(wanted), is_open=is_open)


def _client_ports(wanted: Wanted, service: Service) -> list[Json]:
    apis = _api_ports(wanted) if service.has_http_apis else []
    return [_grpc_port(wanted), *apis, *_optional_port(wanted, AMQP_PORT_NAME, plain="tcp")]


def _service(wanted: Wanted, name: str, service: Service, ports: list[Json], *, is_open: bool) -> Json:
    ranges = service.load_balancer_source_ranges
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": metadata(wanted, name, annotations=service.annotations or None),
        "spec": {
            "type": service.type,
            # Always set, because a Service keeps its second family if the field is only removed.
            "ipFamilyPolicy": service.ip_family_policy or "SingleStack",
            "selector": wanted.names.selector if is_open else {**wanted.names.selector, **CLOSED},
            **({"externalTrafficPolicy": policy} if (policy := service.external_traffic_policy) else {}),
            **({"loadBalancerSourceRanges": [_normalize_network(each) for each in ranges]} if ranges else {}),
            "ports": ports,
        },
    }


def selects_members(service: Json) -> bool:
    """Return whether a client Service selects the members."""
    return not CLOSED.keys() & service["spec"].get("selector", {}).keys()


def read_endpoints(services: Sequence[Json]) -> dict[str, str | None]:
    """Return the `status.endpoints` addresses. If several Services expose a port, the first one wins."""
    inside: dict[str, str] = {}
    outside: dict[str, str] = {}
    for service in services:
        about = service["metadata"]
        for port in service["spec"].get("ports", ()):
            name = port.get("name", "")
            inside.setdefault(name, f"{about['name']}.{about['namespace']}.svc:{port['port']}")
            if address := _external_address(service, port):
                outside.setdefault(name, address)
    return {
        "rest": inside.get("rest"),
        "management": inside.get(MANAGEMENT_PORT_NAME),
        "outside": outside.get("grpc"),
        "outsideAmqp": outside.get(AMQP_PORT_NAME),
        "outsideRest": outside.get("rest"),
        "outsideManagement": outside.get(MANAGEMENT_PORT_NAME),
    }


def _external_address(service: Json, port: Json) -> str | None:
    """Return the address of a port for clients outside Kubernetes, or None if there is none yet."""
    for ingress in service.get("status", {}).get("loadBalancer", {}).get("ingress", ()):
        return join_address(ingress.get("hostname") or ingress["ip"], port["port"])
    spec = service["spec"]
    node_port = port.get("nodePort") if spec.get("type") == "NodePort" else None
    # With the policy Local, a node without a member does not respond.
    node = "node of a member" if spec.get("externalTrafficPolicy") == "Local" else "any node"
    return f"<{node}>:{node_port}" if node_port else None


def _app_protocol(wanted: Wanted, *, plain: str) -> str:
    """Return the appProtocol of a port, for gateways and meshes. `plain` is the value without TLS."""
    # With "https", Azure's load balancers request a page as a health check. gRPC has no page, so they would reject
    # every client.
    return "tls" if wanted.spec.tls.enabled else plain


def network_policy(wanted: Wanted, *, is_open: bool = True) -> Json:
    """Return the NetworkPolicy, which admits members, the operator and, if `is_open`, the peers in the spec."""
    members: Json = {"podSelector": {"matchLabels": wanted.names.selector}}
    allowed = wanted.spec.network_policy
    clients, metrics = (allowed.clients, allowed.metrics) if is_open else ([], [])  # The metrics port may serve REST.
    beside = _sidecar_ports(wanted)
    enabled = [_tcp_port(port) for port in wanted.spec.optional_ports.values()]
    return {
        "apiVersion": POLICY[0],
        "kind": POLICY[1],
        "metadata": metadata(wanted, wanted.names.network_policy),
        "spec": {
            "podSelector": {"matchLabels": wanted.names.selector},
            "policyTypes": ["Ingress"],
            "ingress": [
                {"from": [members], "ports": [_tcp_port(PEER_PORT)]},
                {
                    "from": [members, *_operator_network_policy_peers(wanted)],
                    "ports": [_tcp_port(CLIENT_PORT), _tcp_port(HTTP_PORT)],
                },
                *(
                    [{"from": [_console_network_policy_peer(wanted)], "ports": [_tcp_port(CLIENT_PORT)]}]
                    if wanted.spec.console.enabled
                    else []
                ),
                *(
                    [{"from": [_backup_network_policy_peer(wanted)], "ports": [_tcp_port(CLIENT_PORT)]}]
                    if wanted.spec.backup
                    else []
                ),
                *_ingress_rules(
                    clients, [_tcp_port(CLIENT_PORT), _tcp_port(rest_port(wanted.spec)), *enabled, *beside]
                ),
                *_ingress_rules(metrics, [_tcp_port(HTTP_PORT), *beside]),
            ],
        },
    }


def _sidecar_ports(wanted: Wanted) -> list[Json]:
    """Return the sidecars' declared container ports as NetworkPolicy ports."""
    return [
        {"protocol": port.get("protocol", "TCP"), "port": port["containerPort"]}
        for container in wanted.spec.pod_template.containers
        for port in container.get("ports", ())
    ]


def _console_network_policy_peer(wanted: Wanted) -> Json:
    return {"podSelector": {"matchLabels": wanted.names.console_selector}}


def _backup_network_policy_peer(wanted: Wanted) -> Json:
    return {"podSelector": {"matchLabels": wanted.names.component_selector(BACKUP)}}


def _operator_network_policy_peers(wanted: Wanted) -> list[Json]:
    """Return the NetworkPolicy peer for the operator's pods, matched by both namespace and label."""
    if not wanted.operator_namespace:
        return []
    return [
        {
            "namespaceSelector": {"matchLabels": {NAMESPACE_LABEL: wanted.operator_namespace}},
            "podSelector": {"matchLabels": OPERATOR_LABELS},
        }
    ]


def _tcp_port(port: int) -> Json:
    return {"protocol": "TCP", "port": port}


def _ingress_rules(peers: list[Json] | None, ports: list[Json]) -> list[Json]:
    """Return the ingress rules that admit `peers` to `ports`. None admits everyone, and an empty list nobody."""
    if peers is None:
        return [{"ports": ports}]
    return [{"from": [_normalize_peer_cidrs(peer) for peer in peers], "ports": ports}] if peers else []


def _normalize_peer_cidrs(peer: Json) -> Json:
    """Normalise 192.0.2.5/24 to 192.0.2.0/24, because Kubernetes 1.36 rejects the first form."""
    block = peer.get("ipBlock")
    if not block:
        return peer
    left_out = [_normalize_network(each) for each in block.get("except", ())]
    strict = {"cidr": _normalize_network(block["cidr"]), **({"except": left_out} if left_out else {})}
    return {**peer, "ipBlock": strict}


def _normalize_network(text: str) -> str:
    return str(ip_network(text, strict=False))
