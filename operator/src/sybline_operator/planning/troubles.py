"""Lists all problems of a cluster, each with a reason, the member's name and advice. Pure."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from sybline.util.shell import format_command
from sybline_operator import limits
from sybline_operator.planning.losses import (
    max_tolerated_failures,
    node_losses_tolerated_if_healthy,
    nodes_with_multiple_voters,
    tolerance,
)
from sybline_operator.planning.observation import NO_DISK_YET, ObservedCluster, ObservedMember, ObservedPod
from sybline_operator.planning.reasons import Refusal

# Words of the scheduler. It applies these filters after the one for volumes, so only to nodes that can use the disk.
_AFTER_VOLUME_FILTER: Final = ("topology spread", "pod affinity", "anti-affinity")
_NODE_FULL: Final = ("Insufficient", "Too many pods")
# Kubernetes's words for a pod that cannot start, and the fields that may have caused it.
_FIELDS: Final = {
    r"^(ImagePullBackOff|ErrImageNeverPull|InvalidImageName)": "spec.image and spec.imagePullSecrets",
    r"didn't match Pod's node affinity/selector": "spec.scheduling.nodeSelector and spec.scheduling.affinity",
    r"no PriorityClass with name": "spec.scheduling.priorityClassName",
    r'RuntimeClass "[^"]*" not found': "spec.podTemplate.runtimeClassName",
}


class DegradedReason(StrEnum):
    """Reasons of the condition Degraded that usually resolve by themselves."""

    ALL_FIT = "AllFit"
    PODS_MISSING = "PodsMissing"
    MEMBERS_UNFIT = "MembersUnfit"
    RESOURCES_SHORT = "ResourcesShort"
    DATA_DAMAGED = "DataDamaged"
    FEWER_VOTERS = "FewerVoters"


@dataclass(frozen=True, slots=True)
class ClusterProblem:
    """One problem, as a condition reason and a message."""

    reason: Refusal | DegradedReason
    text: str


def list_cluster_problems(
    seen: ObservedCluster, replicas: int, *, may_share_nodes: bool = False
) -> list[ClusterProblem]:
    """Return all problems, the worst first. The list is empty if the cluster is in the desired state.

    `may_share_nodes` means that the spec disables spreading over nodes.
    """
    found = [
        *([ClusterProblem(Refusal.LOGIN_REFUSED, seen.locked_out)] if seen.locked_out else []),
        *_report_terminating_pvcs(seen, replicas),
        *_report_rejected_publishes(seen),
        *_report_rejected_logins(seen),
        *_report_rejected_settings(seen),
        *sorted((*_pod_problems(seen, replicas), *_data_integrity_problems(seen)), key=_urgency),
        *_unhealthy_voters(seen),
        *_resource_alarms(seen),
        *([] if may_share_nodes else _report_colocated_voters(seen)),
    ]
    return found or list(_report_too_few_voters(seen, replicas))


def _urgency(trouble: ClusterProblem) -> tuple[bool, bool]:
    """Return a sort key that puts problems needing manual action before transient problems.

    The first problem in that order becomes the reason of the status condition.
    """
    return trouble.reason in DegradedReason, trouble.reason is Refusal.POD_CANNOT_START


def report_missing_stateful_set(seen: ObservedCluster) -> list[ClusterProblem]:
    """Report a missing StatefulSet, for example if the operator was paused while it replaced the StatefulSet."""
    if seen.workload is not None or not seen.bootstrapped_uid or seen.foreign_object:
        return []
    name = seen.names.stateful_set
    text = f"there is no StatefulSet {name}: a pod that ends does not come back"
    return [ClusterProblem(DegradedReason.PODS_MISSING, text)]


def _report_terminating_pvcs(seen: ObservedCluster, replicas: int) -> Iterator[ClusterProblem]:
    """Yield problems for terminating PVCs that are still in use. Each volume is lost when its pod terminates."""
    advice = "wait until all other members serve, then delete the pod"
    if replicas < 3:
        advice = "scale up to 3, wait until all members serve, then delete the pod"
    if seen.membership is None:
        advice = "do not delete the pod; to change its image, use kubectl set image"
    for pod in seen.pods:
        if _has_terminating_needed_pvc(pod.name, seen):
            text = (
                f"the claim {seen.names.claim_of(pod.name)} was deleted: the disk will be deleted when {pod.name} "
                f"ends, and too few other disks may have its messages; {advice}"
            )
            yield ClusterProblem(Refusal.DISK_DELETED, text)
    yield from _report_terminating_pvcs_risking_quorum(seen) or _report_terminating_redundant_pvcs(seen)


def _has_terminating_needed_pvc(pod: str, seen: ObservedCluster) -> bool:
    """Return whether a pod's PVC is terminating although the cluster needs its data.

    PVCs that a quorum recovery deletes on purpose do not count.
    """
    record = seen.recovery.record
    is_fenced = record is not None and pod in {victim.pod for victim in record.fence}
    return seen.would_lose_needed_disk(pod) and not is_fenced


def _report_terminating_pvcs_risking_quorum(seen: ObservedCluster) -> list[ClusterProblem]:
    """Report if terminating PVCs threaten the quorum, so that their pods must be deleted one at a time."""
    voters = [member.name for member in seen.voters]
    going = [name for name in voters if seen.is_claim_deleting(name)]
    if len(voters) > 2 and 2 * (len(voters) - len(going)) <= len(voters):
        text = (
            f"the claims of {', '.join(going)} were deleted: each disk will be deleted when its pod ends, and messages "
            "are lost if most of them end together; delete these pods one by one, each only while all members serve"
        )
        return [ClusterProblem(Refusal.DISK_DELETED, text)]
    return []


def _report_terminating_redundant_pvcs(seen: ObservedCluster) -> Iterator[ClusterProblem]:
    """Yield a problem for each terminating PVC whose data can be replicated again from other members."""
    for voter in seen.voters:
        name = voter.name
        if not seen.is_claim_deleting(name) or _has_terminating_needed_pvc(name, seen):
            continue
        if (pod := seen.pod_named(name)) is None or (pod.terminating and not pod.is_lost):
            continue  # The advice has been followed, by a user or by the operator.
        text = (
            f"the claim {seen.names.claim_of(name)} was deleted: the disk will be deleted when {name} ends, and the "
            f"new pod copies the messages to a new disk; delete {name} when all other members serve, or wait for its "
            "next restart"
        )
        yield ClusterProblem(Refusal.DISK_DELETED, text)


def _report_rejected_publishes(seen: ObservedCluster) -> Iterator[ClusterProblem]:
    """Yield why members reject publishes."""
    said = {status.publishes_refused_because for status in seen.statuses.values()} - {""}
    for text in sorted(said):
        yield ClusterProblem(Refusal.PUBLISHES_REFUSED, f"publishes are rejected: {_replace_id_with_name(text, seen)}")


def _resource_alarms(seen: ObservedCluster) -> Iterator[ClusterProblem]:
    """Yield a problem for each member with a resource alarm, unless it is already reported as blocking publishes."""
    said = [_replace_id_with_name(status.publishes_refused_because, seen) for status in seen.statuses.values()]
    for pod, status in seen.statuses.items():
        is_named = len(status.alarms) == 1 and any(text.endswith(f" {pod}") for text in said)
        if status.alarms and not is_named:
            what = " and ".join(each.replace("_", " ") for each in status.alarms)
            yield ClusterProblem(DegradedReason.RESOURCES_SHORT, f"{pod} is low on {what}")


def _report_colocated_voters(seen: ObservedCluster) -> Iterator[ClusterProblem]:
    """Yield a problem if voters share a Kubernetes node, so that the cluster tolerates fewer node failures."""
    borne, wanted = node_losses_tolerated_if_healthy(seen), max_tolerated_failures(len(seen.voters))
    if borne >= wanted:
        return
    shared = nodes_with_multiple_voters(seen)
    groups = "; ".join(f"{', '.join(each.name for each in on_it)} share {node}" for node, on_it in shared.items())
    crowded = max(shared.values(), key=len)
    # Do not move the leader. Prefer the highest ordinal, because scaling down removes it first.
    moved = max(crowded, key=lambda each: (not each.leads, seen.names.ordinal(each.name) or 0)).name
    text = (
        f"{groups}: the cluster survives the loss of {borne or 'no'} node{'s' if borne > 1 else ''}, not of {wanted}; "
        f"when another node has room and all members serve, delete the claim {seen.names.claim_of(moved)}, then the "
        f"pod {moved}: it gets a new disk there"
    )
    yield ClusterProblem(Refusal.NODE_SHARED, text)


def _report_too_few_voters(seen: ObservedCluster, replicas: int) -> Iterator[ClusterProblem]:
    """Report a lower failure tolerance than `replicas` promises. Call it only if no other problem explains that."""
    if seen.membership is None or tolerance(seen).disks >= max_tolerated_failures(replicas):
        return
    text = f"{len(seen.voters)} of {replicas} members vote: the others are joining, see status.members"
    yield ClusterProblem(DegradedReason.FEWER_VOTERS, text)


def _report_rejected_logins(seen: ObservedCluster) -> Iterator[ClusterProblem]:
    """Yield why members reject logins, grouping members with the same reason."""
    reasons = {pod: status.session_store_unreachable_because for pod, status in seen.statuses.items()}
    for why in sorted(set(reasons.values()) - {""}):
        pods = ", ".join(sorted(pod for pod, its in reasons.items() if its == why))
        # If all are affected, names would only show which members happened to respond in time.
        prefix = "" if set(reasons.values()) == {why} else f"{pods}: "
        text = f"{prefix}logins are rejected, because Redis cannot be used: {why}"
        yield ClusterProblem(Refusal.SESSION_STORE_UNREACHABLE, text)


def _report_rejected_settings(seen: ObservedCluster) -> Iterator[ClusterProblem]:
    """Yield a problem for each member that rejects its configuration file.

    Outdated pods are skipped, because the configuration may refer to files that only new pods mount.
    """
    workload = seen.workload
    outdated = {pod.name for pod in seen.pods if workload is not None and pod.template != workload.template_hash}
    for pod, status in seen.statuses.items():
        if status.settings_refused_because and pod not in outdated:
            text = f"{pod} rejects its configuration: {status.settings_refused_because}"
            yield ClusterProblem(Refusal.SETTINGS_REFUSED, text)


def _replace_id_with_name(text: str, seen: ObservedCluster) -> str:
    """Replace a trailing "member <id>" in `text` with that member's name."""
    head, _, number = text.rpartition(" member ")
    name = next((member.name for member in seen.members if str(member.id) == number), "")
    return f"{head} {name}" if name else text


def _pod_problems(seen: ObservedCluster, replicas: int) -> Iterator[ClusterProblem]:
    """Yield the problems of pods, grouping pods with the same one, because the STATUS column is short."""
    found: dict[ClusterProblem, list[str]] = {}
    for ordinal in range(replicas):
        pod = seen.pod(ordinal)
        if pod is None:
            found.setdefault(_explain_missing_pod(ordinal, seen), []).append(seen.names.pod(ordinal))
        elif not pod.ready:
            known = diagnose_pod(pod, seen) or ClusterProblem(DegradedReason.PODS_MISSING, "not ready")
            found.setdefault(known, []).append(pod.name)
    for known, pods in found.items():
        yield ClusterProblem(known.reason, f"{', '.join(pods)}: {known.text}")


def _explain_missing_pod(ordinal: int, seen: ObservedCluster) -> ClusterProblem:
    """Return why a pod does not exist.

    Kubernetes recreates a deleted pod at once, unless a quota or a policy rejects it. The StatefulSet's last error
    event may be stale, so it is quoted only before the bootstrap, or when the pod has been missing for long.
    """
    if seen.workload is None or seen.workload.replicas <= ordinal:
        return ClusterProblem(DegradedReason.PODS_MISSING, "no pod")
    was_missing = seen.degraded_as in (DegradedReason.PODS_MISSING, Refusal.POD_CANNOT_START)
    if seen.workload.is_generation_observed and (
        not seen.bootstrapped_uid or (was_missing and seen.degraded_s >= limits.STUCK_S)
    ):
        if error := seen.workload.create_error:
            return ClusterProblem(
                Refusal.POD_CANNOT_START, f"Kubernetes refuses to create the pod: {_with_field(error)}"
            )
        text = (
            "Kubernetes refuses to create the pod, for example because of a quota or a priority class that does not "
            f"exist: the events of `{_kubectl('describe', 'statefulset', seen.names.stateful_set)}` say why"
        )
        return ClusterProblem(Refusal.POD_CANNOT_START, text)
    return ClusterProblem(DegradedReason.PODS_MISSING, "no pod")


def diagnose_pod(pod: ObservedPod, seen: ObservedCluster) -> ClusterProblem | None:
    """Return why a pod is not ready and what an administrator can do, or None if the reason is not known."""
    if pod.ready:
        return None
    if pod.terminating and not pod.is_lost:
        held = f", and stays until these finalizers are removed: {', '.join(pod.finalizers)}" if pod.finalizers else ""
        return ClusterProblem(DegradedReason.PODS_MISSING, f"it is terminating{held}")
    if not pod.trouble:
        return _explain_never_ready(pod, seen)
    if pod.is_lost:
        advice = (
            "do not delete the pod: its claim was deleted, so the disk would be deleted, too"
            if _has_terminating_needed_pvc(pod.name, seen)
            else f"check whether that node is off; {_pvc_deletion_advice(pod, seen, by_force=True)}"
        )
        return ClusterProblem(Refusal.NODE_LOST, f"{pod.trouble}; {advice}")
    if not pod.node and "olume" in pod.trouble and "node affinity" in pod.trouble:
        return _explain_volume_affinity(pod, seen)
    return ClusterProblem(Refusal.POD_CANNOT_START, _explain_unbound_claim(pod, seen) or _with_field(pod.trouble))


def _with_field(trouble: str) -> str:
    """Add the fields of the spec that Kubernetes's message points to."""
    fields = next((fields for words, fields in _FIELDS.items() if re.search(words, trouble)), "")
    return f"{trouble.rstrip('.')}; check {fields}" if fields else trouble


def _explain_unbound_claim(pod: ObservedPod, seen: ObservedCluster) -> str:
    """Explain why a pod's PVC is unbound, or return "" if the pod is not waiting for its PVC."""
    claim = seen.claims.get(seen.names.claim_of(pod.name))
    if claim is None or claim.bound or NO_DISK_YET not in pod.trouble:
        return ""
    or_other = ", or set another spec.storage.className"
    if not claim.storage_class:
        return f"there is no disk, because Kubernetes has no default storage class: make a class the default{or_other}"
    return (
        f"there is no disk of the storage class {claim.storage_class!r}: see whether that class exists (kubectl get "
        f"storageclass) and what the events of the claims say (kubectl describe pvc){or_other}"
    )


def _explain_volume_affinity(pod: ObservedPod, seen: ObservedCluster) -> ClusterProblem:
    """Explain why a pod whose volume has a node affinity cannot be scheduled.

    The scheduler's message does not name the volume's node, so this adds it. Deleting the PVC is suggested only if
    nothing indicates that the node is still running.
    """
    claim = seen.claims.get(seen.names.claim_of(pod.name))
    node = claim.node if claim is not None else ""
    there = f"its disk is on {node or 'one node'}"
    if any(words in pod.trouble for words in _AFTER_VOLUME_FILTER):
        text = (
            f"{there}, where a spread constraint or an anti-affinity does not allow the pod; keep the disk, and check "
            "that the selectors in spec.scheduling match only members"
        )
        return ClusterProblem(Refusal.POD_CANNOT_START, f"{text} ({pod.trouble})")
    look = f"see `{_kubectl('describe', 'node', node)}`" if node else "see `kubectl describe nodes`"
    is_cordoned = "unschedulable" in pod.trouble
    if not is_cordoned and any(words in pod.trouble for words in _NODE_FULL):
        text = f"{there}, which may have no room for the pod: {look}, and keep the disk"
        return ClusterProblem(Refusal.POD_CANNOT_START, f"{text} ({pod.trouble})")
    if is_cordoned or "taint" in pod.trouble:  # A cordon is also a taint.
        return ClusterProblem(Refusal.DISK_UNREACHABLE, f"{_explain_cordoned_node(pod, seen)} ({pod.trouble})")
    text = f"{there}, which is gone or excluded by spec.scheduling: {look}; {_pvc_deletion_advice(pod, seen)}"
    return ClusterProblem(Refusal.DISK_UNREACHABLE, f"{text} ({pod.trouble})")


def _explain_cordoned_node(pod: ObservedPod, seen: ObservedCluster) -> str:
    """Return advice for a pod whose volume is on an unschedulable node, usually cordoned by a drain."""
    claim = seen.claims.get(seen.names.claim_of(pod.name))
    node = claim.node if claim is not None else ""
    if not node:
        back = "its disk is on a node that accepts no pods now: run `kubectl uncordon` for the node that was drained"
        return f"{back}; {_pvc_deletion_advice(pod, seen)}"
    there = f"its disk is on {node}, which accepts no pods now"
    if others := [other.name for other in seen.pods if other.ready and other.node == node]:
        # The node runs, so the disk is not lost.
        return (
            f"{there}; a drain of {node} cannot end, because {', '.join(others)} must serve there until {pod.name} "
            f"does: run `{_kubectl('uncordon', node)}`, wait until all members serve, then move one of them as this "
            "status "
            "will say"
        )
    return f"{there}: after a drain, run `{_kubectl('uncordon', node)}`; {_pvc_deletion_advice(pod, seen)}"


def _pvc_deletion_advice(pod: ObservedPod, seen: ObservedCluster, *, by_force: bool = False) -> str:
    """Return advice on whether it is safe to delete the PVC of an unavailable pod.

    With `by_force`, also advise force-deleting the pod, because its kubelet cannot stop it.
    """
    if seen.membership is None or seen.needs_disk_of(pod.name):
        return "do not delete its claim, because its disk may have messages that no other disk has"
    claim = seen.names.claim_of(pod.name)
    node = seen.claims[claim].node if claim in seen.claims else ""
    disk = f"its disk, created on {node}," if node else "its disk"
    how = ", by force once the node is off for good" if by_force else ""
    return f"only if {disk} is lost for good, delete the claim {claim}, then the pod {pod.name}{how}"


def _explain_never_ready(pod: ObservedPod, seen: ObservedCluster) -> ClusterProblem | None:
    """Return why a pod is not ready long after its creation, if Kubernetes gives no reason."""
    if pod.stuck_s < limits.START_S:
        return None
    if not pod.running:
        where, claim = "its events", seen.claims.get(seen.names.claim_of(pod.name))
        if claim is not None and not claim.bound:
            where = f"the events of its claim {claim.name}"
        return ClusterProblem(Refusal.POD_CANNOT_START, f"it does not start: {where} say why")
    status = seen.statuses.get(pod.name)
    why = "" if status is None else status.not_ready_because
    text = f"it runs, but is not ready: {why or 'its log and its events say why'}"
    return ClusterProblem(DegradedReason.MEMBERS_UNFIT, text)


def _data_integrity_problems(seen: ObservedCluster) -> Iterator[ClusterProblem]:
    """Yield a problem for each member that reports lost messages, damaged files, or diverged state."""
    for member in seen.members:
        if (integrity := member.integrity) is not None and integrity.warnings:
            text = f"{member.name}: {'; '.join(integrity.warnings)}"
            if integrity.lost_messages:
                yield ClusterProblem(Refusal.MESSAGES_LOST, text)
            else:
                yield ClusterProblem(
                    Refusal.STATE_DISPUTED if integrity.state_disputed else DegradedReason.DATA_DAMAGED, text
                )


def _unhealthy_voters(seen: ObservedCluster) -> Iterator[ClusterProblem]:
    """Yield the voters that are unhealthy or lag although their pods are ready."""
    ready = {pod.name for pod in seen.pods if pod.ready}
    for member in seen.voters:
        text = _describe_health(member)
        if text and member.name in ready:
            yield ClusterProblem(DegradedReason.MEMBERS_UNFIT, f"{member.name} {text}")


def _describe_health(member: ObservedMember) -> str:
    if member.unhealthy_because:
        return f"is unhealthy: {member.unhealthy_because}"
    if not member.healthy:
        return "does not respond to the leader"
    return "" if member.caught_up else "lags"


def _kubectl(*words: str) -> str:
    return format_command("kubectl", *words)
