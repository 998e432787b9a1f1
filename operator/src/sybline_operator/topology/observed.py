"""The queues, users and resources of one cluster, as a reconcile has read them, and who owns what."""

import json
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final

from sybline.definitions.model import Definitions, define
from sybline.v1 import accounts_pb2, admin_pb2, queues_pb2
from sybline_operator.json_object import Json
from sybline_operator.resource.topology import QUEUE_KIND, USER_KIND, OnDelete
from sybline_operator.topology.brokers import Broker
from sybline_operator.topology.index import Owned
from sybline_operator.topology.resources import ClusterUnavailable, NotReady, Reason, Resource, namespace_of

_STATE_VERSION: Final = 3  # The first with owners.


@dataclass(slots=True)
class Outcome:
    """The result of applying a resource."""

    status: Json = field(default_factory=dict)
    drift: list[str] = field(default_factory=list)  # The manual changes that were undone.
    adoption: list[str] = field(default_factory=list)  # What was changed in an object that the resource took over.
    events: list[tuple[str, str, str]] = field(default_factory=list)  # type, reason, message


class Topology:
    """One listing of a cluster. The resources are listed afterwards, so a missing one is deleted, not yet unseen."""

    def __init__(self, cluster: Json, broker: Broker) -> None:
        """List the cluster.

        Raises:
            NotReady: the cluster cannot be listed, or does not support owners.
        """
        self.cluster = cluster
        self.broker = broker
        self._settings = broker.call("ListSettings", admin_pb2.ListSettingsRequest())
        if self._settings.state_version < _STATE_VERSION:
            text = "every member must run Sybline 0.3.0 or newer; see status.stateVersionHeldBackBecause of the cluster"
            raise ClusterUnavailable(Reason.MEMBERS_TOO_OLD, text)
        pb = accounts_pb2
        queues = broker.list_all("Queues.ListQueues", queues_pb2.ListQueuesRequest(), queues_pb2.ListQueuesResponse())
        users = broker.list_all("Accounts.ListUsers", pb.ListUsersRequest(), pb.ListUsersResponse())
        roles = broker.list_all("Accounts.ListRoles", pb.ListRolesRequest(), pb.ListRolesResponse())
        self.queues = {each.name: each for each in queues.queues}
        self.users = {each.name: each for each in users.users}
        self.roles = {each.name: each for each in roles.roles}
        self.existing: Collection[Owned] = ()  # The resources.
        self.listed_namespaces: Collection[tuple[str, str]] = ()  # The kinds and namespaces that were listed.

    @cached_property
    def definitions(self) -> Definitions:
        """The queues and settings, in the form that `change_queues` compares."""
        return define(self.queues.values(), (), accounts_pb2.ListUsersResponse(), self._settings)

    def owned(self) -> Iterator[tuple[str, str, accounts_pb2.Owner]]:
        """Yield kind, name and owner of each queue and user that a resource owns."""
        for queue in self.queues.values():
            if namespace_of(queue.owner.name) and not queue.dead_letters_of:
                yield QUEUE_KIND, queue.name, queue.owner
        for user in self.users.values():
            if namespace_of(user.owner.name):
                yield USER_KIND, user.name, user.owner

    def is_orphan(self, kind: str, name: str, owner: str) -> bool:
        """Return whether a successful list has shown that the resource that owns a queue or user is gone."""
        return (kind, namespace_of(owner)) in self.listed_namespaces and (owner, name) not in self.existing

    def check_owner(self, resource: Resource, owner: str) -> None:
        """Check that a resource may take its queue or user from this owner, which is "" if there is none.

        Raises:
            NotReady: it may not.
        """
        if owner not in ("", resource.owner) and not self.is_orphan(resource.kind, resource.target, owner):
            raise NotReady(Reason.CONFLICT, f"{resource.target} belongs to {owner}; delete one of the two resources")

    # --- Owner.data ---
    def build_owner(self, name: str, on_delete: OnDelete, *, is_waiting: bool = False) -> accounts_pb2.Owner:
        """Return an owner whose data records what to do once its resource is gone."""
        data = {"onDelete": on_delete, "cluster": self._incarnation, **({"waiting": True} if is_waiting else {})}
        return accounts_pb2.Owner(name=name, data=json.dumps(data))

    def recorded_policy(self, owner: accounts_pb2.Owner) -> OnDelete:
        """Return the `onDelete` in an owner's data. After a restore it is Retain: the resource may still be to come."""
        policies: tuple[OnDelete, ...] = ("Delete", "DeleteIfEmpty")
        for policy in policies:
            if any(owner == self.build_owner(owner.name, policy, is_waiting=each) for each in (False, True)):
                return policy
        return "Retain"

    def is_from_backup(self, owner: accounts_pb2.Owner) -> bool:
        """Return whether an object came with a restore or a forced recovery, and no resource has been applied since."""
        recorded = str(read_owner_data(owner).get("cluster", ""))
        return bool(recorded) and recorded.rpartition("/")[2] != self.cluster["status"]["clusterUid"]

    @property
    def _incarnation(self) -> str:
        return f"{self.cluster['metadata']['uid']}/{self.cluster['status']['clusterUid']}"


def read_owner_data(owner: accounts_pb2.Owner) -> Json:
    """Return the data of an owner that is a resource, or {} for any other."""
    try:
        data = json.loads(owner.data) if namespace_of(owner.name) else {}
    except ValueError:
        return {}
    return data if isinstance(data, dict) else {}
