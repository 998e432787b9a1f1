"""Estimates how many messages a target queue can accept before it drops or rejects any."""

import math
import time
from collections.abc import Sequence
from itertools import accumulate
from typing import Final

from sybline.definitions.rabbitmq.management import RunningQueue
from sybline.migration.connection import Depth

_STALE_S: Final = 15.0  # The figures of the management API include a publish after this time.


class TargetCapacity:
    """The free capacity of a target queue.

    A queue with consumers is filled only halfway, to leave room for its producers.
    """

    def __init__(self) -> None:
        self.messages = math.inf
        self.bytes_max = math.inf
        self._bytes_goal = math.inf
        self._used_bytes = math.inf  # AMQP reports no bytes, so this is an upper bound.
        self._added_s = -math.inf

    def update(self, listed: RunningQueue, depth: Depth) -> None:
        """Recompute the free capacity from the queue's limits in `listed` and its current `depth`."""
        share = 0.5 if depth.consumers else 1
        length, size = listed.limit("max-length"), listed.limit("max-length-bytes")
        self.messages = math.inf if length is None else max(0, math.ceil(length * share) - depth.ready)
        self.bytes_max = math.inf if size is None else size
        self._bytes_goal = self.bytes_max * share
        is_current = (
            time.monotonic() > self._added_s + _STALE_S if depth.consumers else listed.messages_ready == depth.ready
        )
        if not depth.ready or size is None:
            self._used_bytes = 0
        elif is_current and listed.message_bytes is not None:
            self._used_bytes = listed.message_bytes

    def limit_to_one_per_consumer(self, depth: Depth) -> None:
        """Cap the next batch at one message per consumer of the target, or at zero while it has ready messages."""
        self.messages = min(self.messages, 0 if depth.ready else depth.consumers)

    def count_messages_that_fit(self, sizes: Sequence[int]) -> int:
        """Return how many leading messages of these `sizes` fit. Each size must be at most `bytes_max`."""
        fitting = sum(self._used_bytes + total <= self._bytes_goal for total in accumulate(sizes))
        return int(min(fitting if self._used_bytes else max(1, fitting), self.messages, len(sizes)))

    def add(self, size: int) -> None:
        """Count bytes that were published."""
        self._used_bytes += size
        self._added_s = time.monotonic()
