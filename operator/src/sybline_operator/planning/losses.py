"""Computes how many nodes, disks and pods a cluster can lose now. Pure.

`tolerance` is reported in the status, and `pdb_min_available` sets the PodDisruptionBudget. `may_accept_clients` keeps
clients away from a new cluster until it has enough voters to replicate their messages.
"""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from sybline_operator.json_object import Json
from sybline_operator.planning.observation import ObservedCluster, ObservedMember, ObservedMembership

TOO_FEW_VOTERS: Final = "TooFewVoters"  # The condition reason until a majority first votes.


def majority(members: int) -> int:
    """Return how many members are a majority."""
    return members // 2 + 1


@dataclass(frozen=True, slots=True)
class FailureTolerance:
    """The number of simultaneous failures that leave a quorum, in the worst case."""

    nodes: int
    disks: int

    def to_status(self) -> Json:
        """Return the value of status.tolerates."""
        return {
            "nodes": self.nodes,
            "disks": self.disks,
            "summary": f"{_format_count(self.nodes, 'node')}, {_format_count(self.disks, 'disk')}",
        }


def max_tolerated_failures(members: int) -> int:
    """Return how many losses a cluster of this size tolerates if each member has its own node."""
    return (members - 1) // 2


def tolerance(seen: ObservedCluster) -> FailureTolerance:
    """Return how many node and disk failures the quorum can survive now.

    Only healthy, caught-up voters count. A terminating PVC counts as a disk that has already failed.
    """
    fit = [voter for voter in seen.voters if voter.is_healthy_and_caught_up]
    lasting = sum(not seen.is_claim_deleting(voter.name) for voter in fit)
    needed = majority(len(seen.voters))
    return FailureTolerance(_count_tolerated_node_failures(fit, needed, seen), max(0, lasting - needed))


def node_losses_tolerated_if_healthy(seen: ObservedCluster) -> int:
    """Return how many nodes the cluster could lose if all voters were healthy. Voters on the same node reduce it."""
    return _count_tolerated_node_failures(seen.voters, majority(len(seen.voters)), seen)


def nodes_with_multiple_voters(seen: ObservedCluster) -> dict[str, list[ObservedMember]]:
    """Return the nodes that have more than one voter, with these voters."""
    found: dict[str, list[ObservedMember]] = {}
    for voter in seen.voters:
        found.setdefault(_node_of(voter, seen), []).append(voter)
    return {node: voters for node, voters in sorted(found.items()) if len(voters) > 1}


def _count_tolerated_node_failures(voters: Iterable[ObservedMember], needed: int, seen: ObservedCluster) -> int:
    """Return how many nodes may fail while enough voters stay. The nodes with the most voters fail first."""
    on_each = sorted(Counter(_node_of(voter, seen) for voter in voters).values(), reverse=True)
    left, gone = sum(on_each), 0
    for lost in on_each:
        left -= lost
        if left < needed:
            break
        gone += 1
    return gone


def _node_of(voter: ObservedMember, seen: ObservedCluster) -> str:
    """Return the node of a member. If it is not known, the member counts as alone on its node."""
    pod = seen.pod_named(voter.name)
    return pod.node if pod is not None and pod.node else voter.name


def _format_count(number: int, what: str) -> str:
    return f"{number or 'no'} {what}{'s' if number > 1 else ''}"


def may_accept_clients(replicas: int, seen: ObservedCluster) -> bool:
    """Return whether the client Service should route to the members.

    A new cluster begins with one voter, so its messages would not be replicated. The Service therefore has no endpoints
    until a majority of `replicas` are voters. After that it stays enabled, even if members are lost.
    """
    return seen.was_open or len(seen.voters) >= majority(replicas)


def was_client_service_opened(status: Json) -> bool:
    """Return whether the stored status shows that the client Service has already been enabled.

    Older operators enabled it at creation and never wrote the condition reason TOO_FEW_VOTERS, so the result is True
    for their clusters.
    """
    reported = next((each for each in status.get("conditions", ()) if each["type"] == "Available"), None)
    return bool(status.get("clusterUid")) and reported is not None and reported["reason"] != TOO_FEW_VOTERS


def have_claims_served(seen: ObservedCluster) -> bool:
    """Return whether the claims show that this cluster has accepted clients. They outlive the status.

    Workers must reconnect before their leases expire, so the Service cannot wait until the operator has reached the
    members. A mark does not count for a new cluster that is bootstrapped on emptied disks.
    """
    uids = {claim.served_as for claim in seen.claims.values() if claim.served_as and not claim.deleting}
    return not seen.has_seed and (str(seen.bootstrapped_uid) in uids if seen.bootstrapped_uid else bool(uids))


def pdb_min_available(replicas: int, seen: ObservedCluster) -> int | None:
    """Return the PodDisruptionBudget's minAvailable, or None for a single member, which must not block node drains.

    Kubernetes counts ready pods and does not know which are voters. So the result is a quorum of voters, plus all pods
    that do not help this quorum: learners, lagging voters, and ready pods that are not Raft members. Learners that fail
    to start are not counted. Unready pods need no special rule: Kubernetes allows their eviction while enough others
    are ready.

    If a PVC that the cluster needs is terminating, all evictions are blocked, because Kubernetes deletes that PVC as
    soon as its pod is gone.
    """
    if any(seen.would_lose_needed_disk(pod.name) for pod in seen.pods):
        return len(seen.pods)
    membership = seen.membership
    if membership is None:
        pods = max(seen.workload.replicas if seen.workload else replicas, len(seen.pods))
        if pods == 1:
            return None
        # Members may reject the operator's login for a long time, and a drain must not wait for that.
        return pods - 1 if seen.has_leader else pods
    if len(membership.members) == 1:
        return None
    if len(membership.members) == replicas == 2:
        return 1  # two members never tolerate a loss, so a drain that waited for that would never end
    pods = sum(member.voter or seen.may_still_join(member) for member in seen.stateful_set_members)
    pods += _count_ready_pods_without_member(membership, seen)
    if not membership.committed:
        return pods
    slack = max_tolerated_failures(len(membership.voters)) - _count_unhealthy_voters_missed_by_pdb(membership, seen)
    return pods - max(0, slack)


def _count_ready_pods_without_member(membership: ObservedMembership, seen: ObservedCluster) -> int:
    """Return how many ready pods have no member, because it was removed or has not joined yet."""
    return sum(pod.ready and not membership.members_named(pod.name) for pod in seen.pods)


def _count_unhealthy_voters_missed_by_pdb(membership: ObservedMembership, seen: ObservedCluster) -> int:
    """Count the unhealthy or lagging voters that the PodDisruptionBudget does not see as unavailable.

    These voters either have a ready pod, or run outside the StatefulSet.
    """
    ready = {pod.name for pod in seen.pods if pod.ready}
    return sum(
        (voter.name in ready or voter not in seen.stateful_set_members) and not voter.is_healthy_and_caught_up
        for voter in membership.voters
    )
