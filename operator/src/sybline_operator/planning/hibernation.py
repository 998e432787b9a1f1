"""Plans `spec.hibernate`: all pods stop at once, and the disks stay. Pure.

Waking needs no rule of its own, because `repair_pods` brings back the pods of all known members.
"""

from sybline_operator.planning.decision import Goal, Plan
from sybline_operator.planning.observation import ObservedCluster
from sybline_operator.planning.reasons import Refusal
from sybline_operator.planning.steps import SetReplicas, WriteTemplate


def is_stopped(goal: Goal, seen: ObservedCluster) -> bool:
    """Return whether the members have been told to stop for a hibernation."""
    return goal.hibernate and are_members_stopped(seen)


def are_members_stopped(seen: ObservedCluster) -> bool:
    """Return whether no member is meant to run."""
    return not seen.pods if seen.workload is None else seen.workload.replicas == 0


def plan_hibernation(goal: Goal, seen: ObservedCluster, awake: Plan) -> Plan:
    """Return the next step toward a hibernation. `awake` is the plan without one. It needs no login and no quorum."""
    if not is_stopped(goal, seen):
        # A recovery must finish, and a missing StatefulSet must adopt its pods before it can stop them.
        if seen.recovery.record is not None or seen.workload is None:
            return awake
        if going := [pod.name for pod in seen.pods if seen.is_claim_deleting(pod.name)]:
            text = f"the hibernation waits, because the disk of {', '.join(going)} would be deleted with its pod"
            return awake if awake.step is not None else Plan(waiting=text, refusal=Refusal.NOT_SAFE_TO_STOP)
        return Plan(SetReplicas(0, "spec.hibernate is set"))
    if seen.pods:
        return Plan(waiting=f"these pods stop for the hibernation: {', '.join(pod.name for pod in seen.pods)}")
    if seen.workload is not None and seen.workload.template_hash != goal.template_hash and goal.may_restart:
        return Plan(WriteTemplate(goal.restart_why))  # The members then wake with it, and need no rolling restart.
    return Plan()
