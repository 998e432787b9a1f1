"""Predicts which bodies of a log entry a queue will deliver next, so that the API can cache only those.

No command depends on this. A wrong prediction costs one more read of the entry.
"""

from math import ceil
from typing import Final

from sybline import limits
from sybline.state_machine.queues.queue import Queue

_MESSAGE_OVERHEAD_BYTES: Final = 32  # What a cached message takes besides its body.


def predict_next_deliveries(queue: Queue, index: int, cache_bytes: int) -> list[int]:
    """Predict which messages of log entry `index` the queue needs next, and return their sorted indexes in it.

    Only messages that were delayed or moved into the queue are considered. The same fraction is chosen from every
    entry, so that the bodies from all entries fit into `cache_bytes`.
    """
    start, end = index * limits.BATCH_MESSAGES_MAX, (index + 1) * limits.BATCH_MESSAGES_MAX
    moves = queue.moves
    moved = sorted((moves.key_of(position), position) for position in moves.positions_between(start, end))
    scheduled = [] if queue.marked is None else queue.marked.schedule.by_time(start, end)
    share = cache_bytes / max(1, queue.bytes + queue.total * _MESSAGE_OVERHEAD_BYTES)
    wanted = ceil(share * (len(moved) + sum([row[2] for row in scheduled])))
    positions: list[int] = []
    for key, position in moved:
        if queue.leased.at(key) is None:
            if not wanted:
                break
            wanted -= 1
        positions.append(position)
    for _, position, count in scheduled:
        if not wanted:
            break
        positions += range(position, position + min(count, wanted))
        wanted -= min(count, wanted)
    return sorted([position - start for position in positions])
