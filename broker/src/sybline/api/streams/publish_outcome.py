"""Converts the reply to a frame, which is by routing key, to the ranges of messages that were rejected or skipped."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from operator import attrgetter
from typing import NamedTuple

from sybline import limits
from sybline.api.error_mapping import rejection_error
from sybline.api.streams.publish_frame import RejectedMessages
from sybline.state_machine.commands import EnqueueRun
from sybline.state_machine.replies import PartlyEnqueued, Reason

_first = attrgetter("first")


class SkippedMessages(NamedTuple):
    """A range of stored messages that one full queue has missed (F-7)."""

    first: int  # The sequence number of the first message.
    messages: int
    queue: str


def find_unstored(
    reply: PartlyEnqueued, first: int, rows: Sequence[EnqueueRun], invalid: Sequence[RejectedMessages]
) -> tuple[list[RejectedMessages], list[SkippedMessages]]:
    """Return all rejected and all skipped messages of a frame, in order.

    `first` is the sequence number of the frame's first message. The `invalid` rows were not proposed.
    """
    proposed: dict[int, list[tuple[int, int]]] = defaultdict(list)  # The ranges of each key.
    left_out = {each.first for each in invalid}
    for row in rows:
        if first not in left_out:
            proposed[row.key_number].append((first, row.count))
        first += row.count
    rejected, stored = list(invalid), {}
    for key in reply.keys:
        if key.refused.reason is not Reason.SKIPPED:
            why, stored[key.key_number] = rejection_error(key.refused), key.stored
            ranges = _cut(proposed[key.key_number], key.stored, limits.BATCH_MESSAGES_MAX)
            rejected += [RejectedMessages(*each, why) for each in ranges]
    skipped = [
        SkippedMessages(*each, key.refused.subject)
        for key in reply.keys
        if key.refused.reason is Reason.SKIPPED
        for each in _join(
            _cut(proposed[key.key_number], key.stored, stored.get(key.key_number, limits.BATCH_MESSAGES_MAX))
        )
    ]
    return sorted(rejected, key=_first), sorted(skipped)


def _cut(ranges: Iterable[tuple[int, int]], start: int, stop: int) -> Iterator[tuple[int, int]]:
    """Yield the parts of (first, count) ranges from their message `start` up to their message `stop`."""
    at = 0
    for first, count in ranges:
        begin, end = max(start, at), min(stop, at + count)
        if begin < end:
            yield first + begin - at, end - begin
        at += count


def _join(ranges: Iterable[tuple[int, int]]) -> list[tuple[int, int]]:
    """Join adjacent (first, count) ranges, because each queue that skips them repeats them in the response."""
    joined: list[tuple[int, int]] = []
    for first, count in ranges:
        if joined and sum(joined[-1]) == first:
            joined[-1] = (joined[-1][0], joined[-1][1] + count)
        else:
            joined.append((first, count))
    return joined
