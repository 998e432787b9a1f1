"""Reads further ahead in a backlog, because a thread switch costs more than reading the entries of one response."""

from collections import deque
from collections.abc import Sequence
from typing import Final

from sybline import limits
from sybline.storage.log.segment_reader import GAP_BYTES, Span, coalesce_spans

_WINDOWS_MAX: Final = 8
_CACHED_S: Final = 1.0  # After this time, the kernel may have evicted the pages.


class ReadWindows:
    """The parts of files that were read into the page cache a moment ago."""

    def __init__(self) -> None:
        self._windows: deque[tuple[Span, float]] = deque(maxlen=_WINDOWS_MAX)  # With their times, the latest first.

    def plan_reads(self, wanted: Sequence[Span], now_s: float) -> list[Span]:
        """Return what to read for these spans. The window of a reader that goes on doubles, as the kernel's does."""
        if len(spans := coalesce_spans(wanted)) > 1:
            return spans
        path, start, end = spans[0]
        for window, read_s in self._windows:
            if window.path == path and window.start <= start <= window.end + GAP_BYTES and now_s - read_s < _CACHED_S:
                size = min(2 * (window.end - window.start), limits.READ_AHEAD_BYTES)
                return [] if end <= window.end else [Span(path, start, max(end, start + size))]
        return spans

    def note_read(self, spans: Sequence[Span], now_s: float) -> None:
        if len(spans) == 1:
            self._windows.appendleft((spans[0], now_s))
