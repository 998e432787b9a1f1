"""Restores a missing StatefulSet and missing pods, and replaces pods that cannot start. Pure."""

from collections.abc import Iterable, Sequence

from sybline_operator import limits
from sybline_operator.planning.decision import Goal, Plan
from sybline_operator.planning.observation import ObservedCluster, ObservedMember, ObservedPod, ObservedStatefulSet
from sybline_operator.planning.steps import RestartPod, SetReplicas, WriteTemplate


def repair_pods(goal: Goal, seen: ObservedCluster) -> Plan | None:
    """Plan to restore a missing StatefulSet or pods, or to replace stuck pods that have an outdated template."""
    if seen.workload is None:
        return Plan(SetReplicas(replicas_needed(goal, seen), "the StatefulSet is gone"))
    if seen.workload.deleting:
        return Plan(waiting="the StatefulSet is being deleted")
    if seen.membership is None and seen.workload.replicas < (known := _replicas_for_known_members(goal, seen)):
        return Plan(SetReplicas(known, "pods of members are missing"))
    applied = seen.workload.template_hash
    may_write = applied != goal.template_hash and goal.may_repair
    if may_write and _has_rejected_pods(seen, seen.workload):
        return Plan(WriteTemplate(goal.restart_why))
    for pod in seen.pods:
        if not _is_stuck(pod, goal, seen) or seen.would_lose_needed_disk(pod.name):
            continue
        if (may_write or pod.template == applied) and _should_await_container_restart(pod, goal):
            continue
        # An unscheduled pod is helped only by a template that changes where it may run.
        is_repairable = pod.node or goal.may_restart or goal.affects_scheduling
        if may_write and is_repairable:
            return Plan(WriteTemplate(goal.restart_why))
        if pod.template != applied:
            why = pod.trouble or f"not ready for {pod.stuck_s:.0f} s"
            return Plan(RestartPod(pod.name, pod.uid, f"it could not start: {why}"))
    return None


def _has_rejected_pods(seen: ObservedCluster, workload: ObservedStatefulSet) -> bool:
    """Return whether pods are missing because the API server rejects them, for example because of a quota.

    A just-deleted pod is missing too, so a bootstrapped cluster must have been degraded for at least STUCK_S.
    """
    is_late = seen.degraded_s >= limits.STUCK_S or not seen.bootstrapped_uid
    missing = any(seen.pod(ordinal) is None for ordinal in range(workload.replicas))
    return missing and is_late and workload.is_generation_observed


def _is_stuck(pod: ObservedPod, goal: Goal, seen: ObservedCluster) -> bool:
    """Return whether a pod fails to become ready and is safe to delete.

    A pod whose container is not running can be deleted, because it serves no client. A crash-looping pod can be deleted
    if the quorum survives without it, if a cluster of one or two members has already lost its quorum, or if
    incompatible pod templates may have partitioned the members.

    The same applies to a pod with an outdated template that stays unready for no known reason, since the new template
    may fix a volume or sidecar. Members that are catching up or waiting for a peer are excluded. A pod on an
    unreachable node is never deleted, because it may still be running.
    """
    limit_s = limits.START_S if pod.running else limits.STUCK_S  # a running member may be reading a long log
    is_late = pod.template != goal.template_hash and pod.stuck_s >= limit_s
    if pod.terminating or pod.ready or pod.is_lost or not (pod.trouble or is_late):
        return False
    if pod.is_gated:  # another template does not open a readiness gate
        return False
    if not pod.running:
        return True
    if seen.membership is None:
        if len(seen.recorded) <= 2:
            return is_late and not _waits_for_stopped_peer(pod, seen)
        return is_late and _may_be_partitioned_by_rollout(goal, seen)
    members = seen.membership.members_named(pod.name)
    if not pod.trouble and _makes_progress(pod, members, seen):
        return False
    verdicts = [seen.verdicts.get(member.id) for member in members]
    return all(verdict is not None and verdict.allowed for verdict in verdicts)


def _makes_progress(pod: ObservedPod, members: Sequence[ObservedMember], seen: ObservedCluster) -> bool:
    """Return whether an unready member is making progress: catching up, or waiting to be added to the cluster."""
    if not members:
        return pod.name in seen.identities
    return any(member.healthy and not member.caught_up for member in members)


def _waits_for_stopped_peer(pod: ObservedPod, seen: ObservedCluster) -> bool:
    """Return whether this pod's member responds, while another member's pod is down or failing."""
    others = [each.name for each in seen.recorded.values() if each.name != pod.name]
    running = {each.name for each in seen.pods if each.running and not each.trouble}
    return pod.name in seen.statuses and any(name not in running for name in others)


def _should_await_container_restart(pod: ObservedPod, goal: Goal) -> bool:
    """Return whether to let the kubelet restart a crashed container, instead of replacing its pod.

    While restarts await approval or a maintenance window, a pod is replaced only for a crash loop, not for a single
    crash. A crash loop means being unready for STUCK_S. `pod.stuck_s` cannot measure that, because each container start
    resets it.
    """
    return not goal.may_restart and bool(pod.node) and pod.unready_s < limits.STUCK_S


def _may_be_partitioned_by_rollout(goal: Goal, seen: ObservedCluster) -> bool:
    """Return whether an unfinished rollout may have left old and new pods unable to connect to each other.

    This is assumed if no member is ready, the running pods have different templates, and no majority has the desired
    template yet. An updated majority could form a quorum by itself, so restarting more pods would not help.
    """
    running = {pod.template for pod in seen.pods if pod.running and not pod.is_lost}
    have_it = sum(pod.template == goal.template_hash for pod in seen.pods)
    serves = any(pod.ready for pod in seen.pods) or any(s.ready for s in seen.statuses.values())
    return len(running) > 1 and 2 * have_it <= len(seen.recorded) and not serves


def _replicas_for_known_members(goal: Goal, seen: ObservedCluster) -> int:
    """Return the replica count that covers all members recorded by the last reconcile or reported by a member."""
    names = [each.name for each in seen.recorded.values()]
    for status in seen.statuses.values():
        if seen.bootstrapped_uid and status.cluster_uid == seen.bootstrapped_uid and not status.removed:
            names += [member.name for member in status.configured]
    known = _replicas_to_include_pods(names, seen)
    if seen.bootstrapped_uid and not known:  # such as a restored cluster that never had a leader
        return replicas_needed(goal, seen)
    return known


def replicas_needed(goal: Goal, seen: ObservedCluster) -> int:
    """Return the replica count that covers the current (or else last known) members, at least the desired count."""
    if seen.membership is not None:
        names = [member.name for member in seen.members]
    else:
        names = [
            *(each.name for each in seen.recorded.values()),
            *(pod.name for pod in seen.pods),
            *(seen.names.pod_of(claim) for claim in seen.claims),  # any disk may be needed for a quorum
        ]
    return max(goal.replicas, _replicas_to_include_pods(names, seen), 1)


def _replicas_to_include_pods(names: Iterable[str], seen: ObservedCluster) -> int:
    """Return the size of a StatefulSet that includes all of these pods."""
    ordinals = (seen.names.ordinal(name) for name in names)
    return max((ordinal + 1 for ordinal in ordinals if ordinal is not None), default=0)
