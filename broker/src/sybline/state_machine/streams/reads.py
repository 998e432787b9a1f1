"""Read-only queries of streams, for other packages."""

from collections.abc import Container, Iterator
from functools import cache
from itertools import islice
from typing import Final, NamedTuple

from msgspec import structs

from sybline import limits
from sybline.errors import DataDamaged
from sybline.state_machine.commands import Caller
from sybline.state_machine.declared.stream_starts import Start
from sybline.state_machine.metadata.sizes import average_size
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.queues.queue import HistoryCoverage
from sybline.state_machine.queues.removal import LOST
from sybline.state_machine.replies import Rejected
from sybline.state_machine.state import State
from sybline.state_machine.streams import rules
from sybline.state_machine.streams.history import NamedReader, Retention, StreamHistory
from sybline.state_machine.streams.segments import IndexPage, IndexSegment, RetainedRange
from sybline.state_machine.vhosts.names import QueueKey

_FULL_WITHIN_MS: Final = 10_000  # An older rejection says nothing about the present.


class ReaderStats(NamedTuple):
    """A named reader as listings show it."""

    name: str
    offset: int
    lag: int  # The retained messages from its offset on.
    missed: int  # The messages from its offset on that retention has deleted.
    updated_ms: int  # In log time.


class PendingDeletion(NamedTuple):
    """The messages that a lowered retention will delete when its grace period ends."""

    messages: int
    left_ms: int | None  # None if the period has no deadline.


class JobHistory(NamedTuple):
    """The stream with a queue's job history."""

    key: QueueKey
    number: int
    coverage: HistoryCoverage
    retention_ms: int
    size_bytes: int
    is_damaged: bool  # An administrator has discarded records that had no good copy.


class StreamView:
    """A read-only view of one stream. Do not keep it across an await, because a snapshot may replace the state."""

    __slots__ = ("_history", "_state", "first_offset", "next_offset", "number")

    def __init__(self, state: State, number: int, history: StreamHistory) -> None:
        self._state = state
        self._history = history
        self.number = number
        self.first_offset, self.next_offset = history.first_offset, history.next_offset

    def seek(self, start: Start, now_ms: int, *, is_end: bool = False) -> int:
        """Return the offset of a start position, clamped to the retained range. `now_ms` is the log time.

        A stored timestamp can be slightly earlier than the actual publish. A start time is therefore moved back by
        SEEK_MARGIN_MS, so that no message is missed.
        """
        history, calendar = self._history, self._state.calendar
        if start.kind == "time":
            return history.offset_at(calendar.wall_to_timer(start.value) - (0 if is_end else limits.SEEK_MARGIN_MS))
        if start.kind == "age":
            return history.offset_at(now_ms + calendar.timer_offset_ms - start.value)
        offsets = {"first": 0, "last": history.last_batch[1], "next": self.next_offset, "offset": start.value}
        return min(max(offsets[start.kind], self.first_offset), self.next_offset)

    def read(self, offset: int, messages: int, body_bytes: int) -> list[RetainedRange]:
        """Return retained messages from an offset on, up to a count and a soft byte limit.

        Raises:
            DataDamaged: the index page of the first message is damaged and not yet repaired.
        """
        found: list[RetainedRange] = []
        try:
            for each in self._history.read(offset):
                size = average_size(each.size_bytes) or 1
                count = min(each.count, messages, max(body_bytes // size, 0 if found else 1))
                if count < each.count:
                    return [*found, structs.replace(each, count=count)] if count > 0 else found
                found.append(each)
                messages, body_bytes = messages - count, body_bytes - count * size
        except DataDamaged:
            if not found:
                raise
        return found

    def read_before(self, end: int, messages: int) -> list[RetainedRange]:
        """Return the last messages before an offset, all of one segment, or raise DataDamaged."""
        return self._history.read_before(end, messages)

    def reader(self, name: str) -> NamedReader | None:
        """Return the stored offset of a named reader."""
        return self._history.readers.get(name)

    def can_take_over_reader(self, reader: NamedReader, now_ms: int) -> bool:
        """Return whether a standby may take over a named reader. `now_ms` is the log time."""
        return rules.can_take_over_reader(self._state, reader, max(now_ms, self._state.now_ms))

    def readers(self) -> Iterator[ReaderStats]:
        """Yield the named readers, in the order of their creation."""
        for name, each in self._history.readers.items():
            resumes_at = max(each.offset, self.first_offset)
            yield ReaderStats(
                name, each.offset, self.next_offset - resumes_at, resumes_at - each.offset, each.updated_ms
            )

    @property
    def _retention(self) -> Retention:
        return self._history.retention_of(self._state.streams[self.number].options)

    def retention_used_by_readers(self, readers: list[ReaderStats], now_ms: int) -> list[float]:
        """Return how close each reader's oldest unread message is to deletion, as a fraction of the retention limit."""
        timer_ms = now_ms + self._state.calendar.timer_offset_ms
        return self._history.retention_used_fractions(self._retention, timer_ms, [each.offset for each in readers])

    def pending_deletion(self, now_ms: int, grace_ms: int) -> PendingDeletion | None:
        """Return what a lowered retention is about to delete, or None if there is no grace period."""
        if (grace := self._history.grace) is None:
            return None
        timer_ms = now_ms + self._state.calendar.timer_offset_ms
        left_ms = None if grace.since_ms is None else max(0, grace.since_ms + grace_ms - now_ms)
        messages = self._history.estimate_loss(grace.retention, self._retention, timer_ms, left_ms or 0)
        return PendingDeletion(messages, left_ms)


class StreamReads:
    """Stream queries, mixed into `StateMachine`."""

    _state: State

    def stream(self, number: int) -> StreamView | None:
        """Return the queue with this number, if it exists and is a stream."""
        found = self._state.streams.get(number)
        return None if found is None or found.history is None else StreamView(self._state, number, found.history)

    def job_history(self, queue: QueueKey) -> JobHistory | None:
        """Return the job history of a queue, if both exist."""
        source = self._state.queues.get(queue)
        if source is None or (found := self._state.job_history_of(source)) is None:
            return None
        assert found.coverage is not None
        is_damaged = LOST in found.read_only_counters.removed
        return JobHistory(found.key, found.number, found.coverage, found.options.retention_ms, found.bytes, is_damaged)

    def unmerged_segments(self, number: int, batches_min: int) -> list[tuple[QueueKey, IndexPage]]:
        """Return the closed segments with at least so many messages, if this stream is a job history."""
        stream = self._state.streams.get(number)
        if stream is None or stream.history is None or not stream.history.is_merged:
            return []
        return [
            (stream.key, IndexPage(number, each.summary.offset, each.summary.messages))
            for each in stream.history.segments[:-1]
            if each.summary.messages >= batches_min
        ]

    def job_history_numbers(self) -> list[int]:
        """Return the numbers of the streams that are job histories."""
        return [number for number, each in self._state.streams.items() if each.coverage is not None]

    @property
    def stream_appends(self) -> int:
        """Return a local counter of appends to any stream, for use with `streams_appended_since`."""
        return self._state.stream_appends

    def streams_appended_since(self, since: int) -> set[int] | None:
        """Return the streams appended to since `stream_appends` returned `since`.

        Return None if the bounded history of appends no longer reaches back that far.
        """
        recent, appends = self._state.grown_streams, self._state.stream_appends - since
        return set(islice(reversed(recent), appends)) if appends <= len(recent) else None

    def stream_numbers(self) -> list[int]:
        """Return the numbers of all streams."""
        return list(self._state.streams)

    def find_stream(self, caller: Caller, name: str, action: Action, number: int = 0) -> StreamView | Rejected:
        """Return a stream if the caller may perform `action` on it. `number`, if given, must match its queue number."""
        found = rules.find_stream(self._state, caller, name, action, number)
        if isinstance(found, Rejected):
            return found
        assert found.history is not None
        return StreamView(self._state, found.number, found.history)

    def find_grace_periods(self, began_by_ms: int | None) -> Iterator[int]:
        """Yield the numbers of the streams whose grace period began by the log time `began_by_ms` (None: at any time).

        A grace period delays the deletions of a lowered retention. One that a version upgrade started has no start
        time; such a stream is included if its virtual host recently rejected a publish for exceeding `max_bytes`.
        """

        @cache
        def is_full(vhost: int) -> bool:
            rejections = filter(None, (each.last_vhost_full_ms for each in self._state.vhosts[vhost].queues.values()))
            return any(at_ms > self._state.now_ms - _FULL_WITHIN_MS for at_ms in rejections)

        for stream in self._state.streams.values():
            if stream.history is None or (grace := stream.history.grace) is None:
                continue
            if began_by_ms is None or (
                is_full(stream.vhost) if grace.since_ms is None else grace.since_ms <= began_by_ms
            ):
                yield stream.number

    def needs_low_disk_cap_change(self, *, is_held: bool) -> bool:
        """Return whether any stream still needs its low-disk size cap set (`is_held`) or lifted."""
        return bool(rules.streams_needing_low_disk_cap_change(self._state, is_held=is_held))

    # --- repairs ---
    def missing_index_pages(self, stored: Container[int]) -> list[IndexPage]:
        """Return the index segments that were evicted from memory and whose pages are not in `stored`."""
        return [
            IndexPage(number, each.summary.offset, each.summary.messages)
            for number, stream in self._state.streams.items()
            if stream.history is not None
            for each in stream.history.segments
            if each.is_evicted and each.page not in stored
        ]

    def index_segment(self, page: IndexPage) -> IndexSegment | None:
        """Return the stream index segment that `page` identifies, or None if it is deleted or still incomplete here."""
        stream = self._state.streams.get(page.stream)
        return None if stream is None or stream.history is None else stream.history.segment_of(page)

    def restore_index_page(self, page: IndexPage, data: bytes) -> None:
        """Bring a segment back into memory from a peer's copy. The replicated state stays the same."""
        if (segment := self.index_segment(page)) is not None and segment.is_evicted:
            self._state.streams[page.stream].mark_dirty()
            segment.replace_runs(data)
