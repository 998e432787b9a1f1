"""Deletes or releases an object whose resource is gone. This takes the place of finalizers (ADR-0017)."""

from sybline.definitions.claims import ClaimNoun, build_claim
from sybline.queue_options import count_messages
from sybline.v1 import accounts_pb2, queues_pb2
from sybline_operator.crash_points import reach
from sybline_operator.resource.topology import QUEUE_KIND, USER_KIND, OnDelete, Scope
from sybline_operator.topology.brokers import Rejected
from sybline_operator.topology.claims import read_claim
from sybline_operator.topology.observed import Topology, Vhost
from sybline_operator.topology.resources import Owned, namespace_of

Event = tuple[str, str]  # reason, message


def collect(topology: Topology, owned: Owned, owner: accounts_pb2.Owner, final: OnDelete | None) -> Event | None:
    """Delete or release an object, or go on waiting until it is empty.

    `final` is the policy of the deleted resource, if a watch saw the deletion.

    Raises:
        NotReady: the broker rejected a call, or does not respond.
        ValueError: the operator has not written this claim.
    """
    if owned.kind == USER_KIND:
        return _collect_user(topology, owned.key, owner, final)
    policy = final or topology.recorded_policy(owner)
    if policy == "Delete" and final is None:  # The policy may have been changed while the operator was down.
        policy = "DeleteIfEmpty"
    vhost, scope = topology.vhosts[owned.vhost], Scope.of(topology.cluster, namespace_of(owner.name) or "", owned.vhost)
    if owned.kind == QUEUE_KIND:
        return _collect_queue(topology, vhost, owned.key, policy if scope.allows(owned.key) else "Retain")
    claimed = read_claim(owned.key)
    is_default = owned.key == build_claim(ClaimNoun.VHOST, topology.vhosts[""].about.name)  # It cannot be deleted.
    if is_default or any(claimed.check_scope(scope, {})) or (claimed.is_administrative and final is None):
        policy = "Retain"
    return _collect_claimed(topology, vhost, owned, policy)


def _collect_claimed(topology: Topology, vhost: Vhost, owned: Owned, policy: OnDelete) -> Event | None:
    claimed, noun, subject = read_claim(owned.key), owned.kind.removeprefix("Sybline"), owned.key.replace("/", " ", 1)
    if policy == "DeleteIfEmpty" and claimed.is_in_use(vhost):
        waiting = topology.build_owner(owned.owner, policy, is_waiting=True)
        if vhost.claim(owned.key) == waiting:
            return None
        vhost.set_claim(owned.key, waiting)
        return f"{noun}NotEmpty", f"{owned.owner} is gone, and {subject} is deleted once it is empty"
    if policy != "Retain":
        claimed.delete(vhost)
    vhost.set_claim(owned.key, accounts_pb2.Owner())  # Last, so that a crash only repeats the deletion.
    if policy == "Retain":
        return f"{noun}Retained", f"Retained {subject}; {owned.owner} is gone"
    return f"{noun}Deleted", f"Deleted {subject}, because {owned.owner} is gone"


def _collect_user(topology: Topology, name: str, owner: accounts_pb2.Owner, final: OnDelete | None) -> Event:
    delete = (final or topology.recorded_policy(owner)) == "Delete"
    request = accounts_pb2.ReleaseUserRequest(username=name, expected_owner=owner.name, delete=delete)
    reach("before-collect")
    topology.broker.call("Accounts.ReleaseUser", request)
    if delete:
        return "UserDeleted", f"Deleted user {name}, because {owner.name} is gone"
    return "UserRetained", f"Retained user {name}; {owner.name} is gone"


def _collect_queue(topology: Topology, vhost: Vhost, name: str, policy: OnDelete) -> Event | None:
    owner = vhost.queues[name].owner
    reach("before-collect")
    if policy == "Retain":
        _set_owner(vhost, name, owner, accounts_pb2.Owner())
        return "QueueRetained", f"Retained queue {name} with its messages; {owner.name} is gone"
    waiting = topology.build_owner(owner.name, "DeleteIfEmpty", is_waiting=True)
    if_empty = policy == "DeleteIfEmpty"
    if if_empty and owner == waiting and _has_messages(vhost, name):
        return None  # Another attempt would only fill the log and the audit log.
    request = queues_pb2.DeleteOwnedQueueRequest(name=name, expected_owner=owner.name, if_empty=if_empty)
    try:
        vhost.call("Queues.DeleteOwnedQueue", request)
    except Rejected as error:
        if error.broker_reason != "QUEUE_NOT_EMPTY":
            raise
        _set_owner(vhost, name, owner, waiting)
        return "QueueNotEmpty", f"{owner.name} is gone, and its queue is deleted once it is empty: {error}"
    return "QueueDeleted", f"Deleted queue {name}, because {owner.name} is gone ({policy})"


def _set_owner(vhost: Vhost, name: str, before: accounts_pb2.Owner, after: accounts_pb2.Owner) -> None:
    request = queues_pb2.SetQueueOwnerRequest(name=name, owner=after, expected_owner=before.name)
    vhost.call("Queues.SetQueueOwner", request)


def _has_messages(vhost: Vhost, name: str) -> bool:
    queue = vhost.queues[name]
    both = queue.counts, vhost.queues.get(queue.dead_letter_queue, queue).counts
    return any(map(count_messages, both))
