"""Plans the recovery from quorum loss: finds the most up-to-date survivor and makes it the only voter. Pure.

Recovery starts only on an administrator's request, which identifies the survivor and its log position. First the other
members are fenced: their pods and PVCs are deleted, and the recovery waits until they are gone. Then the recovery file
is written, and the survivor restarts as the sole voter. Progress is stored in a ConfigMap and in the objects
themselves, so every step is idempotent.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

from sybline_operator import limits
from sybline_operator.json_object import Json
from sybline_operator.planning.decision import Plan
from sybline_operator.planning.losses import majority
from sybline_operator.planning.observation import (
    ConfiguredMember,
    FenceTarget,
    ObservedCluster,
    ObservedMemberStatus,
    RecoveryRecord,
)
from sybline_operator.planning.reasons import Refusal
from sybline_operator.planning.steps import (
    BeginRecovery,
    CancelRecovery,
    FenceMember,
    FinishRecovery,
    OrderRecovery,
    RestartPod,
)

COMPLETED = "Completed"


@dataclass(frozen=True, slots=True)
class Survivor:
    """A member that is still reachable after quorum loss, with its self-reported status."""

    pod: str
    status: ObservedMemberStatus

    @property
    def position(self) -> tuple[int, int]:
        """Return the term and index of the last entry, by which Raft compares logs."""
        return self.status.last_log_term, self.status.last_index


@dataclass(frozen=True, slots=True)
class QuorumLoss:
    """A quorum loss: a bootstrapped cluster without a confirmed leader."""

    survivors: tuple[Survivor, ...]  # the survivor with the most entries is first
    voters: tuple[ConfiguredMember, ...]  # in the newest configuration of the first survivor
    missing: tuple[str, ...]
    is_offered: bool  # a recovery with the first survivor is offered: no majority is expected to come back
    text: str

    @property
    def request(self) -> str:
        """Return the recover-quorum annotation value that starts the recovery, or "" if recovery is not allowed now."""
        if not self.is_offered:
            return ""
        first = self.survivors[0]
        status = first.status
        return (
            f"{first.pod}/{status.configuration_version}/{status.cluster_uid}/"
            f"{status.last_log_term}-{status.last_index}"
        )


# --- assessment ---
def assess_quorum_loss(seen: ObservedCluster) -> QuorumLoss | None:
    """Return the quorum loss, or None if there is a quorum, or the cluster is not bootstrapped yet."""
    if seen.has_leader or not (seen.bootstrapped_uid or reported_cluster_uids(seen)):
        return None
    survivors = _survivors(seen)
    if not survivors:
        return QuorumLoss((), (), (), is_offered=False, text=_explain_no_survivor(seen))
    voters = tuple(member for member in survivors[0].status.configured if member.voter)
    ids = {survivor.status.id for survivor in survivors}
    absent = tuple(member for member in voters if member.id not in ids)
    prospect = _why_quorum_may_return(survivors, len(voters), absent, seen) or _terminating_survivor_pvc_warning(
        survivors[0].pod, seen
    )
    is_offered = not prospect and seen.recovery.without_quorum_s >= limits.RECOVERY_OFFERED_AFTER_S
    if is_offered:
        prospect = f"to recover from {survivors[0].pod} alone, see status.recovery"
        if _missing_member_has_other_template(survivors[0], absent, seen):
            prospect = f"these run another pod template: undo the last change of the spec; or, {prospect}"
    parts = (_describe_voters(len(voters), absent, seen), prospect)
    return QuorumLoss(
        survivors,
        voters,
        tuple(member.name for member in absent),
        is_offered,
        "; ".join(part for part in parts if part),
    )


def _missing_member_has_other_template(
    survivor: Survivor, absent: Iterable[ConfiguredMember], seen: ObservedCluster
) -> bool:
    """Return whether a missing member runs another pod template than the survivor, which may explain its absence."""
    own = seen.pod_named(survivor.pod)
    others = (seen.pod_named(member.name) for member in absent)
    running = {pod.template for pod in others if pod is not None and pod.running and not pod.is_lost}
    return own is not None and bool(running - {own.template})


def _describe_voters(voters: int, absent: tuple[ConfiguredMember, ...], seen: ObservedCluster) -> str:
    """Describe how many voters respond, how many are needed, and why the others are missing."""
    here = voters - len(absent)
    text = (
        f"no leader with a quorum: {here} of {voters} voters "
        f"{'responds' if here == 1 else 'respond'}, {majority(voters)} {'is' if voters == 1 else 'are'} needed"
    )
    if absent:
        text += "; missing: " + ", ".join(f"{m.name} ({_why_missing(m, seen)})" for m in absent)
    return text


def _why_quorum_may_return(
    survivors: tuple[Survivor, ...], voters: int, absent: tuple[ConfiguredMember, ...], seen: ObservedCluster
) -> str:
    """Return why a quorum exists or may come back soon, or "" if none is expected."""
    serving = next((each.pod for each in survivors if each.status.ready), "")
    if serving:
        return (
            f"but {serving} serves, so there is a leader, but the operator could not log in: wait, or check the Secret "
            f"{seen.names.admin_secret}"
        )
    if seen.rejecting_login:  # one of these members may have more entries than those that respond
        return _describe_rejected_login(seen)
    here = voters - len(absent)
    if here >= majority(voters):
        return "enough to elect a leader: wait"
    coming = [member for member in absent if _may_come_back_soon(member, seen)]
    silent = [pod for member in coming if (pod := seen.pod_named(member.name)) and (pod.is_lost or pod.ready)]
    if here + len(coming) - len(silent) >= majority(voters):
        return "enough to elect a leader are starting: wait"
    if silent:
        # Kubernetes counts a pod as ready for a while after its node lost power.
        nodes = sorted({pod.node for pod in silent})
        are, them = ("are", "them") if len(nodes) > 1 else ("is", "it")
        return f"check whether {', '.join(nodes)} {are} off, and switch {them} on"
    if coming:
        return "other members are starting, and may have more entries than those that respond: wait"
    return ""


def _terminating_survivor_pvc_warning(survivor: str, seen: ObservedCluster) -> str:
    """Return a warning if the surviving member's PVC is terminating, else "".

    Recovery restarts that member's pod, which would then destroy the last copy of the data.
    """
    if not seen.is_claim_deleting(survivor):
        return ""
    return (
        f"the claim {seen.names.claim_of(survivor)} was deleted, so the last disk will be deleted when {survivor} "
        "ends: save its volume first (docs/operations/quorum-loss.md)"
    )


def _describe_rejected_login(seen: ObservedCluster) -> str:
    pods = ", ".join(sorted(seen.rejecting_login))
    return (
        f"{pods} reject the username and password in the Secret {seen.names.admin_secret}: "
        "members read a changed password within two minutes, and a changed username when their pod is replaced"
    )


def reported_cluster_uids(seen: ObservedCluster) -> set[int]:
    """Return the cluster UIDs reported by reachable members, ignoring removed members."""
    return {status.cluster_uid for status in seen.statuses.values() if _is_member(status)} - {0}


def _is_member(status: ObservedMemberStatus) -> bool:
    return not status.removed and status.id in {member.id for member in status.configured}


def _survivors(seen: ObservedCluster) -> tuple[Survivor, ...]:
    """Return the members of this cluster that respond. The one with the most entries is first."""
    uids = reported_cluster_uids(seen)
    if seen.bootstrapped_uid in uids:
        uids = {seen.bootstrapped_uid}
    if len(uids) != 1:
        return ()  # the members do not tell which cluster this is
    found = [
        Survivor(pod, status)
        for pod, status in seen.statuses.items()
        if status.cluster_uid in uids and _is_member(status)
    ]

    def rank(each: Survivor) -> tuple[tuple[int, int], bool, str]:
        """Prefer the member with the most entries, then one whose disk is not being deleted."""
        return each.position, not seen.is_claim_deleting(each.pod), each.pod

    return tuple(sorted(found, key=rank, reverse=True))


def _explain_no_survivor(seen: ObservedCluster) -> str:
    if len(reported_cluster_uids(seen)) > 1:
        return "members of different clusters respond: find out why before you change anything"
    if any(pod.ready for pod in seen.pods):
        return (
            "members are ready, so there is a leader, but none responds to the operator: check what is between them, "
            "such as a NetworkPolicy or a service mesh"
        )
    if _has_only_blank_disks(seen) and seen.last_backup:
        return (
            f"all pods have new, empty disks, and the last backup is {seen.last_backup}: unless the old volumes still "
            "exist, restore it by deleting this resource and its claims, and applying it again with "
            "spec.bootstrap.from (docs/operations/backup.md)"
        )
    if _has_only_blank_disks(seen):
        return (
            "all pods have new, empty disks: the messages of this cluster are lost, unless its old volumes still exist;"
            " to begin again without them, empty status.clusterUid (docs/operations/quorum-loss.md)"
        )
    if seen.rejecting_login:
        return _describe_rejected_login(seen)
    return "no member that has a disk of this cluster responds"


def _has_only_blank_disks(seen: ObservedCluster) -> bool:
    """Return whether all pods respond, and no disk has ever been used."""
    if seen.workload is None or len(seen.pods) < max(seen.workload.replicas, len(seen.claims), 1):
        return False
    return all(seen.is_new(pod.name) for pod in seen.pods)


def _why_missing(member: ConfiguredMember, seen: ObservedCluster) -> str:
    pod = seen.pod_named(member.name)
    if pod is None:
        return "it has no pod"
    if pod.name in seen.statuses:
        return "its pod has another disk"
    if pod.is_lost:
        return f"its node {pod.node} does not respond"
    if pod.ready:
        return f"no response, its node {pod.node} may be off"
    if pod.terminating:
        return "its pod is terminating"
    if pod.running:
        return "it runs and does not respond"
    return "its pod cannot start" if pod.trouble else "its pod starts"


def _may_come_back_soon(member: ConfiguredMember, seen: ObservedCluster) -> bool:
    pod = seen.pod_named(member.name)
    if pod is None or pod.name in seen.statuses:
        return False
    return pod.unready_s < limits.RECOVERY_OFFERED_AFTER_S


# --- steps ---
def next_step(requested: str, seen: ObservedCluster) -> Plan | None:
    """Return the next quorum recovery step, or None if no recovery applies or the survivor's pod must start first."""
    if seen.recovery.is_unreadable:
        return None
    if seen.recovery.record is not None:
        return _continue_recovery(seen.recovery.record, seen)
    if seen.recovery.cancelled_request:
        # The same request would match again if a member with more entries did not respond for a moment.
        if requested == seen.recovery.cancelled_request:
            return None
        return Plan(CancelRecovery("its annotation was removed"))
    if not requested:
        return None
    loss = assess_quorum_loss(seen)
    if loss is None or requested != loss.request:
        return None
    return Plan(BeginRecovery(_build_recovery_record(loss, seen)))


def why_rejected(requested: str, seen: ObservedCluster) -> str:
    """Return why the recovery request is rejected, or "" if it is valid or absent."""
    if seen.recovery.is_unreadable:
        return f"the ConfigMap {seen.names.recovery_config_map} was not written by the operator: delete it"
    if not requested or seen.recovery.record is not None or requested == seen.recovery.completed:
        return ""
    loss = assess_quorum_loss(seen)
    if loss is None:
        why = "the cluster has a leader with a quorum" if seen.has_leader else "the cluster is not bootstrapped yet"
        return f"the annotation requests {requested!r}, but {why}: remove the annotation"
    if not loss.is_offered:
        return f"the annotation requests {requested!r}, but a recovery is not offered yet: {loss.text}"
    if requested != loss.request:
        return f"the annotation requests {requested!r}, but the status now offers {loss.request!r}"
    if requested == seen.recovery.cancelled_request:
        return f"{requested!r} was cancelled: remove the annotation, and set it again if this is still the best disk"
    return ""


def _build_recovery_record(loss: QuorumLoss, seen: ObservedCluster) -> RecoveryRecord:
    survivor = loss.survivors[0]
    status = survivor.status
    pod = seen.pod_named(survivor.pod)
    assert pod is not None, "it answered"
    return RecoveryRecord(
        request=loss.request,
        pod=pod.name,
        pod_uid=pod.uid,
        member=status.id,
        configuration_version=status.configuration_version,
        cluster_uid=status.cluster_uid,
        last_term=status.last_log_term,
        last_index=status.last_index,
        fence=tuple(_fence_targets(survivor, seen)),
    )


def _fence_targets(survivor: Survivor, seen: ObservedCluster) -> Iterator[FenceTarget]:
    """Yield the pod and PVC of every member and pod except the survivor, for deletion."""
    pods = {pod.name: pod.uid for pod in seen.pods}
    configured = {member.name for member in survivor.status.configured}
    for name in sorted((pods.keys() | configured) - {survivor.pod}):
        claim = seen.claims.get(seen.names.claim_of(name))
        if name in pods or claim is not None:
            yield FenceTarget(name, pods.get(name, ""), seen.names.claim_of(name), claim.uid if claim else "")


def _continue_recovery(record: RecoveryRecord, seen: ObservedCluster) -> Plan | None:
    membership = seen.membership
    if membership is not None:
        if membership.cluster_uid == record.cluster_uid:
            return Plan(CancelRecovery("a quorum of the old cluster responds again", record.request))
        if record.member in {voter.id for voter in membership.voters}:
            return Plan(FinishRecovery(membership.cluster_uid, record.request))
        return Plan(waiting="the leader that responds belongs to another cluster")
    if seen.workload is None or (seen.names.ordinal(record.pod) or 0) >= seen.workload.replicas:
        return None  # the survivor's pod must exist first
    if why := _why_cancelled(record, seen):
        return Plan(CancelRecovery(why, record.request))
    if doomed := _terminating_survivor_pvc_warning(record.pod, seen):
        return Plan(waiting=doomed, refusal=Refusal.DISK_DELETED)
    if seen.recovery.is_ordered:
        return _plan_survivor_restart(record, seen)
    # Fence only while the survivor responds. Otherwise the last good disk may be among those that are deleted.
    return _plan_fencing(record, seen) if record.pod in seen.statuses else None


def _why_cancelled(record: RecoveryRecord, seen: ObservedCluster) -> str:
    """Return why the recovery must be cancelled, or "" if it continues or the survivor does not respond."""
    status = seen.statuses.get(record.pod)
    if status is None:
        return ""
    if status.id != record.member:
        return f"{record.pod} has another disk than the requested one"
    if seen.recovery.is_ordered:  # the survivor may lead its new cluster by now
        return ""
    if not _matches_recovery_record(status, record):
        return f"the disk of {record.pod} has changed since the request"
    best = next(iter(_survivors(seen)), None)
    if best is not None and best.position > (record.last_term, record.last_index):
        return f"{best.pod} responds again, and has more entries than {record.pod}"
    if best is not None and seen.is_claim_deleting(record.pod) and not seen.is_claim_deleting(best.pod):
        return f"the claim of {record.pod} was deleted, and {best.pod} has the same entries"
    return ""


def _plan_fencing(record: RecoveryRecord, seen: ObservedCluster) -> Plan:
    pods = {pod.uid: pod for pod in seen.pods}
    claims = {claim.uid: claim for claim in seen.claims.values()}
    left = [v for v in record.fence if v.pod_uid in pods or v.claim_uid in claims]
    for victim in left:
        pod, claim = pods.get(victim.pod_uid), claims.get(victim.claim_uid)
        if (pod and not pod.terminating) or (claim and not claim.deleting):
            return Plan(FenceMember(victim))
        heir = seen.pod_named(victim.pod)
        if claim and heir and heir.node and not heir.terminating:  # a new pod uses the disk that is to be deleted
            return Plan(FenceMember(replace(victim, pod_uid=heir.uid)))
    for victim in left:
        pod = seen.pod_named(victim.pod)
        if pod is not None and pod.is_lost:
            text = (
                f"{pod.name} may still run on {pod.node}, which does not respond: make sure that the node is off "
                "for good, then give it the taint node.kubernetes.io/out-of-service or delete the pod by force"
            )
            return Plan(waiting=text, refusal=Refusal.NODE_LOST)
    if left:
        return Plan(waiting=f"these pods and their disks are being deleted: {', '.join(v.pod for v in left)}")
    return Plan(OrderRecovery(record))


def _plan_survivor_restart(record: RecoveryRecord, seen: ObservedCluster) -> Plan | None:
    pod = seen.pod_named(record.pod)
    if pod is None or pod.terminating:
        return Plan(waiting=f"{record.pod} is restarted")
    if pod.uid == record.pod_uid:
        return Plan(RestartPod(pod.name, pod.uid, "it must continue alone"))
    status = seen.statuses.get(pod.name)
    if status is None:
        return None
    if status.cluster_uid == record.cluster_uid:
        if not _matches_recovery_record(status, record):
            return Plan(CancelRecovery(f"the disk of {pod.name} has changed since the request", record.request))
        if pod.running_s >= limits.RECOVERY_TAKEN_S:  # a kubelet may mount an older state of the ConfigMap
            return Plan(RestartPod(pod.name, pod.uid, "it started without its order"))
    return Plan(waiting=f"{pod.name} starts to lead alone")


def _matches_recovery_record(status: ObservedMemberStatus, record: RecoveryRecord) -> bool:
    return (status.id, status.configuration_version, status.last_log_term, status.last_index) == (
        record.member,
        record.configuration_version,
        record.last_term,
        record.last_index,
    )


# --- the status ---
def recovery_status(seen: ObservedCluster) -> Json | None:
    """Return status.recovery, or None. All keys are set, because a merge patch keeps omitted ones."""
    record = seen.recovery.record
    if record is not None:
        phase = "Fenced, the survivor has its order" if seen.recovery.is_ordered else "Fencing"
        return _build_status((), tuple(v.pod for v in record.fence), record.pod, record.request, phase)
    loss = assess_quorum_loss(seen)
    if loss is not None and loss.is_offered:
        return _build_status(loss.survivors, loss.missing, loss.survivors[0].pod, loss.request, "Offered")
    return completed_recovery_status(seen.recovery.completed) if seen.recovery.completed else None


def completed_recovery_status(request: str) -> Json:
    """Return status.recovery once a request has been carried out."""
    return _build_status((), (), "", request, COMPLETED)


def _build_status(
    survivors: tuple[Survivor, ...], missing: tuple[str, ...], advised: str, request: str, phase: str
) -> Json:
    return {
        "survivors": [
            {
                "name": each.pod,
                "memberId": str(each.status.id),
                "lastTerm": each.status.last_log_term,
                "lastIndex": each.status.last_index,
                "commitIndex": each.status.commit_index,
            }
            for each in survivors
        ],
        "missing": list(missing),
        "advised": advised,
        "request": request,
        "phase": phase,
    }
