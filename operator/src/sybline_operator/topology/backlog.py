"""Reads the current backlog of a SyblineQueue from its cluster, for autoscalers."""

from sybline.v1 import queues_pb2
from sybline_operator import limits
from sybline_operator.resource.topology import QUEUE_KIND, Scope
from sybline_operator.topology.brokers import Brokers
from sybline_operator.topology.resources import API_VERSION, NotReady, Reason, Resource


def count_backlog(queue: queues_pb2.Queue) -> int:
    """Return the ready plus the unacked messages of a queue."""
    return queue.counts.ready + queue.counts.leased


def read_backlog(brokers: Brokers, namespace: str, name: str) -> int | None:
    """Return the backlog of a SyblineQueue, or None if there is no such resource. This blocks.

    Raises:
        NotReady: the backlog is not known, or the namespace may not see it. The text says why.
        ApiError: the API server does not respond.
    """
    body = brokers.api.get(API_VERSION, QUEUE_KIND, namespace, name) if brokers.watches(namespace) else None
    if body is None:
        return None
    resource = Resource(body)
    cluster = brokers.find_cluster(resource.cluster)
    if not Scope.of(cluster, namespace).allows(resource.target):
        raise NotReady(Reason.NOT_ALLOWED, f"the namespace {namespace} may not use the queue {resource.target}")
    request = queues_pb2.GetQueueRequest(name=resource.target)
    response = brokers.connect(cluster).call("Queues.GetQueue", request, timeout_s=limits.ADMIN_TIMEOUT_S)
    return count_backlog(response.queue)
