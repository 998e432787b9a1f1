"""The data structures for a stream's retained messages and its readers' offsets. Mutations cannot fail."""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from itertools import accumulate, islice, pairwise, takewhile
from operator import attrgetter
from typing import Final

from msgspec import msgpack, structs

from sybline import limits
from sybline.state_machine.checkpoints.pages import NUMBERS as PAGE_NUMBERS
from sybline.state_machine.checkpoints.pages import Capture, PageReader, Table
from sybline.state_machine.checkpoints.rows import Expand, Window, expand_rows
from sybline.state_machine.declared.stored_options import QueueConfig, QueueFeatures
from sybline.state_machine.streams.segments import (
    IndexPage,
    IndexSegment,
    ReadAhead,
    RetainedRange,
    Run,
    SegmentSummary,
)
from sybline.state_machine.versions import Stored
from sybline.util.binary import column_bytes, column_from_bytes

# Retention deletes whole segments, so these are rules of apply.
SEGMENT_RUNS: Final = 2_048
_SEGMENT_BYTES: Final = 16 * limits.MIB
_MERGED_SEGMENT_BYTES: Final = 256 * limits.KIB  # For a job history, whose segment must fit into one small message.
_SEGMENT_MS: Final = 86_400_000
_SEGMENTS_PER_RETENTION: Final = 16
_TAIL_MS: Final = 1_000  # Readers at the tail get this long, however small the retention by bytes is.
_TAIL_BYTES: Final = 256 * limits.MIB  # A clock that was set back must not suspend the retention by bytes.
_READERS_PER_PAGE: Final = 64
_offset, _last_ms, _ceiling = (attrgetter(f"summary.{name}") for name in ("offset", "last_ms", "ceiling"))

Capacity = tuple[int, int, int]  # A stream's max_messages and max_bytes, and its virtual host's max_bytes. 0: no limit.


class NamedReader(Stored, frozen=True):
    """The stored offset of a named reader."""

    offset: int  # It has acked all messages before this one.
    updated_ms: int  # In log time.
    holder: bytes = b""  # The fencing token of the consumer that may store the offset.
    instance: str = ""  # The subscription under which that consumer's client reconnects.


class Retention(Stored, frozen=True):
    """The retention limits of a stream. 0 means no limit."""

    age_ms: int
    size_bytes: int
    counts_headers: bool

    def widen(self, other: "Retention") -> "Retention":
        """Return a retention with the more generous age limit and the more generous size limit of the two."""
        pairs = (self.age_ms, other.age_ms), (self.size_bytes, other.size_bytes)
        age_ms, size_bytes = (min(pair) and max(pair) for pair in pairs)
        return Retention(age_ms, size_bytes, self.counts_headers and other.counts_headers)

    def size_of(self, summary: SegmentSummary) -> int:
        return summary.body_bytes + summary.header_bytes * self.counts_headers


class GracePeriod(Stored, frozen=True):
    """A stream's previous, longer retention, which protects existing messages for a while after it was lowered."""

    retention: Retention
    end_offset: int
    since_ms: int | None  # In log time. It is None if only the upgrade has lowered it, which sets no deadline.


class HistoryPages(Stored, frozen=True):
    """The stream-specific part of a queue's checkpoint record."""

    summaries: list[SegmentSummary]
    segments: bytes
    readers: bytes
    next_offset: int
    last_batch: tuple[int, int]
    held_at: tuple[int, int] | None


_readers_decoder = msgpack.Decoder(dict[str, NamedReader])


class _SegmentRows:
    """Exposes a stream's index for replica comparison, one segment per round. A segment may be read from disk."""

    def __init__(self, segments: list[IndexSegment]) -> None:
        self._segments = segments

    def dump(self) -> list[object]:
        return [(each.summary, each.dump()) for each in self._segments]

    def digest_rows(self, turn: int) -> Window:
        if not self._segments:
            return Window([])
        return Window([_SegmentRows([self._segments[turn % len(self._segments)]]).dump], len(self._segments))


class StreamHistory:
    """The segments of a stream, oldest first. Call the stream's `mark_dirty` before any change."""

    __slots__ = (
        "counts_headers",
        "discarded",
        "grace",
        "header_bytes",
        "held_at",
        "is_merged",
        "last_batch",
        "next_offset",
        "read_ahead",
        "readers",
        "segments",
    )

    def __init__(self) -> None:
        self.segments: list[IndexSegment] = []
        self.next_offset = 0
        self.read_ahead = ReadAhead()  # A local cache, which is no part of the state.
        self.discarded: tuple[tuple[int, int], ...] = ()  # The ranges of positions whose bodies are lost.
        self.last_batch = (0, 0)  # The index of the last log entry that added messages, and the first offset of those.
        self.readers: Table[str, NamedReader] = Table(_READERS_PER_PAGE, msgpack.encode)
        self.held_at: tuple[int, int] | None = None  # Its limits of messages and bytes while disk space is low.
        self.grace: GracePeriod | None = None
        self.header_bytes = 0  # Of all segments.
        self.counts_headers = False  # It follows from the state version.
        self.is_merged = False  # It is a job history, so one message replaces those of each closed segment.

    @property
    def first_offset(self) -> int:
        """Return the oldest retained offset, or the next offset to be assigned if the stream is empty."""
        return self.segments[0].summary.offset if self.segments else self.next_offset

    def count_header_bytes(self) -> int:
        return sum([each.summary.header_bytes for each in self.segments])

    def retention_of(self, options: QueueFeatures) -> Retention:
        return Retention(options.retention_ms, options.retention_bytes, self.counts_headers)

    def effective_limits(self, config: QueueConfig) -> QueueConfig:
        """Return the limits in `config`, capped by the maximum stream length.

        While disk space is low, they are capped at the size that the stream had when space ran low.
        """
        messages, body_bytes = self.held_at or (limits.STREAM_MESSAGES_MAX, 0)
        max_bytes = min(filter(None, (config.max_bytes, body_bytes)), default=0)
        return structs.replace(config, size=min(config.size, messages), max_bytes=max_bytes)

    def append(self, run: Run, index: int, now_ms: int, options: QueueFeatures, capacity: Capacity) -> None:
        """Append the messages of log entry `index`, and assign them the next offsets."""
        if is_new_batch := index != self.last_batch[0]:
            self.last_batch = index, self.next_offset
        if not self.segments:
            self._open_segment(run, now_ms, 0)
        else:
            last = self.segments[-1].summary
            now_ms = max(now_ms, last.last_ms)  # The clock may have been set back.
            if (
                last.runs >= SEGMENT_RUNS
                or (self.is_merged and last.body_bytes >= _MERGED_SEGMENT_BYTES)
                or (is_new_batch and _is_segment_full(last, now_ms, self.retention_of(options), capacity))
            ):
                self.segments[-1].close()
                self._open_segment(run, now_ms, last.ceiling)
        self.segments[-1].append(run, now_ms)
        self.next_offset += run.messages

    def _open_segment(self, run: Run, now_ms: int, ceiling: int) -> None:
        self.segments.append(IndexSegment(SegmentSummary(self.next_offset, now_ms, now_ms, run.position, ceiling)))

    def replace_segment(self, segment: IndexSegment, run: Run) -> None:
        """Put a run of the current entry in place of a closed segment. Its further offsets stay unused."""
        at, old = bisect_left(self.segments, segment.summary.offset, key=_offset), segment.summary
        new = self.segments[at] = IndexSegment(SegmentSummary(old.offset, old.first_ms, old.last_ms, run.position, 0))
        new.append(run, old.last_ms)
        new.close()
        for later in self.segments[at + 1 :]:
            later.summary.ceiling = new.summary.ceiling

    def trim_due_ms(self, options: QueueFeatures, body_bytes: int) -> int | None:
        """Return when retention deletes the oldest segment, on the `State.timer_ms` clock, or None if not scheduled.

        `body_bytes` is the stream's current size.
        """
        if not self.segments:
            return None
        first = self.segments[0].summary
        retention = self.retention_of(options) if self.grace is None else self.grace.retention
        size = body_bytes + self.header_bytes * retention.counts_headers
        if 0 < retention.size_bytes <= size - retention.size_of(first):
            return first.last_ms + _TAIL_MS if size < retention.size_bytes + _TAIL_BYTES else 0
        return first.last_ms + retention.age_ms if retention.age_ms else None

    def retention_used_fractions(self, retention: Retention, now_ms: int, offsets: list[int]) -> list[float]:
        """Return how close the message at each offset is to deletion, as a fraction of the age or size limit.

        A value of 1 or more means that it is due for deletion.
        """
        places = [max(0, bisect_right(self.segments, each, key=_offset) - 1) for each in offsets]
        later = self.segments[min(places) + 1 :] if places and retention.size_bytes else []
        behind = [0, *accumulate(retention.size_of(each.summary) for each in reversed(later))]
        return [
            max(
                retention.age_ms and (now_ms - self.segments[at].summary.last_ms) / retention.age_ms,
                retention.size_bytes and behind[len(self.segments) - 1 - at] / retention.size_bytes,
            )
            if self.segments and offset < self.next_offset
            else 0
            for at, offset in zip(places, offsets, strict=True)
        ]

    def count_beyond_retention(self, retention: Retention, now_ms: int) -> int:
        """Return how many messages `retention` would delete at `now_ms`, on the `State.timer_ms` clock."""
        size = 0
        for summary in (each.summary for each in reversed(self.segments)):
            if 0 < retention.size_bytes <= size or 0 < retention.age_ms <= now_ms - summary.last_ms:
                return summary.offset + summary.messages - self.first_offset
            size += retention.size_of(summary)
        return 0

    def estimate_loss(self, earlier: Retention, lowered: Retention, now_ms: int, grace_left_ms: int) -> int:
        """Estimate how many messages are outside `lowered`, now or at the end of its grace period.

        Return 0 if `earlier` would keep no more of them.
        """
        times_ms = now_ms, now_ms + grace_left_ms
        counts = ((self._estimate_outside(lowered, each), self._estimate_outside(earlier, each)) for each in times_ms)
        return max((new for new, old in counts if new > old), default=0)

    def _estimate_outside(self, retention: Retention, now_ms: int) -> int:
        """Like `count_beyond_retention`, plus a share of the segment that is only partly within the retention.

        That segment goes soon, and it may be far larger than a lowered retention.
        """
        size = 0
        for summary in (each.summary for each in reversed(self.segments)):
            size += (own := retention.size_of(summary))
            late_ms = now_ms - summary.first_ms - retention.age_ms
            shares = []
            if 0 < retention.size_bytes < size:
                shares.append((size - retention.size_bytes) / own)
            if retention.age_ms and late_ms >= 0:
                shares.append((late_ms + 1) / (summary.last_ms - summary.first_ms + 1))
            if shares:
                return summary.offset - self.first_offset + int(summary.messages * min(1, max(shares)))
        return 0

    # --- queries, which may read the disk ---
    def read(self, offset: int) -> Iterator[RetainedRange]:
        """Yield the retained messages from an offset on. Do not change the stream meanwhile."""
        if offset < self.next_offset:
            for at in range(max(0, bisect_right(self.segments, offset, key=_offset) - 1), len(self.segments)):
                yield from self.segments[at].read(max(offset, self.segments[at].summary.offset))

    def read_before(self, end: int, messages: int) -> list[RetainedRange]:
        """Return the last messages before an offset, all of one segment. `end` may be an unused offset."""
        if not (at := bisect_left(self.segments, end, key=_offset)):
            return []
        summary = (segment := self.segments[at - 1]).summary
        start = max(summary.offset, min(end, summary.offset + summary.messages) - messages)
        return list(takewhile(lambda each: each.position < end, segment.read(start)))

    def offset_at(self, time_ms: int) -> int:
        """Return the first retained offset appended at or after `time_ms`, or else the end of the stream.

        `time_ms` is on the `State.timer_ms` clock.
        """
        at = bisect_left(self.segments, time_ms, key=_last_ms)
        return self.segments[at].offset_at(time_ms) if at < len(self.segments) else self.next_offset

    def segment_of(self, page: IndexPage) -> IndexSegment | None:
        """Return the segment with the same offset range as `page`, or None."""
        at = bisect_left(self.segments, page.offset, key=_offset)
        found = (each for each in self.segments[at : at + 1] if each.summary.offset == page.offset)
        return next((each for each in found if each.summary.messages == page.messages), None)

    def overlapping(self, start: int, end: int) -> Iterator[IndexSegment]:
        """Yield the segments that may have a body with a log position in [start, end)."""
        later = islice(self.segments, bisect_right(self.segments, start, key=_ceiling), None)
        return (each for each in later if each.summary.lowest < end)

    # --- checkpoints ---
    def add_to_checkpoint(self, capture: Capture) -> HistoryPages:
        """Add the stream to a checkpoint. Encode the result at once, because it shares the mutable summaries."""
        numbers = column_bytes(array(PAGE_NUMBERS, map(capture.include, self.segments)))
        summaries, readers = [each.summary for each in self.segments], self.readers.add_to_checkpoint(capture)
        return HistoryPages(summaries, numbers, readers, self.next_offset, self.last_batch, self.held_at)

    def load_pages(self, saved: HistoryPages, reader: PageReader) -> None:
        """Load the stream from checkpoint pages. Closed segments stay on disk if they can be read later."""
        self.next_offset, self.last_batch, self.held_at = saved.next_offset, saved.last_batch, saved.held_at
        self.readers.load(saved.readers, reader, lambda page: _readers_decoder.decode(page).items())
        for summary, number in zip(saved.summaries, column_from_bytes(PAGE_NUMBERS, saved.segments), strict=True):
            is_closed = summary is not saved.summaries[-1]
            segment = IndexSegment(summary, b"" if is_closed and reader.read_later else reader.read(number))
            segment.is_closed = is_closed
            reader.record_source_page(segment, number)
            self.segments.append(segment)
        self.header_bytes = self.count_header_bytes()

    def dump(self, expand: Expand = expand_rows) -> tuple[object, ...]:
        """Return the contents in a canonical form, for comparing states."""
        segments = expand(_SegmentRows(self.segments))
        grace = filter(None, (self.grace,))
        return segments, expand(self.readers), self.next_offset, self.last_batch, self.held_at, *grace

    def check_invariants(self) -> None:
        """Raise AssertionError if the segments contradict each other."""
        offset = self.first_offset
        for each in self.read(offset):
            assert each.position == offset or (self.is_merged and each.position > offset), "only merges leave gaps"
            offset = each.position + each.count
        assert offset == self.next_offset
        assert self.header_bytes == self.count_header_bytes()
        assert self.grace is None or self.first_offset < self.grace.end_offset, "a grace period ends with its messages"
        for earlier, later in pairwise(each.summary for each in self.segments):
            assert earlier.last_ms <= later.first_ms
            assert earlier.ceiling <= later.ceiling
        assert all(each.offset <= offset for each in self.readers.values())


def _is_segment_full(summary: SegmentSummary, now_ms: int, retention: Retention, capacity: Capacity) -> bool:
    span_ms = now_ms - summary.first_ms
    max_messages, max_bytes, vhost_max_bytes = capacity
    return (
        summary.body_bytes >= _SEGMENT_BYTES
        or span_ms >= _SEGMENT_MS
        or 0 < retention.size_bytes <= retention.size_of(summary) * _SEGMENTS_PER_RETENTION
        or 0 < retention.age_ms <= span_ms * _SEGMENTS_PER_RETENTION
        # A full stream opens no new segment. If it had only one, no later retention by bytes could make room.
        or 0 < max_messages <= summary.messages * _SEGMENTS_PER_RETENTION
        or 0 < max_bytes <= summary.body_bytes * _SEGMENTS_PER_RETENTION
        or 0 < vhost_max_bytes <= (summary.body_bytes + summary.header_bytes) * _SEGMENTS_PER_RETENTION
    )
