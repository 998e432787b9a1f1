"""Page files: immutable files of numbered state blobs (pages), which successive checkpoints share.

A page file has a header, the pages one after another, and an index of the pages with a checksum for each. The root file
of a checkpoint has the size of each page file and the checksum of its header and index.
"""

import contextlib
import copy
import struct
from array import array
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from zlib_ng.zlib_ng import crc32

from sybline import limits
from sybline.state_machine.checkpoints.pages import Page
from sybline.storage.errors import CorruptData, read_errors_as_corruption
from sybline.storage.files import Files, ReadableFile, ReadableFiles, parse_number_in_name
from sybline.storage.identity import FileOwner

MAGIC = b"SYBLPAGE"
FORMAT_VERSION = 1
PREFIX = "pages-"
_HEADER = struct.Struct("<8sH16sIQ")  # magic, version, cluster, group, number
_ROW = struct.Struct("<QII")  # number, size and checksum of a page
_END = struct.Struct("<II")  # number of rows; checksum of header, rows and their number
_COUNT = struct.Struct("<I")


def page_file_name(number: int) -> str:
    """Return the name of a page file."""
    return f"{PREFIX}{number:010d}"


def parse_page_file_name(name: str) -> int | None:
    """Return the number in the name of a page file, or None if the name does not match."""
    return parse_number_in_name(name, PREFIX, page_file_name)


@dataclass(frozen=True, slots=True)
class PageFileInfo:
    """The entry for a page file in the root file of a checkpoint."""

    number: int
    total_bytes: int
    checksum: int


class PageFileWriter:
    """A page file that is being written under a temporary name."""

    def __init__(self, files: Files, path: Path, owner: FileOwner, number: int) -> None:
        """Create the temporary file in the directory `path`, and write its header."""
        self.number = number
        self._files = files
        self._path = path / page_file_name(number)
        self._temporary = self._path.with_name(self._path.name + ".tmp")
        self._owner = owner
        self._header = _HEADER.pack(MAGIC, FORMAT_VERSION, owner.cluster, owner.group, number)
        self._rows: list[tuple[int, int, int]] = []
        self.total_bytes = len(self._header)
        self._file = files.create(self._temporary)
        try:
            self._file.write_at(0, [self._header])
        except OSError:  # no caller has the object yet, so close the file here
            self._file.close()
            files.remove(self._temporary)
            raise

    def add(self, pages: Iterable[Page]) -> None:
        """Append pages."""
        parts = []
        for number, data in pages:
            self._rows.append((number, len(data), crc32(data)))
            parts.append(data)
        self._file.write_at(self.total_bytes, parts)
        self.total_bytes += sum(map(len, parts))

    def finish(self) -> "PageFile":
        """Write the index, fsync, verify and rename the file. The caller must fsync the directory.

        Return the file, closed.

        Raises:
            OSError, CorruptData: the file could not be written or renamed.
        """
        rows = b"".join(_ROW.pack(*row) for row in self._rows) + _COUNT.pack(len(self._rows))
        checksum = crc32(rows, crc32(self._header))
        index = rows + struct.pack("<I", checksum)
        with contextlib.closing(self._file):
            self._file.write_at(self.total_bytes, [index])
            self._file.sync()
        info = PageFileInfo(self.number, self.total_bytes + len(index), checksum)
        with contextlib.closing(PageFile(self._files, self._temporary, self._owner, info)) as written:
            written.verify()
        self._files.rename(self._temporary, self._path)
        written.path = self._path
        return written

    def close(self) -> None:
        """Close the file. It keeps its temporary name."""
        self._file.close()


class PageFile:
    """A complete page file, open for reading."""

    def __init__(self, files: ReadableFiles, path: Path, owner: FileOwner, info: PageFileInfo) -> None:
        """Open the file and read its index.

        Raises:
            CorruptData: the file is damaged, has a newer format, or is not the one that `info` describes.
        """
        self.info = info
        self.path = path
        self._sizes = array("I")
        self._sums = array("I")
        self._offsets = array("Q")
        self._pages = array("Q")
        self._rows_by_page = array("I")  # A dict would take 100 bytes a page, also for the many that are dead.
        if not files.exists(path):
            raise CorruptData(path, 0, "the file is missing, and the checkpoint needs it")
        with read_errors_as_corruption(path):
            self._file = files.open(path)
        try:
            with read_errors_as_corruption(path):
                self._load_index(self._file, owner)
        except CorruptData:
            self._file.close()
            raise

    def _load_index(self, file: ReadableFile, owner: FileOwner) -> None:
        path, expected = self.path, self.info.total_bytes
        header = file.read_at(0, _HEADER.size)
        if len(header) < _HEADER.size or header[: len(MAGIC)] != MAGIC:
            raise CorruptData(path, 0, "not a checkpoint page file: truncated header or wrong magic number")
        _, version, cluster, group, number = _HEADER.unpack(header)
        if version != FORMAT_VERSION:  # A newer release would have changed the version of the root file too.
            raise CorruptData(
                path, len(MAGIC), f"unsupported format version {version}, this program supports {FORMAT_VERSION}"
            )
        if (cluster, group) != (owner.cluster, owner.group):
            raise CorruptData(path, len(MAGIC), "the page file belongs to another cluster or Raft group")
        if number != self.info.number:
            raise CorruptData(path, 0, f"the header belongs to another page file, number {number}")
        if file.size() != expected:
            raise CorruptData(
                path,
                min(expected, file.size()),
                f"the file has {file.size()} bytes, but the checkpoint expects {expected}",
            )
        end = file.read_at(expected - _END.size, _END.size)
        rows, checksum = _END.unpack(end)
        index_at = expected - _END.size - rows * _ROW.size
        if checksum != self.info.checksum or index_at < _HEADER.size:
            raise CorruptData(path, expected - _END.size, "the page file's footer does not match the checkpoint")
        index = file.read_at(index_at, rows * _ROW.size)
        if crc32(end[: _COUNT.size], crc32(index, crc32(header))) != checksum:
            raise CorruptData(path, index_at, "the page index fails its checksum")
        offset = _HEADER.size
        for page, size, crc in _ROW.iter_unpack(index):
            self._pages.append(page)
            self._offsets.append(offset)
            self._sizes.append(size)
            self._sums.append(crc)
            offset += size
        if offset != index_at:
            raise CorruptData(path, index_at, "the page sizes in the index do not add up to the size of the page data")
        self._rows_by_page.extend(sorted(range(rows), key=self._pages.__getitem__))

    def _find_row(self, page: int) -> int | None:
        rows = self._rows_by_page
        at = bisect_left(rows, page, key=self._pages.__getitem__)
        return rows[at] if at < len(rows) and self._pages[rows[at]] == page else None

    def __contains__(self, page: int) -> bool:
        return self._find_row(page) is not None

    def sizes(self) -> Iterator[tuple[int, int]]:
        """Yield the number and the size of each page."""
        return zip(self._pages, self._sizes, strict=True)

    def read(self, page: int) -> bytes:
        """Return a page.

        Raises:
            CorruptData: the page was damaged since it was written.
        """
        if (row := self._find_row(page)) is None:
            raise KeyError(page)
        with read_errors_as_corruption(self.path):
            return self._verify_page_checksum(row, self._file.read_at(self._offsets[row], self._sizes[row]))

    def _verify_page_checksum(self, row: int, data: bytes) -> bytes:
        if len(data) != self._sizes[row] or crc32(data) != self._sums[row]:
            raise CorruptData(self.path, self._offsets[row], f"page {self._pages[row]} fails its checksum")
        return data

    def reopened(self, files: ReadableFiles) -> "PageFile":
        """Return an open copy of a closed file, without reading its index again."""
        opened = copy.copy(self)
        with read_errors_as_corruption(self.path):
            opened._file = files.open(self.path)
        return opened

    def verify(self) -> None:
        """Read and verify every page.

        Raises:
            CorruptData: a page was damaged since it was written.
        """
        window, start = b"", 0  # A read for each small page would be slow without the page cache.
        with read_errors_as_corruption(self.path):
            for row, (offset, size) in enumerate(zip(self._offsets, self._sizes, strict=True)):
                if offset + size > start + len(window):
                    window, start = self._file.read_at(offset, max(size, limits.SCRUB_STEP_BYTES)), offset
                self._verify_page_checksum(row, window[offset - start : offset - start + size])

    def close(self) -> None:
        """Close the file; may be called again."""
        self._file.close()


def change_page_file_owner(files: Files, path: Path, owner: FileOwner, info: PageFileInfo) -> PageFileInfo:
    """Rewrite the cluster and group in a verified page file's header, and return its new root file entry."""
    header = _HEADER.pack(MAGIC, FORMAT_VERSION, owner.cluster, owner.group, info.number)
    with contextlib.closing(files.open(path, writable=True)) as file:
        end_at = info.total_bytes - _END.size
        rows, _ = _END.unpack(file.read_at(end_at, _END.size))
        checksum = crc32(file.read_at(end_at - rows * _ROW.size, rows * _ROW.size + _COUNT.size), crc32(header))
        file.write_at(0, [header])
        file.write_at(end_at, [_END.pack(rows, checksum)])
    return PageFileInfo(info.number, info.total_bytes, checksum)


SMALL_FILES_MAX: Final = 32  # files below half of the usual size


@dataclass(frozen=True, slots=True)
class PageFileUse:
    """The total and the live bytes of a page file, as of the newest state."""

    number: int
    total_bytes: int
    live_bytes: int


def files_to_rewrite(uses: Sequence[PageFileUse], *, new_bytes: int, usual_bytes: int, loose_bytes: int) -> list[int]:
    """Return the page files whose needed pages should be copied to a new file.

    Files are chosen by lowest share of live bytes, until dead bytes exceed live bytes by at most `loose_bytes`. This
    limits write amplification to about 2. If there are too many small files, the smaller half is merged too, so that a
    page is copied only a few times.

    `new_bytes` is the size of the checkpoint's new pages. Files without a live page are not returned, because they are
    simply deleted.
    """
    kept = [use for use in uses if use.live_bytes]
    chosen: list[int] = []
    total = new_bytes + sum(use.total_bytes for use in kept)
    live = new_bytes + sum(use.live_bytes for use in kept)
    for use in sorted(kept, key=lambda use: use.live_bytes / use.total_bytes):
        if total <= 2 * live + loose_bytes:
            break
        chosen.append(use.number)
        total -= use.total_bytes - use.live_bytes
    small = sorted(
        (use for use in kept if use.live_bytes < usual_bytes // 2 and use.number not in chosen),
        key=lambda use: use.live_bytes,
    )
    if len(small) > SMALL_FILES_MAX:
        chosen += [use.number for use in small[: len(small) // 2]]
    return chosen
