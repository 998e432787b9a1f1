"""Tracks the unacked delivery tags of a channel, and their age for the ack timeout."""

from bisect import bisect_left
from collections.abc import Iterator
from typing import TypeAlias

from sybline.amqp.consumer import AmqpConsumer
from sybline.service.amqp_model.errors import precondition_failed

Unsettled: TypeAlias = tuple[AmqpConsumer, int]  # The consumer of a message, and its id.


class DeliveryTags:
    """The delivery tags of one channel. The sender adds to `unacked` and increments `last`."""

    def __init__(self) -> None:
        self.last = 0
        self.unacked: dict[int, Unsettled] = {}
        self._floor = 0  # No tag up to this one is unacked.
        self._ticks: list[tuple[int, float]] = []  # The last tag at each check, with the time of that check.

    def take(self, tag: int, *, multiple: bool) -> list[tuple[int, Unsettled]]:
        """Remove and return the message with this tag, or with `multiple` all up to it (tag 0 then means all)."""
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
        """Mark deliveries that `take` removed as unacked again."""
        self.unacked = dict(sorted([*self.unacked.items(), *taken]))
        self._floor = 0

    def older_than(self, least_s: float, now_s: float) -> Iterator[tuple[AmqpConsumer, float]]:
        """Yield the consumer and age of each message unacked for longer than `least_s`. Call this periodically.

        The precision of an age is the interval between two calls.
        """
        ticks = self._ticks
        if self.unacked and (not ticks or ticks[-1][0] < self.last):
            ticks.append((self.last, now_s))
        if len(ticks) > 2 * len(self.unacked):  # Most of them no longer date any message.
            ticks[:] = sorted({ticks[bisect_left(ticks, (tag,))] for tag in self.unacked})
        for tag, (owner, _) in self.unacked.items():
            age_s = now_s - ticks[bisect_left(ticks, (tag,))][1]
            if age_s <= least_s:
                return
            yield owner, age_s
