"""Tracks a consumer's sent acks and nacked offsets, which it needs to resume on a new RPC after a reconnect (T-12)."""

from collections.abc import Mapping
from itertools import chain, pairwise
from time import monotonic

from sybline.v1 import streams_pb2 as pb


class Acks:
    """The acks, nacks and rejects of one request."""

    __slots__ = ("delays_ms", "errors", "lists", "messages", "request", "settled")

    def __init__(
        self, request: int, lists: tuple[list[int], ...], delays_ms: Mapping[int, int], errors: Mapping[int, str]
    ) -> None:
        self.request = request
        self.lists = lists  # The ids, in that order.
        self.delays_ms = delays_ms
        self.errors = errors
        self.messages = sum(map(len, lists))
        self.settled = 0  # How many of those a resume has shown to need no confirm.


class NackedOffsets:
    """The offsets in a stream queue that a consumer with a `reader` name has nacked, and not acked since.

    The client tracks them, because the cluster stores only one committed offset per reader name.
    """

    def __init__(self) -> None:
        self._failed: dict[int, tuple[int, float]] = {}  # By offset: the number of nacks, and when it is due.

    def record_acks_and_nacks(self, acks: Acks) -> None:
        """Update the failure counts from the acks and nacks of a request."""
        failed, (done, returned, rejected) = self._failed, acks.lists
        for offset in chain(done, rejected) if failed else ():
            failed.pop(offset, None)
        for offset in returned:
            failures = failed[offset][0] if offset in failed else 0
            failed[offset] = failures + 1, monotonic() + acks.delays_ms.get(offset, 0) / 1000

    def retain_only(self, offsets: set[int]) -> None:
        """Keep the nack counts only for `offsets`. Stream retention has deleted the other messages."""
        self._failed = {offset: each for offset, each in self._failed.items() if offset in offsets}

    def to_proto(self) -> list[pb.FailedEvent]:
        """Encode each offset's nack count and remaining delay, for the request that resumes the consumer."""
        now_s = monotonic()
        return [
            pb.FailedEvent(offset=offset, failures=failures, delay_ms=max(0, round((due_s - now_s) * 1000)))
            for offset, (failures, due_s) in self._failed.items()
        ]


def decode_id_ranges(ranges: pb.MessageRanges) -> set[int]:
    """Expand ranges, each a first id and a count, into message ids."""
    return {id_ for first, count in zip(ranges.ids, ranges.counts, strict=True) for id_ in range(first, first + count)}


def encode_id_ranges(ids: list[int], details: Mapping[int, object]) -> pb.MessageRanges:
    """Encode message ids as ranges. Messages with different details, such as delays, go into different ranges."""
    ids.sort()
    starts = [
        at
        for at, (before, number) in enumerate(pairwise(ids), 1)
        if number - before != 1 or (details and details.get(before) != details.get(number))
    ]
    bounds = (0, *starts, len(ids)) if ids else ()
    return pb.MessageRanges(
        ids=[ids[start] for start in bounds[:-1]], counts=[end - start for start, end in pairwise(bounds)]
    )
