"""Schedules reconciles of the custom resources that declare broker objects, such as SyblineQueue and SyblineUser.

The work queue is keyed by cluster.
"""

from collections.abc import Callable, Collection

from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.json_object import Json
from sybline_operator.metrics import Key, Metrics
from sybline_operator.process.reconcile_queue import ReconcileQueue
from sybline_operator.topology.brokers import Brokers
from sybline_operator.topology.index import Index
from sybline_operator.topology.reconciler import TopologyReconciler
from sybline_operator.topology.resources import API_VERSION, KINDS, Resource


class TopologyController:
    """Turns watch events into reconciles. Use it only from its event loop."""

    def __init__(
        self,
        api: KubernetesApi,
        namespaces: Collection[str],
        metrics: Metrics,
        *,
        now: Callable[[], str],
        may_act: Callable[[], None],
    ) -> None:
        """`may_act` raises ApiError unless this replica holds the Lease."""
        self._api = api
        self._namespaces = namespaces
        self._index = Index()
        reconciler = TopologyReconciler(Brokers(api, namespaces), self._index, now, may_act)
        self.queue = ReconcileQueue(reconciler.reconcile, metrics, owns_cluster_metrics=False)
        self.queue.start_discovery(self._discover_clusters)

    def on_cluster(self, body: Json, *, is_deleted: bool) -> None:
        """Handle an event of a SyblineCluster."""
        if self._index.record_cluster(body, is_deleted=is_deleted):
            self.queue.add(body["metadata"]["namespace"], body["metadata"]["name"])

    def on_resource(self, body: Json, *, is_deleted: bool) -> None:
        """Handle an event of a resource that declares an object in the broker."""
        resource = Resource(body)
        if self._index.record_resource(resource, is_deleted=is_deleted):
            self.queue.add(*resource.cluster)

    def _discover_clusters(self) -> set[Key]:
        """List topology resources and return their clusters. Watches miss kinds whose CRD was installed later."""
        clusters = set()
        for namespace in self._namespaces or ("",):
            for kind in KINDS:
                try:
                    found = self._api.list(API_VERSION, kind, namespace, {})
                except ApiError as error:  # The CRD or the namespace may be missing; reconciles log an outage.
                    if not error.status:
                        return set()
                    continue
                for resource in map(Resource, found):
                    self._index.record_resource(resource)
                    clusters.add(resource.cluster)
        return clusters
