"""Builds the status of a SyblineCluster from the observed state and the plan. Pure.

A condition keeps the time of its last change. An unchanged status is written only once a minute, to refresh
`observedAt`, because each write wakes every watcher. `status.members` is also where the operator persists each member's
PVC UID, so its previous entries are kept while the membership cannot be read.
"""

import hashlib
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Any, Final

from sybline_operator import limits
from sybline_operator.json_object import Json
from sybline_operator.kubernetes_values import seconds_between
from sybline_operator.manifests.workload import amqp_port_of, image_of
from sybline_operator.names import CLIENT_PORT
from sybline_operator.planning import recovery
from sybline_operator.planning.decision import Goal, Plan
from sybline_operator.planning.hibernation import is_stopped
from sybline_operator.planning.losses import TOO_FEW_VOTERS, majority, may_accept_clients, tolerance
from sybline_operator.planning.memory import find_memory_warning, is_too_low
from sybline_operator.planning.observation import (
    ObservedCluster,
    ObservedIntegrity,
    ObservedMember,
    ObservedMemberStatus,
    RecordedMember,
)
from sybline_operator.planning.reasons import AWAKE, HIBERNATED, REFUSALS, Refusal, rejected_step_reason
from sybline_operator.planning.remedies import AWAITED, NEXT_STEP
from sybline_operator.planning.restarts import PendingRestart
from sybline_operator.planning.troubles import (
    ClusterProblem,
    DegradedReason,
    diagnose_pod,
    list_cluster_problems,
    report_missing_stateful_set,
)

CONDITIONS: Final = (
    "Ready",
    "Available",
    "Progressing",
    "Degraded",
    "QuorumHealthy",
    "Recovery",
    "TLSReady",
    "SpecValid",
    "Monitored",
    "Console",
    "BackedUp",
    "BackupVerified",
    "MemorySufficient",
    "Paused",
    "Hibernated",
    "Stalled",
)
# What the STATUS column puts before a message that may not name its subject.
_SUBJECTS: Final = {"BackedUp": "backups: ", "BackupVerified": "backup verification: ", "Console": "console: "}
# The phase covers these: it counts the members that serve, and mentions a pending restart.
_IN_PHASE: Final = {
    TOO_FEW_VOTERS,
    DegradedReason.FEWER_VOTERS,
    DegradedReason.PODS_MISSING,
    DegradedReason.MEMBERS_UNFIT,
    Refusal.RESTART_WAITS,
}


@dataclass(frozen=True, slots=True)
class Condition:
    """A status condition without its timestamp and generation."""

    type: str
    is_true: bool
    reason: str
    message: str = ""
    needs_user: bool = False  # Problems with this reason may pass by themselves, but this one will not.
    parts: tuple[Condition, ...] = ()  # The problems that it sums up, if there may be several.


def build_cluster_status(
    seen: ObservedCluster,
    plan: Plan,
    goal: Goal,
    *,
    generation: int,
    pending: PendingRestart | None = None,
    last_error: str = "",
    done: str = "",
    unwritten: str = "",
) -> tuple[Json, list[Condition]]:
    """Return the status without its conditions, and the conditions.

    `done` is the message of the executed step. `unwritten` names the objects that the API server could not write, and
    why.
    """
    membership = seen.membership
    ready = seen.serving_count
    news = last_error or plan.waiting or plan.notice
    amqp_port = None if seen.workload is None else amqp_port_of(seen.workload.template)
    if plan.refusal is Refusal.RESTART_WAITS and pending is not None:
        news = pending.waits_for()
    status: Json = {
        "observedGeneration": generation,
        "phase": _phase(seen, plan, goal, last_error, done),
        "nextStep": _truncate(news if plan.step is None else type(plan.step).__name__),
        "image": None if seen.workload is None else image_of(seen.workload.template),
        "replicas": len(seen.pods),
        "readyReplicas": ready,
        "selector": ",".join(f"{k}={v}" for k, v in sorted(seen.names.selector.items())),
        "clusterUid": str(seen.bootstrapped_uid or ""),
        # The size in the claim template, which changes only when every disk has grown.
        "storageSize": None if seen.workload is None else seen.workload.storage_size,
        "leader": seen.leader,
        "tolerates": tolerance(seen).to_status(),
        "stateVersion": membership.state_version or None if membership else None,
        "stateVersionHeldBackBecause": membership.state_version_held_back_because if membership else "",
        "configurationVersion": membership.version if membership else None,
        "pendingRestart": None if pending is None else pending.to_status(),
        "recovery": recovery.recovery_status(seen),
        "members": member_rows(seen),
        "endpoints": {
            "clients": f"{seen.names.client_host}:{CLIENT_PORT}",
            "amqp": None if amqp_port is None else f"{seen.names.client_host}:{amqp_port}",
            **seen.endpoints,
        },
        "secrets": {"admin": seen.names.admin_secret},
    }
    found = list_cluster_problems(seen, goal.replicas, may_share_nodes=goal.may_share_nodes)
    if plan.step is None:  # otherwise this step creates the StatefulSet
        found = [*report_missing_stateful_set(seen), *found]
    if unwritten:
        found.insert(0, ClusterProblem(Refusal.OBJECT_NOT_WRITTEN, unwritten))
    facts = _conditions(seen, plan, goal, ready, news, has_failed=bool(last_error))
    facts += [_memory_condition(seen, goal), _degraded_condition(found)]
    return status, _with_hibernation(facts, seen, goal)


def _with_hibernation(facts: list[Condition], seen: ObservedCluster, goal: Goal) -> list[Condition]:
    """Add the condition Hibernated. The absence of members that were stopped on purpose is not a problem."""
    reported = {fact.type: fact for fact in facts}
    if not (is_stopped(goal, seen) or goal.awaits_final_backup):
        is_waking = seen.was_asleep and not reported["Available"].is_true
        return [*facts, Condition(HIBERNATED, False, "Waking" if is_waking else AWAKE)]
    for kind in ("Available", "QuorumHealthy", "Degraded"):
        # This reason records that the Service has never been opened.
        if reported[kind].reason != TOO_FEW_VOTERS or not seen.bootstrapped_uid:
            reported[kind] = Condition(kind, False, HIBERNATED, "spec.hibernate is set")
    is_done = not (seen.pods or goal.awaits_final_backup)
    return [*reported.values(), Condition(HIBERNATED, is_done, HIBERNATED if is_done else "Stopping")]


# These refusals follow from another problem; Ready names that one.
_CONSEQUENCES: Final = {
    Refusal.NO_QUORUM,
    Refusal.NOT_SAFE_TO_STOP,
    Refusal.NOT_SAFE_TO_REMOVE,
    Refusal.NOBODY_TO_LEAD,
}


def ready_condition(facts: list[Condition]) -> Condition:
    """Return the condition Ready, which sums up the others.

    If it is False, it names the cause, not a consequence such as "0 of 3 pods serve".
    """
    reported = {fact.type: fact for fact in facts}
    if amiss := _list_causes(reported):
        return Condition("Ready", False, amiss[0].reason, amiss[0].message)
    if _hibernates(reported):
        return Condition("Ready", True, HIBERNATED, "spec.hibernate is set, and all pods have stopped")
    progress = reported["Progressing"]
    if progress.reason in (Refusal.RESTART_WAITS, Refusal.OLD_DISKS_RETAINED):  # the rest is the user's choice
        return Condition("Ready", True, progress.reason, progress.message)
    return Condition("Ready", True, "AsWanted")


def _hibernates(reported: Mapping[str, Condition]) -> bool:
    return HIBERNATED in reported and reported[HIBERNATED].reason in (HIBERNATED, "Stopping")


def _list_causes(reported: Mapping[str, Condition]) -> list[Condition]:
    """Return the conditions that keep a cluster from being ready, the root causes first."""
    should_be = {"SpecValid": True, "Available": True, "TLSReady": True, "Degraded": False}
    if not reported["Paused"].is_true:
        should_be["Progressing"] = False
    if reported["TLSReady"].reason == "Disabled":
        del should_be["TLSReady"]
    if _hibernates(reported):
        del should_be["Available"]
    amiss = [reported[kind] for kind, wanted in should_be.items() if reported[kind].is_true is not wanted]
    return sorted(amiss, key=_root_cause_sort_key)


def list_problems(facts: list[Condition]) -> list[Condition]:
    """Return every problem in the conditions, first those that keep the cluster from being ready.

    A problem is a reason with a remedy. Both Stalled and the STATUS column are made from this list.
    """
    reported = {fact.type: fact for fact in facts if fact.type not in ("Ready", "Stalled")}
    ordered = dict.fromkeys([*_list_causes(reported), *reported.values()])
    parts = (part for fact in ordered for part in fact.parts or (fact,))
    return [part for part in parts if part.reason in NEXT_STEP or part.reason in AWAITED]


def stalled_condition(facts: list[Condition], *, certain: Collection[str] = ()) -> Condition:
    """Return the condition Stalled, which kstatus treats as a failure. It names the next step, or what is awaited.

    A reason that is in both tables of `remedies` stalls only with `needs_user`, or if it is in `certain`. For example,
    an invalid spec does, but a missing Secret may still appear.
    """
    reported, problems = {fact.type: fact for fact in facts}, list_problems(facts)
    progress = reported["Progressing"]
    is_working = progress.is_true and progress.reason not in REFUSALS and not reported["Paused"].is_true
    for cause in problems:
        if cause.type == "Degraded" and is_working:
            continue  # The operator's steps may end it.
        if cause.needs_user or cause.reason in certain or cause.reason not in AWAITED:
            advice = f". Next step: {NEXT_STEP[cause.reason]}"
            room = limits.STATUS_TEXT_CHARACTERS_MAX - len(advice)
            text = "; ".join(dict.fromkeys(each.message for each in problems if each.reason == cause.reason))
            return Condition("Stalled", True, cause.reason, text[:room].rstrip(".") + advice)
    awaited = "; ".join(dict.fromkeys(AWAITED[each.reason] for each in problems if each.reason in AWAITED))
    return Condition("Stalled", False, "NotStalled", awaited and f"waiting for {awaited}")


def resource_conditions(
    resource: Json, reason: str, message: str, *, is_ready: bool, is_stalled: bool, now: str
) -> list[Json]:
    """Return the conditions of a topology or backup resource: Ready, plus Stalled if `is_stalled`."""
    facts = [Condition("Ready", is_ready, reason, message), Condition("Stalled", True, reason, message)]
    facts = facts if is_stalled else facts[:1]
    before = resource.get("status", {}).get("conditions", ())
    kept = [each for each in before if each["type"] in {fact.type for fact in facts}]
    return merge_conditions(facts, kept, generation=resource["metadata"]["generation"], now=now)


def _root_cause_sort_key(amiss: Condition) -> int:
    """Return a sort key for failing conditions: root causes, then their symptoms, then non-blocking conditions."""
    if amiss.reason not in REFUSALS:
        return 2
    return int(amiss.reason in _CONSEQUENCES)


def with_unready_reason(phase: str, ready: Condition, *, is_done: bool = True) -> str:
    """Add the reason why the cluster is not ready to `phase`, the STATUS column of `kubectl get`.

    If the operator has no work left (`is_done`), the reason is appended. Otherwise it is prepended if it is a root
    cause, and omitted if it is only a symptom or blocks nothing.
    """
    if ready.is_true or (ready.message and ready.message in phase):
        return phase
    if is_done:
        return _truncate(f"{phase}; {ready.message or ready.reason}")
    return _truncate(f"{ready.message}; {phase[:1].lower()}{phase[1:]}") if _root_cause_sort_key(ready) == 0 else phase


def list_remarks(seen: ObservedCluster, plan: Plan, backup_warning: str, scope_warning: str = "") -> list[str]:
    """Return the warnings that have no condition. Each may end by itself, or is what the spec asks for."""
    remarks = {}
    if (membership := seen.membership) is not None:
        is_rolled_out = plan.is_done and plan.refusal is not Refusal.RESTART_WAITS
        remarks["the upgrade is held back"] = membership.state_version_held_back_because if is_rolled_out else ""
        remarks["clocks differ"] = membership.clock_warning
    remarks["the last backup warns"] = backup_warning
    remarks["scopes grant nothing"] = scope_warning
    return [f"{subject}: {text}" for subject, text in remarks.items() if text]


def with_problems(phase: str, facts: list[Condition], remarks: Collection[str] = ()) -> str:
    """Append to `phase`, the STATUS column, each problem that it lacks, and `remarks`.

    If there is too little room, the longest texts are cut, so that none is pushed out.
    """
    texts = [phase]
    for problem in list_problems(facts):
        if problem.reason not in _IN_PHASE and not any(problem.message in text for text in texts):
            texts.append(_SUBJECTS.get(problem.type, "") + problem.message)
    texts += remarks
    for width in range(limits.STATUS_TEXT_CHARACTERS_MAX, 0, -1):
        if len(joined := "; ".join(text[:width] for text in texts)) <= limits.STATUS_TEXT_CHARACTERS_MAX:
            break
    return joined


def refresh_in_s(status: Mapping[str, Any], now: str) -> float:
    """Return the seconds until `status.observedAt` must be refreshed, or 0 if it is due."""
    observed_at = status.get("observedAt")
    return max(0.0, limits.STATUS_REFRESH_S - seconds_between(observed_at, now)) if observed_at else 0.0


def merge_conditions(facts: list[Condition], before: list[Json], *, generation: int, now: str) -> list[Json]:
    """Return the conditions in order, each with its transition time. The last condition of a type wins."""
    old = {condition["type"]: condition for condition in before}
    for fact in {fact.type: fact for fact in facts}.values():
        value = "True" if fact.is_true else "False"
        known = old.get(fact.type, {})
        # The time without a quorum must not include a hibernation, or a recovery would be offered at once.
        has_woken = known.get("reason") == HIBERNATED != fact.reason
        changed = now if known.get("status") != value or has_woken else known["lastTransitionTime"]
        old[fact.type] = {
            "type": fact.type,
            "status": value,
            "reason": fact.reason,
            "message": _truncate(fact.message),
            "observedGeneration": generation,
            "lastTransitionTime": changed,
        }
    return [old[kind] for kind in CONDITIONS if kind in old]


def has_changed(status: Mapping[str, Any], before: Mapping[str, Any]) -> bool:
    """Return whether the status differs from the stored one."""
    return any(before.get(key) != _without_null_fields(value) for key, value in status.items())


def _without_null_fields(value: Any) -> Any:
    """Return a value as a merge patch stores it: a null removes its key."""
    if not isinstance(value, dict):
        return value
    return {key: _without_null_fields(inner) for key, inner in value.items() if inner is not None}


def _phase(seen: ObservedCluster, plan: Plan, goal: Goal, last_error: str, done: str) -> str:
    if goal.paused:
        return "Paused"
    if goal.spec_refused:
        return _truncate(f"The spec is invalid: {goal.spec_refused}")
    if last_error:
        return _truncate(f"Retrying: {last_error}")
    if plan.step is not None:
        return _truncate(done or f"In progress: {type(plan.step).__name__}")
    if plan.waiting:
        return _truncate(f"Waiting: {plan.waiting}")
    if goal.hibernate:
        return _truncate("; ".join(filter(None, (HIBERNATED, plan.notice))))
    serving = f"{seen.serving_count} of {goal.replicas} members serve"
    notice = "a restart is pending" if plan.refusal is Refusal.RESTART_WAITS else plan.notice
    return _truncate(f"{serving}; {notice}") if notice else serving


def _conditions(
    seen: ObservedCluster, plan: Plan, goal: Goal, ready: int, news: str, *, has_failed: bool
) -> list[Condition]:
    return [
        _spec_condition(seen, goal),
        Condition("Paused", goal.paused, "Paused" if goal.paused else "Running"),
        _quorum_condition(seen, goal),
        _recovery_condition(seen, goal),
        _available_condition(seen, goal, ready),
        Condition("Progressing", not plan.is_done, _progressing_reason(plan, has_failed=has_failed), news),
    ]


def _spec_condition(seen: ObservedCluster, goal: Goal) -> Condition:
    if goal.spec_refused:
        return Condition("SpecValid", False, Refusal.SPEC_REFUSED, goal.spec_refused)
    if seen.foreign_object:
        return Condition("SpecValid", False, Refusal.FOREIGN_OBJECT, seen.foreign_object)
    leader = seen.statuses.get(seen.leader)  # The leader's settings and definitions are the effective ones.
    return Condition("SpecValid", True, "Accepted", "" if leader is None else "; ".join(leader.settings_outweighed))


def _available_condition(seen: ObservedCluster, goal: Goal, ready: int) -> Condition:
    if not may_accept_clients(goal.replicas, seen):
        return Condition("Available", False, TOO_FEW_VOTERS, _too_few_voters_message(seen, goal))
    serves = ready > 0 and seen.is_open  # a member is ready only under a leader
    return Condition(
        "Available", serves, "Serving" if serves else "NotServing", f"{ready} of {goal.replicas} pods serve"
    )


def _too_few_voters_message(seen: ObservedCluster, goal: Goal) -> str:
    voters = len(seen.voters)
    return (
        f"clients can connect when {majority(goal.replicas)} of {goal.replicas} members vote, now {voters} "
        f"{'does' if voters == 1 else 'do'}: before that, the loss of one disk could lose confirmed messages"
    )


def _quorum_condition(seen: ObservedCluster, goal: Goal) -> Condition:
    if seen.membership is not None and not may_accept_clients(goal.replicas, seen):
        return Condition("QuorumHealthy", False, TOO_FEW_VOTERS, _too_few_voters_message(seen, goal))
    if seen.membership is not None:
        return Condition("QuorumHealthy", True, "LeaderConfirmed")
    if seen.locked_out:
        return Condition("QuorumHealthy", seen.has_leader, Refusal.LOGIN_REFUSED, seen.locked_out)
    loss = recovery.assess_quorum_loss(seen)
    if loss is None:
        return Condition("QuorumHealthy", False, "NotFounded", "the cluster has not been bootstrapped yet")
    reason = Refusal.QUORUM_LOST if loss.is_offered else "NoLeader"
    return Condition("QuorumHealthy", False, reason, loss.text)


def _recovery_condition(seen: ObservedCluster, goal: Goal) -> Condition:
    """Return the Recovery condition: quorum recovery is running, was rejected, can be requested, or is not needed."""
    if seen.recovery.record is not None:
        return Condition("Recovery", True, "UnderWay", f"as requested: {seen.recovery.record.request}")
    loss = recovery.assess_quorum_loss(seen)
    is_offered = loss is not None and loss.is_offered
    if wrong := recovery.why_rejected(goal.recovery, seen):
        needs_user = loss is None or is_offered or seen.recovery.is_unreadable
        return Condition("Recovery", False, Refusal.RECOVERY_REFUSED, wrong, needs_user)
    return Condition("Recovery", False, "Offered" if is_offered else "NotNeeded")


def _memory_condition(seen: ObservedCluster, goal: Goal) -> Condition:
    trouble = find_memory_warning(seen, goal.memory_limit)
    if trouble is None:
        return Condition("MemorySufficient", True, "NoWarning")
    stays = is_too_low(goal.memory_limit) or all(pod.template == goal.template_hash for pod in seen.pods)
    needs_user = trouble.reason is Refusal.MEMORY_LIMIT_LOW and stays
    return Condition("MemorySufficient", False, trouble.reason, trouble.text, needs_user)


def _degraded_condition(found: list[ClusterProblem]) -> Condition:
    reason = found[0].reason if found else DegradedReason.ALL_FIT
    parts = tuple(Condition("Degraded", True, trouble.reason, trouble.text) for trouble in found)
    return Condition("Degraded", bool(found), reason, "; ".join(trouble.text for trouble in found), parts=parts)


def _progressing_reason(plan: Plan, *, has_failed: bool) -> str:
    if plan.step is not None:
        step = type(plan.step).__name__
        return rejected_step_reason(step) if has_failed else step
    if plan.refusal is not None:
        return plan.refusal
    return "Waiting" if plan.waiting else "Done"


def _truncate(text: str) -> str:
    return text[: limits.STATUS_TEXT_CHARACTERS_MAX]


def member_rows(seen: ObservedCluster) -> list[Json]:
    """Return `status.members`: the members (without a leader, the last known ones), then the other pods."""
    if seen.membership is not None:
        rows = [_member_row(seen, member) for member in seen.members]
    else:
        rows = [_unknown_role_member_row(seen, each.name, member, each) for member, each in seen.recorded.items()]
    named = {row["name"] for row in rows}
    return rows + [_unknown_role_member_row(seen, pod.name) for pod in seen.pods if pod.name not in named]


def _integrity_status(seen: ObservedIntegrity) -> Json:
    return {
        "damagedFiles": seen.damaged_files,
        "repairs": seen.repairs,
        "lostMessages": seen.lost_messages,
        "scrubAgeHours": seen.scrub_age_hours,
        "stateDisputed": seen.state_disputed,
        "stateDivergences": seen.state_divergences,
    }


def _member_row(seen: ObservedCluster, member: ObservedMember) -> Json:
    verdict = seen.verdicts.get(member.id)
    lag_entries = 0 if member.caught_up else member.rounded_lag
    blocked_by = "NO_VERDICT" if verdict is None else ("" if verdict.allowed else verdict.reason)
    return {
        "name": member.name,
        "memberId": str(member.id),
        "role": "leader" if member.leads else ("voter" if member.voter else "learner"),
        "caughtUp": member.caught_up,
        **({} if lag_entries is None else {"lagEntries": lag_entries}),
        **({} if member.integrity is None else {"integrity": _integrity_status(member.integrity)}),
        **_pod_fields(seen, member.id, member.name),
        "safeToStop": not blocked_by,
        "blockedBy": blocked_by,
    }


def _unknown_role_member_row(
    seen: ObservedCluster, name: str, member: int = 0, known: RecordedMember | None = None
) -> Json:
    """Return a `status.members` entry with role "unknown", used if there is no leader or the pod has not joined."""
    own = {"memberId": str(member)} if known is not None else {}
    return {"name": name, "role": "unknown", **own, **_pod_fields(seen, member, name)}


def _pod_fields(seen: ObservedCluster, member: int, name: str) -> Json:
    """Return the status fields about a member's pod, version and disk."""
    pod = seen.pod_named(name)
    status = seen.self_reported_status(member, name)
    return {
        "version": status.version if status is not None else "",
        "node": pod.node if pod is not None else "",
        "claimUid": _claim_uid(seen, member, name),
        "settings": config_reload_state(status, seen.settings_file),
        "ready": pod is not None and pod.ready,
        "trouble": _describe_problems(seen, member, name),
        **({"alarms": list(status.alarms)} if status is not None and status.alarms else {}),
    }


def config_reload_state(status: ObservedMemberStatus | None, file: str) -> str:
    """Return a member's config status: "inForce" (applied), "pending", its rejection reason, or "" if unknown."""
    if status is None or not status.config_sha256:
        return ""
    if status.settings_refused_because:
        return _truncate(status.settings_refused_because)
    digest = hashlib.sha256(file.encode()).hexdigest()
    return "pending" if status.config_sha256 != digest or status.settings_pending else "inForce"


def _claim_uid(seen: ObservedCluster, member: int, name: str) -> str:
    """Return the PVC UID to record for a member in `status.members`.

    The UID is recorded when the member first responds, and then kept, so that a replaced PVC can be detected. Only a
    single-member cluster records the new UID of a replaced PVC, because it has no other replica to recover from.
    """
    known, claim = seen.recorded.get(member), seen.claims.get(seen.names.claim_of(name))
    is_alone = len(seen.members) == 1
    if known is not None and known.claim_uid and not is_alone:
        return known.claim_uid
    if claim is not None and seen.self_reported_status(member, name) is not None:
        return claim.uid
    return known.claim_uid if known is not None else ""


def _describe_problems(seen: ObservedCluster, member: int, name: str) -> str:
    pod = seen.pod_named(name)
    trouble = None if pod is None else diagnose_pod(pod, seen)
    texts = ["it has no pod"] if pod is None else ([trouble.text] if trouble else [])
    if seen.has_replaced_claim(member, name):
        texts.append("its claim was created again, so this is another disk")
    elif member in seen.recorded and seen.names.claim_of(name) not in seen.claims:
        texts.append("its claim is gone")
    elif seen.is_claim_deleting(name):
        texts.append("its claim was deleted: the disk will be deleted with the pod")
    return "; ".join(texts)
