"""The delivery tags of a channel that the client has not acked yet, and how long it has had them."""

from collections import deque
from typing import TypeAlias

from sybline.amqp.consumer import AmqpConsumer
from sybline.amqp.errors import precondition_failed

Unsettled: TypeAlias = tuple[AmqpConsumer, int]  # The consumer of a message, and its id.


class DeliveryTags:
    """The tags of one channel. The sender adds to `unacked` and raises `last`."""

    def __init__(self) -> None:
        self.last = 0
        self.unacked: dict[int, Unsettled] = {}
        self._floor = 0  # No tag up to this one is unacked.
        self._ticks: deque[tuple[int, float]] = deque()  # The last tag at each check, with the time of that check.

    def take(self, tag: int, *, multiple: bool) -> list[tuple[int, Unsettled]]:
        """Remove and return one message, or with `multiple` all up to it. The tag 0 then means all."""
        unacked = self.unacked
        if tag not in unacked and (tag or not multiple):
            raise precondition_failed(f"unknown delivery tag {tag}")
        if not multiple:
            return [(tag, unacked.pop(tag))]
        last = tag or self.last
        # Single acks leave the floor behind, so the tags above it may be far more than the unacked ones.
        tags = range(self._floor + 1, last + 1) if last - self._floor <= 2 * len(unacked) else sorted(unacked)
        self._floor = last
        return [(each, unacked.pop(each)) for each in tags if each <= last and each in unacked]

    def restore(self, taken: list[tuple[int, Unsettled]]) -> None:
        """Undo `take`."""
        self.unacked = dict(sorted([*self.unacked.items(), *taken]))
        self._floor = 0

    def oldest_age_s(self, now_s: float) -> float:
        """Return how long the oldest message has been unacked, to the interval at which this is called."""
        ticks = self._ticks
        if not self.unacked:
            ticks.clear()
            return 0.0
        if not ticks or ticks[-1][0] < self.last:
            ticks.append((self.last, now_s))
        oldest = next(iter(self.unacked))
        while ticks[0][0] < oldest:
            ticks.popleft()
        return now_s - ticks[0][1]
