"""Checks that a read through an entry's map returns what a read of the whole entry does (ADR-0053)."""

from collections import Counter
from types import SimpleNamespace
from typing import Any

from sybline import limits
from sybline.delivery.entry_bodies import EntryBodies
from sybline.delivery.entry_maps import EntryMaps
from sybline.replication.calls.codec import decode_command, decode_header
from sybline.replication.interface import ReplicatedState
from sybline.state_machine.batches import entry_as_single_publish
from sybline.state_machine.metadata.sizes import OWN_SIZES
from sybline.state_machine.replies import Delivery
from sybline.storage.journal import Journal
from tests.simulation.violation import Violation

_PER_ENTRY = limits.BATCH_MESSAGES_MAX


class ScatteredReads:
    """The maps of one life of a member. They stay while compaction, repairs and snapshots move their entries."""

    def __init__(self, journal: Journal, totals: "Counter[str]") -> None:
        self._journal, self._totals = journal, totals
        stored: Any = SimpleNamespace(
            locate_record=journal.locate_record, read_cached_parts=lambda parts: journal.read_parts([parts])[0]
        )
        self._maps = EntryMaps(stored, limits.ENTRY_MAPS_BYTES_MAX, lambda: 0)

    def check(self, state: ReplicatedState) -> None:
        """Read the last message of each live run both ways."""
        live = state.live_bodies(0, (self._journal.last + 1) * _PER_ENTRY, 1 << 30)
        for first, count in zip(live.positions, live.counts, strict=True):
            index, position = first // _PER_ENTRY, first + count - 1
            if (stored := self._journal.read_stored_entry(index)) is None:
                continue  # `Host.check_bodies` knows whether it may be missing.
            publish = entry_as_single_publish(decode_command(stored.payload))
            assert publish is not None
            entry = EntryBodies(publish, decode_header(stored.payload).now_ms)
            part = Delivery(position, 1, OWN_SIZES, 0, 1), position, 1, position
            if not (expected := list(entry.rows(part))):
                continue
            if (found := self._maps.read_now(part)) is None:
                self._maps.add(index, stored.payload, entry)
                found = self._maps.read_now(part)
            if found not in (None, expected):
                raise Violation("wrong body", f"the map of entry {index} gives {found}, and the entry {expected}")
            self._totals["reads through maps"] += found is not None
