"""Deletes or disowns a broker object whose Kubernetes resource was deleted. This replaces finalizers (ADR-0017)."""

from collections.abc import Sequence
from typing import NamedTuple

from sybline.conventions.claims import ClaimKind, build_claim
from sybline.conventions.role_names import per_user_role_name
from sybline.queue_options import count_messages
from sybline.v1 import accounts_pb2, queues_pb2
from sybline_operator.crash_points import reach_crash_point
from sybline_operator.resource.claimed import BINDING_KIND, POLICY_KIND, VHOST_KIND
from sybline_operator.resource.topology import QUEUE_KIND, USER_KIND, OnDelete, TenantScope
from sybline_operator.topology.brokers import Rejected
from sybline_operator.topology.claims import object_from_claim
from sybline_operator.topology.evidence import Doubt
from sybline_operator.topology.observed import Topology, Vhost, read_owner_data
from sybline_operator.topology.resources import CLAIMED_KINDS, OwnedObject, Resource, namespace_of
from sybline_operator.topology.restored_users import disable_restored_user
from sybline_operator.topology.user_privileges import strip_privileges


class Event(NamedTuple):
    """An event about the SyblineCluster."""

    reason: str
    message: str
    type: str = "Normal"


def delete_or_release_orphan(
    topology: Topology,
    owned: OwnedObject,
    owner: accounts_pb2.Owner,
    final: OnDelete | None,
    resources: Sequence[Resource],
) -> Event | None:
    """Apply an orphaned object's deletion policy: delete it, release ownership, or wait until it is empty.

    `final` is the deleted resource's last `onDelete`, or None if no watch saw the deletion. `resources` are the
    cluster's remaining resources.

    Raises:
        NotReady: the broker rejected a call, or does not respond.
        ValueError: the operator has not written this claim.
    """
    if owned.kind == USER_KIND:
        return _delete_or_release_user(topology, owned, owner, final)
    policy = choose_deletion_policy(topology, owned, owner, final)
    vhost, scope = (
        topology.vhosts[owned.vhost],
        TenantScope.of(topology.cluster, namespace_of(owner.name) or "", owned.vhost),
    )
    if owned.kind == QUEUE_KIND:
        return _delete_or_release_queue(topology, vhost, owned.key, policy)
    claimed = object_from_claim(owned.key)
    if _awaits_replacement(topology, owned, resources):
        claimed.restrict_to_scope(vhost, scope)
        return None
    if (
        owned.kind == VHOST_KIND
        and policy != "Retain"
        and (user := _find_resource_using_vhost(topology, claimed.name, resources))
    ):
        text = f"{owned.owner} is gone, and vhost {claimed.name} stays while resources name it, such as {user.owner}"
        return Event("VhostInUse", text, "Warning")
    event = _delete_or_release_claimed(topology, vhost, owned, policy)
    if event and policy == "Retain" and owned.kind in (BINDING_KIND, POLICY_KIND) and topology.is_from_backup(owner):
        where = f"It was restored, and is in effect in vhost {vhost.about.name}"
        return Event(event.reason, f"{event.message}. {where}: apply its resource, or delete it by hand", "Warning")
    return event


def retain_in_doubt(topology: Topology, owned: OwnedObject, owner: accounts_pb2.Owner, doubt: Doubt) -> Event | None:
    """Keep an object whose resource may not have been deleted by a person. Raises as `delete_or_release_orphan`."""
    if doubt.is_final and owner == topology.build_waiting_owner(owner.name):  # A person had deleted it before.
        return delete_or_release_orphan(topology, owned, owner, None, ())
    if doubt.is_final and owned.kind != USER_KIND:  # Without its owner, a user would lose its previous password.
        delete_or_release_orphan(topology, owned, owner, "Retain", ())
    noun = owned.kind.removeprefix("Sybline")
    subject = owned.key.replace("/", " ", 1) if owned.kind in CLAIMED_KINDS else f"{noun.lower()} {owned.key}"
    text = f"Retained {subject}; {owned.owner} is missing, but {doubt.reason}"
    return Event(f"{noun}Retained", f"{text}. Apply the resource again, or delete the object by hand", "Warning")


def choose_deletion_policy(
    topology: Topology, owned: OwnedObject, owner: accounts_pb2.Owner, final: OnDelete | None
) -> OnDelete:
    """Return the deletion policy for an orphaned queue, virtual host, exchange, binding or policy.

    The arguments and the ValueError are those of `delete_or_release_orphan`.
    """
    policy = final or topology.recorded_deletion_policy(owner)
    if policy == "Delete" and final is None:  # The policy may have been changed while the operator was down.
        policy = "DeleteIfEmpty"
    scope = TenantScope.of(topology.cluster, namespace_of(owner.name) or "", owned.vhost)
    if owned.kind == QUEUE_KIND:
        return policy if scope.allows(owned.key) else "Retain"
    claimed = object_from_claim(owned.key)
    is_default = owned.key == build_claim(ClaimKind.VHOST, topology.vhosts[""].about.name)  # It cannot be deleted.
    is_kept = is_default or any(claimed.check_scope(scope, {})) or (claimed.is_administrative and final is None)
    return "Retain" if is_kept else policy


def _awaits_replacement(topology: Topology, owned: OwnedObject, resources: Sequence[Resource]) -> bool:
    """Return whether a SyblineBinding was edited and its new binding is not applied yet, so the old one must stay."""
    if owned.kind != BINDING_KIND:
        return False
    for resource in (each for each in resources if each.owner == owned.owner):
        vhost = topology.vhosts.get(topology.vhost_key(resource.vhost))
        return vhost is None or vhost.claim(resource.key).name != owned.owner
    return False


def _find_resource_using_vhost(topology: Topology, vhost: str, resources: Sequence[Resource]) -> Resource | None:
    """Return a resource that blocks deletion of `vhost`, or None. Namespaces without access to it are ignored."""
    named = (each for each in resources if each.vhost == vhost)
    return next((each for each in named if TenantScope.of(topology.cluster, each.namespace, vhost).prefixes), None)


def _delete_or_release_claimed(topology: Topology, vhost: Vhost, owned: OwnedObject, policy: OnDelete) -> Event | None:
    claimed, noun, subject = (
        object_from_claim(owned.key),
        owned.kind.removeprefix("Sybline"),
        owned.key.replace("/", " ", 1),
    )
    if policy == "DeleteIfEmpty" and claimed.is_in_use(vhost):
        waiting = topology.build_waiting_owner(owned.owner)
        if vhost.claim(owned.key) == waiting:
            return None
        vhost.set_claim(owned.key, waiting)
        return Event(f"{noun}NotEmpty", f"{owned.owner} is gone, and {subject} is deleted once it is empty")
    if policy != "Retain":
        claimed.delete(vhost)
    vhost.set_claim(owned.key, accounts_pb2.Owner())  # Last, so that a crash only repeats the deletion.
    is_replaced = any(each.owner == owned.owner for each in topology.existing)
    why = f"{owned.owner} {'has replaced it' if is_replaced else 'is gone'}"
    if policy == "Retain":
        return Event(f"{noun}Retained", f"Retained {subject}; {why}")
    return Event(f"{noun}Deleted", f"Deleted {subject}, because {why}")


def _delete_or_release_user(
    topology: Topology, owned: OwnedObject, owner: accounts_pb2.Owner, final: OnDelete | None
) -> Event:
    name, delete = owned.key, (final or topology.recorded_deletion_policy(owner)) == "Delete"
    reach_crash_point("before-collect")
    if delete:
        strip_privileges(topology, topology.users[name])
    elif final is None and read_owner_data(owner).get("onDelete") == "Delete":
        # The SyblineCluster was recreated, so the resource may still come.
        disable_restored_user(topology, topology.users[name])
        return Event("UserDisabled", f"Disabled user {name}, because {owned.owner} is gone", "Warning")
    if owner.name:
        request = accounts_pb2.ReleaseUserRequest(username=name, expected_owner=owner.name, delete=delete)
        topology.broker.call("Accounts.ReleaseUser", request)
    elif delete:
        _delete_unowned_user(topology, name)
    if delete:
        return Event("UserDeleted", f"Deleted user {name}, because {owned.owner} is gone")
    return Event("UserRetained", f"Retained user {name}; {owned.owner} is gone")


def _delete_unowned_user(topology: Topology, name: str) -> None:
    """Delete a broker user that has no ownership record because it was recreated manually.

    The role generated for the user's permissions is deleted too, unless another user has it.
    """
    topology.broker.call("Accounts.DeleteUser", accounts_pb2.DeleteUserRequest(username=name))
    try:
        topology.broker.call("Accounts.DeleteRole", accounts_pb2.DeleteRoleRequest(name=per_user_role_name(name)))
    except Rejected as error:
        if error.broker_reason not in ("ROLE_NOT_FOUND", "ROLE_ASSIGNED"):
            raise


def _delete_or_release_queue(topology: Topology, vhost: Vhost, name: str, policy: OnDelete) -> Event | None:
    owner = vhost.queues[name].owner
    reach_crash_point("before-collect")
    if policy == "Retain":
        _set_owner(vhost, name, owner, accounts_pb2.Owner())
        return Event("QueueRetained", f"Retained queue {name} with its messages; {owner.name} is gone")
    waiting = topology.build_waiting_owner(owner.name)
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
        return Event("QueueNotEmpty", f"{owner.name} is gone, and its queue is deleted once it is empty: {error}")
    return Event("QueueDeleted", f"Deleted queue {name}, because {owner.name} is gone ({policy})")


def _set_owner(vhost: Vhost, name: str, before: accounts_pb2.Owner, after: accounts_pb2.Owner) -> None:
    request = queues_pb2.SetQueueOwnerRequest(name=name, owner=after, expected_owner=before.name)
    vhost.call("Queues.SetQueueOwner", request)


def _has_messages(vhost: Vhost, name: str) -> bool:
    queue = vhost.queues[name]
    both = queue.counts, vhost.queues.get(queue.dead_letter_queue, queue).counts
    return any(map(count_messages, both))
