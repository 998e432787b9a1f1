"""Moves the members to a changed storage class, one disk at a time and the leader's last (ADR-0052). Pure.

After a trial claim of the new class has worked, the StatefulSet is recreated with it. Then one claim is deleted with
its pod, and the rules for a lost disk replace that member. The next disk follows when all members are healthy again,
and after another trial, because a quota or a pool may have run out.
"""

from typing import Final

from sybline_operator.planning.decision import Goal, Plan
from sybline_operator.planning.observation import FenceTarget, ObservedClaim, ObservedCluster, ObservedMembership
from sybline_operator.planning.reasons import Refusal
from sybline_operator.planning.rolling import plan_wait_for_pod, restart_next
from sybline_operator.planning.steps import ReplaceDisk, ReplaceWorkload, RestartPod

_VOTERS_MIN: Final = 3  # With fewer, every disk is needed for the quorum.


def list_misplaced_claims(storage_class: str | None, replicas: int, seen: ObservedCluster) -> list[ObservedClaim]:
    """Return the claims of the desired members that have another class, the highest ordinal first."""
    claims = (seen.claims.get(seen.names.claim(ordinal)) for ordinal in reversed(range(replicas)))
    return [claim for claim in claims if claim is not None and storage_class not in (None, claim.storage_class)]


def _list_retained_claims(goal: Goal, seen: ObservedCluster) -> list[str]:
    """Return the claims of another class that a scale-down has left. They still have messages."""
    return [
        name
        for name, claim in sorted(seen.claims.items())
        if (seen.names.ordinal_of_claim(name) or 0) >= goal.replicas
        and goal.storage_class not in (None, claim.storage_class)
        and not claim.deleting
    ]


def is_class_untested(goal: Goal, seen: ObservedCluster) -> bool:
    """Return whether the class is new to a cluster with data: neither the StatefulSet nor a volume has it."""
    if goal.storage_class is None or seen.workload is None or not seen.bootstrapped_uid:
        return False
    in_use = {seen.workload.storage_class, *(claim.storage_class for claim in seen.claims.values() if claim.bound)}
    return goal.storage_class not in in_use


def needs_trial(goal: Goal, seen: ObservedCluster) -> bool:
    """Return whether a trial claim should exist now."""
    if goal.hibernate or not seen.bootstrapped_uid:
        return False
    if is_class_untested(goal, seen):
        return True
    # A trial ends with each replacement, and so leaves its share of a quota to the member's new claim.
    claims = (seen.claims.get(seen.names.claim(ordinal)) for ordinal in range(goal.replicas))
    have_disks = all(claim is not None and claim.bound and not claim.deleting for claim in claims)
    may_move = goal.may_move_disks and goal.replicas >= _VOTERS_MIN
    return have_disks and may_move and bool(list_misplaced_claims(goal.storage_class, goal.replicas, seen))


def is_move_requested(storage_class: str | None, seen: ObservedCluster) -> bool:
    """Return whether a user has changed the class. Otherwise, disks of another class were adopted as they are."""
    return seen.was_moving_disks or (seen.workload is not None and seen.workload.storage_class != storage_class)


def moving_to_status(goal: Goal, seen: ObservedCluster) -> str | None:
    """Return `status.movingToStorageClass`, which remembers the request once the StatefulSet has the new class."""
    if is_class_untested(goal, seen) and not (seen.trial.has_passed or seen.was_moving_disks):
        return None  # Otherwise, the revert of a typo would count as a request to move adopted disks.
    is_moving = list_misplaced_claims(goal.storage_class, goal.replicas, seen) or _list_retained_claims(goal, seen)
    return goal.storage_class if is_moving and is_move_requested(goal.storage_class, seen) else None


def prepare_move(goal: Goal, seen: ObservedCluster) -> Plan | None:
    """Plan the steps that touch no data and need no approval, and so also repair a mistyped class."""
    workload = seen.workload
    if workload is None or workload.deleting or (is_class_untested(goal, seen) and not seen.trial.has_passed):
        return None
    if workload.has_other_class(goal.storage_class):
        is_new = not seen.bootstrapped_uid and not any(claim.bound for claim in seen.claims.values())
        is_running = bool(seen.bootstrapped_uid) and seen.membership is not None
        return Plan(ReplaceWorkload(workload.uid, "")) if (is_new or is_running) and not workload.refused else None
    for pod in reversed(seen.retained_pods) if seen.was_moving_disks or goal.storage_class is None else ():
        claim = seen.claims.get(seen.names.claim_of(pod.name))
        if claim is None or not claim.has_other_class(goal.storage_class) or pod.running or pod.terminating:
            continue
        if claim.is_labelled and not (claim.bound or claim.capacity_bytes):
            return Plan(ReplaceDisk(FenceTarget(pod.name, pod.uid, claim.name, claim.uid)))
    return None


def move_next_disk(goal: Goal, seen: ObservedCluster, membership: ObservedMembership) -> Plan | None:
    """Plan to replace the next disk of another class, if every other member has a good copy of everything."""
    claims, workload = list_misplaced_claims(goal.storage_class, goal.replicas, seen), seen.workload
    assert workload is not None
    if not claims:
        return None
    if is_class_untested(goal, seen) and not seen.trial.has_passed:
        return _await_trial(goal, seen)
    if workload.storage_class != goal.storage_class:
        text = f"the StatefulSet cannot be created again with the new storage class: {workload.refused}"
        return Plan(waiting=text, refusal=Refusal.DISK_CANNOT_MOVE)
    # A replacement that has begun is finished, even if its window has closed since.
    begun = [claim for claim in claims if claim.deleting] if seen.was_moving_disks else []
    if not (goal.may_move_disks or begun):
        return Plan(refusal=Refusal.RESTART_WAITS)
    if goal.replicas < _VOTERS_MIN:
        text = f"disks move to another storage class only with {_VOTERS_MIN} or more members"
        return Plan(waiting=text, refusal=Refusal.DISK_CANNOT_MOVE)
    if (unfit := _await_healthy_members(goal, seen, membership)) is not None:
        return unfit
    return _replace_disk(claims, goal, seen, membership)


def _replace_disk(
    claims: list[ObservedClaim], goal: Goal, seen: ObservedCluster, membership: ObservedMembership
) -> Plan:
    going = [claim for claim in claims if claim.deleting]
    next_claims = going or claims
    pods = [pod for claim in next_claims if (pod := seen.pod_named(seen.names.pod_of(claim.name))) is not None]
    plan = restart_next(pods, seen, membership, "")
    if not isinstance(plan.step, RestartPod):
        return plan
    claim = seen.claims[seen.names.claim_of(plan.step.pod)]
    for other in seen.pods:
        if not claim.deleting and seen.is_claim_deleting(other.name):
            return Plan(waiting=f"the disk of {other.name} is being deleted", refusal=Refusal.DISK_DELETED)
    if not (going or seen.trial.has_passed):
        return _await_trial(goal, seen)
    return Plan(ReplaceDisk(FenceTarget(plan.step.pod, plan.step.uid, claim.name, claim.uid)))


def report_retained_claims(goal: Goal, seen: ObservedCluster, membership: ObservedMembership) -> Plan | None:
    """Announce retained claims of another class. They are the user's to delete, and the cluster is ready meanwhile."""
    if not (claims := _list_retained_claims(goal, seen)):
        return None
    text = f"retained claims do not have spec.storage.className: to finish the move, delete {', '.join(claims)}"
    return Plan(refusal=Refusal.OLD_DISKS_RETAINED, notice=text)


def _await_trial(goal: Goal, seen: ObservedCluster) -> Plan:
    what = f"spec.storage.className: the trial of {goal.storage_class!r} with the claim {seen.names.trial}"
    if not seen.trial.failure:
        return Plan(waiting=f"{what} is running")
    return Plan(waiting=f"{what} fails, so no disk is replaced: {seen.trial.failure}", refusal=Refusal.DISK_CANNOT_MOVE)


def _await_healthy_members(goal: Goal, seen: ObservedCluster, membership: ObservedMembership) -> Plan | None:
    for name in map(seen.names.pod, range(goal.replicas)):
        pod, members = seen.pod_named(name), membership.members_named(name)
        is_fit = bool(members) and all(each.voter and each.is_healthy_and_caught_up for each in members)
        if pod is None or not pod.ready or not is_fit:
            return plan_wait_for_pod(f"the next disk is replaced when {name} serves and has caught up", pod)
        integrity = members[0].integrity
        if integrity is not None and (integrity.damaged_files or integrity.lost_messages or integrity.state_disputed):
            text = f"no disk is replaced while {name} has damaged data, because it may hold the only good copy"
            return Plan(waiting=text, refusal=Refusal.NOT_SAFE_TO_STOP)
    return None
