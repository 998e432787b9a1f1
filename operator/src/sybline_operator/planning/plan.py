"""Plans the next step from the observed state, one step at a time. Pure.

The rules are in order of urgency: bootstrap, replace pods that cannot start, replace lost disks, finish membership
changes, scale down, scale up, restart, move disks. If the state is uncertain, the planner waits, because a wrong step
could lose data.
"""

from collections.abc import Callable
from dataclasses import replace
from typing import Final

from sybline_operator import limits
from sybline_operator.planning import disks, recovery, storage_class
from sybline_operator.planning.bootstrap import next_bootstrap_step
from sybline_operator.planning.decision import Goal, Plan
from sybline_operator.planning.floor import why_too_old_to_roll
from sybline_operator.planning.hibernation import plan_hibernation
from sybline_operator.planning.losses import may_accept_clients
from sybline_operator.planning.observation import ObservedCluster, ObservedIdentity, ObservedMember, ObservedMembership
from sybline_operator.planning.reasons import Refusal
from sybline_operator.planning.repair import repair_pods
from sybline_operator.planning.rolling import (
    await_pods,
    plan_rolling_restart,
    plan_wait_for_pod,
    report_pending_restart,
    restart_lagging_learner,
    transfer_leadership,
    update_template_summary,
)
from sybline_operator.planning.steps import (
    AddMember,
    DeleteClaim,
    PromoteMember,
    RemoveMember,
    ReplaceWorkload,
    RestartPod,
    SetReplicas,
    Step,
    TakeMessages,
    UpdateMember,
    WriteTemplate,
)

_Rule = Callable[["Goal", ObservedCluster, ObservedMembership], Plan | None]
_COPY: Final = "its claim was created again: the disk may be an older copy"


def make_plan(goal: Goal, seen: ObservedCluster) -> Plan:
    """Return the next step, or what the operator waits for."""
    if goal.paused:
        return Plan(waiting="paused by spec.paused")
    if goal.spec_refused:
        return Plan(waiting=goal.spec_refused, refusal=Refusal.SPEC_REFUSED)
    if seen.foreign_object:
        return Plan(waiting=seen.foreign_object, refusal=Refusal.FOREIGN_OBJECT)
    too_old = why_too_old_to_roll(goal, seen)
    awake = _plan_without_restarts(goal, seen, too_old) if too_old else _plan_awake(goal, seen)
    return plan_hibernation(goal, seen, awake) if goal.hibernate else awake


def _plan_without_restarts(goal: Goal, seen: ObservedCluster, too_old: str) -> Plan:
    """Plan everything but the new pod template, and then report why the members are too old for it."""
    plan = _plan_awake(replace(goal, may_restart=False, may_repair=False), seen)
    if plan.step is None and plan.refusal in (None, Refusal.RESTART_WAITS):
        return Plan(waiting=too_old, refusal=Refusal.MEMBERS_TOO_OLD)
    return plan


def _plan_awake(goal: Goal, seen: ObservedCluster) -> Plan:
    early = (
        recovery.next_step(goal.recovery, seen)
        or _update_pvc_template_metadata(goal, seen)
        or storage_class.prepare_move(goal, seen)
        or next_bootstrap_step(goal, seen)
        or repair_pods(goal, seen)
        or _expand_volumes(goal, seen)
    )
    if early is not None:
        return early
    membership = seen.membership
    if membership is None:
        return _plan_without_quorum(seen)
    if seen.bootstrapped_uid and membership.cluster_uid != seen.bootstrapped_uid:
        return _reject_foreign_cluster(seen, membership)
    if not membership.committed:
        return Plan(waiting="a membership change is in progress")
    for rule in _RULES:
        plan = rule(goal, seen, membership)
        if plan is not None:
            return plan
    return Plan()


# --- a lost quorum ---
def _plan_without_quorum(seen: ObservedCluster) -> Plan:
    if seen.locked_out:
        return Plan(waiting=seen.locked_out, refusal=Refusal.LOGIN_REFUSED)
    if seen.recovery.record is not None:
        text = f"{seen.recovery.record.pod} starts, to continue alone"
        if not seen.recovery.is_ordered:
            text += (
                "; to cancel the recovery, remove the annotation, then delete the ConfigMap "
                f"{seen.names.recovery_config_map}"
            )
        return Plan(waiting=text)
    loss = recovery.assess_quorum_loss(seen)
    refusal = Refusal.NO_QUORUM if _lacks_quorum_for_long(seen) else None
    if loss is None:
        return Plan(waiting="no leader with a quorum responds", refusal=refusal)
    return Plan(waiting=loss.text, refusal=Refusal.QUORUM_LOST if loss.is_offered else refusal)


def _lacks_quorum_for_long(seen: ObservedCluster) -> bool:
    """Return whether the quorum has been missing for longer than an election takes.

    A new cluster has no quorum until it is bootstrapped, and its pods may wait long for a Secret, a volume or an image.
    It therefore gets a longer timeout, counted from when its first member started.
    """
    without_s = seen.recovery.without_quorum_s
    if seen.was_open and not seen.was_asleep:
        return without_s >= limits.ELECTION_S
    return min(without_s, max((pod.running_s for pod in seen.pods), default=0.0)) >= limits.START_S


def _reject_foreign_cluster(seen: ObservedCluster, membership: ObservedMembership) -> Plan:
    text = (
        f"the members that respond belong to cluster {membership.cluster_uid}, not to {seen.bootstrapped_uid}, which "
        "was bootstrapped here: find out why; if they were recovered by hand, empty status.clusterUid"
    )
    return Plan(waiting=text, refusal=Refusal.FOREIGN_CLUSTER)


# --- disks ---
def _plan_disk_step(step: Step | None, goal: Goal, seen: ObservedCluster) -> Plan | None:
    """Plan a step, unless it would give the StatefulSet a storage class that has not passed its trial."""
    is_early = isinstance(step, ReplaceWorkload) and storage_class.is_class_untested(goal, seen)
    return None if step is None or is_early else Plan(step)


def _update_pvc_template_metadata(goal: Goal, seen: ObservedCluster) -> Plan | None:
    return _plan_disk_step(disks.pvc_template_metadata_step(seen), goal, seen)


def _expand_volumes(goal: Goal, seen: ObservedCluster) -> Plan | None:
    """Plan volume expansion. This has high priority, because a full disk may be what blocks the other steps."""
    if plan := _plan_disk_step(disks.next_step(goal.storage_size, seen), goal, seen):
        return plan
    return _report_blocked_expansion(goal, seen) if seen.membership is None else None


def _report_blocked_expansion(goal: Goal, seen: ObservedCluster) -> Plan | None:
    text = disks.expansion_blocker(goal.storage_size, seen)
    return Plan(waiting=text, refusal=Refusal.DISK_CANNOT_GROW) if text else None


def _await_expansion(goal: Goal, seen: ObservedCluster, membership: ObservedMembership) -> Plan | None:
    """Wait for volume expansion to finish. This rule has low priority, because no other step depends on it."""
    describe_pending_expansion = disks.describe_pending_expansion(goal.storage_size, seen)
    return _report_blocked_expansion(goal, seen) or (
        Plan(waiting=describe_pending_expansion) if describe_pending_expansion else None
    )


# --- members ---
def _repair_addresses(goal: Goal, seen: ObservedCluster, membership: ObservedMembership) -> Plan | None:
    """Reset a member's manually changed peer address to its pod's address, so that the other members can reach it."""
    taken = {member.address for member in membership.members}
    for member in seen.stateful_set_members:
        is_there = seen.self_reported_status(member.id, member.name) is not None
        if is_there and seen.names.peer_address(member.name) not in taken:
            return Plan(UpdateMember(member.id, member.name, membership.version))
    return None


def _enable_publishes(goal: Goal, seen: ObservedCluster, membership: ObservedMembership) -> Plan | None:
    """Plan to enable publishes on a new cluster once a majority of `replicas` are voters.

    If `replicas` was lowered, the cluster might otherwise wait forever for the voter count set at bootstrap.
    """
    if membership.voters_awaited and may_accept_clients(goal.replicas, seen):
        return Plan(TakeMessages(membership.version))
    return None


def _replace_lost_disks(goal: Goal, seen: ObservedCluster, membership: ObservedMembership) -> Plan | None:
    """Remove a member whose pod came back with a different disk. That pod later joins as a new learner."""
    for member in membership.members:
        found = seen.identities.get(member.name)
        if found is None or found.id == member.id or member.connected:
            continue
        if member.leads:
            text = f"{member.name} leads, although its pod has another disk"
            return Plan(waiting=text, refusal=Refusal.LEADER_WITHOUT_DISK)
        why = f"its pod has another disk, {_explain_disk_change(seen, member)}"
        return Plan(RemoveMember(member.id, member.name, membership.version, why))
    return None


def _replace_restored_members(goal: Goal, seen: ObservedCluster, membership: ObservedMembership) -> Plan | None:
    """Remove a member whose volume may have been restored from a snapshot, so that it rejoins as a learner.

    A restored volume may lack votes and entries that the member acknowledged, so the member must not vote until it has
    caught up. This can affect every member at once, for example after a move to another storage class. To keep the
    quorum, members are replaced one at a time, each after the previous one has rejoined, and the leader last.
    """
    if len(membership.members) == 1 or _learners_to_promote(goal, seen):
        return None
    if _scale_up(goal, seen, membership) is not None:
        return None
    for member in sorted(membership.members, key=lambda each: each.leads):
        if _has_restored_disk(member, seen):
            return _plan_member_removal(member, seen, membership, _COPY)
    return None


def _has_restored_disk(member: ObservedMember, seen: ObservedCluster) -> bool:
    is_its_own = seen.self_reported_status(member.id, member.name) is not None
    return is_its_own and seen.has_replaced_claim(member.id, member.name)


def _explain_disk_change(seen: ObservedCluster, member: ObservedMember) -> str:
    """Explain why a member's volume has changed, by comparing its current and recorded PVC UIDs."""
    claim = seen.claims.get(seen.names.claim_of(member.name))
    known = seen.recorded.get(member.id)
    if claim is None or known is None or not known.claim_uid:
        return "and its claim is not known"
    if claim.uid == known.claim_uid:
        return "although the claim is the same: it was emptied or exchanged"
    return "because its claim was created again"


def _promote_learners(goal: Goal, seen: ObservedCluster, membership: ObservedMembership) -> Plan | None:
    """Promote learners before starting anything else, one at a time.

    Stuck learners are skipped, so that they do not block the replacement of other lost members.

    With a single voter, promotion waits until two learners have caught up, because with two voters the loss of either
    stops the cluster. If the second learner is stuck, the first is promoted anyway, to have two copies.
    """
    learners = _learners_to_promote(goal, seen)
    if len(learners) == 1 and len(membership.voters) == 1 and goal.replicas > 2:
        joins = _scale_up(goal, seen, membership)
        if joins is not None and joins.refusal is None:
            return joins
    learners = [each for each in learners if seen.may_still_join(each)]
    if not learners:
        return None
    if len(membership.voters) == 1 and goal.replicas > 2:
        learners.sort(key=lambda learner: learner.is_healthy_and_caught_up)
    member = learners[0]
    if _has_restored_disk(member, seen):
        return _plan_member_removal(member, seen, membership, _COPY)
    if member.is_healthy_and_caught_up:
        return Plan(PromoteMember(member.id, member.name, membership.version))
    if not member.healthy:
        return _await_learner(member, seen)
    if (sooner := restart_lagging_learner(member, goal, seen)) is not None:
        return sooner
    lag = "unknown" if member.rounded_lag is None else member.rounded_lag
    return Plan(waiting=f"{member.name} catches up, lag {lag}")


def _learners_to_promote(goal: Goal, seen: ObservedCluster) -> list[ObservedMember]:
    """Return the learners that are to become voters."""
    return [
        member
        for member in seen.stateful_set_members
        if not member.voter and (seen.names.ordinal(member.name) or 0) < goal.replicas
    ]


def _await_learner(learner: ObservedMember, seen: ObservedCluster) -> Plan:
    text = f"{learner.name} must catch up, but the leader cannot reach it"
    return plan_wait_for_pod(text, seen.pod_named(learner.name))


def _await_learners(goal: Goal, seen: ObservedCluster, membership: ObservedMembership) -> Plan | None:
    """Wait for a learner that may never catch up, but only when no other step is left."""
    learners = _learners_to_promote(goal, seen)
    return _await_learner(learners[0], seen) if learners else None


def _add_members_before_removals(goal: Goal, seen: ObservedCluster, membership: ObservedMembership) -> Plan | None:
    """Plan pending member additions before any removal, so that enough members remain for a quorum."""
    plan = _scale_up(goal, seen, membership)
    return plan if plan is not None and plan.step is not None else None


def _scale_down(goal: Goal, seen: ObservedCluster, membership: ObservedMembership) -> Plan | None:
    """Remove surplus members (unhealthy first, then by highest ordinal), their pods and, if configured, their PVCs.

    Each removed member's pod is deleted before the next removal, because clients would stay connected to a pod that can
    no longer serve them.
    """
    workload = seen.workload
    assert workload is not None
    ordinals = {seen.names.ordinal(member.name) for member in membership.members}
    if workload.replicas > goal.replicas and workload.replicas - 1 not in ordinals:
        return Plan(SetReplicas(workload.replicas - 1, "its member has left"))
    surplus = [
        (ordinal, member)
        for member in membership.members
        if (ordinal := seen.names.ordinal(member.name)) is not None and ordinal >= goal.replicas
    ]
    if surplus:
        _, member = min(surplus, key=lambda pair: (pair[1].is_healthy_and_caught_up, -pair[0]))
        if member.voter and member.is_healthy_and_caught_up and len(membership.voters) <= goal.replicas:
            return None  # its copy is needed until the members that will stay have joined
        return _plan_scale_down_removal(member, goal, seen, membership)
    if goal.delete_claims:
        for claim in sorted(seen.claims):
            found, ordinal = seen.claims[claim], seen.names.ordinal_of_claim(claim)
            if ordinal is None or ordinal < goal.replicas or seen.pod(ordinal) is not None:
                continue
            # A user created the claims without our labels. A deleted claim stays while a pod mounts it, for example for
            # a backup.
            if found.is_labelled and not found.deleting:
                return Plan(DeleteClaim(claim, found.uid))
    return None


def _plan_scale_down_removal(
    member: ObservedMember, goal: Goal, seen: ObservedCluster, membership: ObservedMembership
) -> Plan:
    """Plan a member's removal, unless the remaining quorum would depend on a member whose PVC is terminating."""
    left = replace(membership, members=tuple(m for m in membership.members if m.id != member.id))
    then = replace(seen, membership=left)
    staying = (name for ordinal in range(goal.replicas) if left.members_named(name := seen.names.pod(ordinal)))
    going = [name for name in staying if then.would_lose_needed_disk(name)]
    if member.voter and going:
        text = (
            f"{member.name} cannot leave: the disk of {going[0]} is being deleted, but would be needed; when 3 members "
            f"are healthy, delete the pod {going[0]}, so that it gets a new disk"
        )
        return Plan(waiting=text, refusal=Refusal.NOT_SAFE_TO_REMOVE)
    return _plan_member_removal(member, seen, membership, "scaled down")


def _plan_member_removal(
    member: ObservedMember, seen: ObservedCluster, membership: ObservedMembership, why: str
) -> Plan:
    step = RemoveMember(member.id, member.name, membership.version, why)
    if not member.voter:
        return Plan(step)
    if member.leads:
        return transfer_leadership(member, seen, membership, f"{member.name} will leave")
    rest = [other for other in membership.voters if other.id != member.id]
    unfit = [other.name for other in rest if not other.is_healthy_and_caught_up]
    if 2 * len(unfit) >= len(rest):  # the broker would reject it, too
        text = (
            f"{member.name} cannot leave: too few of the {len(rest)} members that stay would be healthy and caught up; "
            f"these are not: {', '.join(unfit)}"
        )
        return Plan(waiting=text, refusal=Refusal.NOT_SAFE_TO_REMOVE)
    return Plan(step)


def _scale_up(goal: Goal, seen: ObservedCluster, membership: ObservedMembership) -> Plan | None:
    """Scale up the StatefulSet, then add the new pods as learners, lowest ordinal first."""
    workload = seen.workload
    assert workload is not None
    if workload.replicas < goal.replicas:
        is_growing = len(membership.members) < goal.replicas
        return Plan(SetReplicas(goal.replicas, "scaled up" if is_growing else "as many as spec.replicas says"))
    refused: Plan | None = None  # a pod that cannot join does not hold up the others
    for ordinal in range(goal.replicas):
        name = seen.names.pod(ordinal)
        if membership.members_named(name):
            continue
        found = seen.identities.get(name)
        if found is not None and found.cluster_uid not in (0, membership.cluster_uid):
            text = (
                f"the disk of {name} belongs to another cluster ({found.cluster_uid:016x}): if it is not "
                f"needed, delete the claim {seen.names.claim(ordinal)} and then the pod"
            )
            plan = Plan(waiting=text, refusal=Refusal.FOREIGN_DISK)
        elif found is not None and (owner := _disk_owner(found, membership)):
            plan = _block_pod_with_duplicate_member_id(owner, name, seen)
        elif found is not None:
            return Plan(AddMember(name, membership.version))
        else:
            plan = _await_new_pod(name, seen)
        if plan.refusal is None:
            return plan
        refused = refused or plan
    return refused


def _disk_owner(found: ObservedIdentity, membership: ObservedMembership) -> ObservedMember | None:
    """Return the current member with the ID in `found`, or None."""
    return next((member for member in membership.members if member.id == found.id), None)


def _block_pod_with_duplicate_member_id(owner: ObservedMember, name: str, seen: ObservedCluster) -> Plan:
    """Block a new pod whose volume holds an existing member's ID. Advise deletion only if the volume is a clone."""
    text = f"the disk of {name} belongs to member {owner.name}, but has another name: it is in use, keep it"
    if seen.self_reported_status(owner.id, owner.name) is not None:
        text = (
            f"the disk of {name} is a copy of the disk of {owner.name}, which is in use: delete the claim "
            f"{seen.names.claim_of(name)} and then the pod"
        )
    return Plan(waiting=text, refusal=Refusal.FOREIGN_DISK)


def _await_new_pod(name: str, seen: ObservedCluster) -> Plan:
    """Wait for a joining pod to start. After a timeout, report it as blocked, with a debugging hint."""
    pod, workload = seen.pod_named(name), seen.workload
    assert workload is not None
    if pod is not None and (pod.trouble or pod.stuck_s < limits.START_S):
        return plan_wait_for_pod(f"{name} starts", pod)
    if pod is None and not workload.is_generation_observed:
        return Plan(waiting=f"{name} starts")
    # The controller creates all pods at once, so a missing pod was rejected, for example by a quota.
    what = f"StatefulSet {seen.names.stateful_set}" if pod is None else f"Pod {name}"
    text = f"{name} does not start: the events of the {what} say why"
    if pod is not None and pod.running:
        text = f"{name} runs, but no member reaches its peer port: see its log and the network policies"
    return Plan(waiting=text, refusal=Refusal.POD_CANNOT_START)


# --- restarts beside the rest ---
def _scale_up_or_restart(goal: Goal, seen: ObservedCluster, membership: ObservedMembership) -> Plan | None:
    """Plan a scale-up step, or else a rolling restart step. A new pod that cannot start does not block restarts."""
    growth = _scale_up(goal, seen, membership)
    if growth is not None and growth.refusal is None:
        return growth
    restart = plan_rolling_restart(goal, seen, membership)
    return growth if restart is None or (growth is not None and restart.step is None) else restart


def _scale_down_or_restart(goal: Goal, seen: ObservedCluster, membership: ObservedMembership) -> Plan | None:
    """Plan a scale-down step. If unhealthy members block it, plan the rolling restart, which may repair them."""
    shrink = _scale_down(goal, seen, membership)
    if shrink is None or shrink.refusal not in (Refusal.NOT_SAFE_TO_REMOVE, Refusal.NOBODY_TO_LEAD):
        return shrink
    restart = plan_rolling_restart(goal, seen, membership)
    # A member that will leave transfers leadership, too. Restarting it as well would move leadership back and forth.
    helps = restart is not None and isinstance(restart.step, WriteTemplate | RestartPod)
    return restart if helps else shrink


_RULES: tuple[_Rule, ...] = (
    _enable_publishes,
    _repair_addresses,
    _replace_lost_disks,
    _promote_learners,
    _add_members_before_removals,
    _replace_restored_members,
    _scale_down_or_restart,
    _scale_up_or_restart,
    update_template_summary,
    _await_learners,
    storage_class.move_next_disk,
    _await_expansion,
    await_pods,
    report_pending_restart,
    storage_class.report_retained_claims,
)
