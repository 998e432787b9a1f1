"""The backlog of a queue, as the status of a SyblineQueue and the scaler report it."""

from sybline.v1 import queues_pb2


def count_backlog(queue: queues_pb2.Queue) -> int:
    """Return unacked plus deliverable messages, and at least 1 while any work is waiting."""
    if queue.HasField("flow"):
        return queue.flow.backlog
    counts = queue.counts
    return counts.ready - counts.blocked + counts.leased or min(1, counts.ready)
