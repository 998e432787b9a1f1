"""The placement of the members' pods, and additions to them: `spec.scheduling` and `spec.podTemplate`."""

from sybline_operator.json_object import Json
from sybline_operator.resource.metadata import Entries, PodMetadata
from sybline_operator.resource.part import (
    SchemaModel,
)
from sybline_operator.resource.schema import field
from sybline_operator.resource.shapes import Container, EnvVar, Volume


class Scheduling(SchemaModel):
    """Where pods may run. The fields are those of Kubernetes."""

    affinity: Json = field(
        "Node and pod affinity. Only podAntiAffinity replaces the preference for separate nodes.", {}
    )
    topology_spread_constraints: list[Json] | None = field(
        "By default, members are spread over zones and nodes where possible. An empty list disables this, and also "
        "the Degraded condition for members that share a node.",
        None,
        max_items=16,
    )
    tolerations: list[Json] = field("Tolerations of the pods.", [], max_items=64)
    node_selector: Entries = field("Labels that a node must have.", {})
    priority_class_name: str = field(
        "PriorityClass of the pods, which decides the eviction order under node pressure.", "", max_length=253
    )


class PodTemplate(PodMetadata):
    """Additions to each pod, as far as `pod_rules` allows them."""

    env: list[Json] = field(
        "Environment variables of the broker container, such as a proxy or a time zone. Broker settings are rejected "
        "here; use spec.config.",
        [],
        shape=list[EnvVar],
        max_items=64,
    )
    containers: list[Json] = field(
        "Sidecar containers, such as a log shipper. They run with the broker's restrictions, and cannot mount its "
        "volume or Secrets.",
        [],
        shape=list[Container],
        max_items=8,
    )
    volumes: list[Json] = field(
        "Volumes for the sidecars. They cannot replace the members' own volumes, or use hostPath.",
        [],
        shape=list[Volume],
        max_items=16,
    )
    runtime_class_name: str = field("A RuntimeClass for the pods.", "", max_length=253)
