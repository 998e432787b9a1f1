"""The backlog of a queue, as the status of a SyblineQueue and the scaler report it."""

from sybline.v1 import queues_pb2


def count_backlog(queue: queues_pb2.Queue) -> int:
    """Return the ready plus the unacked messages of a queue. Scheduled ones are no work for a consumer yet."""
    return queue.counts.ready + queue.counts.leased
