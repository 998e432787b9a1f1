"""Indexes watch events: the namespaces with resources of each cluster, and the final specs of deleted resources.

Reconciles read the resources themselves, so an incomplete index only delays work and never causes a deletion.
"""

import threading
import time
from collections.abc import Callable, Collection
from typing import NamedTuple

from sybline_operator import limits
from sybline_operator.json_object import Json
from sybline_operator.metrics import Key
from sybline_operator.resource.topology import USER_KIND, OnDelete
from sybline_operator.topology.resources import OwnedObject, Resource


class _WatchedResource(NamedTuple):
    namespace: str
    version: tuple[str, int]
    at_s: float


class Deletion(NamedTuple):
    """What the watch event of a deletion says about the resource."""

    uid: str
    created: str
    version: str  # The resourceVersion.
    on_delete: OnDelete
    was_applied: bool
    at_s: float


class Index:
    """An index of watched resources by cluster. Thread-safe."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self.clock = clock
        self._clusters: dict[Key, object] = {}
        self._seen: dict[Key, dict[OwnedObject, _WatchedResource]] = {}
        self._deleted: dict[Key, dict[OwnedObject, Deletion]] = {}
        self._lock = threading.Lock()

    def record_cluster(self, body: Json, *, is_deleted: bool = False) -> bool:
        """Record a SyblineCluster, and return whether it has changed in a way that matters to its resources."""
        about, status = body["metadata"], body.get("status", {})
        key = about["namespace"], about["name"]
        available = [each["status"] for each in status.get("conditions", ()) if each["type"] == "Available"]
        now = about["uid"], about.get("generation"), status.get("clusterUid"), available
        with self._lock:
            before = self._clusters.pop(key, None)
            if not is_deleted:
                self._clusters[key] = now
        return is_deleted or before != now

    def record_resource(self, resource: Resource, *, is_deleted: bool = False) -> bool:
        """Record a resource, and return whether its cluster needs a reconcile. A change of its status needs none."""
        owned, uid = resource.owned, resource.metadata["uid"]
        with self._lock:
            seen, deleted = self._seen.setdefault(resource.cluster, {}), self._deleted.setdefault(resource.cluster, {})
            before = seen.get(owned)
            if owned in deleted and deleted[owned].uid == uid:
                return False  # A list that is older than the deletion.
            if is_deleted and before is not None and before.version[0] != uid:
                return True  # The resource has been created again since.
            seen.pop(owned, None)
            deleted.pop(owned, None)
            if not is_deleted:
                seen[owned] = _WatchedResource(resource.namespace, resource.version, self.clock())
                return before is None or before.version != resource.version
            version, was_applied = resource.metadata["resourceVersion"], "appliedGeneration" in resource.status
            deleted[owned] = Deletion(uid, resource.created, version, resource.on_delete, was_applied, self.clock())
            if len(deleted) > limits.DELETIONS_REMEMBERED_MAX:
                del deleted[next(iter(deleted))]
            return True

    def namespaces(self, cluster: Key) -> set[str]:
        """Return the namespaces that have resources of a cluster."""
        with self._lock:
            return {each.namespace for each in self._seen.get(cluster, {}).values()}

    def find_deletion(self, cluster: Key, references: Collection[OwnedObject]) -> Deletion | None:
        """Return the deletion of an object's resource, or None if no watch saw it.

        The default virtual host may be named or omitted, so two deletions can match. If they differ, return None.
        """
        with self._lock:
            found = [*filter(None, map(self._deleted.get(cluster, {}).get, references))]
        return max(found, key=lambda each: each.at_s) if len({each.on_delete for each in found}) == 1 else None

    def deleted_users(self, cluster: Key) -> set[OwnedObject]:
        """Return the users whose SyblineUser the watch reported as deleted with `onDelete: Delete`.

        Resources that were never applied are omitted.
        """
        with self._lock:
            found = (each for each in self._deleted.get(cluster, {}).items() if each[0].kind == USER_KIND)
            return {owned for owned, final in found if final.was_applied and final.on_delete == "Delete"}

    def forget_deletion(self, cluster: Key, owned: OwnedObject) -> None:
        """Forget a deletion that is dealt with, so that it does not affect a later object of the same name."""
        with self._lock:
            self._deleted.get(cluster, {}).pop(owned, None)

    def prune(
        self, cluster: Key, *, listed: Collection[OwnedObject], owned: Collection[OwnedObject], before_s: float
    ) -> None:
        """Drop a cluster's stale index entries that were recorded before `before_s`.

        An entry is kept if its resource still exists (`listed`). A deletion record is kept if its broker object still
        awaits cleanup (`owned`).
        """
        with self._lock:
            seen, deleted = self._seen.pop(cluster, {}), self._deleted.pop(cluster, {})
            if seen := {key: each for key, each in seen.items() if key in listed or each.at_s >= before_s}:
                self._seen[cluster] = seen
            if deleted := {key: each for key, each in deleted.items() if key in owned or each.at_s >= before_s}:
                self._deleted[cluster] = deleted
