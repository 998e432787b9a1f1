"""A segment of a stream's index: where the bodies of consecutive offsets are in the log.

Commands need only the summary of a closed segment. Its index rows (runs) are therefore evicted from memory once they
are checkpointed, and readers and compaction load them from disk.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from msgspec import Struct, msgpack, structs

from sybline.state_machine.checkpoints.pages import Capture, Paged, ReadPage
from sybline.state_machine.queues.dead_lettering.deaths import DeadLetterInfo
from sybline.state_machine.replies import Delivery
from sybline.util.binary import KEYS, NUMBERS, column_bytes, column_from_bytes

_Columns = tuple["array[int]", ...]  # Of runs: the position, the messages, and the bytes of each body.
BodyPart = tuple[int, Sequence[int], Sequence[int], Sequence[int]]  # A position, and columns of runs from there on.
_PART_RUNS: Final = 16
_AHEAD_RUNS: Final = 512  # They take 8 KiB for each stream.
_TIMES: Final = "q"
_CODES: Final = (NUMBERS, KEYS, NUMBERS, NUMBERS, _TIMES)
_decoder = msgpack.Decoder(tuple[list[bytes], dict[int, bytes]])
_info_decoder = msgpack.Decoder(DeadLetterInfo)


class RetainedRange(Delivery, frozen=True):
    """Consecutive messages of a stream. Here `position` is the stream offset, which also serves as the message id."""

    shift: int  # What to add to an offset to get the position of its body. It stays valid if the range is split.
    entered_ms: int  # In timer time.
    dead_letter_info: DeadLetterInfo | None


class Run(Struct, gc=False):
    """Messages with consecutive log positions, to be appended to a stream."""

    position: int
    messages: int
    size_bytes: int  # See `sizes.py`. Only the log has the size of each message.
    body_bytes: int
    header_bytes: int  # Of all of them, as far as they count toward the limit of the virtual host.
    dead_letter_info: DeadLetterInfo | None


class SegmentSummary(Struct, array_like=True, forbid_unknown_fields=True, gc=False):
    """The in-memory summary of a segment. Its times are on the `State.timer_ms` clock, and never decrease."""

    offset: int  # Of its first message.
    first_ms: int
    last_ms: int
    lowest: int  # The lowest position of its bodies.
    ceiling: int  # A position above its bodies and those of all earlier segments.
    is_ordered: bool = True  # Its positions ascend. Those of dead letters and delayed messages may not.
    runs: int = 0
    messages: int = 0
    body_bytes: int = 0
    header_bytes: int = 0


class IndexPage(NamedTuple):
    """Identifies a closed segment's index page in the same way on all members."""

    stream: int  # Its number.
    offset: int
    messages: int


class _Runs(NamedTuple):
    firsts: "array[int]"  # The offset of each run within the segment.
    positions: "array[int]"
    counts: "array[int]"
    sizes: "array[int]"
    times_ms: "array[int]"
    dead_letters: dict[int, bytes]  # By run. They stay encoded, so that loading a page is cheap.

    @classmethod
    def decode(cls, page: bytes) -> "_Runs":
        columns, dead_letters = _decoder.decode(page) if page else ([b""] * len(_CODES), {})
        return cls._make((*map(column_from_bytes, _CODES, columns), dead_letters))


class ReadAhead:
    """Caches upcoming rows of an on-disk index page, so that an incremental scan need not reread it at every step."""

    __slots__ = ("columns", "end", "page", "start")

    def __init__(self) -> None:
        self.page = self.start = self.end = 0  # It has all runs of that page between these positions.
        self.columns: _Columns = ()


def _first_run_ending_after(columns: _Columns, position: int) -> int:
    at = bisect_right(columns[0], position)
    return at - 1 if at and columns[0][at - 1] + columns[1][at - 1] > position else at


def _parts_from(columns: _Columns, at: int) -> Iterator[BodyPart]:
    positions, counts, sizes = columns
    for first in range(at, len(positions), _PART_RUNS):
        part = slice(first, first + _PART_RUNS)
        yield positions[first], positions[part], counts[part], sizes[part]


class IndexSegment(Paged):
    """One segment of a stream's index: an in-memory summary, and runs that map offsets to log positions."""

    __slots__ = ("_read_page", "_runs", "is_closed", "summary")

    def __init__(self, summary: SegmentSummary, page: bytes = b"") -> None:
        super().__init__()
        self.summary = summary
        self.is_closed = False
        self._runs: _Runs | None = _Runs.decode(page)
        self._read_page: ReadPage | None = None

    def append(self, run: Run, now_ms: int) -> None:
        """Add a run to the open segment."""
        self.mark_dirty()
        summary, runs = self.summary, self._runs
        assert runs is not None
        runs.firsts.append(summary.messages)
        runs.positions.append(run.position)
        runs.counts.append(run.messages)
        runs.sizes.append(run.size_bytes)
        runs.times_ms.append(now_ms)
        if run.dead_letter_info is not None:  # Without its holder, because no ack deletes from a stream.
            runs.dead_letters[summary.runs] = msgpack.encode(structs.astuple(run.dead_letter_info)[:-1])
        if run.position < summary.ceiling:
            summary.is_ordered, summary.lowest = False, min(summary.lowest, run.position)
        summary.ceiling = max(summary.ceiling, run.position + run.messages)
        summary.last_ms = now_ms
        summary.runs += 1
        summary.messages += run.messages
        summary.body_bytes += run.body_bytes
        summary.header_bytes += run.header_bytes

    def close(self) -> None:
        """Close the segment to appends. The next checkpoint writes it and evicts it from memory."""
        self.mark_dirty()
        self.is_closed = True

    def replace_runs(self, page: bytes) -> None:
        """Replace the runs with a peer's copy of the page. With b"", the offsets remain, but their bodies are lost."""
        self.mark_dirty()
        self._runs = _Runs.decode(page)

    @property
    def is_evicted(self) -> bool:
        return self._runs is None

    # --- queries, which may read the disk and raise DataDamaged ---
    def _load(self) -> _Runs:
        if self._runs is not None:
            return self._runs
        assert self._read_page is not None
        return _Runs.decode(self._read_page(self.page))

    def read(self, offset: int) -> Iterator[RetainedRange]:
        """Yield the segment's messages from `offset` on."""
        firsts, positions, counts, sizes, times_ms, dead_letters = self._load()
        base = self.summary.offset
        if not firsts:  # No entry has the index 0, so readers find these bodies missing.
            yield RetainedRange(
                offset, base + self.summary.messages - offset, 0, 0, 1, -offset, self.summary.last_ms, None
            )
            return
        for at in range(bisect_right(firsts, offset - base) - 1, len(firsts)):
            first = base + firsts[at]
            end = first + counts[at]
            info = _info_decoder.decode(dead_letters[at]) if at in dead_letters else None
            yield RetainedRange(offset, end - offset, sizes[at], 0, 1, positions[at] - first, times_ms[at], info)
            offset = end

    def offset_at(self, time_ms: int) -> int:
        """Return the first offset appended at or after `time_ms`. The segment must contain such an offset."""
        runs = self._load()
        return self.summary.offset + (runs.firsts[bisect_left(runs.times_ms, time_ms)] if runs.firsts else 0)

    def bodies_from(self, start: int, ahead: "ReadAhead") -> Iterator[BodyPart]:
        """Lazily yield the log position ranges of the segment's bodies that end after `start`, in sorted batches."""
        if self.summary.lowest > start:
            yield self.summary.lowest, (), (), ()  # A merge may end before it gets here.
        if not self.summary.is_ordered:  # A message that was dead-lettered again and again is there many times.
            rows = sorted({row for row in zip(*self._load()[1:4], strict=True) if row[0] + row[1] > start})
            yield from ((at, (at,), (count,), (size,)) for at, count, size in rows)
            return
        if self._runs is None and ahead.page == self.page and ahead.start <= start < (end := ahead.end):
            yield from _parts_from(ahead.columns, _first_run_ending_after(ahead.columns, start))
            start = end
        if start < self.summary.ceiling:
            columns = self._load()[1:4]
            at = _first_run_ending_after(columns, start)
            if self._runs is None and at < len(columns[0]):
                ahead.columns = kept = tuple([each[at : at + _AHEAD_RUNS] for each in columns])
                ahead.page, ahead.start, ahead.end = self.page, start, kept[0][-1] + kept[1][-1]
            yield from _parts_from(columns, at)

    # --- checkpoints ---
    def dump(self) -> bytes:
        """Return the segment's index rows, encoded as a checkpoint page."""
        runs = self._load()
        return msgpack.encode(([column_bytes(each) for each in runs[:-1]], runs.dead_letters))

    def encode(self, capture: Capture) -> bytes:
        return self.dump()

    def on_saved(self, read_page: ReadPage) -> None:
        if self.is_closed:
            self._runs, self._read_page = None, read_page
