"""Snapshot transfer: a checkpoint, the cold files, and the log up to the checkpoint, for a lagging follower.

A snapshot is one stream of bytes: a header that names the files with their sizes, then the files. The last log segment
ends after the checkpoint's entry. The journal does not remove the files of a snapshot that is being sent.

The receiver writes the files into a new generation, beside the one in use, and verifies all of them. Then `CURRENT` is
switched to the new generation. After a crash before that, the old generation is unchanged, and the next start removes
the new one.
"""

import contextlib
import errno
import struct
from bisect import bisect_right
from collections.abc import Callable
from dataclasses import dataclass
from itertools import accumulate
from pathlib import Path
from typing import Final, Protocol

from zlib_ng.zlib_ng import crc32

from sybline.storage.checkpoints.checkpoint import SavedState
from sybline.storage.checkpoints.checkpoint_store import load_saved
from sybline.storage.cold.cold_file import verify_records
from sybline.storage.errors import BadSnapshot, CorruptData, LogRangeError
from sybline.storage.files import File, Files, ReadableFiles
from sybline.storage.generation import Recovered, is_kept_name, recover_generation
from sybline.storage.identity import FileOwner
from sybline.storage.log.segment_writer import adopt_tail

MAGIC: Final = b"SYBLIMG\n"
FORMAT_VERSION: Final = 1
FILES_MAX: Final = 1 << 20
NAME_BYTES: Final = 64
_FIXED = struct.Struct("<8sH16sIQQI")  # magic, version, cluster, group, index, term, files
_ROW = struct.Struct(f"<{NAME_BYTES}sQ")  # zero-padded name, and size
_CRC = struct.Struct("<I")
FIXED_BYTES: Final = _FIXED.size


@dataclass(frozen=True, slots=True)
class SnapshotHeader:
    """The index and term of a snapshot, and the files in it."""

    index: int
    term: int
    files: tuple[tuple[str, int], ...]  # name and size

    @property
    def content_bytes(self) -> int:
        """Return the size of all files together."""
        return sum(size for _, size in self.files)

    def encode(self, owner: FileOwner) -> bytes:
        """Return the header as bytes."""
        data = _FIXED.pack(MAGIC, FORMAT_VERSION, owner.cluster, owner.group, self.index, self.term, len(self.files))
        data += b"".join(_ROW.pack(name.encode(), size) for name, size in self.files)
        return data + _CRC.pack(crc32(data))


def header_bytes(fixed: bytes, owner: FileOwner) -> int:
    """Return the size of the whole header, which its first `FIXED_BYTES` bytes tell.

    Raises:
        BadSnapshot: the bytes are not a snapshot, or it has another format version or belongs to another cluster.
    """
    magic, version, cluster, group, *_, files = _FIXED.unpack(fixed)
    if magic != MAGIC or version != FORMAT_VERSION:
        raise BadSnapshot(f"not a snapshot of format {FORMAT_VERSION}")
    if (cluster, group) != (owner.cluster, owner.group):
        raise BadSnapshot("the snapshot belongs to another cluster or group")
    if not 1 <= files <= FILES_MAX:
        raise BadSnapshot(f"a snapshot of {files} files")
    return int(_FIXED.size + files * _ROW.size + _CRC.size)


def decode_header(data: bytes) -> SnapshotHeader:
    """Return the header. The receiver checks that the names are those of storage files.

    Raises:
        BadSnapshot: the checksum does not match, or a name is not plain ASCII or appears twice.
    """
    end = len(data) - _CRC.size
    if crc32(data[:end]) != _CRC.unpack_from(data, end)[0]:
        raise BadSnapshot("the header of the snapshot fails its checksum")
    *_, index, term, _count = _FIXED.unpack_from(data)
    rows = tuple(
        (name.rstrip(b"\0").decode("ascii", "replace"), size)
        for name, size in _ROW.iter_unpack(data[_FIXED.size : end])
    )
    if len({name for name, _ in rows}) != len(rows):
        raise BadSnapshot("the snapshot has a file twice")
    return SnapshotHeader(index, term, rows)


class Snapshot:
    """A snapshot that is being sent. Its files are not removed until it is closed."""

    def __init__(
        self,
        files: Files,
        header: SnapshotHeader,
        owner: FileOwner,
        directory: Path,
        *,
        snapshot_id: int,
        closed: Callable[["Snapshot"], None],
    ) -> None:
        """`directory` has the files that the header names. They do not change until `closed` is called."""
        self.index = header.index
        self.term = header.term
        self.snapshot_id = snapshot_id
        self.names = frozenset(name for name, _ in header.files)
        self.sizes = dict(header.files)
        self._directory = directory
        self._files = files
        self._closed = closed
        self._header = header.encode(owner)
        self._parts = [(directory / name, size) for name, size in header.files]
        self._starts = list(accumulate((size for _, size in self._parts), initial=len(self._header)))
        self.total_bytes = self._starts[-1]
        self._file: File | None = None
        self._path: Path | None = None
        self._is_open = True

    def read(self, offset: int, size: int) -> bytes:
        """Return `size` bytes of the stream, or fewer at its end.

        Raises:
            LogRangeError: the snapshot was closed.
        """
        if not self._is_open:
            raise LogRangeError("the snapshot is closed")
        parts = [self._header[offset : offset + size]] if offset < len(self._header) else []
        number = max(bisect_right(self._starts, offset) - 1, 0)
        for start, (path, length) in zip(self._starts[number:], self._parts[number:], strict=False):
            begin, end = max(offset, start), min(offset + size, start + length)
            if start >= offset + size:
                break
            if begin < end:
                parts.append(self._opened(path).read_at(begin - start, end - begin))
        return b"".join(parts)

    @property
    def is_open(self) -> bool:
        """Return whether the files are still pinned. The journal closes a snapshot when it replaces them."""
        return self._is_open

    def read_file(self, name: str, offset: int, size: int) -> bytes:
        """Return a range of one file. Any thread may call this. The result is valid if `is_open` holds afterwards.

        Raises:
            OSError: the file is unreadable or too short.
        """
        with contextlib.closing(self._files.open(self._directory / name)) as file:
            data = file.read_at(offset, size)
        if len(data) != size:
            raise OSError(errno.EIO, "the file is cut off", name)
        return data

    def _opened(self, path: Path) -> File:
        if self._file is None or self._path != path:
            if self._file is not None:
                self._file.close()
            self._file, self._path = self._files.open(path), path
        return self._file

    def close(self) -> None:
        """Close the files; may be called again."""
        if not self._is_open:
            return
        self._is_open = False
        if self._file is not None:
            self._file.close()
        self._closed(self)


@dataclass(frozen=True, slots=True)
class Announced:
    """The description of a snapshot, which its sender sends first."""

    index: int
    term: int
    total_bytes: int
    snapshot_id: int


class Verified:
    """A received generation that is verified, durable and ready for writing."""

    def __init__(self, recovered: Recovered, tail: File, state: SavedState) -> None:
        self.recovered = recovered
        self.tail = tail
        self.state = state


def recover_snapshot(files: ReadableFiles, path: Path, owner: FileOwner, *, index: int, term: int) -> Recovered:
    """Verify the files of a snapshot, except the records in cold files, and change nothing.

    Raises:
        CorruptData, BadSnapshot: they are damaged, or are not a snapshot as of this entry.
    """
    recovered = recover_generation(files, path, owner, last_segment=1, complete=True)
    found = recovered.checkpoint
    if (found.index, found.term, recovered.terms.last) != (index, term, index):
        raise BadSnapshot(f"checkpoint at {found.index} of term {found.term}, log until {recovered.terms.last}")
    return recovered


def verify_received(files: Files, path: Path, owner: FileOwner, *, index: int, term: int) -> Verified:
    """Make the files of a snapshot durable, verify every record, and open them as a generation.

    Raises:
        CorruptData, BadSnapshot: they are damaged, or are not a snapshot as of this entry.
    """
    for name in files.names(path):
        with contextlib.closing(files.open(path / name, writable=True)) as file:
            file.sync()
    files.sync_directory(path)
    files.sync_directory(path.parent)
    recovered = recover_snapshot(files, path, owner, index=index, term=term)
    for cold in recovered.cold:
        verify_records(files, cold, cold.first_record, cold.length)
    with contextlib.ExitStack() as undo:
        state = load_saved(files, path, owner, index)
        undo.callback(state.close)
        tail = adopt_tail(files, recovered.index.tail)
        undo.pop_all()
    return Verified(recovered, tail, state)


class Adopt(Protocol):
    """The journal's decision on a verified generation."""

    def __call__(self, installation: "Installation", verified: Verified) -> bool:
        """Switch to the generation and return True, or return False if it is not needed."""


class Installation:
    """A snapshot that is being received."""

    def __init__(
        self,
        files: Files,
        path: Path,
        owner: FileOwner,
        announced: Announced,
        *,
        adopt: Adopt,
        ended: Callable[["Installation"], None],
    ) -> None:
        self.index = announced.index
        self.term = announced.term
        self.total_bytes = announced.total_bytes
        self.snapshot_id = announced.snapshot_id
        self.received = 0
        self.path = path
        self._files = files
        self._owner = owner
        self._adopt = adopt
        self._ended = ended
        self._head = b""
        # The files that are not begun yet, the next one last.
        self._parts: list[tuple[Path, int]] = []
        self._has_header = False
        self._file: File | None = None
        self._at = 0  # offset in the current file
        self._left = 0
        self._verified: Verified | None = None
        self._is_open = True
        files.make_directory(path)

    def write(self, offset: int, data: bytes) -> None:
        """Write the next bytes of the stream. They are durable after `run_verify`.

        Raises:
            LogRangeError: the offset is not `received`, or there are more bytes than announced.
            BadSnapshot: the stream is not the announced snapshot.
            OSError: the disk failed. The old generation is still in use, so the snapshot may be abandoned.
        """
        if offset != self.received or offset + len(data) > self.total_bytes or not self._is_open:
            raise LogRangeError(f"{len(data)} bytes at {offset}, received are {self.received}")
        self.received += len(data)
        rest = data
        if not self._has_header:
            rest = self._take_header(data)
        while rest:
            rest = self._write_file_part(rest)

    def _take_header(self, data: bytes) -> bytes:
        """Collect the header, and return the bytes behind it."""
        self._head += data
        if len(self._head) < FIXED_BYTES:
            return b""
        size = header_bytes(self._head[:FIXED_BYTES], self._owner)
        if size > self.total_bytes:
            raise BadSnapshot("the header is longer than the snapshot")
        if len(self._head) < size:
            return b""
        header, rest = decode_header(self._head[:size]), self._head[size:]
        self._head = b""
        if (header.index, header.term) != (self.index, self.term):
            raise BadSnapshot(f"the snapshot is of index {header.index}, term {header.term}")
        if size + header.content_bytes != self.total_bytes:
            raise BadSnapshot("the sizes in the snapshot do not add up")
        self._plan(header)
        self._has_header = True
        return rest

    def _plan(self, header: SnapshotHeader) -> None:
        foreign = [name for name, _ in header.files if not is_kept_name(name)]
        if foreign:
            raise BadSnapshot(f"the snapshot has a foreign file, {foreign[0]!r}")
        self._parts = [(self.path / name, size) for name, size in reversed(header.files)]
        self._next_file()

    def _next_file(self) -> None:
        if self._file is not None:
            self._file.close()
            self._file = None
        if self._parts:
            path, self._left = self._parts.pop()
            self._file, self._at = self._files.create(path), 0

    def _write_file_part(self, data: bytes) -> bytes:
        """Write to the current file, and return the bytes that belong to the next one."""
        while self._left == 0 and self._file is not None:
            self._next_file()
        if self._file is None:
            raise BadSnapshot("bytes behind the end of the snapshot")
        part = data[: self._left]
        self._file.write_at(self._at, [part])
        self._at += len(part)
        self._left -= len(part)
        return data[len(part) :]

    def run_verify(self) -> None:
        """Make the files durable and verify all of them, as a start does. May run in a thread, before `finish`.

        Raises:
            BadSnapshot: the snapshot is incomplete or damaged; it may be abandoned.
            OSError: the disk failed.
        """
        if self.received != self.total_bytes or self._left or self._parts:
            raise BadSnapshot(f"{self.received} of {self.total_bytes} bytes were received")
        if self._file is not None:
            self._file.close()
            self._file = None
        try:
            self._verified = verify_received(self._files, self.path, self._owner, index=self.index, term=self.term)
        except CorruptData as error:
            raise BadSnapshot(str(error)) from error

    def finish(self, restore: Callable[[SavedState], None]) -> None:
        """Switch to the new generation durably, and give its state to `restore`. Verify it first if that was not done.

        If the log already has the last entry of the snapshot, the log stays in use and only the state is restored.

        Raises:
            BadSnapshot: the snapshot is incomplete or damaged. It is abandoned, and nothing has changed.
            OSError: the member must stop.
        """
        try:
            if self._verified is None:
                self.run_verify()
        except BadSnapshot:
            self.abandon()
            raise
        verified = self._verified
        assert verified is not None
        if self._adopt(self, verified):
            self._is_open = False
            restore(verified.state)
            verified.state.close()
            self._ended(self)
        else:
            verified.state.is_kept = False
            restore(verified.state)
            self.abandon()

    def abandon(self) -> None:
        """Stop receiving; may be called again. The journal then removes the files."""
        if not self._is_open:
            return
        self._is_open = False
        if self._file is not None:
            self._file.close()
        if self._verified is not None:
            self._verified.tail.close()
            self._verified.state.close()
        self._ended(self)
