"""A snapshot of one cluster's broker objects during a reconcile, with the Kubernetes resources that own them."""

import json
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import cached_property
from types import ModuleType
from typing import Any, Final

from sybline.client.connections.floor import FLOOR, FLOOR_RELEASE
from sybline.conventions.claims import BindingKey
from sybline.definitions.model import Change, Definitions, definitions_from_responses
from sybline.v1 import accounts_pb2, admin_pb2, exchanges_pb2, queues_pb2, vhosts_pb2
from sybline_operator.json_object import Json
from sybline_operator.resource.topology import QUEUE_KIND, USER_KIND, OnDelete, default_vhost, resolve_vhost
from sybline_operator.topology.brokers import Broker, Rejected
from sybline_operator.topology.resources import (
    CLAIMED_KINDS,
    ClusterUnavailable,
    NotReady,
    OwnedObject,
    Reason,
    Resource,
    namespace_of,
)

HELD_IN: Final = "heldIn"  # In an owner's data: the cluster UID in which a user was held back.


@dataclass(slots=True)
class Outcome:
    """The result of applying a resource: status fields, events, and changes made to revert drift or adopt an object."""

    status: Json = field(default_factory=dict)
    drift: list[str] = field(default_factory=list)  # The manual changes that were undone.
    adoption: list[str] = field(default_factory=list)  # What was changed in an object that the resource took over.
    events: list[tuple[str, str, str]] = field(default_factory=list)  # type, reason, message


class Vhost:
    """A snapshot of a virtual host's objects, cached for one reconcile.

    Exchanges, bindings and policies are listed lazily, when a resource first needs them.
    """

    def __init__(self, broker: Broker, name: str, about: vhosts_pb2.Vhost) -> None:
        """`name` is "" for the default virtual host."""
        self._broker = broker
        self.name = name
        self.about = about
        self.queues: dict[str, queues_pb2.Queue] = {}
        self.claims: dict[str, accounts_pb2.Owner] = {}
        self.created_exchanges: set[str] = set()  # Since the listing.
        self.definitions: Definitions | None = None  # See `Topology.definitions`.
        self._recorded: list[Change] | None = None

    def call(self, method: str, request: Any, *, timeout_s: float | None = None) -> Any:
        """Make a call in this virtual host, or raise as `Broker.call` does."""
        if self._recorded is not None and not method.partition(".")[2].startswith("List"):
            self._recorded.append(Change(method, method, request))
            return None
        return self._broker.call(method, request, vhost=self.name, timeout_s=timeout_s)

    @contextmanager
    def collect_changes(self) -> Iterator[list[Change]]:
        """Within the `with` block, make `call` append changes to the yielded list instead of sending them."""
        self._recorded = []
        try:
            yield self._recorded
        finally:
            self._recorded = None

    def read_queues(self) -> None:
        """Load the queues with their owners."""
        self.queues = {each.name: each for each in self._list("Queues.ListQueues", queues_pb2).queues}

    def read_claims(self) -> None:
        """Load the ownership records of the objects other than queues."""
        self.claims = {each.name: each.owner for each in self._list("Vhosts.ListClaims", vhosts_pb2).claims}

    @cached_property
    def exchanges(self) -> dict[str, exchanges_pb2.Exchange]:
        return {each.name: each for each in self._list("Exchanges.ListExchanges", exchanges_pb2).exchanges}

    @cached_property
    def bindings(self) -> dict[str, exchanges_pb2.Binding]:
        """The bindings, by their serialised `BindingKey`."""
        listed = self._list("Exchanges.ListBindings", exchanges_pb2).bindings
        return {str(BindingKey.from_binding(each)): each for each in listed}

    @cached_property
    def policies(self) -> dict[tuple[str, bool], vhosts_pb2.Policy]:
        """The policies, by their name and whether they are operator policies."""
        listed = self.call("Vhosts.ListPolicies", vhosts_pb2.ListPoliciesRequest())
        return {(each.name, each.operator): each for each in listed.policies}

    def add_routes_and_policies(self, queues: Definitions) -> Definitions:
        """Return `queues` with the exchanges, bindings and policies of this snapshot."""
        routed = queues.with_exchanges(self.exchanges.values(), self.bindings.values())
        return routed.with_policies(self.policies.values())

    def claim(self, name: str) -> accounts_pb2.Owner:
        """Return the owner recorded for an object such as "exchange/orders". Its name is "" if there is no owner."""
        return self.claims.get(name, accounts_pb2.Owner())

    def set_claim(self, name: str, owner: accounts_pb2.Owner) -> None:
        """Set a claim's owner if it is unchanged since it was read. An empty owner name releases the claim."""
        self.call(
            "Vhosts.SetClaim", vhosts_pb2.SetClaimRequest(name=name, owner=owner, expected_owner=self.claim(name).name)
        )
        self.claims[name] = owner  # A later resource of this reconcile may name the same object.

    def _list(self, method: str, messages: ModuleType) -> Any:
        name = method.partition(".")[2]
        request, found = getattr(messages, f"{name}Request")(), getattr(messages, f"{name}Response")()
        return self._broker.list_all(method, request, found, vhost=self.name)


class Topology:
    """A snapshot of a cluster's virtual hosts, users and roles, cached for one reconcile.

    Kubernetes resources are listed afterwards, so an owner missing from that list is really gone.
    """

    def __init__(self, cluster: Json, broker: Broker) -> None:
        """Read the cluster's topology from the broker.

        Raises:
            NotReady: the cluster cannot be listed, or its state version is below the floor.
        """
        self.cluster = cluster
        self.broker = broker
        self._settings = broker.call("ListSettings", admin_pb2.ListSettingsRequest())
        if self._settings.state_version < FLOOR:
            text = f"every member must run Sybline {FLOOR_RELEASE} or newer, with state version {FLOOR}"
            raise ClusterUnavailable(
                Reason.MEMBERS_TOO_OLD, f"{text}; see status.stateVersionHeldBackBecause of the cluster"
            )
        pb = accounts_pb2
        self.vhosts = {each.name: each for each in self._list_vhosts()}
        users = broker.list_all("Accounts.ListUsers", pb.ListUsersRequest(), pb.ListUsersResponse())
        roles = broker.list_all("Accounts.ListRoles", pb.ListRolesRequest(), pb.ListRolesResponse())
        self.users = {each.name: each for each in users.users}  # With their roles in the default virtual host.
        self.roles = {each.name: each for each in roles.roles}
        self.existing: Collection[OwnedObject] = ()  # The resources.
        self.listed_namespaces: Collection[tuple[str, str]] = ()  # The kinds and namespaces that were listed.

    def _list_vhosts(self) -> Iterator[Vhost]:
        for about in self.broker.call("Vhosts.ListVhosts", vhosts_pb2.ListVhostsRequest()).vhosts:
            if not about.is_default and not self.vhost_key(about.name):
                # Members leave the name to this one, so its tenants must not be given the default one.
                text = (
                    f"the default virtual host's name {about.name!r} conflicts with an existing virtual host; "
                    "rename the default one in spec.amqp"
                )
                raise ClusterUnavailable(Reason.CONFLICT, text)
            vhost = Vhost(self.broker, "" if about.is_default else about.name, about)
            try:
                vhost.read_queues()
                vhost.read_claims()
            except Rejected as error:
                if error.reason is not Reason.VHOST_NOT_FOUND:
                    raise
            else:
                yield vhost

    def vhost_key(self, vhost: str) -> str:
        """Return the key in `vhosts` for a spec's vhost name: "" for the default one, otherwise the name."""
        return resolve_vhost(self.cluster, vhost)

    def require_service_account_logins(self) -> None:
        """Raise NotReady unless pods can log in with their ServiceAccounts."""
        if not self.cluster["spec"].get("serviceAccounts", {}).get("enabled"):
            text = "spec.serviceAccountName needs spec.serviceAccounts.enabled in the SyblineCluster"
            raise NotReady(Reason.NOT_ALLOWED, text)

    def find_vhost(self, name: str) -> Vhost:
        """Return the virtual host that a spec names, or raise NotReady."""
        if (found := self.vhosts.get(self.vhost_key(name))) is None:
            raise NotReady(Reason.VHOST_NOT_FOUND, f"there is no virtual host {name!r}; declare it with a SyblineVhost")
        return found

    def find_user(self, name: str, vhost: str) -> accounts_pb2.User | None:
        """Return a user with its roles in a virtual host."""
        return self.read_user(name, vhost) if vhost and name in self.users else self.users.get(name)

    def read_user(self, name: str, vhost: str) -> accounts_pb2.User | None:
        """Like `find_user`, but query the broker instead of the cached listing."""
        listed = self.broker.call(
            "Accounts.ListUsers", accounts_pb2.ListUsersRequest(prefix=name, page_size=1), vhost=vhost
        )
        return next((each for each in listed.users if each.name == name), None)

    def definitions(self, vhost: Vhost) -> Definitions:
        """Return a virtual host's queues and the cluster settings as `Definitions`, for diffing with `plan_queues`."""
        if vhost.definitions is None:
            vhost.definitions = self.definitions_of_queues([*vhost.queues.values()])  # Threads may add to them.
        return vhost.definitions

    def read_contents(self, vhost: Vhost) -> Definitions:
        """Return the queues, exchanges and policies that a virtual host has now, with this reconcile's changes."""
        fresh = Vhost(self.broker, vhost.name, vhost.about)
        fresh.read_queues()
        return fresh.add_routes_and_policies(self.definitions(fresh))

    def definitions_of_queues(self, queues: Collection[queues_pb2.Queue]) -> Definitions:
        """Like `definitions`, but only for the given queues."""
        return definitions_from_responses(queues, (), accounts_pb2.ListUsersResponse(), self._settings)

    def owned(self) -> dict[OwnedObject, accounts_pb2.Owner]:
        """Return the broker objects owned by Kubernetes resources, each with its owner record."""
        found = [
            ("", user.name, user.owner) for user in self.users.values() if _is_owner_of_kind(user.owner, USER_KIND)
        ]
        for name, vhost in self.vhosts.items():
            queues = (each for each in vhost.queues.values() if not each.dead_letters_of)
            found += [(name, each.name, each.owner) for each in queues if _is_owner_of_kind(each.owner, QUEUE_KIND)]
            found += [
                (name, claim, owner)
                for claim, owner in vhost.claims.items()
                if _is_owner_of_kind(owner, *CLAIMED_KINDS)
            ]
        return {OwnedObject(owner.name, vhost, key): owner for vhost, key, owner in found}

    def object_reference(self, resource: Resource) -> OwnedObject:
        """Return the reference to a resource's broker object, with its virtual host resolved.

        An unknown virtual host name may be the former name of the default virtual host. It resolves to the default, so
        that a rename does not make the objects there look orphaned.
        """
        owned = resource.owned
        return owned._replace(vhost=self.vhost_key(owned.vhost) if owned.vhost in self.vhosts else "")

    def equivalent_references(self, owned: OwnedObject) -> list[OwnedObject]:
        """Return the equivalent references to an object: the default virtual host may be named or omitted."""
        return [owned] if owned.vhost else [owned, owned._replace(vhost=default_vhost(self.cluster))]

    def is_orphan(self, owned: OwnedObject) -> bool:
        """Return whether an object's owning resource is missing from a namespace that was listed successfully."""
        return (owned.kind, namespace_of(owned.owner)) in self.listed_namespaces and owned not in self.existing

    def check_owner(self, resource: Resource, owner: str) -> None:
        """Check that the resource's broker object is unowned (`owner` is ""), orphaned, or already its own.

        Raises:
            NotReady: the object belongs to another owner.
        """
        if owner not in ("", resource.owner) and not self.is_orphan(
            self.object_reference(resource)._replace(owner=owner)
        ):
            raise NotReady(Reason.CONFLICT, f"{resource.target} belongs to {owner}; delete one of the two resources")

    # --- Owner.data ---
    def build_owner(self, resource: Resource) -> accounts_pb2.Owner:
        """Return the owner record to store in the broker, with the deletion policy and the cluster's identity."""
        data = {"onDelete": resource.on_delete, "cluster": self._resource_and_cluster_uids, "created": resource.created}
        return accounts_pb2.Owner(name=resource.owner, data=json.dumps(data))

    def build_waiting_owner(self, name: str) -> accounts_pb2.Owner:
        """Return the owner record of an object whose resource a person has deleted, and that goes once it is empty."""
        data = {"onDelete": "DeleteIfEmpty", "cluster": self._resource_and_cluster_uids, "waiting": True}
        return accounts_pb2.Owner(name=name, data=json.dumps(data))

    def recorded_creation(self, owner: accounts_pb2.Owner) -> str:
        """Return a time that is not after the record was written, or "".

        That is the creationTimestamp of its resource, or in a record of 0.11.0 that of its SyblineCluster.
        """
        data, cluster = read_owner_data(owner), self.cluster["metadata"]
        is_ours = data.get("cluster") == self._resource_and_cluster_uids
        return str(data.get("created", cluster["creationTimestamp"] if is_ours else ""))

    def recorded_deletion_policy(self, owner: accounts_pb2.Owner) -> OnDelete:
        """Return the deletion policy stored in an owner record.

        After a restore return Retain, so that the object survives until its Kubernetes resource is reapplied.
        """
        data = read_owner_data(owner)
        is_valid = data.get("cluster") == self._resource_and_cluster_uids and HELD_IN not in data
        policies: tuple[OnDelete, ...] = ("Delete", "DeleteIfEmpty")
        return next((each for each in policies if is_valid and data.get("onDelete") == each), "Retain")

    def is_from_backup(self, owner: accounts_pb2.Owner) -> bool:
        """Return whether an object predates a restore or quorum recovery, and its resource has not been applied since.

        This includes a user that was disabled because its SyblineCluster was recreated.
        """
        data = read_owner_data(owner)
        recorded = str(data.get("cluster", ""))
        return HELD_IN in data or recorded.rpartition("/")[2] not in ("", self.cluster["status"]["clusterUid"])

    @property
    def _resource_and_cluster_uids(self) -> str:
        return f"{self.cluster['metadata']['uid']}/{self.cluster['status']['clusterUid']}"


def _is_owner_of_kind(owner: accounts_pb2.Owner, *kinds: str) -> bool:
    return namespace_of(owner.name) is not None and owner.name.partition(" ")[0] in kinds


def read_owner_data(owner: accounts_pb2.Owner) -> Json:
    """Return the data stored with an owner, or {} if the owner is not a Kubernetes resource."""
    try:
        data = json.loads(owner.data) if namespace_of(owner.name) else {}
    except ValueError:
        return {}
    return data if isinstance(data, dict) else {}
