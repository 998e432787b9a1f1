"""The in-memory index of the log: the offset and term of every entry, and a cache of the newest entries.

An entry costs four bytes for its offset. Terms are run-length encoded, because a term changes only at an election. No
I/O.
"""

from bisect import bisect_right
from collections.abc import Iterable
from typing import NamedTuple

from sybline.storage.errors import LogRangeError
from sybline.storage.log.records import Entry
from sybline.storage.log.segment import Segment


class EntryId(NamedTuple):
    """Identifies an entry. Two logs that have it are equal up to there (Raft's log matching property)."""

    term: int
    log_index: int


NO_ENTRY = EntryId(0, 0)


class TermRuns:
    """The run-length encoded terms of all log entries, and of the entry before the first."""

    def __init__(self, before: int, term: int) -> None:
        """Begin an empty log. The entry before its first one has index `before` and this term."""
        self._starts = [before]
        self._terms = [term]
        self.last = before

    def append(self, term: int) -> None:
        """Add the term of the next entry."""
        self.last += 1
        if term != self._terms[-1]:
            self._starts.append(self.last)
            self._terms.append(term)

    def truncate_from(self, index: int) -> None:
        """Remove the entries from `index` on."""
        while len(self._starts) > 1 and self._starts[-1] >= index:
            self._starts.pop()
            self._terms.pop()
        self.last = index - 1

    def drop_before(self, first: int) -> None:
        """Remove the terms of all entries before `first - 1`."""
        runs = bisect_right(self._starts, first - 1) - 1
        if runs >= 0:
            del self._starts[:runs], self._terms[:runs]
            self._starts[0] = first - 1

    def term(self, index: int) -> int:
        """Return the term of an entry.

        Raises:
            LogRangeError: the entry is outside the log.
        """
        if self._starts[-1] <= index <= self.last:
            return self._terms[-1]
        if not self._starts[0] <= index <= self.last:
            raise LogRangeError(
                f"cannot look up the term of log index {index}: "
                f"it is outside the range {self._starts[0]} to {self.last}"
            )
        return self._terms[bisect_right(self._starts, index) - 1]

    def last_entries_of_terms(self, last: int) -> list[EntryId]:
        """Return the last entry of each term, up to the index `last`."""
        indexes = [start - 1 for start in self._starts[1:] if start <= last]
        return [EntryId(self.term(index), index) for index in (*indexes, last) if index]

    def start_of_run(self, index: int) -> int:
        """Return the first known index of the consecutive entries that have the same term as `index`."""
        self.term(index)
        return self._starts[bisect_right(self._starts, index) - 1]


class LogIndex:
    """The segments of the log in order, and where each entry is in them."""

    def __init__(self, segments: list[Segment]) -> None:
        self.segments = segments

    @property
    def first(self) -> int:
        """Return the index of the first entry; in an empty log, of the next one."""
        return self.segments[0].base

    @property
    def next_index(self) -> int:
        """Return the index of the next entry."""
        return self.segments[-1].next_index

    @property
    def tail(self) -> Segment:
        """Return the segment that is written to."""
        return self.segments[-1]

    @property
    def total_bytes(self) -> int:
        """Return the size of all segments, up to their last valid byte."""
        return sum(segment.length for segment in self.segments)

    def truncate_from(self, index: int) -> None:
        """Remove the entries from `index` on."""
        for segment in reversed(self.segments):
            covers = segment.base < index
            segment.truncate_from(index)
            if covers:
                break

    def locate(self, index: int) -> Segment:
        """Return the segment that has an entry.

        Raises:
            LogRangeError: the entry is not in the log.
        """
        at = bisect_right(self.segments, index, key=lambda segment: segment.base) - 1
        if at < 0 or index >= self.segments[at].next_index:
            raise LogRangeError(f"entry {index} is not in the log, which begins at {self.first}")
        return self.segments[at]

    def count_segments_below(self, floor: int) -> int:
        """Return how many leading segments contain only entries below `floor`, not counting the active segment."""
        count = 0
        while count + 1 < len(self.segments) and self.segments[count + 1].base <= floor:
            count += 1
        return count


ENTRY_COST_BYTES = 320  # memory that an entry takes besides its payload


class RecentEntries:
    """A size-limited cache of the newest log entries. Entries that are not durable yet are never evicted."""

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._entries: dict[int, Entry] = {}
        self.get = self._entries.get  # Returns an entry by its index, or None if it is not here.
        self.bytes = 0

    def add(self, entries: Iterable[Entry]) -> None:
        """Add the next entries."""
        for entry in entries:
            self._entries[entry.index] = entry
            self.bytes += len(entry.payload) + ENTRY_COST_BYTES

    def truncate_from(self, index: int) -> None:
        """Remove the entries from `index` on."""
        while self._entries:
            newest, entry = self._entries.popitem()
            if newest < index:
                self._entries[newest] = entry
                return
            self.bytes -= len(entry.payload) + ENTRY_COST_BYTES

    def evict(self, durable: int) -> None:
        """Evict the oldest entries until the cache is within its limit, but none after index `durable`."""
        if self.bytes <= self._bytes_max:
            return
        # Calculated, because next(iter(…)) would step over the places of all entries that were removed before.
        oldest = next(reversed(self._entries), 0) - len(self._entries) + 1
        while self.bytes > self._bytes_max and oldest <= durable:
            self.bytes -= len(self._entries.pop(oldest).payload) + ENTRY_COST_BYTES
            oldest += 1

    def clear(self) -> None:
        """Remove everything."""
        self._entries.clear()
        self.bytes = 0
