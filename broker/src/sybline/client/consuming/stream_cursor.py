"""Tracks a consumer's position in a stream, so that it resumes there after a reconnect."""

from collections.abc import Iterable
from datetime import datetime, timedelta
from typing import TypeAlias

from sybline.client.connections.status import log
from sybline.v1 import streams_pb2 as pb

StreamStart: TypeAlias = str | int | datetime | timedelta


def format_start_position(start: StreamStart) -> str:
    """Convert a stream position to its API form. A string is validated by the member."""
    if isinstance(start, datetime):
        return start.astimezone().isoformat()
    if isinstance(start, timedelta):
        return f"{start // timedelta(milliseconds=1)}ms"
    return str(start)


class StreamCursor:
    """A consumer's position in a stream. It has no effect on an ordinary queue."""

    def __init__(
        self,
        start: StreamStart | None = None,
        reader: str = "",
        filters: str | Iterable[str] = (),
        *,
        match_unfiltered: bool = False,
    ) -> None:
        self._options = pb.StreamOptions(
            start="" if start is None else format_start_position(start),
            reader=reader,
            filters=[filters] if isinstance(filters, str) else filters,
            match_unfiltered=match_unfiltered,
        )
        self.is_named = bool(reader)
        self.missed = 0
        self._next: int | None = None  # The offset behind the last received message, once a call has opened.

    @property
    def awaits_start_offset(self) -> bool:
        """Whether the consumer has stream options, and no member has resolved its start offset yet."""
        return self._next is None and bool(self._options.ListFields())

    @property
    def next_offset(self) -> int:
        """The offset after the last received message."""
        return self._next or 0

    def options_for_next_rpc(self) -> pb.StreamOptions | None:
        """Return the stream options for the next consume RPC, which continue at the cursor after a reconnect."""
        if self._next is not None:
            self._options.start, self._options.reconnect = str(self._next), True
        return self._options if self._options.ListFields() else None

    def record_response(self, queue: str, response: pb.ConsumeResponse, missed_before: int | None) -> int:
        """Advance the cursor past a ConsumeResponse, and return the number of messages missed so far in this RPC."""
        if missed_before is None or self._next is None:
            self._next, missed_before = response.stream.start_offset, 0
            self._options.incarnation = response.stream.incarnation
        if response.ids or response.HasField("stream"):
            self._options.history = response.history
        if (missed := max(0, response.stream.missed - missed_before)) > 0:
            self.missed += missed
            log.warning(
                "stream %r: %d messages were deleted by retention, or lost, before this reader got them", queue, missed
            )
        delivered = response.ids[-1] + response.counts[-1] if response.ids else 0
        self._next = max(self._next, delivered, response.stream.next_offset)
        return missed_before + missed
