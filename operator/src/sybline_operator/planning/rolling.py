"""Decides which member is restarted next: one at a time, the leader last. Pure."""

from sybline_operator import limits
from sybline_operator.planning.decision import Goal, Plan
from sybline_operator.planning.observation import ObservedCluster, ObservedMember, ObservedMembership, ObservedPod
from sybline_operator.planning.reasons import Refusal
from sybline_operator.planning.steps import HandOver, RestartPod, WriteTemplate


def plan_rolling_restart(goal: Goal, seen: ObservedCluster, membership: ObservedMembership) -> Plan | None:
    """Restart members one at a time, the leader last, each only when all others have caught up.

    An outdated pod that is not ready comes first, even if its member leads, because only the restart may repair it, for
    example if a sidecar fails.
    """
    workload = seen.workload
    assert workload is not None
    if workload.template_hash != goal.template_hash:
        return Plan(WriteTemplate(goal.restart_why)) if goal.may_restart else None
    outdated = [pod for pod in seen.retained_pods if pod.template != workload.template_hash]
    if not outdated or not goal.may_restart:
        return None
    if any(seen.pod_named(member.name) is None for member in seen.stateful_set_members):
        return Plan(waiting="a pod is missing")
    unready = [pod for pod in outdated if not pod.ready and not pod.terminating and not pod.is_lost]
    for pod in seen.retained_pods:
        # Do not wait for a new pod without a node. One that has a node shows whether the template works.
        if not pod.ready and pod not in unready and (pod.node or membership.members_named(pod.name)):
            return plan_wait_for_pod(f"{pod.name} is not ready", pod)
    if not unready and (cut_off := _await_session_store(seen, workload.template_hash)):
        return cut_off
    highest_first = sorted(unready or outdated, key=lambda pod: -pod.ordinal)
    return restart_next(highest_first, seen, membership, goal.restart_why)


def _await_session_store(seen: ObservedCluster, template: str) -> Plan | None:
    """Pause the rollout if a restarted member cannot use Redis, because its settings or password may be wrong.

    The other members still accept logins, or at least have cached sessions, which a restart would drop.
    """
    for pod in seen.retained_pods:
        status = seen.statuses.get(pod.name)
        if pod.template == template and status is not None and (why := status.session_store_unreachable_because):
            return Plan(waiting=f"{pod.name} cannot use Redis: {why}", refusal=Refusal.SESSION_STORE_UNREACHABLE)
    return None


def restart_next(outdated: list[ObservedPod], seen: ObservedCluster, membership: ObservedMembership, why: str) -> Plan:
    """Plan to restart the first of these pods that is safe to stop, or else to transfer leadership or to wait."""
    members = {member.name: member for member in membership.members}
    followers = [pod for pod in outdated if not (m := members.get(pod.name)) or not m.leads]
    # Restart a member that lags first: it blocks the others, and the change may help it.
    followers.sort(key=lambda pod: (m := members.get(pod.name)) is not None and m.is_healthy_and_caught_up)
    pod = (followers or outdated)[0]
    member = members.get(pod.name)
    if seen.would_lose_needed_disk(pod.name):
        text = f"{pod.name} cannot be restarted: its disk is needed, but would be deleted with the pod"
        return Plan(waiting=text, refusal=Refusal.NOT_SAFE_TO_STOP)
    restart = RestartPod(pod.name, pod.uid, why)
    if member is None or len(membership.voters) <= 2:
        # One or two members tolerate no loss, so the service pauses in any case.
        return Plan(restart)
    if member.leads:
        return transfer_leadership(member, seen, membership, f"{pod.name} is restarted")
    verdict = seen.verdicts.get(member.id)
    if verdict is None or not verdict.allowed:
        reason = "no verdict" if verdict is None else verdict.text
        text = f"{pod.name} cannot be restarted: {reason}"
        return Plan(waiting=text, refusal=Refusal.NOT_SAFE_TO_STOP)
    return Plan(restart)


def restart_lagging_learner(learner: ObservedMember, goal: Goal, seen: ObservedCluster) -> Plan | None:
    """Plan to restart a learner that fails to catch up and has an outdated pod template.

    The new template may help, for example with more CPU. Learners do not vote, so the restart cannot break the quorum.
    """
    pod, workload = seen.pod_named(learner.name), seen.workload
    assert workload is not None
    if not goal.may_restart or pod is None or pod.terminating or pod.running_s < limits.START_S:
        return None
    if pod.template == goal.template_hash:
        return None
    if workload.template_hash != goal.template_hash:
        return Plan(WriteTemplate(goal.restart_why))
    return Plan(RestartPod(pod.name, pod.uid, goal.restart_why))


def update_template_summary(goal: Goal, seen: ObservedCluster, membership: ObservedMembership) -> Plan | None:
    """Plan to update the pod template's `TemplateSummary` annotation after a spec change that needs no restart."""
    workload = seen.workload
    assert workload is not None
    if workload.template_hash != goal.template_hash or workload.template_summary == goal.template_summary:
        return None
    return Plan(WriteTemplate())


def await_pods(goal: Goal, seen: ObservedCluster, membership: ObservedMembership) -> Plan | None:
    """Wait for recently restarted pods, so that a rollout counts as finished only when all members are ready.

    The wait times out after START_S. A missing pod has no timestamps, so its downtime is estimated as the time for
    which the cluster has been degraded.
    """
    for member in seen.stateful_set_members:
        pod = seen.pod_named(member.name)
        away_s = seen.degraded_s if pod is None else pod.unready_s
        if (pod is None or not (pod.ready or pod.is_lost)) and away_s < limits.START_S:
            return Plan(waiting=f"{member.name} does not serve again yet")
    return None


def report_pending_restart(goal: Goal, seen: ObservedCluster, membership: ObservedMembership) -> Plan | None:
    """Report a restart that waits for approval or for a window."""
    if goal.may_restart or all(pod.template == goal.template_hash for pod in seen.retained_pods):
        return None
    return Plan(refusal=Refusal.RESTART_WAITS)


def plan_wait_for_pod(what: str, pod: ObservedPod | None) -> Plan:
    """Return a plan that waits with the message `what`, plus the reason why the pod cannot start, if known."""
    if pod is None or not pod.trouble:
        return Plan(waiting=what)
    return Plan(waiting=f"{what}: {pod.trouble}", refusal=Refusal.POD_CANNOT_START)


def transfer_leadership(
    member: ObservedMember, seen: ObservedCluster, membership: ObservedMembership, why: str
) -> Plan:
    """Transfer leadership to a healthy voter that has caught up, and has no alarm unless all have one."""
    fit = [m for m in membership.voters if m.id != member.id and m.is_healthy_and_caught_up]
    if not fit:
        text = f"no other member is healthy and caught up, so none can lead instead of {member.name}"
        return Plan(waiting=text, refusal=Refusal.NOBODY_TO_LEAD)
    if not all(map(seen.blocks_publishes_as_leader, (member, *fit))):
        fit = [other for other in fit if not seen.blocks_publishes_as_leader(other)]
    if not fit:
        text = f"every member that could lead instead of {member.name} has a disk or memory alarm"
        return Plan(waiting=text, refusal=Refusal.NOBODY_TO_LEAD)
    # Choose the lowest ordinal, because it stays when the cluster shrinks further.
    return Plan(HandOver(min(fit, key=lambda other: (len(other.name), other.name)).id, why))
