"""Reads the bodies of retained messages, and applies the filters of readers."""

import asyncio
from collections.abc import Mapping, Sequence
from time import perf_counter
from typing import cast

from sybline.delivery.bodies import BodyReader
from sybline.delivery.entry_bodies import EntryBodies, Part
from sybline.delivery.rows import Rows
from sybline.state_machine.declared.stream_starts import FILTER_VALUE, ReadOptions
from sybline.state_machine.metadata.header_values import read_values
from sybline.state_machine.queues.dead_lettering.deaths import DeadLetterInfo
from sybline.state_machine.replies import Delivery
from sybline.state_machine.streams.segments import RetainedRange
from sybline.state_machine.vhosts.names import QueueKey


class StreamBodies(BodyReader):
    """Reads the bodies of stream messages. It has its own cache, so that a replay evicts nothing that queues need."""

    decoding_s = 0.0  # The time that it has spent on entries that were not cached.
    _shared: tuple[QueueKey, Sequence[Delivery], Rows] | None = None  # The last read of this turn of the event loop.

    def read_now(self, queue: QueueKey, deliveries: Sequence[Delivery]) -> Rows | None:
        """Give the same rows to all readers that get the same messages now, as those at the tail of a stream do."""
        if (shared := self._shared) is not None and shared[1] == deliveries and shared[0] == queue:
            return shared[2]
        if (rows := super().read_now(queue, deliveries)) is not None:
            if shared is None:  # The rows would keep their entries in memory, beyond the limit of the cache.
                asyncio.get_running_loop().call_soon(setattr, self, "_shared", None)
            self._shared = queue, deliveries, rows
        return rows

    def _with_dead_letter_info(
        self, queue: QueueKey, deliveries: Sequence[Delivery]
    ) -> tuple[Sequence[Delivery], Mapping[int, DeadLetterInfo]]:
        retained = cast("Sequence[RetainedRange]", deliveries)
        return deliveries, {each.position: each.dead_letter_info for each in retained if each.dead_letter_info}

    def _locate_bodies(self, queue: QueueKey, deliveries: Sequence[Delivery]) -> list[Part]:
        retained = cast("Sequence[RetainedRange]", deliveries)
        return [(each, each.position, each.count, each.position + each.shift) for each in retained]

    def _load_entry(self, queue: QueueKey, index: int) -> EntryBodies | None:
        began_s = perf_counter()
        entry = super()._load_entry(queue, index)
        self.decoding_s += perf_counter() - began_s
        return entry


def apply_filter(read: Rows, options: ReadOptions) -> Rows:
    """Return the rows that pass the filter of a reader."""
    if not options.filters:
        return read
    passing = {headers for headers in read.headers if _passes_filter(headers, options)}
    kept = Rows(read.queue, read.dead_letter_info)
    for row in read.rows:
        if row.headers in passing:
            is_added = kept.add(row)
            assert is_added, "a part of a response fits into one"
    return kept


def _passes_filter(headers: bytes, options: ReadOptions) -> bool:
    value = read_values(headers).headers.get(FILTER_VALUE) if FILTER_VALUE.encode() in headers else None
    return value in options.filters if isinstance(value, str) else options.matches_unfiltered
