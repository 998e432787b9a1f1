"""The parts of a SyblineCluster's spec that describe its Services for clients. Pure."""

from typing import Annotated, ClassVar, Literal

from sybline_operator.resource.metadata import UserEntries
from sybline_operator.resource.part import ObjectName, SchemaModel
from sybline_operator.resource.schema import Rule, Schema, field

Port = Annotated[int, Schema(minimum=1, maximum=65535)]


class Service(SchemaModel):
    """The settings of the client Service."""

    type: Literal["ClusterIP", "NodePort", "LoadBalancer"] = field(
        "Type of the Service. ClusterIP is reachable only inside Kubernetes. For clients outside, prefer "
        "externalService, which leaves this Service as it is.",
        "ClusterIP",
    )
    ip_family_policy: Literal["", "SingleStack", "PreferDualStack", "RequireDualStack"] = field(
        "With PreferDualStack, the Service gets an IPv4 and an IPv6 address where both are available. Defaults to "
        "the primary address family.",
        "",
    )
    external_traffic_policy: Literal["", "Cluster", "Local"] = field(
        "Local preserves client addresses, which networkPolicy.clients needs for external clients, but only nodes "
        "with a member accept connections. With Cluster, the default, members see a node's address. Only for "
        "NodePort and LoadBalancer.",
        "",
    )
    load_balancer_source_ranges: list[Annotated[str, Schema(min_length=1, max_length=64)]] = field(
        "CIDR ranges that may connect, such as 192.0.2.0/24, if the load balancer supports this. Defaults to all. "
        "Only for LoadBalancer.",
        [],
        max_items=64,
    )
    rest: bool | None = field(
        "Adds the ports of REST, 7879, and of the management API to the Service. Defaults to true for ClusterIP, and "
        "to false otherwise.",
        None,
    )
    annotations: UserEntries = field("Annotations of the Service, such as those for a load balancer.", {})
    rules: ClassVar[tuple[Rule, ...]] = (
        Rule(
            "!has(self.externalTrafficPolicy) || self.type != 'ClusterIP'",
            "service.externalTrafficPolicy is only for the types NodePort and LoadBalancer",
        ),
        Rule(
            "!has(self.loadBalancerSourceRanges) || size(self.loadBalancerSourceRanges) == 0 || self.type == "
            "'LoadBalancer'",
            "service.loadBalancerSourceRanges is only for the type LoadBalancer",
        ),
    )

    @property
    def has_http_apis(self) -> bool:
        """Return whether this Service exposes REST and the management API. By default only a ClusterIP one does."""
        return self.type == "ClusterIP" if self.rest is None else self.rest

    @property
    def needs_http_service(self) -> bool:
        """Return whether an internal Service is needed, because this one is external and omits the HTTP APIs."""
        return self.type != "ClusterIP" and not self.has_http_apis


class NodePorts(SchemaModel):
    """Node ports, by the names of the Service's ports."""

    grpc: Port | None = field("Node port of gRPC.", None)
    amqp: Port | None = field("Node port of AMQP.", None)
    rest: Port | None = field("Node port of REST.", None)
    management: Port | None = field("Node port of the management API.", None)


class ExternalService(Service):
    """The settings of the Service for clients outside Kubernetes."""

    type: Literal["NodePort", "LoadBalancer"] = field("Type of the Service.", "LoadBalancer")
    rest: bool | None = field("Also exposes REST and the management API. Defaults to false.", None)
    node_ports: NodePorts = field("Fixed node ports. Kubernetes chooses the others.", NodePorts())
    load_balancer_class: ObjectName = field(
        "The implementation of the load balancer. Kubernetes does not let it change. Only for LoadBalancer.", ""
    )
    rules = tuple(
        Rule(
            f"!has(self.{name}) || size(self.{name}) == 0 || self.type == 'LoadBalancer'",
            f"externalService.{name} is only for the type LoadBalancer",
        )
        for name in ("loadBalancerSourceRanges", "loadBalancerClass")
    )
