"""Reads a cluster's PersistentVolumeClaims, and the PVC UIDs recorded in `status.members`.

The uid of a claim identifies its disk. A claim that is recreated under the same name is a different disk.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from sybline_operator.cluster.idempotent_apply import is_rejection_or_webhook_failure
from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.json_object import Json
from sybline_operator.kubernetes_values import bytes_of
from sybline_operator.manifests.common import is_being_deleted
from sybline_operator.names import (
    FINAL_BACKUP_ANNOTATION,
    NAMED_CLASS_ANNOTATION,
    RESTORE_ANNOTATION,
    SERVED_ANNOTATION,
    Names,
)
from sybline_operator.planning.observation import ObservedClaim, RecordedMember

SELECTED_NODE: Final = "volume.kubernetes.io/selected-node"
RESIZE_CONDITIONS: Final = {"Resizing", "FileSystemResizePending", "ControllerResizeError", "NodeResizeError"}


def read_claims(api: KubernetesApi, names: Names, size: str, there: Mapping[str, str]) -> dict[str, ObservedClaim]:
    """Return the cluster's PVCs by name, and check whether those smaller than `size` can be expanded.

    PVCs are matched by name, because one restored from a backup may have no labels. `there` maps owner kinds to their
    current UIDs, to detect PVCs that await garbage collection.

    Raises:
        ApiError: the API server does not respond.
    """
    listed = api.list("v1", "PersistentVolumeClaim", names.namespace, {})
    wanted_bytes = bytes_of(size)
    found = {}
    for body in listed:
        if names.ordinal_of_claim(body["metadata"]["name"]) is None:
            continue
        labels = body["metadata"].get("labels", {})
        claim = replace(
            parse_claim(body),
            is_labelled=names.selector.items() <= labels.items(),
            deleting=is_being_deleted(body, there),
        )
        if claim.is_expandable and claim.requested_bytes < wanted_bytes:
            claim = replace(claim, refused=_dry_run_expansion(api, names, claim, size))
        found[claim.name] = claim
    return found


def parse_claim(body: Json) -> ObservedClaim:
    """Convert a claim from JSON."""
    metadata, spec, status = body["metadata"], body["spec"], body.get("status", {})
    return ObservedClaim(
        name=metadata["name"],
        uid=metadata["uid"],
        requested_bytes=bytes_of(spec["resources"]["requests"]["storage"]),
        capacity_bytes=bytes_of(status.get("capacity", {}).get("storage", "0")),
        bound=status.get("phase") == "Bound",
        node=metadata.get("annotations", {}).get(SELECTED_NODE, ""),
        resizing=_resize_message(status),
        storage_class=spec.get("storageClassName") or "",
        is_class_named=NAMED_CLASS_ANNOTATION in metadata.get("annotations", {}),
        is_being_restored=RESTORE_ANNOTATION in metadata.get("annotations", {}),
        final_backup=metadata.get("annotations", {}).get(FINAL_BACKUP_ANNOTATION, ""),
        served_as=metadata.get("annotations", {}).get(SERVED_ANNOTATION, ""),
        owners=tuple(metadata.get("ownerReferences", ())),
        version=metadata.get("resourceVersion", ""),
    )


def resize_patch(claim_uid: str, size: str) -> Json:
    """Return the patch that requests a new size for the claim with this uid."""
    return {"metadata": {"uid": claim_uid}, "spec": {"resources": {"requests": {"storage": size}}}}


def read_recorded_members(status: Mapping[str, Any]) -> dict[int, RecordedMember]:
    """Return the name and PVC UID recorded in `status.members`, by member ID."""
    return {
        int(row["memberId"]): RecordedMember(row["name"], row.get("claimUid", ""))
        for row in status.get("members", ())
        if row.get("memberId")
    }


def _dry_run_expansion(api: KubernetesApi, names: Names, claim: ObservedClaim, size: str) -> str:
    """Return why a claim cannot be expanded, or "" if it can.

    A dry run checks the StorageClass, quotas and policies, and needs no permission to read StorageClasses.
    """
    try:
        api.patch(
            "v1", "PersistentVolumeClaim", names.namespace, claim.name, resize_patch(claim.uid, size), dry_run=True
        )
    except ApiError as error:
        if not is_rejection_or_webhook_failure(error):  # The failure says nothing about this claim.
            raise
        return str(error)
    return ""


def _resize_message(status: Json) -> str:
    """Return the provisioner's message about a resize that is in progress or has failed."""
    return "; ".join(
        f"{each['type']}: {each.get('message', '')}".rstrip(": ")
        for each in status.get("conditions", ())
        if each["type"] in RESIZE_CONDITIONS and each["status"] == "True"
    )
