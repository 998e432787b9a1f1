"""Plans the bootstrap, which happens once, on the first pod, and only if no disk belongs to a cluster. Pure."""

from collections.abc import Sequence

from sybline_operator import limits
from sybline_operator.planning import recovery
from sybline_operator.planning.decision import Goal, Plan
from sybline_operator.planning.observation import FenceTarget, ObservedCluster
from sybline_operator.planning.reasons import Refusal
from sybline_operator.planning.repair import repair_pods, replicas_needed
from sybline_operator.planning.steps import (
    PermitFounding,
    RecordFounding,
    RenewBlankDisk,
    RestartPod,
    SetReplicas,
    WithdrawFounding,
)


def next_bootstrap_step(goal: Goal, seen: ObservedCluster) -> Plan | None:
    """Return the next bootstrap step, or None once the bootstrap is recorded."""
    if seen.bootstrapped_uid:
        # The seed is left over if the operator crashed before deleting it.
        return Plan(RecordFounding(seen.bootstrapped_uid)) if seen.has_seed else None
    going = _await_previous_cluster_deletion(goal, seen)
    if going is not None:
        return going
    membership = seen.membership
    if membership is not None and membership.cluster_uid:
        return Plan(RecordFounding(membership.cluster_uid))
    if seen.claims:
        return _plan_bootstrap_with_existing_disks(goal, seen)
    if not seen.has_seed:
        return Plan(PermitFounding())
    if seen.workload is None or seen.workload.replicas < goal.replicas:
        return Plan(SetReplicas(goal.replicas, "the cluster is new"))
    return repair_pods(goal, seen) or Plan(waiting=f"{seen.names.pod(0)} bootstraps the cluster")


def _await_previous_cluster_deletion(goal: Goal, seen: ObservedCluster) -> Plan | None:
    """Wait while the StatefulSet or PVCs of a deleted SyblineCluster with the same name are terminating.

    The old pods may still be running on terminating volumes. Recording their cluster's UID would make the operator wait
    forever for a cluster that is about to vanish. If any volume is retained, that cluster is adopted instead.
    """
    workload = seen.workload
    if workload is not None and workload.deleting:
        return Plan(waiting="the StatefulSet is being deleted")
    going = sorted(claim.name for claim in seen.claims.values() if claim.deleting)
    has_lasting_disk = workload is not None and len(going) < len(seen.claims)
    if not going or (has_lasting_disk and recovery.reported_cluster_uids(seen)):
        return None
    waits = Plan(waiting=f"these claims are being deleted, and stay while a pod uses them: {', '.join(going)}")
    if workload is None:
        return waits
    for pod in seen.pods:
        if seen.names.claim_of(pod.name) in going and not pod.terminating and seen.is_new(pod.name):
            return Plan(RestartPod(pod.name, pod.uid, "its disk is empty and is being deleted"))
    return repair_pods(goal, seen) or waits


def _plan_bootstrap_with_existing_disks(goal: Goal, seen: ObservedCluster) -> Plan | None:
    """Plan the bootstrap when volumes exist but the status has no cluster UID: adopt their cluster, if any.

    The status is deleted with the resource, but volumes are retained. Bootstrapping before every volume is known to be
    empty could create a second cluster.
    """
    uids = recovery.reported_cluster_uids(seen)
    if len(uids) == 1:
        return Plan(RecordFounding(min(uids)))
    if uids or seen.workload is None:
        # The seed was meant for empty disks, so no pod may start with it now.
        return Plan(WithdrawFounding()) if seen.has_seed else repair_pods(goal, seen)
    needed = replicas_needed(goal, seen)
    if seen.workload.replicas < needed:
        return Plan(SetReplicas(needed, "to find out what is on every disk"))
    first = seen.names.pod(0)
    unknown = [name for name in sorted(seen.claims) if not seen.is_new(seen.names.pod_of(name))]
    if seen.has_seed:
        if unknown or first not in seen.statuses:
            return repair_pods(goal, seen) or Plan(waiting=f"{first} bootstraps the cluster")
        return _recreate_first_pod_and_pvc_if_stuck(seen)
    if unknown:
        return repair_pods(goal, seen) or Plan(waiting=_describe_unknown_disks(unknown, seen))
    return Plan(PermitFounding())


def _describe_unknown_disks(claims: Sequence[str], seen: ObservedCluster) -> str:
    """Return the status message for PVCs that block the bootstrap because they may hold data.

    The message advises deleting them only when their pods are no longer expected to start and report their contents.
    """
    asked = [claim for claim in claims if _may_respond_soon(seen.names.pod_of(claim), seen)]
    if asked:
        return f"inspecting {', '.join(asked)}"
    return (
        f"{', '.join(claims)} may have messages of an earlier cluster, and a new cluster is bootstrapped only when all "
        "disks are known to be empty; delete the claims that are not needed, then their pods"
    )


def _may_respond_soon(name: str, seen: ObservedCluster) -> bool:
    pod = seen.pod_named(name)
    if pod is None:  # the controller creates all pods at once, so a pod that is missing later was rejected
        return seen.workload is not None and not seen.workload.is_generation_observed
    return name not in seen.statuses and pod.unready_s < limits.START_S


def _recreate_first_pod_and_pvc_if_stuck(seen: ObservedCluster) -> Plan:
    """Plan to recreate pod 0 and its empty PVC if the member has not bootstrapped within BOOTSTRAP_S.

    Such a member is waiting to join an existing cluster instead. A PVC that the user may have created is never deleted.
    """
    pod = seen.pod(0)
    claim = seen.claims.get(seen.names.claim(0))
    if pod is None or claim is None or pod.running_s < limits.BOOTSTRAP_S:
        return Plan(waiting=f"{seen.names.pod(0)} bootstraps the cluster")
    # A user may have created this claim. The member cannot tell, because it sees only its own directory.
    if not claim.is_labelled:
        text = (
            f"{claim.name} existed before the cluster, and may have data of another program: if it is not needed, "
            f"delete it, then {pod.name}; otherwise create the cluster under another name"
        )
        return Plan(waiting=text, refusal=Refusal.FOREIGN_DISK)
    return Plan(RenewBlankDisk(FenceTarget(pod.name, pod.uid, claim.name, claim.uid)))
