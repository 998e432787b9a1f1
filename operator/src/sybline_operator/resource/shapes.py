"""CRD schemas for the spec fields that are passed through to Kubernetes as raw JSON. Pure."""

from typing import Annotated, Final, Literal

from sybline_operator.json_object import Json
from sybline_operator.names import PORTS
from sybline_operator.resource import pod_rules
from sybline_operator.resource.metadata import Entries
from sybline_operator.resource.part import Int64, ObjectName, SchemaModel, SchemaModelWithExtraFields
from sybline_operator.resource.schema import Rule, Schema, field

# Python writes a list of plain words as CEL does.
_NOT_OWN_VOLUME: Final = Rule(f"!(self.name in {sorted(pod_rules.OWN_VOLUMES)})", "this volume is the operator's")
_SETTINGS: Final = [name for name in pod_rules.READ_VARIABLES if not name.startswith(pod_rules.OWN_VARIABLES)]
Quantities = Annotated[
    dict[str, Annotated[int | str, Schema(pattern=r"^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$")]],
    Schema(max_properties=16),
]
Label = Annotated[str, Schema(min_length=1, max_length=63)]
CapabilityNames = Annotated[list[Annotated[str, Schema(max_length=32)]], Schema(max_items=8)]


class PullSecret(SchemaModel):
    """A Secret for pulling images."""

    name: ObjectName = field("Name of the Secret.")


class Resources(SchemaModel):
    """The compute resources of a container."""

    requests: Quantities | None = field("Resource requests, such as cpu, memory or ephemeral-storage.", None)
    limits: Quantities | None = field(
        "Resource limits. A container that exceeds its memory limit is killed. A CPU limit may make a member miss "
        "elections.",
        None,
    )


class EnvVar(SchemaModelWithExtraFields):
    """An environment variable."""

    name: ObjectName = field("Name of the variable.")
    rules = (
        Rule(
            "!self.name.startsWith('SYBLINE_') && !self.name.startsWith('PYTHON')",
            "variables that begin with SYBLINE_ or PYTHON are the operator's; use spec.config",
        ),
        Rule(
            f"!(self.name in {sorted(_SETTINGS)})",
            "the broker reads this variable as a setting; use spec.config",
        ),
    )


class Port(SchemaModelWithExtraFields):
    """A port of a sidecar."""

    name: str | None = field("Name of the port.", None, max_length=15)
    container_port: int = field("Number of the port.", minimum=1, maximum=65_535)
    host_port: int | None = field("Not allowed.", None, format="int32")
    rules = (
        Rule("!has(self.hostPort) || self.hostPort == 0", "a sidecar container may not set hostPort"),
        Rule(
            f"!(self.containerPort in {list(PORTS.values())}) && (!has(self.name) || !(self.name in {list(PORTS)}))",
            "this port is the broker's",
        ),
    )


class VolumeMount(SchemaModelWithExtraFields):
    """A mount of a sidecar."""

    name: Label = field("Name of the volume.")
    mount_path: str = field("Path of the volume in the container.", min_length=1, max_length=1024)
    rules = (_NOT_OWN_VOLUME,)


class SeccompProfile(SchemaModelWithExtraFields):
    """The seccomp profile of a sidecar."""

    type: str | None = field("RuntimeDefault or Localhost.", None, max_length=32)


class Capabilities(SchemaModel):
    """The Linux capabilities of a sidecar."""

    add: CapabilityNames | None = field("Capabilities to add. By default the container has none.", None)
    drop: CapabilityNames | None = field("Capabilities to drop. All are dropped in any case.", None)


class SecurityContext(SchemaModelWithExtraFields):
    """A sidecar's securityContext, limited to the restricted Pod Security Standard."""

    privileged: bool | None = field("Must not be true.", None)
    allow_privilege_escalation: bool | None = field("Must not be true.", None)
    run_as_non_root: bool | None = field("Must not be false.", None)
    run_as_user: Int64 | None = field("Any user except 0.", None)
    read_only_root_filesystem: bool | None = field(
        "Must not be false. Mount an emptyDir where the container writes.", None
    )
    proc_mount: str | None = field("Must be Default.", None, max_length=32)
    seccomp_profile: SeccompProfile | None = field("The seccomp profile. Unconfined is rejected.", None)
    capabilities: Capabilities | None = field(
        "Linux capabilities, as for a pod. Only NET_BIND_SERVICE may be added.", None
    )
    rules = (
        Rule(
            "(!has(self.privileged) || !self.privileged) && (!has(self.allowPrivilegeEscalation) || "
            "!self.allowPrivilegeEscalation) && (!has(self.runAsNonRoot) || self.runAsNonRoot) && "
            "(!has(self.runAsUser) || self.runAsUser != 0) && (!has(self.procMount) || self.procMount == 'Default') "
            "&& (!has(self.seccompProfile) || !has(self.seccompProfile.type) || self.seccompProfile.type != "
            "'Unconfined') && (!has(self.capabilities) || !has(self.capabilities.add) || "
            "self.capabilities.add.all(name, name == 'NET_BIND_SERVICE'))",
            "a sidecar container must meet the restricted pod security standard",
        ),
        Rule(
            "!has(self.readOnlyRootFilesystem) || self.readOnlyRootFilesystem",
            "a sidecar container must have a read-only root file system; mount an emptyDir where it writes",
        ),
    )


class Container(SchemaModelWithExtraFields):
    """A sidecar."""

    name: Label = field("Name of the container.")
    image: str = field("Image of the container.", min_length=1, max_length=500)
    resources: Resources | None = field("Resources of the container.", None)
    ports: list[Port] | None = field(
        "Ports of the container. The NetworkPolicy opens them to the peers that may reach the client or metrics ports.",
        None,
        max_items=16,
    )
    volume_mounts: list[VolumeMount] | None = field(
        "Mounts of volumes from podTemplate.volumes. Other volumes are rejected.", None, max_items=32
    )
    security_context: SecurityContext | None = field(
        "Further restrictions of the container. Values that add privileges are rejected.", None
    )
    rules = (Rule("self.name != 'broker'", "the container broker is the operator's"),)


class Volume(SchemaModelWithExtraFields):
    """A volume for sidecars."""

    name: Label = field("Name of the volume.")
    host_path: Json | None = field("Not allowed.", None)
    rules = (
        _NOT_OWN_VOLUME,
        Rule("!has(self.hostPath)", "hostPath volumes are not allowed"),
    )


class LabelExpression(SchemaModel):
    """A label selector requirement: one item of matchExpressions."""

    key: str = field("Key of the label.", min_length=1, max_length=317)
    operator: Literal["In", "NotIn", "Exists", "DoesNotExist"] = field("Relation of the label to the values.")
    values: list[Annotated[str, Schema(max_length=63)]] | None = field(
        "The values to compare with, for In and NotIn.", None, max_items=64
    )


class LabelSelector(SchemaModel):
    """A label selector."""

    match_labels: Entries | None = field("Labels with these values.", None)
    match_expressions: list[LabelExpression] | None = field(
        "Conditions on labels, all of which must be true.", None, max_items=16
    )


class IpBlock(SchemaModel):
    """A range of addresses."""

    cidr: str = field("A range of addresses, such as 192.0.2.0/24.", min_length=1, max_length=64)
    excluded: list[Annotated[str, Schema(max_length=64)]] | None = field(
        "Parts of cidr that may not connect.", None, alias="except", max_items=16
    )


class Peer(SchemaModel):
    """A peer of a NetworkPolicy."""

    pod_selector: LabelSelector | None = field(
        "Pods with these labels, in this namespace or in the namespaces of namespaceSelector. An empty selector "
        "means all pods.",
        None,
    )
    namespace_selector: LabelSelector | None = field(
        "Namespaces with these labels. An empty selector means all namespaces.", None
    )
    ip_block: IpBlock | None = field("Addresses outside of Kubernetes.", None)
    rules = (
        Rule(
            "has(self.ipBlock) != (has(self.podSelector) || has(self.namespaceSelector))",
            "a peer is either an ipBlock, or has a podSelector or a namespaceSelector",
        ),
    )
