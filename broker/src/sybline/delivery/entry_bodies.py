"""A decoded log entry, in which messages are looked up by their numbers."""

from array import array
from bisect import bisect_right
from collections.abc import Iterator
from itertools import chain
from typing import Final, TypeAlias

from sybline import limits
from sybline.delivery.rows import Row
from sybline.state_machine.commands import Enqueue, EnqueueFrame, uniform_size_runs
from sybline.state_machine.metadata.headers import NO_HEADERS, HeaderRows
from sybline.state_machine.metadata.routing import RoutingMetadata, RoutingMetadataIndex
from sybline.state_machine.metadata.sizes import has_mixed_sizes
from sybline.state_machine.replies import Delivery
from sybline.util.binary import NUMBERS

_ENTRY_OVERHEAD_BYTES: Final = 1_152  # Its objects and its place in the cache. At low rates, each message is an entry.
_RUN_OVERHEAD_BYTES: Final = 12
_SET_OVERHEAD_BYTES: Final = 56  # Per header set.
_ROUTING_ROW_BYTES: Final = 136
_PER_ENTRY: Final = limits.BATCH_MESSAGES_MAX
# Consecutive messages of a delivery whose bodies are consecutive too: the first id, their count, the first position.
Part: TypeAlias = tuple[Delivery, int, int, int]


class EntryBodies:
    """The concatenated bodies, the headers and the routing metadata of one log entry's messages."""

    __slots__ = (
        "_firsts",
        "_offsets",
        "_sizes",
        "bodies",
        "cost_bytes",
        "count",
        "headers",
        "messages_read",
        "published_ms",
        "routing_index",
    )

    def __init__(self, command: Enqueue, published_ms: int = 0) -> None:
        """`published_ms` is in log time."""
        self.messages_read = 0
        self.published_ms = published_ms
        headers = command.headers if isinstance(command, EnqueueFrame) else NO_HEADERS
        self.headers = HeaderRows(headers)
        self.routing_index = RoutingMetadataIndex(command)
        self.bodies = bytes(command.bodies)
        self.cost_bytes = len(command.bodies) + _ENTRY_OVERHEAD_BYTES
        self.cost_bytes += len(headers.firsts) + len(headers.numbers)
        self.cost_bytes += sum(map(len, headers.sets)) + len(headers.sets) * _SET_OVERHEAD_BYTES
        self.cost_bytes += self.routing_index.text_bytes + len(self.routing_index) * _ROUTING_ROW_BYTES
        # Scattered delays make a run of each message, and are delivered from all their entries at once. So that those
        # fit into the cache, neighbours with the same size and routing metadata share a run here.
        self._firsts = array(NUMBERS)  # The number of each run's first message.
        self._offsets = array(NUMBERS)
        self._sizes = array(NUMBERS)
        number, offset, size, routing_firsts = 0, 0, -1, set(self.routing_index.firsts)
        for run in uniform_size_runs(command) if isinstance(command, EnqueueFrame) and command.sizes else command.runs:
            if run.size_bytes != size or number in routing_firsts:
                size = run.size_bytes
                self._firsts.append(number)
                self._offsets.append(offset)
                self._sizes.append(size)
            number += run.count
            offset += run.count * run.size_bytes
        self.count = number
        self.cost_bytes += len(self._sizes) * _RUN_OVERHEAD_BYTES

    def rows(self, part: Part) -> Iterator[Row]:
        """Yield a range of delivered messages as `Row`s, skipping those whose bodies were removed by compaction."""
        delivery, first_id, messages, position = part
        self.messages_read += messages
        number, bodies = position % _PER_ENTRY, memoryview(self.bodies)
        for first, count, offset, size in self.find(number, messages, delivery.size_bytes):
            id_, routing = (
                first_id + first - number,
                self.routing_index.only or self.routing_index.routing_metadata_of(first, size),
            )
            assert routing is not None
            for here, headers in self.headers.header_runs(first, count):
                end = offset + here * size
                yield Row(id_, here, size, bodies[offset:end], headers, routing, delivery, self.published_ms)
                id_, offset = id_ + here, end

    def find(self, number: int, count: int, size_bytes: int) -> Iterator[tuple[int, int, int, int]]:
        """Locate the bodies of `count` messages, starting at index `number` within this log entry.

        Yield (first index, count, byte offset, body size) for each group of consecutive, equally sized bodies. Messages
        that compaction has removed are skipped.
        """
        any_size = has_mixed_sizes(size_bytes)
        end = min(number + count, self.count)
        run = bisect_right(self._firsts, number) - 1
        while number < end:
            stop = self._firsts[run + 1] if run + 1 < len(self._firsts) else end
            here = min(stop, end) - number
            # After compaction, an acked message keeps its position, but has an empty body and no routing metadata.
            size = self._sizes[run]
            if (
                (size == size_bytes or any_size)
                if size
                else (not size_bytes and self.routing_index.routing_metadata_of(number, 0) is not None)
            ):
                yield number, here, self._offsets[run] + (number - self._firsts[run]) * size, size
            number += here
            run += 1

    def retained_runs(self) -> Iterator[tuple[int, int, int, int, bytes, RoutingMetadata]]:
        """Yield all messages that compaction has not removed, like `find`, with their headers and routing metadata."""
        ends = chain(self._firsts[1:], (self.count,))
        for first, end, start, size in zip(self._firsts, ends, self._offsets, self._sizes, strict=True):
            if first < end and (routing := self.routing_index.routing_metadata_of(first, size)) is not None:
                number = first
                for count, headers in self.headers.header_runs(first, end - first):
                    yield number, count, start + (number - first) * size, size, headers, routing
                    number += count
