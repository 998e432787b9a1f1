"""The leases of one consumer in one queue."""

from collections.abc import Iterable
from itertools import islice

from sybline.state_machine.queues.structures.ranges import MessageRange, RangeSet


class ConsumerLeases:
    """One consumer's unacked messages in one queue. An empty record is removed by the expiry check at `due_ms`."""

    __slots__ = ("deadlines", "due_ms", "ends", "messages")

    def __init__(self, due_ms: int) -> None:
        self.due_ms = due_ms  # at or before the earliest deadline of its ranges
        self.messages = 0
        self.deadlines: dict[int, int] = {}  # Maps each range's key to its lease deadline, unordered.
        # Maps a deadline to its message count. Those messages came in one response, as the next has a later deadline.
        self.ends: dict[int, int] = {}

    def add(self, span: MessageRange) -> None:
        """Add a leased range."""
        self.deadlines[span.key] = span.deadline_ms
        self.ends[span.deadline_ms] = self.ends.get(span.deadline_ms, 0) + span.count
        self.messages += span.count

    def remove(self, part: MessageRange, *, is_rest_left: bool) -> None:
        """Remove part of a leased range. `is_rest_left` means that the messages after `part` stay leased."""
        self.deadlines.pop(part.key, None)  # there is none if the leased range begins before the part
        if is_rest_left:
            self.deadlines[part.end] = part.deadline_ms
        if left := self.ends[part.deadline_ms] - part.count:
            self.ends[part.deadline_ms] = left
        else:
            del self.ends[part.deadline_ms]
        self.messages -= part.count

    def postpone(self, keys: Iterable[int], messages: int, from_ms: int, to_ms: int) -> None:
        """Move the deadline of whole ranges from `from_ms` to `to_ms`."""
        self.deadlines.update(dict.fromkeys(keys, to_ms))
        self.ends[to_ms] = self.ends.get(to_ms, 0) + messages
        self.ends[from_ms] -= messages
        if not self.ends[from_ms]:
            del self.ends[from_ms]

    def sorted_keys(self) -> list[int]:
        """Return the first sort key of each range that the consumer leases, sorted."""
        return sorted(self.deadlines)

    def keys_between(self, first: int, end: int, leased: RangeSet) -> list[int]:
        """Like `sorted_keys`, but only the keys in [first, end). `leased` has the ranges of all consumers."""
        of_all = list(islice(leased.keys_between(first, end), len(self.deadlines)))
        if len(of_all) < len(self.deadlines):  # The shorter list is searched.
            return list(filter(self.deadlines.__contains__, of_all))
        return sorted([key for key in self.deadlines if first <= key < end])
