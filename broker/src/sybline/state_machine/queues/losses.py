"""Counts of removed messages that have not been reported to logs and metrics yet.

The counts are local to this member: they are not checkpointed, and do not affect any command.
"""

from typing import Final, NamedTuple

from sybline.state_machine.queues.queue import QueueCounters, add_count

_ROWS_MAX: Final = 1_000  # Between two reports. Further queues are counted together.


class Loss(NamedTuple):
    """Why messages left a queue without an ack."""

    queue: str
    reason: str
    moved_to: str = ""  # The dead-letter queue, or "" if the messages were dropped.
    vhost: int = 0


class Losses:
    """Counts the messages that left their queues without an ack since the member last logged them."""

    __slots__ = ("_messages",)

    def __init__(self) -> None:
        self._messages: dict[Loss, int] = {}

    def add(self, loss: Loss, messages: int) -> None:
        """Add to the count of messages that left a queue for this reason."""
        if loss not in self._messages and len(self._messages) >= _ROWS_MAX:
            loss = Loss("", loss.reason)
        self._messages[loss] = self._messages.get(loss, 0) + messages

    def pop_counts(self) -> dict[Loss, int]:
        """Return the counts and reset them."""
        taken, self._messages = self._messages, {}
        return taken


class DeletedQueues:
    """The final counters of the queues that were deleted since the last scrape, by queue number.

    Queues that were both created and deleted since the last scrape are summed under the number 0, to bound memory.
    """

    __slots__ = ("_counters", "_first_unseen")

    def __init__(self) -> None:
        self._counters: dict[int, QueueCounters] = {}
        self._first_unseen = 0

    def add(self, number: int, counters: QueueCounters) -> None:
        """Record a queue that is deleted now."""
        if number < self._first_unseen:
            self._counters[number] = counters
        elif counters.removed or counters.dead_lettered:
            unseen = self._counters.setdefault(0, QueueCounters())
            for total, own in (unseen.removed, counters.removed), (unseen.dead_lettered, counters.dead_lettered):
                for reason, messages in own.items():
                    add_count(total, reason, messages)

    def pop_counters(self, next_number: int) -> dict[int, QueueCounters]:
        """Return the counters and reset them.

        `next_number` is the number that the next new queue will get; it identifies queues created after this scrape.
        """
        taken, self._counters, self._first_unseen = self._counters, {}, next_number
        return taken
