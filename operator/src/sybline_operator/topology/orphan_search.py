"""Finds the broker objects whose Kubernetes resources are missing, and judges whether a person has deleted those."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from sybline.conventions.claims import split_claim
from sybline.v1 import accounts_pb2
from sybline_operator import limits
from sybline_operator.metrics import Key
from sybline_operator.resource.claimed import BINDING_KIND, VHOST_KIND
from sybline_operator.resource.topology import USER_KIND, OnDelete
from sybline_operator.topology.brokers import Brokers, Rejected
from sybline_operator.topology.evidence import Doubt, Evidence
from sybline_operator.topology.index import Deletion, Index
from sybline_operator.topology.observed import Topology
from sybline_operator.topology.orphans import Event, delete_or_release_orphan, retain_in_doubt
from sybline_operator.topology.resources import KINDS, OwnedObject, Resource


class Orphan(NamedTuple):
    """A broker object whose resource is missing."""

    owned: OwnedObject
    owner: accounts_pb2.Owner
    final: OnDelete | None  # The resource's last `onDelete`, or None if no watch saw its deletion.
    doubt: Doubt | None


@dataclass(slots=True)
class OrphanHistory:
    """What earlier reconciles of a cluster have learnt. It is kept in memory."""

    missing_since_s: dict[OwnedObject, float] = field(default_factory=dict)
    # By kind and namespace, whether the list has had no resource since an error.
    is_suspect: dict[tuple[str, str], bool] = field(default_factory=lambda: defaultdict(bool))
    reported: dict[OwnedObject, Event] = field(default_factory=dict)  # An orphan's last event is not repeated.


class OrphanSearch:
    """The orphans of one cluster, during one reconcile."""

    def __init__(self, brokers: Brokers, index: Index, key: Key, topology: Topology, history: OrphanHistory) -> None:
        self._brokers, self._index, self._key = brokers, index, key
        self._topology, self._history = topology, history
        self._evidence = Evidence(brokers.api)

    def list_owned(self) -> dict[OwnedObject, accounts_pb2.Owner]:
        """Return the objects that resources own, plus ownerless users whose resource was deleted."""
        users = ((owned, self._topology.users.get(owned.key)) for owned in self._index.deleted_users(self._key))
        return self._topology.owned() | {owned: user.owner for owned, user in users if user and not user.owner.name}

    def find(self, resources: Sequence[Resource], effective: Sequence[Resource]) -> list[Orphan]:
        """Return the objects whose resource is missing from a watched namespace.

        An object is skipped if one of `effective`, a part of `resources`, now declares it, as after a rename. The order
        is the reverse of creation, so that an exchange is empty once its bindings are gone.

        Raises:
            ApiError: the API server does not respond.
        """
        orphans = sorted(self._judge(resources, effective), key=lambda each: -KINDS.index(each.owned.kind))
        return [each._replace(doubt=each.doubt or self._inherit_doubt(each.owned, orphans)) for each in orphans]

    def is_due(self, owned: OwnedObject, listed_s: float) -> bool:
        """Return whether a resource was still missing after ORPHAN_DELAY_S. It was listed after `listed_s`.

        The delay gives the watch time to report the final `onDelete`, and protects a resource that is being recreated.
        """
        return self._history.missing_since_s.setdefault(owned, self._index.clock()) + limits.ORPHAN_DELAY_S <= listed_s

    def remember_only(self, orphans: Sequence[Orphan]) -> None:
        """Start the delay of new orphans, and forget the objects that are none any more."""
        history, now_s = self._history, self._index.clock()
        since_s = {each.owned: history.missing_since_s.get(each.owned, now_s) for each in orphans}
        history.missing_since_s = since_s
        history.reported = {owned: event for owned, event in history.reported.items() if owned in since_s}

    def handle(self, orphan: Orphan, resources: Sequence[Resource]) -> Event | None:
        """Apply the deletion policy, or retain the object in doubt. Return the event, unless it is a repetition."""
        owned, owner, final, doubt = orphan
        try:
            if doubt is None:
                event = delete_or_release_orphan(self._topology, owned, owner, final, resources)
            else:
                event = retain_in_doubt(self._topology, owned, owner, doubt)
            if owned.kind == USER_KIND and (doubt is None or doubt.is_final):
                self._index.forget_deletion(self._key, owned)
        except (Rejected, ValueError) as error:
            event = Event("DeletionFailed", f"{owned.owner} is gone, but {owned.key} remains: {error}", "Warning")
        if event is None or event == self._history.reported.get(owned):
            return None
        self._history.reported[owned] = event
        return event

    def _judge(self, resources: Sequence[Resource], effective: Sequence[Resource]) -> Iterator[Orphan]:
        topology = self._topology
        wanted = {(each.kind, each.vhost, each.key) for each in map(topology.object_reference, effective)}
        edited = {each.owner for each in resources if each.kind == BINDING_KIND}  # They ask for other bindings now.
        missing = [
            (owned, owner, self._index.find_deletion(self._key, topology.equivalent_references(owned)))
            for owned, owner in self.list_owned().items()
            if (owned.kind, owned.vhost, owned.key) not in wanted and owned not in topology.existing
            if self._brokers.watches(owned.namespace)
        ]
        # The earliest deletion first, because its evidence may also hold for the later ones.
        for owned, owner, seen in sorted(missing, key=lambda each: each[2].at_s if each[2] else 0.0):
            final = seen.on_delete if seen else None
            doubt = None if owned.owner in edited else self._find_doubt(owned, owner, seen)
            # A restored user stays disabled, and keeps its owner for the resource that may still come.
            if owned.kind != USER_KIND or not topology.is_from_backup(owner) or (final == "Delete" and doubt is None):
                yield Orphan(owned, owner, final, doubt)

    def _find_doubt(self, owned: OwnedObject, owner: accounts_pb2.Owner, seen: Deletion | None) -> Doubt | None:
        topology, where = self._topology, (owned.kind, owned.namespace)
        was_deleted = seen is not None or owner == topology.build_waiting_owner(owner.name)
        is_listed = where in topology.listed_namespaces and (was_deleted or not self._history.is_suspect[where])
        created = seen.created if seen else topology.recorded_creation(owner)
        return self._evidence.find_doubt(*where, created, seen, is_listed=is_listed)

    def _inherit_doubt(self, owned: OwnedObject, orphans: Sequence[Orphan]) -> Doubt | None:
        """Return a doubt for a virtual host whose deletion has waited for resources that then went by accident."""
        if owned.kind != VHOST_KIND or owned not in self._history.reported:
            return None
        name, users = split_claim(owned.key)[1], self._topology.users
        for other, _, _, doubt in orphans:
            if doubt and name in (users[other.key].vhosts if other.kind == USER_KIND else [other.vhost]):
                return doubt._replace(reason=f"so is {other.owner}, which used it, and {doubt.reason}")
        return None
