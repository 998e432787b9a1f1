"""Helpers shared by the builders. Each built object is complete, as server-side apply requires."""

import hashlib
import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from sybline_operator.json_object import Json
from sybline_operator.names import GROUP, KIND, VERSION, Names
from sybline_operator.resource.spec import ClusterSpec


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
    """The desired state, which is the input of every builder."""

    spec: ClusterSpec
    names: Names
    owner: Owner
    default_image: str
    operator_namespace: str = ""  # Empty if the operator runs outside Kubernetes.
    definitions: str = ""  # Digest of the file that spec.definitions names; empty if there is none.

    @property
    def image(self) -> str:
        return self.spec.image or self.default_image


def metadata(wanted: Wanted, name: str, *, annotations: dict[str, str] | None = None) -> Json:
    """Return the metadata of an object that the resource owns."""
    return {
        "name": name,
        "namespace": wanted.names.namespace,
        "labels": wanted.names.labels,
        "ownerReferences": [wanted.owner.reference()],
        **({"annotations": annotations} if annotations else {}),
    }


def is_ours(found: Json, names: Names) -> bool:
    """Return whether an object has our labels or our owner. One of them may have been removed by mistake."""
    about = found["metadata"]
    owners = {(owner["kind"], owner["name"]) for owner in about.get("ownerReferences", ())}
    return names.labels.items() <= about.get("labels", {}).items() or (KIND, names.cluster) in owners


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
