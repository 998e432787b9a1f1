"""The model of a cluster after a lost quorum: with members' own views, pods that do not end, a record, and an order.

A recovery promises one thing: no other disk of the old cluster is left when a survivor goes on alone.
"""

from dataclasses import dataclass, field, replace

from sybline_operator import limits
from sybline_operator.planning import recovery
from sybline_operator.planning.decision import Goal, Plan
from sybline_operator.planning.observation import FenceTarget, ObservedCluster, ObservedRecovery, RecoveryRecord
from sybline_operator.planning.plan import make_plan
from sybline_operator.planning.steps import (
    BeginRecovery,
    CancelRecovery,
    FenceMember,
    FinishRecovery,
    OrderRecovery,
    Step,
)
from sybline_operator.status import build_cluster_status
from tests.unit.operator.planner_loop import run
from tests.unit.operator.world import NAMES, ROUND_S, Member, World

END_ROUNDS = 2


@dataclass
class LostWorld(World):
    """The model: nodes, pods and disks after the loss, and the order that makes one survivor go on alone."""

    leaving: dict[int, int] = field(default_factory=dict)  # ordinal -> rounds until its pod is gone
    unready: dict[int, float] = field(default_factory=dict)
    running: dict[int, float] = field(default_factory=dict)
    without_quorum_s: float = 0.0
    record: RecoveryRecord | None = None
    is_ordered: bool = False
    is_mounted_late: bool = False  # the next start does not see the order
    completed: str = ""
    cancelled_request: str = ""
    old: set[int] = field(default_factory=set)  # ids of members of clusters that are over

    @classmethod
    def of(cls, replicas: int) -> "LostWorld":
        """Return a cluster at rest."""
        world = cls("a")
        run(world, Goal(replicas, "a"))
        return world

    # --- faults ---
    def destroy(self, *ordinals: int) -> None:
        """Lose disks for good. Their pods come back with new ones."""
        for ordinal in ordinals:
            self.lose_disk(ordinal)

    def lose_node(self, *ordinals: int) -> None:
        """Let nodes fall silent, with their pods and disks."""
        for ordinal in ordinals:
            self.unreachable.add(ordinal)

    def node_is_back(self, ordinal: int) -> None:
        self.unreachable.discard(ordinal)

    def node_is_given_up(self, ordinal: int) -> None:
        """Let the administrator say that a node is off for good."""
        self.unreachable.discard(ordinal)
        self._end(ordinal)

    # --- facts and time ---
    def wait(self, seconds: float = limits.RECOVERY_OFFERED_AFTER_S + ROUND_S) -> None:
        """Let time pass without a step."""
        for _ in range(int(seconds / ROUND_S) + 1):
            self.pass_time()

    def pass_time(self) -> None:
        for ordinal in list(self.leaving):
            if ordinal not in self.unreachable:
                self.leaving[ordinal] -= 1
                if self.leaving[ordinal] <= 0:
                    self._end(ordinal)
        super().pass_time()
        seen = self.has_quorum and bool(self.leader)
        self.without_quorum_s = 0.0 if seen or not self.bootstrapped_uid else self.without_quorum_s + ROUND_S
        for ordinal in self.pods:
            is_ready = self.runs(ordinal) and seen
            self.unready[ordinal] = 0.0 if is_ready else self.unready.get(ordinal, 0.0) + ROUND_S
            self.running[ordinal] = self.running.get(ordinal, 0.0) + ROUND_S if self.runs(ordinal) else 0.0

    def _create(self, ordinal: int) -> None:
        super()._create(ordinal)
        self.unready[ordinal] = self.running[ordinal] = 0.0

    def _end(self, ordinal: int) -> None:
        self.leaving.pop(ordinal, None)
        self.kill(ordinal)

    def _started(self, ordinal: int) -> None:
        super()._started(ordinal)
        record = self.record
        if record is None or not self.is_ordered or self.disks[ordinal] != record.member:
            return
        if self.is_mounted_late:
            self.is_mounted_late = False
        elif (self.cluster_uid, self.version) == (record.cluster_uid, record.configuration_version):
            self._go_on_alone(record.member)

    def _go_on_alone(self, survivor: int) -> None:
        old = {member.id for member in self.members} - {survivor}
        alive = {o for o, disk in self.disks.items() if disk in old}
        assert not alive, f"old members {alive} could still serve beside the new cluster"
        self.old |= old
        name = next(m.name for m in self.members if m.id == survivor)
        self.members = [Member(survivor, name, voter=True, behind=0)]
        self.cluster_uid += 1000
        self.version += 1
        self.leader = 0

    # --- what the operator sees and does ---
    def observe(self) -> ObservedCluster:
        seen = super().observe()
        pods = tuple(
            replace(
                pod,
                terminating=pod.ordinal in self.leaving,
                unready_s=self.unready.get(pod.ordinal, 0.0),
                running_s=self.running.get(pod.ordinal, 0.0),
            )
            for pod in seen.pods
        )
        return replace(
            seen,
            pods=pods,
            recovery=ObservedRecovery(
                self.record, self.is_ordered, False, self.without_quorum_s, self.completed, self.cancelled_request
            ),
        )

    def do_half(self, step: Step) -> None:
        """Do the part of a step that is done when the operator is killed in the middle."""
        if isinstance(step, FenceMember):
            self._fence(replace(step.victim, pod_uid=""))
        elif isinstance(step, FinishRecovery):
            self.bootstrapped_uid, self.completed = step.cluster_uid, step.request

    def _do(self, step: Step) -> None:
        match step:
            case BeginRecovery(record):
                self.record = self.record or record
            case FenceMember(victim):
                self._fence(victim)
            case OrderRecovery():
                self.is_ordered = self.record is not None
            case CancelRecovery():
                self.record, self.is_ordered = None, False
                self.cancelled_request = step.request
            case FinishRecovery():
                self.bootstrapped_uid, self.completed = step.cluster_uid, step.request
                self.record, self.is_ordered = None, False
            case _:
                super()._do(step)

    def _fence(self, victim: FenceTarget) -> None:
        ordinal = NAMES.ordinal(victim.pod)
        assert ordinal is not None
        claim, pod = self.claims.get(ordinal), self.pods.get(ordinal)
        if claim is not None and str(claim.uid) == victim.claim_uid:
            self.delete_claim(ordinal)
        if pod is not None and str(pod.uid) == victim.pod_uid:
            self.leaving.setdefault(ordinal, END_ROUNDS)


def lost(*ordinals: int, replicas: int = 3) -> LostWorld:
    """Return a cluster whose members of these ordinals have lost their disks, for long enough."""
    world = LostWorld.of(replicas)
    world.destroy(*ordinals)
    world.wait()
    return world


def request_of(world: LostWorld) -> str:
    """Return the request that an administrator has to make."""
    loss = recovery.assess_quorum_loss(world.observe())
    assert loss is not None
    return loss.request


def plan_for(world: LostWorld, **goal: object) -> Plan:
    """Return the present plan. Without `goal`, it is for a cluster of three."""
    return make_plan(replace(Goal(3, "a"), **goal), world.observe())


def facts(world: LostWorld, **goal: object) -> dict[str, tuple[bool, str, str]]:
    """Return the resulting conditions, by type."""
    seen = world.observe()
    wish = replace(Goal(3, "a"), **goal)
    _, found = build_cluster_status(seen, make_plan(wish, seen), wish, generation=1)
    return {fact.type: (fact.is_true, fact.reason, fact.message) for fact in found}
