"""The backlog of a queue, as the status of a SyblineQueue and the scaler report it."""

from sybline.v1 import queues_pb2


def count_backlog(queue: queues_pb2.Queue) -> int:
    """Return the number of unacked plus deliverable messages.

    The result is at least 1 if there are ready messages, even if none of them can be delivered right now.
    """
    if queue.HasField("flow"):
        return queue.flow.backlog
    counts = queue.counts
    return counts.ready - counts.blocked + counts.leased or min(1, counts.ready)
