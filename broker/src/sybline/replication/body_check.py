"""Checks that every message body that the state needs exists (ADR-0034). Checksums cannot detect missing data.

The log has no gaps, so only cold files (old segments kept for their message bodies) are checked. The check runs in
batches, and the state and the files may change between batches.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

from sybline import limits
from sybline.replication.interface import BodyRuns, ReplicatedState
from sybline.storage.cold.cold_file import ColdFile
from sybline.storage.cold.cold_store import ColdTier
from sybline.storage.cold.rewrite import live_runs_by_entry
from sybline.storage.log.segment_reader import SegmentReader

PER_ENTRY: Final = limits.BATCH_MESSAGES_MAX
Bodies = dict[int, BodyRuns]  # By the index of their entry, in order.


class LiveBodyBatch(NamedTuple):
    """A batch of referenced message bodies, and the file that must contain them."""

    file: ColdFile | None
    needed: Bodies


def list_live_body_batches(state: ReplicatedState, entries: range) -> Iterator[Bodies]:
    """Yield, in batches, the message bodies in these log entries that the state still references.

    Raises:
        DataDamaged: the index of a stream cannot be read.
    """
    position, end = entries.start * PER_ENTRY, entries.stop * PER_ENTRY
    while position < end:
        live = state.live_bodies(position, end, limits.SURVEY_RUNS)
        position = live.end
        yield dict(live_runs_by_entry(live.positions, live.counts))


def list_cold_body_batches(state: ReplicatedState, tier: ColdTier, entries: range) -> Iterator[LiveBodyBatch]:
    """Yield the referenced bodies of these entries per cold file. Uncompacted files have no gaps and are skipped."""
    position = entries.start * PER_ENTRY
    while position < entries.stop * PER_ENTRY:
        file, region = tier.file_and_range_at(position // PER_ENTRY, entries.stop)
        if file is not None and file.indexes is None:
            position = max(position, file.next_index * PER_ENTRY)
        if position < (end := min(region.stop, entries.stop) * PER_ENTRY):
            live = state.live_bodies(position, end, limits.SURVEY_RUNS)
            position = live.end
            yield LiveBodyBatch(file, dict(live_runs_by_entry(live.positions, live.counts)))


def find_missing_bodies(state: ReplicatedState, part: LiveBodyBatch, reader: SegmentReader | None = None) -> Bodies:
    """Return the needed bodies that a file lacks. Any thread may call this.

    Without `reader` it uses only the file's index, and does not notice an entry from which compaction has removed
    needed bodies.

    Raises:
        CorruptData: the sidecar or a record is damaged.
    """
    file, needed = part
    if file is None or not needed:
        return needed
    stored = set(file.entries_between(min(needed), max(needed) + 1))
    missing: Bodies = {}
    for index, runs in needed.items():
        if index not in stored:
            missing[index] = runs
        elif (
            reader
            and file.name.number
            and (lacking := state.find_messages_removed_by_compaction(reader.entry(file, index).payload, runs))
        ):
            missing[index] = lacking
    return missing


def count_messages(bodies: Bodies) -> int:
    """Return the number of message bodies in these ranges."""
    return sum(count for runs in bodies.values() for _, count in runs)
