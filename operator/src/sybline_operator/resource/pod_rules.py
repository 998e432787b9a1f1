"""Checks `spec.podTemplate`: it may not loosen restrictions of pods, nor reach the members' disks and Secrets. Pure.

The CRD enforces most of these rules. They are checked again here, because another version of the CRD may have been more
permissive, and because Kubernetes may add volume types.
"""

from collections.abc import Iterator, Mapping, Sequence, Set
from typing import Any, Final

from sybline.config.compat.original_names import NAMES as ORIGINAL_NAMES
from sybline_operator.json_object import Json
from sybline_operator.names import PORTS, Names

BROKER: Final = "broker"  # the members' container
OWN_PREFIX: Final = "sybline.io/"  # Reserved prefix of labels and annotations.
# Kubernetes treats these annotations as a part of the security context.
APPARMOR_PREFIX: Final = "container.apparmor.security.beta.kubernetes.io/"
OWN_VOLUMES: Final = frozenset({"data", "config", "peer", "admin", "seed", "recovery", "tls", "tmp"})
OWN_VARIABLES: Final = ("SYBLINE_", "PYTHON")  # Reserved prefixes.
READ_VARIABLES: Final = ORIGINAL_NAMES  # the broker reads these as settings
# The restricted Pod Security Standard allows no others. Permission to write a SyblineCluster must not grant more.
VOLUME_KINDS: Final = frozenset(
    {"configMap", "csi", "downwardAPI", "emptyDir", "ephemeral", "persistentVolumeClaim", "projected", "secret"}
)
_SECRET_REFERENCES: Final = {"secret", "secretRef", "secretKeyRef", "nodePublishSecretRef"}
_CLAIM_SOURCES: Final = {"dataSource", "dataSourceRef"}  # a new volume is a copy of this object
# The kubelet runs these from the node's network.
_RUN_BY_KUBELET: Final = ("livenessProbe", "readinessProbe", "startupProbe", "lifecycle")
CAPABILITIES: Final = frozenset({"NET_BIND_SERVICE"})


def check_reserved_names(where: str, keys: Mapping[str, str]) -> Iterator[str]:
    """Yield an error for each label or annotation with a reserved name."""
    for key in keys:
        if key.startswith(OWN_PREFIX):
            yield f"{where}.{key}: names that begin with {OWN_PREFIX} are the operator's"


def check_annotations(where: str, keys: Mapping[str, str]) -> Iterator[str]:
    """Yield the errors in pod annotations."""
    yield from check_reserved_names(where, keys)
    for key, value in keys.items():
        if key.startswith(APPARMOR_PREFIX) and value == "unconfined":
            yield f"{where}.{key}: it would loosen the restrictions of the broker"


def check_env_variables(where: str, env: Sequence[Json]) -> Iterator[str]:
    """Yield the errors in the broker container's environment variables."""
    for variable in env:
        name = str(variable["name"])
        if name.startswith(OWN_VARIABLES) or name in READ_VARIABLES:
            yield f"{where}.{name}: this is a setting of the broker; use spec.config"


def check_volumes(where: str, found: Sequence[Json], own: Set[str] = OWN_VOLUMES) -> Iterator[str]:
    """Yield the errors in additional volumes. `own` names the operator's volumes."""
    for volume in found:
        name = volume["name"]
        if name in own:
            yield f"{where}.{name}: this volume is the operator's"
        for kind in sorted(set(volume) - {"name"} - VOLUME_KINDS):
            yield f"{where}.{name}: {kind} is not allowed by the restricted pod security standard"


def check_sidecars(where: str, found: Sequence[Json], own: Set[str] = OWN_VOLUMES) -> Iterator[str]:
    """Yield the errors in sidecars. `own` names the operator's volumes."""
    for container in found:
        here = f"{where}.{container['name']}"
        if container["name"] == BROKER:
            yield f"{here}: this container is the operator's"
        for mount in (*container.get("volumeMounts", ()), *(container.get("volumeDevices") or ())):
            if mount.get("name") in own:
                yield f"{here}: the volume {mount['name']} is the operator's"
        for host in _probe_and_hook_hosts([container.get(key) for key in _RUN_BY_KUBELET]):
            yield f"{here}: its probes and hooks may not name the host {host}, because the kubelet would connect to it"
        for port in container.get("ports", ()):
            if port["containerPort"] in PORTS.values() or port.get("name") in PORTS:
                yield f"{here}: the port {port['containerPort']} or its name is the broker's"
            if port.get("hostPort"):
                yield f"{here}: a sidecar container may not set hostPort"
        for right in _privilege_escalations(container.get("securityContext") or {}):
            yield f"{here}: securityContext.{right} would give it more privileges than the broker has"


def check_member_object_references(where: str, found: Any, names: Names) -> Iterator[str]:
    """Yield an error for each reference in `found` to the operator's Secrets or to a member's PVC."""
    if isinstance(found, list):
        for each in found:
            yield from check_member_object_references(where, each, names)
    if not isinstance(found, dict):
        return
    for key, value in found.items():
        here = f"{where}.{key}"
        if key in _SECRET_REFERENCES and isinstance(value, dict):
            name = value.get("secretName") or value.get("name")
            if isinstance(name, str) and name in names.secrets:
                yield f"{here}: the Secret {name} is the operator's"
        if key == "persistentVolumeClaim" and isinstance(value, dict):
            claim = str(value.get("claimName", ""))
            if names.ordinal_of_claim(claim) is not None:
                yield f"{here}: the claim {claim} is a member's disk"
        if key in _CLAIM_SOURCES and isinstance(value, dict):
            source = str(value.get("name", ""))
            is_claim = value.get("kind") == "PersistentVolumeClaim"
            if is_claim and names.ordinal_of_claim(source) is not None:
                yield f"{here}: the claim {source} is a member's disk, which may not be copied"
        yield from check_member_object_references(here, value, names)


def _probe_and_hook_hosts(found: Any) -> Iterator[str]:
    """Yield the hosts in probes and hooks. Without a host, they connect to the pod itself."""
    if isinstance(found, dict):
        if found.get("host"):
            yield str(found["host"])
        found = list(found.values())
    if isinstance(found, list):
        for each in found:
            yield from _probe_and_hook_hosts(each)


def _privilege_escalations(context: Json) -> Iterator[str]:
    """Yield the security context settings that are less restrictive than allowed. Null means not set."""
    for key, refused in (
        ("privileged", True),
        ("allowPrivilegeEscalation", True),
        ("runAsNonRoot", False),
        ("readOnlyRootFilesystem", False),  # what it writes goes into an emptyDir, whose size may be limited
    ):
        if context.get(key) is refused:
            yield key
    if context.get("runAsUser") == 0:
        yield "runAsUser"
    # The API server rejects values that are not objects.
    options, profile = context.get("seLinuxOptions"), context.get("appArmorProfile")
    if isinstance(options, dict) and options.keys() - {"level"}:
        yield "seLinuxOptions"
    if isinstance(profile, dict) and profile.get("type") == "Unconfined":
        yield "appArmorProfile"
    if context.get("windowsOptions"):
        yield "windowsOptions"
    if (context.get("procMount") or "Default") != "Default":
        yield "procMount"
    if (context.get("seccompProfile") or {}).get("type") == "Unconfined":
        yield "seccompProfile"
    if set((context.get("capabilities") or {}).get("add") or ()) - CAPABILITIES:
        yield "capabilities.add"
