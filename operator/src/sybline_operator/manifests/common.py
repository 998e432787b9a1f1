"""Helpers shared by the builders. Each built object is complete, as server-side apply requires."""

import hashlib
import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Final

from sybline_operator.json_object import Json
from sybline_operator.manifests.user_metadata import with_user_metadata
from sybline_operator.names import FIELD_MANAGER, FOR_CLUSTER_ANNOTATION, GROUP, KIND, VERSION, Names
from sybline_operator.resource.metadata import Metadata
from sybline_operator.resource.spec import ClusterSpec

# Without it, `kubectl exec` and `kubectl logs` choose the first container, which may be an injected sidecar.
DEFAULT_CONTAINER_ANNOTATION: Final = "kubectl.kubernetes.io/default-container"


@dataclass(frozen=True, slots=True)
class Owner:
    """The SyblineCluster that owns the objects."""

    name: str
    uid: str

    def reference(self) -> Json:
        """Return the owner reference, by which Kubernetes deletes the objects together with the resource."""
        return {
            "apiVersion": f"{GROUP}/{VERSION}",
            "kind": KIND,
            "name": self.name,
            "uid": self.uid,
            "controller": True,
        }


@dataclass(frozen=True, slots=True)
class Wanted:
    """A cluster's desired state: its spec, plus the context needed to build its manifests."""

    spec: ClusterSpec
    names: Names
    owner: Owner
    default_image: str
    operator_namespace: str = ""  # Empty if the operator runs outside Kubernetes.
    definitions: str = ""  # Digest of the file that spec.definitions names; empty if there is none.
    container_limits: tuple[Json, ...] = ()  # The namespace's LimitRange items for containers.

    @property
    def image(self) -> str:
        return self.spec.image or self.default_image


def container_limits_of(ranges: Iterable[Json]) -> tuple[Json, ...]:
    """Return the items of LimitRanges that apply to containers."""
    return tuple(item for each in ranges for item in each["spec"].get("limits") or () if item["type"] == "Container")


def metadata(
    wanted: Wanted,
    name: str,
    *,
    labels: dict[str, str] | None = None,
    annotations: dict[str, str] | None = None,
) -> Json:
    """Return the metadata of an object that the resource owns. `labels` and `annotations` override the common ones."""
    own = Metadata(labels={**(labels or {}), **wanted.names.labels}, annotations=annotations or {})
    about = {"name": name, "namespace": wanted.names.namespace, "ownerReferences": [wanted.owner.reference()]}
    return with_user_metadata({**about, **own.model_dump()}, wanted.spec.common_metadata, overridden_by=own)


def pod_metadata(wanted: Wanted, component: str) -> Json:
    """Return the pod metadata for the console or a Job. `component` is also the name of the main container."""
    labels = {
        **wanted.names.component_selector(component),
        "app.kubernetes.io/component": component,
        "app.kubernetes.io/managed-by": FIELD_MANAGER,
    }
    about = {"labels": labels, "annotations": {DEFAULT_CONTAINER_ANNOTATION: component}}
    return with_user_metadata(about, wanted.spec.common_metadata)


def belongs_to_cluster(found: Json, names: Names) -> bool:
    """Return whether an object has this cluster's labels or its owner reference. Either suffices."""
    about = found["metadata"]
    owners = {(owner["kind"], owner["name"]) for owner in about.get("ownerReferences", ())}
    return names.labels.items() <= about.get("labels", {}).items() or (KIND, names.cluster) in owners


def is_secret_for_cluster(found: Json, names: Names) -> bool:
    """Return whether a Secret with a derived name is the operator's own, or a user has marked it for this cluster."""
    is_marked = (found["metadata"].get("annotations") or {}).get(FOR_CLUSTER_ANNOTATION) == names.cluster
    return is_marked or belongs_to_cluster(found, names)


def is_being_deleted(found: Json, there: Mapping[str, str]) -> bool:
    """Return whether an object is being deleted, or will be garbage-collected because its owners are gone.

    `there` maps each kind of possible owner to its current uid. A recreated owner has a different uid.
    """
    about = found["metadata"]
    owners = about.get("ownerReferences", ())
    is_left = owners and all(each["uid"] != there.get(each["kind"], each["uid"]) for each in owners)
    return "deletionTimestamp" in about or bool(is_left)


def digest(value: Any) -> str:
    """Return a short hash of a JSON value, equal for equal values."""
    text = json.dumps(value, sort_keys=True, separators=(",", ":"))
    return hashlib.sha256(text.encode()).hexdigest()[:16]
