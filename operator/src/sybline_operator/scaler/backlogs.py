"""Reads the backlog of a SyblineQueue from its cluster.

The backlog is never taken from a cache or from the resource's status: a cluster confirms it with a quorum, or the call
fails.
"""

import asyncio
import time
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from grpc import StatusCode

from sybline.v1 import queues_pb2
from sybline_operator import limits
from sybline_operator.cluster.kubernetes_api import ApiError
from sybline_operator.json_object import Json
from sybline_operator.metrics import Key
from sybline_operator.resource.topology import QUEUE_KIND, TenantScope, resolve_vhost
from sybline_operator.scaler.errors import ScalerError
from sybline_operator.topology.backlog import count_backlog
from sybline_operator.topology.brokers import Broker, Brokers, Rejected
from sybline_operator.topology.resources import API_VERSION, ClusterUnavailable, Resource


@dataclass(slots=True)
class _Cluster:
    """A cache entry with a SyblineCluster and its broker session, or the lookup error. Its TTL is SCALER_LOOKUP_S."""

    found: tuple[Json, Broker] | str = ""  # the resource and the session, or why the cluster is unavailable
    expires_s: float = 0.0
    # One call at a time, so that a cluster that hangs occupies one thread, and the others still get their responses.
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)


class BacklogReader:
    """Reads queue backlogs. Use it from one event loop; blocking calls run in its own threads."""

    def __init__(self, brokers: Brokers, *, now_s: Callable[[], float] = time.monotonic) -> None:
        self._brokers = brokers
        self._now_s = now_s
        self._clusters: defaultdict[Key, _Cluster] = defaultdict(_Cluster)
        self._threads = ThreadPoolExecutor(limits.WORKERS_MAX, thread_name_prefix="scaler")

    async def read(self, namespace: str, name: str, reader: str = "") -> int:
        """Return a SyblineQueue's backlog or, with `reader`, that stream reader's lag. Raises ScalerError."""
        try:
            async with asyncio.timeout(limits.SCALER_TIMEOUT_S):
                self._close_idle_sessions()
                queue = await self._in_thread(self._find_queue, namespace, name)
                cluster = self._clusters[queue.cluster]
                async with cluster.lock:
                    return await self._in_thread(self._fetch_backlog, cluster, queue, reader)
        except TimeoutError:
            text = f"the backlog of {QUEUE_KIND} {namespace}/{name} was not read within {limits.SCALER_TIMEOUT_S:g} s"
            raise ScalerError(StatusCode.UNAVAILABLE, text) from None
        except ApiError as error:
            raise ScalerError(StatusCode.UNAVAILABLE, f"the Kubernetes API failed: {error}") from error

    def close(self) -> None:
        """Wait for the running calls, and log out. Unlike `read`, it must not run in the event loop."""
        self._threads.shutdown(cancel_futures=True)
        for key in self._clusters:
            self._brokers.close(key)

    async def _in_thread[T](self, function: Callable[..., T], *values: Any) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._threads, function, *values)

    def _close_idle_sessions(self) -> None:
        """Close the sessions of clusters that have not been queried for SCALER_IDLE_S."""
        before_s = self._now_s() - limits.SCALER_IDLE_S
        for key, cluster in list(self._clusters.items()):
            if cluster.expires_s < before_s and not cluster.lock.locked():
                del self._clusters[key]
                self._threads.submit(self._brokers.close, key)

    def _find_queue(self, namespace: str, name: str) -> Resource:
        if not self._brokers.watches(namespace):
            raise ScalerError(StatusCode.FAILED_PRECONDITION, f"the operator does not watch the namespace {namespace}")
        body = self._brokers.api.get(API_VERSION, QUEUE_KIND, namespace, name)
        if body is None:
            raise ScalerError(StatusCode.NOT_FOUND, f"there is no {QUEUE_KIND} {name} in the namespace {namespace}")
        return Resource(body)

    def _fetch_backlog(self, cluster: _Cluster, queue: Resource, reader: str) -> int:
        try:
            if self._now_s() >= cluster.expires_s:
                body = self._brokers.find_cluster(queue.cluster)
                self._cache_lookup(cluster, (body, self._brokers.connect(body)))
            if isinstance(cluster.found, str):
                raise ScalerError(StatusCode.UNAVAILABLE, cluster.found)
            body, broker = cluster.found
            if not TenantScope.of(body, queue.namespace, queue.vhost).allows(queue.target):
                text = f"spec.tenants of the cluster does not allow {queue.namespace} to use the queue {queue.target}"
                raise ScalerError(StatusCode.PERMISSION_DENIED, text)
            call = partial(broker.call, vhost=resolve_vhost(body, queue.vhost), timeout_s=limits.ADMIN_TIMEOUT_S)
            return _read_backlog(call, queue.target, reader)
        except ClusterUnavailable as error:
            self._cache_lookup(cluster, str(error))
            raise ScalerError(StatusCode.UNAVAILABLE, str(error)) from error
        except Rejected as error:
            raise ScalerError(StatusCode.FAILED_PRECONDITION, f"{queue.owner}: {error}") from error

    def _cache_lookup(self, cluster: _Cluster, found: tuple[Json, Broker] | str) -> None:
        cluster.found, cluster.expires_s = found, self._now_s() + limits.SCALER_LOOKUP_S


def _read_backlog(call: Callable[[str, Any], Any], name: str, reader: str) -> int:
    if reader:
        listed = call("Queues.ListReaders", queues_pb2.ListReadersRequest(name=name)).readers
        # An unknown reader has to start once, so that the cluster stores its offset.
        return next((each.lag for each in listed if each.name == reader), 1)
    queue = call("Queues.GetQueue", queues_pb2.GetQueueRequest(name=name)).queue
    if queue.HasField("stream"):
        raise ScalerError(StatusCode.INVALID_ARGUMENT, f"{name} is a stream, so metadata.reader must name its reader")
    return count_backlog(queue)
