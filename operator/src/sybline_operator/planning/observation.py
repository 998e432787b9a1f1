"""The observed state of one cluster, as data. Every reconcile reads it again.

`None` means that a value is not known, never that the thing does not exist.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from sybline_operator import limits
from sybline_operator.json_object import Json
from sybline_operator.names import Names

# The scheduler's message while a volume has not been provisioned.
NO_DISK_YET: Final = "unbound immediate PersistentVolumeClaims"


@dataclass(frozen=True, slots=True)
class ObservedPod:
    """A pod of the StatefulSet."""

    name: str
    ordinal: int
    uid: str
    ip: str
    node: str
    ready: bool
    terminating: bool
    running: bool  # Its container has started and not exited.
    template: str  # Hash of its pod template; empty if the template is not ours.
    trouble: str = ""  # The reason that Kubernetes gives if its container is not running.
    template_summary: str = ""  # The annotation that says from which spec its template was made.
    memory_limit: str = ""  # Of its container; empty if it has none.
    oom_killed_at: str = ""  # When its container was OOMKilled, if that was recently.
    is_lost: bool = False  # Its node is unreachable, so it may still be running.
    is_gated: bool = False  # Its containers are ready, but a readiness gate is closed.
    unready_s: float = 0.0  # How long it has been unready; 0 if it is ready.
    stuck_s: float = 0.0  # The part of `unready_s` since a container last started or exited.
    running_s: float = 0.0  # How long its container has been running.
    finalizers: tuple[str, ...] = ()  # They keep a terminating pod from being removed.


@dataclass(frozen=True, slots=True)
class ObservedStatefulSet:
    """The observed state of the StatefulSet."""

    replicas: int
    template: Json
    template_hash: str
    storage_size: str  # The size in the claim template.
    uid: str = ""
    generation: int = 0  # Incremented by each change of its spec.
    last_write: str = ""  # The annotation that records the operator's last write, to detect changes by others.
    deleting: bool = False  # Also true if its owner is gone and it awaits garbage collection.
    template_summary: str = ""  # The annotation that says from which spec the template was made.
    is_generation_observed: bool = True  # Its controller has observed this generation.
    storage_class: str | None = None  # The class in the claim template; None means the default class.
    is_class_named: bool = False  # The spec named that class, rather than a mutating webhook.
    claim_metadata: Json = field(default_factory=dict)  # The metadata of the claim template.
    create_error: str = ""  # Why it last failed to create a pod; read only while pods are missing.
    has_old_claim_metadata: bool = False  # New claims would not get the current spec.commonMetadata.
    refused: str = ""  # Why it could not be recreated, if a new claim template needs that.

    def has_other_class(self, storage_class: str | None) -> bool:
        """Return whether the spec now asks for another class than the claim template has."""
        return self.is_class_named if storage_class is None else self.storage_class != storage_class


@dataclass(frozen=True, slots=True)
class ObservedClaim:
    """A PersistentVolumeClaim."""

    name: str
    uid: str  # A different uid means a different disk.
    requested_bytes: int
    capacity_bytes: int  # 0 until the provisioner reports it.
    bound: bool
    deleting: bool = False  # Also true if its owner is gone and it awaits garbage collection.
    node: str = ""  # The node that the volume was provisioned for, and may be tied to.
    resizing: str = ""  # The provisioner's message about a resize in progress.
    refused: str = ""  # Why it cannot be expanded, if it is too small.
    storage_class: str = ""  # Empty if it has none, as when there is no default class.
    is_class_named: bool = False  # The spec named that class, so it is not just the default.
    is_labelled: bool = True  # The StatefulSet labels its claims; a restored claim may have no labels.
    is_being_restored: bool = False  # No member may start on it yet.
    final_backup: str = ""  # The id of the backup with which its cluster has moved away.
    served_as: str = ""  # The UID of its cluster, if that has accepted clients.
    owners: tuple[Json, ...] = ()  # Kubernetes deletes the claim when all of them are gone.
    version: str = ""  # resourceVersion

    def has_other_class(self, storage_class: str | None) -> bool:
        """Return whether the spec now asks for another class. None is the default class, whose name is not known."""
        return self.is_class_named if storage_class is None else self.storage_class != storage_class

    @property
    def is_expandable(self) -> bool:
        """Return whether the claim is bound and not being deleted, as expansion requires."""
        return self.bound and not self.deleting


@dataclass(frozen=True, slots=True)
class ObservedTrial:
    """The test of a storage class. If both fields are empty, it has no result yet."""

    has_passed: bool = False  # A pod has written to a new volume of the class.
    failure: str = ""


@dataclass(frozen=True, slots=True)
class ObservedIdentity:
    """The identity that is stored on the disk of a pod."""

    id: int
    name: str  # the member's own name
    cluster_uid: int  # 0 if it belongs to no cluster yet.


@dataclass(frozen=True, slots=True)
class RecordedMember:
    """A member's name and PVC UID, as last recorded in `status.members`."""

    name: str
    claim_uid: str  # Empty if not known yet.


@dataclass(frozen=True, slots=True)
class ObservedIntegrity:
    """What a member reports about damage and repairs."""

    damaged_files: int = 0
    repairs: int = 0
    lost_messages: int = 0
    scrub_age_hours: int = 0  # a finer unit would change the status at every reconcile
    state_disputed: bool = False
    state_divergences: int = 0
    warnings: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class ObservedMember:
    """A member of the Raft configuration, with its health as the leader sees it."""

    id: int
    name: str
    address: str
    voter: bool
    leads: bool
    connected: bool
    healthy: bool
    caught_up: bool
    lag_entries: int | None
    unhealthy_because: str = ""  # the problems that it reports itself
    integrity: ObservedIntegrity | None = None

    @property
    def rounded_lag(self) -> int | None:
        """Return the lag rounded down to a power of two, so that the status does not change with every entry."""
        return self.lag_entries and 1 << (self.lag_entries.bit_length() - 1)

    @property
    def is_healthy_and_caught_up(self) -> bool:
        """Return whether the member is healthy and caught up, so that it counts toward a quorum."""
        return self.healthy and self.caught_up


@dataclass(frozen=True, slots=True)
class ObservedMembership:
    """The cluster membership as reported by the leader and confirmed by a quorum."""

    version: int
    cluster_uid: int
    committed: bool
    term: int
    members: tuple[ObservedMember, ...]
    state_version: int = 0  # Version of the replicated state; 0 if it is unknown.
    state_version_held_back_because: str = ""  # Names the members that prevent a higher version, if any.
    clock_warning: str = ""  # Names the members whose clocks differ too much, if any.
    voters_awaited: int = 0  # Members reject publishes until this many vote; 0 if they accept them.

    @property
    def voters(self) -> tuple[ObservedMember, ...]:
        return tuple(member for member in self.members if member.voter)

    def members_named(self, name: str) -> tuple[ObservedMember, ...]:
        """Return the members of that name: more than one while a disk is being replaced."""
        return tuple(member for member in self.members if member.name == name)


@dataclass(frozen=True, slots=True)
class ConfiguredMember:
    """A member as listed in a Raft configuration."""

    id: int
    name: str
    voter: bool


@dataclass(frozen=True, slots=True)
class ObservedMemberStatus:
    """The status that a member reports about itself. It is available even without a leader."""

    id: int
    cluster_uid: int  # 0 if it belongs to no cluster yet.
    configuration_version: int
    removed: bool  # it knows that it was removed from the cluster
    ready: bool
    not_ready_because: str
    version: str  # Its Sybline version.
    term: int
    last_index: int
    commit_index: int
    publishes_refused_because: str  # Empty while publishes are accepted.
    config_sha256: str  # Digest of the last accepted configuration file, if any.
    settings_pending: tuple[str, ...]  # keys that wait for a restart
    settings_refused_because: str  # Empty if the file was applied.
    last_log_term: int = 0  # The term of its last entry.
    configured: tuple[ConfiguredMember, ...] = ()  # Its latest configuration, committed or not.
    alarms: tuple[str, ...] = ()  # Resources with an active alarm, such as disk.
    settings_outweighed: tuple[str, ...] = ()  # Configured values that the cluster overrides.
    session_store_unreachable_because: str = ""  # Empty while logins work.
    scrapes: int = 0  # By Prometheus, since its start.
    last_scrape_age_s: float = 0.0

    @property
    def is_new(self) -> bool:
        """Return whether the member has never belonged to a cluster."""
        return not (self.cluster_uid or self.configuration_version)


@dataclass(frozen=True, slots=True)
class StopVerdict:
    """The cluster's answer to whether a member is safe to stop now."""

    allowed: bool
    reason: str
    text: str


@dataclass(frozen=True, slots=True)
class FenceTarget:
    """A pod and its PVC to delete, such as to fence a member in a recovery. A UID is "" if the object is missing."""

    pod: str
    pod_uid: str
    claim: str
    claim_uid: str


@dataclass(frozen=True, slots=True)
class RecoveryRecord:
    """A requested quorum recovery: the surviving member, its log position, and the members to fence (delete)."""

    request: str
    pod: str
    pod_uid: str  # The survivor's pod from before the order, which has to be restarted.
    member: int
    configuration_version: int
    cluster_uid: int
    last_term: int
    last_index: int
    fence: tuple[FenceTarget, ...]


@dataclass(frozen=True, slots=True)
class ObservedRecovery:
    """The progress of a recovery."""

    record: RecoveryRecord | None = None  # None unless a recovery is in progress.
    is_ordered: bool = False  # the survivor may read its order
    is_unreadable: bool = False  # the ConfigMap exists and is not a record
    without_quorum_s: float = 0.0  # How long QuorumHealthy has been False.
    completed: str = ""  # The last request that was completed.
    cancelled_request: str = ""  # a cancelled request; the user must make it again


@dataclass(frozen=True, slots=True)
class ObservedCluster:
    """The observed state from which a plan is made."""

    names: Names
    workload: ObservedStatefulSet | None
    pods: tuple[ObservedPod, ...] = ()
    membership: ObservedMembership | None = None
    identities: Mapping[str, ObservedIdentity] = field(default_factory=dict)  # By pod; omits connected members.
    verdicts: Mapping[int, StopVerdict] = field(default_factory=dict)  # by member id
    statuses: Mapping[str, ObservedMemberStatus] = field(default_factory=dict)  # by pod
    rejecting_login: frozenset[str] = frozenset()  # Pods whose members reject the operator's credentials.
    claims: Mapping[str, ObservedClaim] = field(default_factory=dict)  # by name
    recorded: Mapping[int, RecordedMember] = field(default_factory=dict)  # by member id
    revision: Json | None = None  # pod template of a StatefulSet that is gone and left its pods
    recovery: ObservedRecovery = ObservedRecovery()
    trial: ObservedTrial = ObservedTrial()  # of spec.storage.className
    settings_file: str = ""  # the members' configuration file, as the API server has it
    has_seed: bool = False  # The seed ConfigMap exists, which permits the bootstrap.
    locked_out: str = ""  # Why the operator cannot log in; members may still be serving.
    foreign_object: str = ""  # The message about foreign objects that have the names of ours.
    bootstrapped_uid: int = 0  # The value of status.clusterUid; 0 before the bootstrap.
    last_backup: str = ""  # The id of the last successful backup, or else of the one that was restored.
    endpoints: Mapping[str, str | None] = field(default_factory=dict)  # The addresses of the Services.
    is_open: bool = True  # The client Service selects the members.
    was_open: bool = True  # The status or the claims say that it was open before, so it is never closed again.
    was_restored: bool = False  # spec.bootstrap.from has filled the first disk, from a backup or with an empty cluster.
    was_asleep: bool = False  # The status says that it hibernates, or has not served since.
    was_moving_disks: bool = False  # The status has movingToStorageClass.
    degraded_s: float = 0.0  # How long Degraded has been True.
    degraded_as: str = ""  # The reason of Degraded after the last reconcile.

    @property
    def has_leader(self) -> bool:
        """Return whether there is a confirmed leader. If the operator cannot log in, any ready pod implies one."""
        return self.membership is not None or (bool(self.locked_out) and any(pod.ready for pod in self.pods))

    @property
    def members(self) -> tuple[ObservedMember, ...]:
        """Return the members, or () if no leader has a quorum."""
        return self.membership.members if self.membership is not None else ()

    @property
    def voters(self) -> tuple[ObservedMember, ...]:
        return self.membership.voters if self.membership is not None else ()

    @property
    def stateful_set_members(self) -> tuple[ObservedMember, ...]:
        """Return the members whose pods belong to the StatefulSet."""
        return tuple(member for member in self.members if self.names.ordinal(member.name) is not None)

    @property
    def retained_pods(self) -> tuple[ObservedPod, ...]:
        """Return the pods that scaling down does not remove."""
        if self.workload is None:
            return tuple(pod for pod in self.pods if not pod.terminating)
        return tuple(pod for pod in self.pods if pod.ordinal < self.workload.replicas)

    @property
    def leader(self) -> str:
        """Return the leader's name, or "" if no leader has a quorum."""
        return next((member.name for member in self.members if member.leads), "")

    @property
    def serving_count(self) -> int:
        """Count ready pods, excluding unresponsive members, since pod readiness lags behind a node failure."""
        silent = {member.name for member in self.members if not (member.healthy or member.unhealthy_because)}
        return sum(pod.ready and pod.name not in silent for pod in self.pods)

    def blocks_publishes_as_leader(self, member: ObservedMember) -> bool:
        """Return whether a member has a disk or memory alarm. Its own status says so in every release."""
        status = self.self_reported_status(member.id, member.name)
        return status is not None and not {"disk", "memory"}.isdisjoint(status.alarms)

    def self_reported_status(self, member: int, name: str) -> ObservedMemberStatus | None:
        """Return the status reported by the pod `name`, or None if it did not respond or its ID is not `member`."""
        status = self.statuses.get(name)
        return status if status is not None and status.id == member else None

    def has_replaced_claim(self, member: int, name: str) -> bool:
        """Return whether a member's PVC UID differs from the recorded one, meaning a new or restored volume."""
        claim, known = self.claims.get(self.names.claim_of(name)), self.recorded.get(member)
        if claim is None or known is None or not known.claim_uid:
            return False
        return claim.uid != known.claim_uid

    def may_still_join(self, learner: ObservedMember) -> bool:
        """Return whether a learner responds, or its pod may still be starting."""
        pod = self.pod_named(learner.name)
        return learner.healthy or (pod is not None and not pod.is_lost and pod.unready_s < limits.STUCK_S)

    def is_claim_deleting(self, pod: str) -> bool:
        """Return whether a pod's claim was deleted, so that its disk disappears when the pod terminates."""
        claim = self.claims.get(self.names.claim_of(pod))
        return claim is not None and claim.deleting

    def would_lose_needed_disk(self, pod: str) -> bool:
        """Return whether a pod's PVC is terminating, and losing it could cost the quorum or the only data copy."""
        return self.is_claim_deleting(pod) and self.needs_disk_of(pod)

    def needs_disk_of(self, pod: str) -> bool:
        """Return whether losing this pod's volume could cost the quorum or the only copy of the data.

        With three or more voters, the others can rebuild a lost disk. With one or two, every voter's disk is needed.
        """
        if self.membership is None:
            # The voters are not known, and the record may be lost although the disks exist.
            if self.bootstrapped_uid:
                return True
            if pod in self.statuses:
                return not self.is_new(pod)
            return not self.has_seed  # The seed is created only when all disks are known to be empty.
        return len(self.voters) <= 2 and pod in {voter.name for voter in self.voters}

    def is_new(self, pod: str) -> bool:
        """Return whether the member of a pod reports that it has never belonged to a cluster."""
        status = self.statuses.get(pod)
        return status is not None and status.is_new

    def pod(self, ordinal: int) -> ObservedPod | None:
        return next((pod for pod in self.pods if pod.ordinal == ordinal), None)

    def pod_named(self, name: str) -> ObservedPod | None:
        return next((pod for pod in self.pods if pod.name == name), None)
