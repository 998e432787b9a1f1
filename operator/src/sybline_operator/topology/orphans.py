"""Deletes or releases a queue or user whose resource is gone. This takes the place of finalizers (ADR-0017)."""

from sybline.queue_options import count_messages
from sybline.v1 import accounts_pb2, queues_pb2
from sybline_operator.crash_points import reach
from sybline_operator.resource.topology import OnDelete, Scope
from sybline_operator.topology.brokers import Rejected
from sybline_operator.topology.observed import Topology
from sybline_operator.topology.resources import namespace_of

Event = tuple[str, str]  # reason, message


def collect_user(topology: Topology, name: str, owner: accounts_pb2.Owner, final: OnDelete | None) -> Event:
    """Delete or release a user. `final` is the policy of the deleted resource, if a watch saw the deletion."""
    delete = (final or topology.recorded_policy(owner)) == "Delete"
    request = accounts_pb2.ReleaseUserRequest(username=name, expected_owner=owner.name, delete=delete)
    reach("before-collect")
    topology.broker.call("Accounts.ReleaseUser", request)
    if delete:
        return "UserDeleted", f"Deleted user {name}, because {owner.name} is gone"
    return "UserRetained", f"Retained user {name}; {owner.name} is gone"


def collect_queue(topology: Topology, name: str, owner: accounts_pb2.Owner, final: OnDelete | None) -> Event | None:
    """Delete or release a queue, or go on waiting until it is empty. `final` is as in `collect_user`."""
    policy = final or topology.recorded_policy(owner)
    if policy == "Delete" and final is None:  # The policy may have been changed while the operator was down.
        policy = "DeleteIfEmpty"
    if not Scope.of(topology.cluster, namespace_of(owner.name) or "").allows(name):
        policy = "Retain"
    reach("before-collect")
    if policy == "Retain":
        _set_owner(topology, name, owner, accounts_pb2.Owner())
        return "QueueRetained", f"Retained queue {name} with its messages; {owner.name} is gone"
    waiting = topology.build_owner(owner.name, "DeleteIfEmpty", is_waiting=True)
    if_empty = policy == "DeleteIfEmpty"
    if if_empty and owner == waiting and _has_messages(topology, name):
        return None  # Another attempt would only fill the log and the audit log.
    request = queues_pb2.DeleteOwnedQueueRequest(name=name, expected_owner=owner.name, if_empty=if_empty)
    try:
        topology.broker.call("Queues.DeleteOwnedQueue", request)
    except Rejected as error:
        if error.broker_reason != "QUEUE_NOT_EMPTY":
            raise
        _set_owner(topology, name, owner, waiting)
        return "QueueNotEmpty", f"{owner.name} is gone, and its queue is deleted once it is empty: {error}"
    return "QueueDeleted", f"Deleted queue {name}, because {owner.name} is gone ({policy})"


def _set_owner(topology: Topology, name: str, before: accounts_pb2.Owner, after: accounts_pb2.Owner) -> None:
    request = queues_pb2.SetQueueOwnerRequest(name=name, owner=after, expected_owner=before.name)
    topology.broker.call("Queues.SetQueueOwner", request)


def _has_messages(topology: Topology, name: str) -> bool:
    queue = topology.queues[name]
    both = queue.counts, topology.queues.get(queue.dead_letter_queue, queue).counts
    return any(map(count_messages, both))
