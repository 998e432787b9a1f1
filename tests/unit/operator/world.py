"""A small model of a cluster on Kubernetes, for tests of the planner: pods, disks, members, and the effects of steps.

`planner_loop.py` runs the planner on it.

It refuses steps that the broker or the API server would refuse, and raises AssertionError if one breaks a promise.
"""

from dataclasses import dataclass, field, replace
from typing import Any

from sybline.state_machine.versions import KNOWN
from sybline_operator.cluster.claims import read_recorded_members
from sybline_operator.names import Names
from sybline_operator.planning.observation import (
    ConfiguredMember,
    ObservedClaim,
    ObservedCluster,
    ObservedIdentity,
    ObservedMember,
    ObservedMembership,
    ObservedMemberStatus,
    ObservedPod,
    ObservedRecovery,
    ObservedStatefulSet,
    ObservedTrial,
    RecordedMember,
    StopVerdict,
)
from sybline_operator.planning.steps import (
    AddMember,
    DeleteClaim,
    ExpandClaim,
    HandOver,
    PermitFounding,
    PromoteMember,
    RecordFounding,
    RemoveMember,
    RenewBlankDisk,
    ReplaceDisk,
    ReplaceWorkload,
    RestartPod,
    SetReplicas,
    Step,
    UpdateMember,
    WithdrawFounding,
    WriteTemplate,
)
from sybline_operator.status import member_rows

NAMES = Names("here", "orders")
CATCH_UP_ROUNDS = 2
ROUND_S = 10.0
GIB = 1 << 30
# Templates with a fault. Templates with other names have none.
BAD = "bad"  # pods cannot start
MUTE = "mute"  # pods cannot start, and their status gives no reason
ENDS = "ends"  # containers start and end again
IDLE = "idle"  # containers run and never serve
BESIDE = "beside"  # the broker runs, and the container beside it fails
CUT_OFF = "cut off"  # members serve, but cannot use Redis
NO_CLASS = "mistyped"  # a storage class whose claims never get a volume


@dataclass
class Pod:
    """A pod; `back`: rounds until it runs again."""

    uid: int
    template: str
    back: int = 1
    flickers: bool = False  # its container runs now, but will end again
    rounds: int = 0  # since it was made


@dataclass
class Claim:
    """The claim of a disk. The provisioner gives it the size that it asks for after some rounds."""

    uid: int
    asked_gib: int
    has_gib: int
    storage_class: str = ""  # "": the default


@dataclass
class Member:
    """A member of the configuration."""

    id: int
    name: str
    voter: bool
    behind: int = CATCH_UP_ROUNDS  # rounds until it has caught up
    address: str = ""  # "": its pod's


@dataclass
class World:
    """The model: pods, disks and members now, and one method for each step that the planner may take."""

    wanted_template: str
    starved: set[tuple[int, str]] = field(default_factory=set)  # ordinals that lag with a template
    refused: set[str] = field(default_factory=set)  # templates whose pods the API server refuses
    unreachable: set[int] = field(default_factory=set)  # ordinals of pods whose nodes fell silent
    replicas: int = 0
    has_workload: bool = False
    template: str = ""
    has_seed: bool = False
    bootstrapped_uid: int = 0
    cluster_uid: int = 0
    disks: dict[int, int] = field(default_factory=dict)  # ordinal -> member id
    claims: dict[int, Claim] = field(default_factory=dict)  # by ordinal
    template_gib: int = 10  # of new claims
    template_class: str | None = None  # of new claims
    wanted_class: str | None = None
    is_moving: bool = False  # as the status has it
    trial: tuple[str | None, int] | None = None  # its class, and the rounds since it began
    volumes_max: int = 100  # of the wanted class, as a quota says
    doomed: set[int] = field(default_factory=set)  # ordinals whose claims go with their pods
    may_grow: bool = True  # the storage class allows it
    workloads: int = 0  # how many StatefulSets there were
    leaderless: int = 0  # rounds since there was a leader
    recorded: dict[int, RecordedMember] = field(default_factory=dict)  # as the status has it
    pods: dict[int, Pod] = field(default_factory=dict)
    members: list[Member] = field(default_factory=list)
    leader: int = 0
    version: int = 0
    state_version: int = KNOWN
    next_id: int = 1
    next_uid: int = 1
    founded: int = 0  # how often a cluster was founded
    # Last term and index, by member id.
    positions: dict[int, tuple[int, int]] = field(default_factory=dict)

    # --- facts ---
    def runs(self, ordinal: int) -> bool:
        pod = self.pods.get(ordinal)
        return pod is not None and pod.back == 0 and ordinal not in self.unreachable

    def holder(self, member: Member) -> int | None:
        """Return the ordinal whose running pod has the disk of a member."""
        ordinal = NAMES.ordinal(member.name)
        assert ordinal is not None
        is_there = self.runs(ordinal) and self.disks.get(ordinal) == member.id
        return ordinal if is_there and not member.address else None

    def healthy(self, member: Member) -> bool:
        return self.holder(member) is not None

    def voters(self) -> list[Member]:
        return [member for member in self.members if member.voter]

    def fit(self) -> int:
        return sum(self.healthy(m) and m.behind == 0 for m in self.voters())

    @property
    def quorum(self) -> int:
        return len(self.voters()) // 2 + 1

    @property
    def has_quorum(self) -> bool:
        """Return whether enough disks of voters exist. A member that lags catches up from the others."""
        return bool(self.members) and sum(map(self.healthy, self.voters())) >= self.quorum

    def may_stop(self, member: Member) -> StopVerdict:
        rest = [m for m in self.voters() if m is not member and self.healthy(m) and m.behind == 0]
        allowed = len(rest) >= self.quorum and member.id != self.leader
        return StopVerdict(allowed, "ALLOWED" if allowed else "TOO_FEW_HEALTHY", f"{len(rest)} fit")

    # --- time ---
    def pass_time(self) -> None:
        """Let pods start, members found, elect and catch up."""
        for ordinal in range(self.replicas if self.has_workload else 0):
            if ordinal not in self.pods:
                self._create(ordinal)
        for ordinal, pod in list(self.pods.items()):
            pod.rounds += 1
            if ordinal >= self.replicas and self.has_workload:
                del self.pods[ordinal]
            elif pod.template == ENDS:
                pod.flickers = not pod.flickers
            elif self.claims[ordinal].storage_class == NO_CLASS:
                continue
            elif pod.back and pod.template not in (BAD, MUTE, IDLE):
                pod.back -= 1
                if pod.back == 0:
                    self._started(ordinal)
        for claim in self.claims.values():
            claim.has_gib = 0 if claim.storage_class == NO_CLASS else claim.asked_gib
        if self.has_quorum:
            healthy = [m for m in self.voters() if self.healthy(m)]
            if self.leader not in {m.id for m in healthy}:
                self.leader = min(healthy, key=lambda m: m.behind).id
            for member in self.members:
                if self._lags(member):
                    member.behind = CATCH_UP_ROUNDS
                elif self.healthy(member):
                    member.behind = max(0, member.behind - 1)
        else:
            self.leader = 0
        self.leaderless = 0 if self.leader else self.leaderless + 1

    def _lags(self, member: Member) -> bool:
        ordinal = NAMES.ordinal(member.name) or 0
        pod = self.pods.get(ordinal)
        return member.id != self.leader and pod is not None and (ordinal, pod.template) in self.starved

    def _create(self, ordinal: int) -> None:
        if self.template not in self.refused:
            self.pods[ordinal] = Pod(self._uid(), self.template)
        if ordinal not in self.claims:
            self.claims[ordinal] = Claim(self._uid(), self.template_gib, 0, self.template_class or "")

    def _uid(self) -> int:
        self.next_uid += 1
        return self.next_uid

    def _started(self, ordinal: int) -> None:
        if ordinal in self.disks:
            return
        self.disks[ordinal] = self.next_id
        self.next_id += 1
        if ordinal == 0 and self.has_seed:
            self.founded += 1
            assert self.founded == 1, "a second cluster was founded"
            self.cluster_uid, self.version = 77, 1
            self.members = [Member(self.disks[0], NAMES.pod(0), voter=True, behind=0)]

    # --- faults ---
    def kill(self, ordinal: int) -> None:
        if ordinal in self.doomed:
            self.doomed.discard(ordinal)
            self.disks.pop(ordinal, None)
            self.claims.pop(ordinal, None)
        if ordinal in self.pods:
            del self.pods[ordinal]
            if self.has_workload:
                self._create(ordinal)
            for member in self.members:
                if member.name == NAMES.pod(ordinal):
                    member.behind = max(member.behind, 1)

    def lose_disk(self, ordinal: int) -> None:
        self.disks.pop(ordinal, None)
        self.claims.pop(ordinal, None)
        self.kill(ordinal)

    def delete_claim(self, ordinal: int) -> None:
        """Delete a claim, which stays as long as its pod does."""
        if ordinal in self.pods:
            self.doomed.add(ordinal)
        else:
            self.claims.pop(ordinal, None)
            self.disks.pop(ordinal, None)

    def copy_disk(self, ordinal: int) -> None:
        """Restore a disk from an old copy, under a new claim of the same name."""
        if ordinal in self.claims:
            claim = self.claims[ordinal]
            self.claims[ordinal] = Claim(self._uid(), claim.asked_gib, claim.has_gib)
            self.kill(ordinal)

    def lead_astray(self, ordinal: int) -> None:
        """Change the address of a member to one at which the others do not find it."""
        for member in self.members:
            if member.name == NAMES.pod(ordinal):
                member.address = "elsewhere:7000"

    def lose_workload(self, *, with_pods: bool = False) -> None:
        """Delete the StatefulSet; its disks stay."""
        self.has_workload = False
        if with_pods:
            self.pods.clear()

    # --- what the operator sees and does ---
    def run_trial(self, *, is_needed: bool) -> ObservedTrial:
        """Begin, continue or end the trial of the wanted class."""
        if not is_needed or self.trial is None or self.trial[0] != self.wanted_class:
            self.trial = (self.wanted_class, 0) if is_needed else None
            return ObservedTrial()
        self.trial = (self.wanted_class, self.trial[1] + 1)
        if sum(claim.storage_class == self.wanted_class for claim in self.claims.values()) >= self.volumes_max:
            return ObservedTrial(failure="exceeded quota")
        if self.wanted_class == NO_CLASS:
            return ObservedTrial(failure="no such class")
        return ObservedTrial(has_passed=self.trial[1] >= CATCH_UP_ROUNDS)

    def observe(self) -> ObservedCluster:
        membership = None
        if self.has_quorum and self.leader:
            membership = ObservedMembership(
                self.version, self.cluster_uid, True, 1, tuple(self._seen(m) for m in self.members), self.state_version
            )
        workload = None
        if self.has_workload:
            workload = ObservedStatefulSet(
                self.replicas,
                {},
                self.template,
                f"{self.template_gib}Gi",
                str(self.workloads),
                storage_class=self.template_class,
                is_class_named=self.template_class is not None,
            )
        seen = ObservedCluster(
            names=NAMES,
            workload=workload,
            pods=tuple(self._pod_seen(o, pod) for o, pod in sorted(self.pods.items())),
            membership=membership,
            identities={
                NAMES.pod(o): ObservedIdentity(self.disks[o], NAMES.pod(o), self.cluster_uid)
                for o in self.pods
                if self.runs(o)
            },
            verdicts={m.id: self.may_stop(m) for m in self.members} if membership else {},
            claims={NAMES.claim(o): self._claim_seen(o, c) for o, c in self.claims.items()},
            statuses={NAMES.pod(o): self._status(o) for o in self.pods if self.runs(o)},
            recorded=self.recorded,
            has_seed=self.has_seed,
            was_moving_disks=self.is_moving,
            bootstrapped_uid=self.bootstrapped_uid,
            # Long enough for the status, and never long enough for the offer of a recovery.
            recovery=ObservedRecovery(without_quorum_s=min(self.leaderless * ROUND_S, 60.0)),
            degraded_s=1_000.0 if self.template in self.refused else 0.0,
        )
        self.recorded = read_recorded_members({"members": member_rows(seen)})
        return seen

    def _status(self, ordinal: int) -> ObservedMemberStatus:
        """Return a member's own status. It names a cluster only if the member is in the configuration."""
        disk = self.disks[ordinal]
        member = next((m for m in self.members if m.id == disk), None)
        term, index = self.positions.get(disk, (4, 100) if member else (0, 0))
        return own_status(
            disk,
            cluster_uid=self.cluster_uid if member else 0,
            configuration_version=self.version if member else 0,
            ready=False,
            version="",
            term=term,
            last_index=index,
            commit_index=index,
            last_log_term=term,
            configured=tuple(ConfiguredMember(m.id, m.name, m.voter) for m in self.members) if member else (),
            session_store_unreachable_because="no answer" if self.pods[ordinal].template == CUT_OFF else "",
        )

    def _claim_seen(self, ordinal: int, claim: Claim) -> ObservedClaim:
        return ObservedClaim(
            NAMES.claim(ordinal),
            str(claim.uid),
            claim.asked_gib * GIB,
            claim.has_gib * GIB,
            claim.storage_class != NO_CLASS,
            storage_class=claim.storage_class,
            is_class_named=bool(claim.storage_class),
            deleting=ordinal in self.doomed,
            refused="" if self.may_grow else "not allowed",
        )

    def _seen(self, member: Member) -> ObservedMember:
        healthy = self.healthy(member)
        return ObservedMember(
            id=member.id,
            name=member.name,
            address=member.address or NAMES.peer_address(member.name),
            voter=member.voter,
            leads=member.id == self.leader,
            connected=healthy,
            healthy=healthy,
            caught_up=member.behind == 0,
            lag_entries=member.behind,
        )

    def _pod_seen(self, ordinal: int, pod: Pod) -> ObservedPod:
        runs = self.runs(ordinal)
        is_hindered = pod.template == BESIDE
        is_in_trouble = pod.template in (BAD, ENDS, BESIDE)
        member = next((m for m in self.members if m.name == NAMES.pod(ordinal)), None)
        is_served = runs and self.has_quorum and member is not None and self.healthy(member)
        is_running = runs or pod.flickers or pod.template == IDLE
        is_leaderless = runs and bool(self.members) and not self.has_quorum
        late_s = 1_000.0 if is_leaderless or pod.template in (MUTE, IDLE) else 0.0
        if is_in_trouble:
            late_s = max(late_s, pod.rounds * ROUND_S)
        return ObservedPod(
            NAMES.pod(ordinal),
            ordinal,
            str(pod.uid),
            "10.0.0.1",
            f"node{ordinal + 1}",
            is_served and not is_hindered,
            False,
            is_running,
            pod.template,
            "ImagePullBackOff" if is_in_trouble else "",
            running_s=1_000.0 if runs else 0.0,
            unready_s=late_s,
            stuck_s=0.0 if pod.template == ENDS else late_s,
            is_lost=ordinal in self.unreachable,
        )

    def execute_step(self, step: Step) -> None:
        """Carry out a step as the API server and the broker would, or refuse it."""
        alone = 2 if isinstance(step, RestartPod) else 1  # a cluster of at most so many members can spare none
        was_fit = self.has_quorum and len(self.voters()) > alone
        held = {member.id for member in self.voters()} & set(self.disks.values())
        self._do(step)
        lost = held & {member.id for member in self.voters()} - set(self.disks.values())
        assert not lost or len(self.voters()) > 2, f"{step} destroyed a disk that is needed"
        if was_fit and isinstance(step, (RestartPod, RemoveMember, ReplaceDisk, SetReplicas)):
            assert self.has_quorum, f"{step} broke the quorum"

    def _do(self, step: Step) -> None:
        match step:
            case PermitFounding():
                assert not self.cluster_uid, "permitted to found a second cluster"
                self.has_seed = True
            case WithdrawFounding():
                self.has_seed = False
            case RenewBlankDisk(victim):
                if 0 in self.pods and str(self.pods[0].uid) == victim.pod_uid:
                    assert not self.members, "a disk is deleted that may have something on it"
                    self.lose_disk(0)
            case RecordFounding():
                self.bootstrapped_uid, self.has_seed = step.cluster_uid, False
            case SetReplicas():
                # A learner that joined during this reconcile may lose its pod, because it has no messages yet.
                for member in self.voters():
                    ordinal = NAMES.ordinal(member.name)
                    assert ordinal is not None
                    assert ordinal < max(step.replicas, 1), f"{member.name} lost its pod"
                if not self.has_workload:
                    self._make_workload()
                self.replicas = step.replicas
            case WriteTemplate():
                self.template = self.wanted_template
            case RestartPod():
                ordinal = NAMES.ordinal(step.pod)
                assert ordinal is not None
                pod = self.pods.get(ordinal)
                if pod is not None and str(pod.uid) == step.uid:
                    self.kill(ordinal)
            case ReplaceDisk(victim):
                self.lose_disk(_ordinal_of(victim.claim))
            case DeleteClaim():
                ordinal = _ordinal_of(step.claim)
                claim = self.claims.get(ordinal)
                if ordinal not in self.pods and claim is not None and str(claim.uid) == step.uid:
                    self.claims.pop(ordinal, None)
                    lost = self.disks.pop(ordinal, None)
                    assert all(m.id != lost for m in self.members), "a member lost its disk"
            case ExpandClaim():
                claim = self.claims.get(_ordinal_of(step.claim))
                if claim is not None and str(claim.uid) == step.uid:
                    assert self.may_grow, "half of the disks would grow"
                    claim.asked_gib = max(claim.asked_gib, int(step.size.removesuffix("Gi")))
            case ReplaceWorkload():
                if step.uid == str(self.workloads):
                    self.lose_workload()
            case _:
                self._change_members(step)

    def _make_workload(self) -> None:
        """Make the StatefulSet, with the template that the last one left beside its pods, if it left any."""
        self.has_workload = True
        self.workloads += 1
        self.template_class = self.wanted_class
        self.template = self.template if self.pods else self.wanted_template
        asked = [self.claims[ordinal].asked_gib for ordinal in self.pods if ordinal in self.claims]
        self.template_gib = min(asked, default=self.template_gib)

    def _change_members(self, step: Step) -> None:
        if not self.has_quorum:
            return
        match step:
            case HandOver():
                fit = [m.id for m in self.voters() if self.healthy(m) and m.behind == 0]
                self.leader = step.target if step.target in fit else self.leader
            case AddMember() if step.expected_version == self.version:
                ordinal = NAMES.ordinal(step.pod)
                assert ordinal is not None
                if self.runs(ordinal) and self.disks[ordinal] not in {m.id for m in self.members}:
                    self.members.append(Member(self.disks[ordinal], step.pod, voter=False))
                    self.version += 1
            case PromoteMember() if step.expected_version == self.version:
                for member in self.members:
                    if member.id == step.id and member.behind == 0:
                        member.voter = True
                        self.version += 1
            case UpdateMember() if step.expected_version == self.version:
                for member in self.members:
                    if member.id == step.id:
                        own = NAMES.peer_address(member.name)
                        assert own not in {m.address for m in self.members}, "the broker refuses it"
                        member.address = ""
                        self.version += 1
            case RemoveMember() if step.expected_version == self.version:
                self._remove(step.id)

    def _remove(self, gone: int) -> None:
        if gone == self.leader:
            return
        rest = [m for m in self.members if m.id != gone]
        fit = sum(self.healthy(m) and m.behind == 0 for m in rest if m.voter)
        if fit >= sum(m.voter for m in rest) // 2 + 1:
            self.members = rest
            self.version += 1


def own_status(member: int, **told: Any) -> ObservedMemberStatus:
    """Return the status that a healthy member reports about itself, with some fields replaced."""
    status = ObservedMemberStatus(
        id=member,
        cluster_uid=77,
        configuration_version=1,
        removed=False,
        ready=True,
        not_ready_because="",
        version="0.1.0",
        term=1,
        last_index=9,
        commit_index=9,
        publishes_refused_because="",
        config_sha256="",
        settings_pending=(),
        settings_refused_because="",
    )
    return replace(status, **told)


def _ordinal_of(claim: str) -> int:
    ordinal = NAMES.ordinal(claim.removeprefix("data-"))
    assert ordinal is not None
    return ordinal
