"""The backlog of a queue, as the status of a SyblineQueue and the scaler report it."""

from sybline.v1 import queues_pb2


def count_backlog(queue: queues_pb2.Queue) -> int:
    """Return the unacked messages plus those that further consumers would get, and at least 1 while work waits."""
    if queue.HasField("flow"):
        return queue.flow.backlog
    counts = queue.counts
    return counts.ready - counts.blocked + counts.leased or min(1, counts.ready)
