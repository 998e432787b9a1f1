"""Read-only queries of streams, for other packages."""

from collections.abc import Container, Iterator
from typing import NamedTuple

from msgspec import structs

from sybline.errors import DataDamaged
from sybline.state_machine.actions import Action
from sybline.state_machine.commands import Caller
from sybline.state_machine.declared.stream_starts import Start
from sybline.state_machine.replies import Rejected
from sybline.state_machine.sizes import average_size
from sybline.state_machine.state import State
from sybline.state_machine.streams import rules
from sybline.state_machine.streams.history import NamedReader, StreamHistory
from sybline.state_machine.streams.segments import IndexPage, IndexSegment, Retained


class ReaderStats(NamedTuple):
    """A named reader as listings show it."""

    name: str
    offset: int
    lag: int  # The retained messages from its offset on.
    missed: int  # The messages from its offset on that retention has deleted.
    updated_ms: int  # In log time.


class StreamView:
    """One stream. Do not keep it across an await, because a snapshot may replace the state."""

    __slots__ = ("_history", "_state", "first_offset", "next_offset", "number")

    def __init__(self, state: State, number: int, history: StreamHistory) -> None:
        self._state = state
        self._history = history
        self.number = number
        self.first_offset, self.next_offset = history.first_offset, history.next_offset

    def seek(self, start: Start, now_ms: int) -> int:
        """Return the offset of a start, within what the stream has. `now_ms` is the log time."""
        history, calendar = self._history, self._state.calendar
        if start.kind == "time":
            return history.offset_at(calendar.wall_to_timer(start.value))
        if start.kind == "age":
            return history.offset_at(now_ms + calendar.timer_offset_ms - start.value)
        offsets = {"first": 0, "last": history.last_batch[1], "next": self.next_offset, "offset": start.value}
        return min(max(offsets[start.kind], self.first_offset), self.next_offset)

    def read(self, offset: int, messages: int, body_bytes: int) -> list[Retained]:
        """Return up to so many retained messages from an offset on, of about so many bytes, or one larger message.

        Raises:
            DataDamaged: the index of the first one waits for its repair.
        """
        found: list[Retained] = []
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

    def reader(self, name: str) -> NamedReader | None:
        """Return the stored offset of a name."""
        return self._history.readers.get(name)

    def readers(self) -> Iterator[ReaderStats]:
        """Yield the named readers, in the order of their creation."""
        for name, each in self._history.readers.items():
            resumes_at = max(each.offset, self.first_offset)
            yield ReaderStats(
                name, each.offset, self.next_offset - resumes_at, resumes_at - each.offset, each.updated_ms
            )


class StreamReads:
    """The queries of `StateMachine`, which provides the state."""

    _state: State

    def stream(self, number: int) -> StreamView | None:
        """Return the queue with this number, if it exists and is a stream."""
        found = self._state.streams.get(number)
        return None if found is None or found.history is None else StreamView(self._state, number, found.history)

    def stream_numbers(self) -> list[int]:
        """Return the numbers of all streams."""
        return list(self._state.streams)

    def find_stream(self, caller: Caller, name: str, action: Action, number: int = 0) -> StreamView | Rejected:
        """Return a stream on which the caller has a permission. With `number`, it must be that incarnation."""
        found = rules.find_stream(self._state, caller, name, action, number)
        if isinstance(found, Rejected):
            return found
        assert found.history is not None
        return StreamView(self._state, found.number, found.history)

    def has_streams_to_hold(self, *, is_held: bool) -> bool:
        """Return whether `HoldStreams` would change anything."""
        return bool(rules.list_to_hold(self._state, is_held=is_held))

    # --- repairs ---
    def missing_index_pages(self, stored: Container[int]) -> list[IndexPage]:
        """Return the segments that have left memory, and whose pages are not among these."""
        return [
            IndexPage(number, each.summary.offset, each.summary.messages)
            for number, stream in self._state.streams.items()
            if stream.history is not None
            for each in stream.history.segments
            if each.is_evicted and each.page not in stored
        ]

    def index_segment(self, page: IndexPage) -> IndexSegment | None:
        """Return the segment of a page, unless it is deleted or not complete yet."""
        stream = self._state.streams.get(page.stream)
        return None if stream is None or stream.history is None else stream.history.segment_of(page)

    def restore_index_page(self, page: IndexPage, data: bytes) -> None:
        """Bring a segment back into memory from a peer's copy. The replicated state stays the same."""
        if (segment := self.index_segment(page)) is not None and segment.is_evicted:
            self._state.streams[page.stream].changes()
            segment.replace_runs(data)
