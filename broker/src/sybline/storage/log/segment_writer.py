"""Writes the log's active segment (the tail), and preallocates the file for the next segment (the reserve).

`append` and `start_segment` run in a thread, one at a time, and their errors stop the member. The reserve is
preallocated, so the member notices a full disk while it still has space for votes and acks.
"""

import contextlib
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final

from sybline.storage.errors import CorruptData
from sybline.storage.files import NO_SPACE, File, Files
from sybline.storage.log.records import SCAN_BYTES, encode_batch_mark, scan_records
from sybline.storage.log.segment import HEADER_BYTES, RESERVE_NAME, Segment, with_preallocated_length

# The first write to a preallocated block updates file system metadata, and its sync takes two or three times as long. A
# small write that reaches such blocks is therefore padded with zeros, which spares the next writes that.
ZEROS_AHEAD_BYTES: Final = 256 * 1024
SMALL_WRITE_BYTES: Final = ZEROS_AHEAD_BYTES // 4
_ZEROS: Final = bytes(ZEROS_AHEAD_BYTES)


class SegmentWriter:
    """Writes the active segment (the tail), and preallocates the next one (the reserve)."""

    def __init__(
        self,
        files: Files,
        file: File,
        *,
        sequence: int,
        segment_bytes: int,
        announce: Callable[[int], None],
        named: Callable[[], None],
    ) -> None:
        """`sequence` is the number of the active segment. Both callbacks run in the writer thread.

        `announce` writes the next segment's number to a staging file, and may fail on a full disk. `named` renames that
        file into place once the segment exists, which needs no disk space.
        """
        self._files = files
        self._file = file
        self._sequence = sequence
        self._segment_bytes = segment_bytes
        self._announce = announce
        self._named = named
        self._zeros_due = 0  # a small write that ends beyond this offset of the tail is padded with zeros
        self._reserve: File | None = None
        self._reserve_path: Path | None = None
        self.is_full = False  # the last reserve could not be allocated

    @property
    def has_spare_segment(self) -> bool:
        """Return whether the next segment is allocated."""
        return self._reserve is not None

    def mark_durable(self, tail: Segment, committed: int) -> None:
        """Append a marker that the whole active segment is synced, if there is space for it."""
        mark_durable(self._file, tail, committed)

    def append(self, offset: int, parts: Sequence[bytes], *, allocated: int) -> None:
        """Write at `offset` in the active segment, and fsync. `allocated` is the segment's preallocated size."""
        size = sum(map(len, parts))
        end = offset + size
        if size > SMALL_WRITE_BYTES:  # do not pad the next small writes; a large one would overwrite the zeros
            self._zeros_due = max(self._zeros_due, end + SMALL_WRITE_BYTES)
        elif self._zeros_due < end < allocated:
            self._zeros_due = min(end + ZEROS_AHEAD_BYTES, allocated)
            parts = (*parts, _ZEROS[: self._zeros_due - end])
        self._file.write_at(offset, parts)
        self._file.sync()

    def probe(self, offset: int) -> None:
        """Test the disk: write a zero byte after the log's end and fsync. An fsync alone would not reach the device."""
        try:
            self._file.write_at(offset, [b"\0"])
        except OSError as error:
            if error.errno not in NO_SPACE:  # a full disk has responded, and has an alarm of its own
                raise
        self._file.sync()

    def start_segment(self, segment: Segment, parts: Sequence[bytes]) -> None:
        """Durably turn the preallocated spare into the new active segment, beginning with these records."""
        file, path = self._reserve, self._reserve_path
        if file is None or path is None:
            raise AssertionError("no reserved disk space is left for a new segment")
        self._reserve = None
        file.write_at(0, [segment.header.encode(), *parts])
        file.sync()
        self._files.rename(path, segment.path)
        self._files.sync_directory(path.parent)
        self._named()
        self._file.close()
        self._file, self._zeros_due = file, 0
        self._sequence = segment.header.sequence

    def preallocate_spare_segment(self, directory: Path) -> bool:
        """Preallocate the spare segment if it is missing. Return False if the disk is full.

        Raises:
            OSError: the disk failed for another reason.
        """
        if self._reserve is not None:
            return True
        path = directory / RESERVE_NAME
        file: File | None = None
        try:
            file = self._files.create(path)
            file.allocate(self._segment_bytes)
            self._announce(self._sequence + 1)
        except OSError as error:
            if error.errno not in NO_SPACE:
                raise
            if file is not None:
                file.close()
                self._files.remove(path)
            self.is_full = True
            return False
        self._reserve, self._reserve_path = file, path
        self.is_full = False
        return True

    def close(self) -> None:
        """Close the files."""
        self._file.close()
        if self._reserve is not None:
            self._reserve.close()
            self._reserve = None


def create_segment(files: Files, segment: Segment, segment_bytes: int) -> File:
    """Create a segment without records. The caller syncs the directory."""
    file = files.create(segment.path)
    allocated = _allocate(file, segment_bytes)
    if allocated == 0:  # release what was allocated before the disk filled up
        file.close()
        file = files.create(segment.path)
    segment.header = with_preallocated_length(segment.header, allocated)
    file.write_at(0, [segment.header.encode()])
    file.sync()
    segment.length = HEADER_BYTES
    return file


def repair_active_segment(files: Files, segment: Segment, durable: int) -> File:
    """Rewrite and sync the active segment's last records, zero the rest, and return it open for writing.

    The file is overwritten in place, so this needs no free disk space. The first `durable` bytes are known to be on
    disk and are not changed. The records after them are written again, because after a failed sync they may be in the
    page cache only. The space after the records is overwritten with zeros, even if it reads as zeros: the device may
    still hold an old record there, which could reappear after a crash.

    Raises:
        CorruptData: a record changed since it was verified. It was never acknowledged, and the next start cuts it off.
        OSError: the disk failed; the start may be repeated.
    """
    with contextlib.ExitStack() as undo:
        file = files.open(segment.path, writable=True)
        undo.callback(file.close)
        for offset, size in _chunk_ranges(durable, segment.length):
            file.write_at(offset, [file.read_at(offset, size)])
        for offset, size in _chunk_ranges(segment.length, file.size()):
            file.write_at(offset, [bytes(size)])
        file.sync()
        _reverify_records(file, segment, durable)
        segment.length += mark_durable(file, segment)
        undo.pop_all()
    return file


def open_as_active_segment(files: Files, segment: Segment) -> File:
    """Make a received snapshot's last segment the active one, durably, and return it open for writing.

    It is marked as having no preallocated space, so writes move to a new segment as soon as a spare one exists.
    """
    segment.header = with_preallocated_length(segment.header, 0)
    with contextlib.ExitStack() as undo:
        file = files.open(segment.path, writable=True)
        undo.callback(file.close)
        file.write_at(0, [segment.header.encode()])
        file.sync()
        segment.length += mark_durable(file, segment)
        undo.pop_all()
    return file


def mark_durable(file: File, segment: Segment, committed: int = 0) -> int:
    """Durably mark the whole segment as synced. Return the size of the mark, or 0 if there is no space.

    The mark distinguishes later corruption from a torn write. The log is valid without it, and the next write adds one.
    """
    mark = encode_batch_mark(segment.header.seed, segment.length, committed)
    try:
        file.write_at(segment.length, [mark])
    except OSError as error:
        if error.errno not in NO_SPACE:
            raise
        return 0  # a part of the record may be on disk, but it is not valid, and the next write overwrites it
    file.sync()
    return len(mark)


def _reverify_records(file: File, segment: Segment, start: int) -> None:
    """Verify the records from `start` again, because after a failed fsync the page cache may have dropped them."""
    end = scan_records(file, seed=segment.header.seed, start=start, end=segment.length, visit=lambda *_: None)
    if end != segment.length:
        raise CorruptData(
            segment.path, end, "a record that was intact during log recovery failed verification when reread"
        )


def _chunk_ranges(start: int, end: int) -> Iterator[tuple[int, int]]:
    """Yield the offset and size of consecutive chunks of a range."""
    for offset in range(start, end, SCAN_BYTES):
        yield offset, min(SCAN_BYTES, end - offset)


def _allocate(file: File, size: int) -> int:
    """Reserve disk space and return its size; 0 if the disk is full."""
    try:
        file.allocate(size)
    except OSError as error:
        if error.errno not in NO_SPACE:
            raise
        return 0
    return size
