"""Plans online volume expansion, and decides which claims are deleted with the resource. Pure.

Each claim requests the new size, and the provisioner expands the volume. Then the StatefulSet is deleted without its
pods and recreated, because its claim templates are immutable. Each step is idempotent.

PVCs that should be deleted with the SyblineCluster get it as their owner. The StatefulSet never owns them, because it
may be deleted on its own, by mistake or to be recreated.
"""

from collections.abc import Iterator

from sybline_operator.json_object import Json
from sybline_operator.kubernetes_values import bytes_of
from sybline_operator.manifests.common import Wanted
from sybline_operator.names import KIND, SERVED_ANNOTATION
from sybline_operator.planning.observation import ObservedClaim, ObservedCluster
from sybline_operator.planning.steps import ExpandClaim, ReplaceWorkload


def next_step(size: str, seen: ObservedCluster) -> ExpandClaim | ReplaceWorkload | None:
    """Return the next step in expanding the volumes to `size`, or None if done, blocked or waiting."""
    small = _undersized_claims(size, seen)
    if expansion_blocker(size, seen):
        return None  # grow all disks or none
    if small:
        return ExpandClaim(small[0].name, small[0].uid, size)
    workload = seen.workload
    if workload is None or bytes_of(workload.storage_size) >= bytes_of(size) or describe_pending_expansion(size, seen):
        return None
    return ReplaceWorkload(workload.uid, size)


def pvc_template_metadata_step(seen: ObservedCluster) -> ReplaceWorkload | None:
    """Return the step that recreates the StatefulSet if its claim template has outdated metadata, or None.

    An admission policy may reject new PVCs that lack the user's labels.
    """
    workload = seen.workload
    if workload is None or workload.deleting or workload.refused or not workload.has_old_claim_metadata:
        return None
    is_new = not (seen.bootstrapped_uid or seen.claims)
    is_running = bool(seen.bootstrapped_uid) and seen.membership is not None
    return ReplaceWorkload(workload.uid, "") if is_new or is_running else None


def expansion_blocker(size: str, seen: ObservedCluster) -> str:
    """Return why the volumes cannot be expanded, or "" if nothing prevents it."""
    small = _undersized_claims(size, seen)
    refused = [claim for claim in small if claim.refused]
    if refused:
        return f"{refused[0].name} cannot grow to {size}: {refused[0].refused}"
    if small or seen.workload is None or not seen.workload.refused:
        return ""
    if bytes_of(seen.workload.storage_size) >= bytes_of(size):
        return ""  # Only the metadata of future claims is out of date, and they are patched after their creation.
    return (
        f"new disks stay smaller than {size}, because the StatefulSet could not be created again: "
        f"{seen.workload.refused}"
    )


def describe_pending_expansion(size: str, seen: ObservedCluster) -> str:
    """Describe the first volume that is still being expanded, or return "" if there is none."""
    for claim in _claims_in_use(seen):
        if claim.capacity_bytes < bytes_of(size) <= claim.requested_bytes:
            return f"{claim.name} grows to {size}" + (claim.resizing and f", {claim.resizing}")
    return ""


def pvc_template_size(size: str, seen: ObservedCluster, storage_class: str | None = None) -> str:
    """Return the storage size for the StatefulSet's PVC template.

    An existing StatefulSet keeps its size, which is immutable. A new StatefulSet gets `size`, or the size of the
    smallest PVC if that is less, so that the user can still revert `storage.size` after a failed expansion. PVCs
    of another class than `storage_class` do not count, because they will be replaced.
    """
    if seen.workload is not None:
        return seen.workload.storage_size
    staying = (claim for claim in _claims_in_use(seen) if storage_class in (None, claim.storage_class))
    sizes = [claim.capacity_bytes or claim.requested_bytes for claim in staying]
    smallest = min(sizes, default=bytes_of(size))
    return str(smallest) if smallest < bytes_of(size) else size


def _undersized_claims(size: str, seen: ObservedCluster) -> list[ObservedClaim]:
    return [claim for claim in _claims_in_use(seen) if claim.requested_bytes < bytes_of(size)]


def _claims_in_use(seen: ObservedCluster) -> list[ObservedClaim]:
    """Return the expandable PVCs of current and desired pods, excluding those left over from a scale-down."""
    if seen.workload is None and not seen.retained_pods:  # all pods were deleted, and all come back
        return [claim for claim in seen.claims.values() if claim.is_expandable]
    wanted = range(seen.workload.replicas) if seen.workload is not None else ()
    ordinals = sorted({*wanted, *(pod.ordinal for pod in seen.retained_pods)})
    found = (seen.claims.get(seen.names.claim(ordinal)) for ordinal in ordinals)
    return [claim for claim in found if claim is not None and claim.is_expandable]


def pvc_owner_patches(wanted: Wanted, seen: ObservedCluster) -> Iterator[tuple[str, Json]]:
    """Yield the claims whose owners do not match `storage.retention.onDelete`, each with its patch."""
    owner = {**wanted.owner.reference(), "controller": False}
    for claim in seen.claims.values():
        if claim.deleting:
            continue
        owners = [each for each in claim.owners if each["kind"] not in (KIND, "StatefulSet")]
        if wanted.spec.storage.retention.on_delete == "Delete" and _belongs_to_member(claim, seen):
            owners.append(owner)
        if {each["uid"] for each in owners} != {each["uid"] for each in claim.owners}:
            about = {"uid": claim.uid, "resourceVersion": claim.version, "ownerReferences": owners}
            yield claim.name, {"metadata": about}


def pvc_served_patches(seen: ObservedCluster) -> Iterator[tuple[str, Json]]:
    """Yield the claims that do not record yet that their cluster has accepted clients, each with its patch."""
    uid = str(seen.bootstrapped_uid)
    for claim in seen.claims.values():
        if seen.bootstrapped_uid and claim.served_as != uid and not claim.deleting and _belongs_to_member(claim, seen):
            yield claim.name, {"metadata": {"uid": claim.uid, "annotations": {SERVED_ANNOTATION: uid}}}


def _belongs_to_member(claim: ObservedClaim, seen: ObservedCluster) -> bool:
    """Return whether a PVC belongs to a current or former member, rather than being user-created.

    Before the bootstrap, a matching name proves nothing, because the PVC may belong to another application.
    """
    ordinal = seen.names.ordinal_of_claim(claim.name)
    has_pod = seen.workload is not None and ordinal is not None and ordinal < seen.workload.replicas
    return claim.is_labelled or (has_pod and bool(seen.bootstrapped_uid))
