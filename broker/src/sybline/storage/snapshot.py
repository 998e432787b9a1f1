"""Snapshot transfer: a checkpoint, the cold files, and the log up to the checkpoint, for a lagging follower.

Cold files are old log segments that are kept for their message bodies.

A snapshot is one stream of bytes: a header that names the files with their sizes, then the files. The last log segment
ends after the checkpoint's entry. The journal does not remove the files of a snapshot that is being sent.

An incremental snapshot omits the entries up to its base, which the receiver already has (ADR-0030). From the cold file
that contains the base, only the records after the base are sent, as the "partial file".
"""

import contextlib
import errno
import struct
from bisect import bisect_right
from collections.abc import Callable, Container, Iterable, Mapping
from dataclasses import dataclass, replace
from itertools import accumulate
from pathlib import Path
from typing import Final

from zlib_ng.zlib_ng import crc32

from sybline.storage.checkpoints.checkpoint import CheckpointInfo, SavedState, load_root_file, parse_checkpoint_name
from sybline.storage.checkpoints.checkpoint_store import load_saved_state
from sybline.storage.cold.cold_file import (
    ColdFile,
    ColdFileName,
    ColdHeader,
    load_record_file_header,
    parse_record_file_name,
    verify_records,
)
from sybline.storage.errors import BadSnapshot, CorruptData, LogRangeError, read_errors_as_corruption
from sybline.storage.files import File, Files, ReadableFiles
from sybline.storage.generation import RecoveredGeneration, recover_generation
from sybline.storage.identity import FileOwner
from sybline.storage.log.log_index import NO_ENTRY, EntryId
from sybline.storage.log.segment import HEADER_BYTES, Segment, SegmentHeader
from sybline.storage.log.segment_reader import Span
from sybline.storage.log.segment_writer import open_as_active_segment

MAGIC: Final = b"SYBLIMG\n"
FORMAT_VERSION: Final = 1
INCREMENTAL_VERSION: Final = 2  # the header ends with `_BASE`
PARTIAL_NAME: Final = "partial.tmp"
FILES_MAX: Final = 1 << 20
NAME_BYTES: Final = 64
_FIXED = struct.Struct("<8sH16sIQQI")  # magic, version, cluster, group, index, term, files
_ROW = struct.Struct(f"<{NAME_BYTES}sQ")  # zero-padded name, and size
_BASE = struct.Struct("<QQI")  # term, index, checksum seed of the partial file
_CRC = struct.Struct("<I")
FIXED_BYTES: Final = _FIXED.size


@dataclass(frozen=True, slots=True)
class SnapshotHeader:
    """The index and term of a snapshot, and the files in it."""

    index: int
    term: int
    files: tuple[tuple[str, int], ...]  # name and size
    base: EntryId = NO_ENTRY  # of an incremental snapshot
    partial_seed: int = 0

    @property
    def content_bytes(self) -> int:
        """Return the size of all files together."""
        return sum(size for _, size in self.files)

    def encode(self, owner: FileOwner) -> bytes:
        """Return the header as bytes."""
        version = FORMAT_VERSION if self.base == NO_ENTRY else INCREMENTAL_VERSION
        data = _FIXED.pack(MAGIC, version, owner.cluster, owner.group, self.index, self.term, len(self.files))
        data += b"".join(_ROW.pack(name.encode(), size) for name, size in self.files)
        if version == INCREMENTAL_VERSION:
            data += _BASE.pack(*self.base, self.partial_seed)
        return data + _CRC.pack(crc32(data))


def header_bytes(fixed: bytes, owner: FileOwner) -> int:
    """Return the size of the whole header, given its first `FIXED_BYTES` bytes.

    Raises:
        BadSnapshot: the bytes are not a snapshot, or it has another format version or belongs to another cluster.
    """
    magic, version, cluster, group, *_, files = _FIXED.unpack(fixed)
    if magic != MAGIC or version not in (FORMAT_VERSION, INCREMENTAL_VERSION):
        raise BadSnapshot(
            f"wrong magic number or version: not a snapshot of format {FORMAT_VERSION} or {INCREMENTAL_VERSION}"
        )
    if (cluster, group) != (owner.cluster, owner.group):
        raise BadSnapshot("the snapshot belongs to another cluster or Raft group")
    if not 1 <= files <= FILES_MAX:
        raise BadSnapshot(f"the snapshot has an invalid number of files: {files}, expected 1 to {FILES_MAX}")
    return int(_FIXED.size + files * _ROW.size + (_BASE.size if version == INCREMENTAL_VERSION else 0) + _CRC.size)


def decode_header(data: bytes) -> SnapshotHeader:
    """Return the header. The receiver checks that the names are those of storage files.

    Raises:
        BadSnapshot: the checksum does not match, or a name is not plain ASCII or appears twice.
    """
    end = len(data) - _CRC.size
    if crc32(data[:end]) != _CRC.unpack_from(data, end)[0]:
        raise BadSnapshot("the header of the snapshot fails its checksum")
    *_, index, term, count = _FIXED.unpack_from(data)
    base_at = _FIXED.size + count * _ROW.size
    rows = tuple(
        (name.rstrip(b"\0").decode("ascii", "replace"), size)
        for name, size in _ROW.iter_unpack(data[_FIXED.size : base_at])
    )
    if len({name for name, _ in rows}) != len(rows):
        raise BadSnapshot("the snapshot has a duplicate file name")
    base_term, base_index, seed = _BASE.unpack_from(data, base_at) if base_at < end else (0, 0, 0)
    return SnapshotHeader(index, term, rows, EntryId(base_term, base_index), seed)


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
        seeds: Mapping[Path, int],
        partial: Span | None = None,
    ) -> None:
        """`directory` has the files that the header names. They do not change until `closed` is called.

        `partial` is the byte range of the cold file that an incremental snapshot sends only in part. `seeds` has the
        checksum seed of each segment and cold file.
        """
        self.index = header.index
        self.term = header.term
        self.snapshot_id = snapshot_id
        self.base = header.base
        self.sizes = dict(header.files)
        self._directory = directory
        self._files = files
        self._owner = owner
        self._seeds = seeds
        self._closed = closed
        self._header = header.encode(owner)
        self._parts = [
            partial if partial and name == PARTIAL_NAME else Span(directory / name, 0, size)
            for name, size in header.files
        ]
        self.names = frozenset(part.path.name for part in self._parts)
        self._starts = list(accumulate((size for _, size in header.files), initial=len(self._header)))
        self.total_bytes = self._starts[-1]
        self._file: File | None = None
        self._path: Path | None = None
        self._is_open = True

    def read(self, offset: int, size: int) -> bytes:
        """Return `size` bytes of the stream, or fewer at its end.

        Raises:
            LogRangeError: the snapshot was closed.
            CorruptData: a file is unreadable, missing or too short.
        """
        if not self._is_open:
            raise LogRangeError("the snapshot is closed")
        parts = [self._header[offset : offset + size]] if offset < len(self._header) else []
        for number in range(max(bisect_right(self._starts, offset) - 1, 0), len(self._parts)):
            start, part = self._starts[number], self._parts[number]
            begin, end = max(offset, start), min(offset + size, self._starts[number + 1])
            if start >= offset + size:
                break
            if begin < end:
                with read_errors_as_corruption(part.path):
                    parts.append(self._open_file(part.path).read_at(at := part.start + begin - start, end - begin))
                if len(parts[-1]) != end - begin:
                    raise CorruptData(part.path, at + len(parts[-1]), "the file is truncated")
        return b"".join(parts)

    @property
    def is_open(self) -> bool:
        """Return whether the snapshot is still readable. It is closed when the journal replaces its files."""
        return self._is_open

    def read_file(self, name: str, offset: int, size: int) -> bytes:
        """Return a range of one file. Any thread may call this. The result is valid if `is_open` holds afterwards.

        The header names no UID, because a restore founds a new cluster.

        Raises:
            OSError: the file is unreadable or too short, or was replaced by another one.
        """
        with contextlib.closing(self._files.open(self._directory / name)) as file:
            data = file.read_at(offset, size)
            try:
                header = self._check_origin(file, self._directory / name) if offset < HEADER_BYTES else None
            except CorruptData as error:
                raise OSError(errno.EIO, error.reason, name) from error
        if header is not None:
            plain = replace(header, uid=0).encode()[offset : offset + len(data)]
            data = plain + data[len(plain) :]
        if len(data) != size:
            raise OSError(errno.EIO, "the file is truncated", name)
        return data

    def _open_file(self, path: Path) -> File:
        if self._file is None or self._path != path:
            if self._file is not None:
                self._file.close()
                self._file = None
            self._file, self._path = self._files.open(path), None
            self._check_origin(self._file, path)
            self._path = path
        return self._file

    def _check_origin(self, file: File, path: Path) -> ColdHeader | SegmentHeader | None:
        """Raise CorruptData if another file has taken this one's place. Return the header of a file with records."""
        if (name := parse_record_file_name(path.name)) is not None:
            return load_record_file_header(file, path, self._owner, name, seed=self._seeds[path])
        if parse_checkpoint_name(path.name) is not None:
            load_root_file(self._files, path, self._owner)
        return None

    def close(self) -> None:
        """Close the files; may be called again."""
        if not self._is_open:
            return
        self._is_open = False
        if self._file is not None:
            self._file.close()
        self._closed(self)


def describe_snapshot(
    checkpoint: CheckpointInfo, cold: Iterable[ColdFile], log: Iterable[tuple[Segment, int]], base: EntryId
) -> tuple[SnapshotHeader, Span | None]:
    """Return the header of a snapshot that omits entries up to `base`, and the range of any partly sent file."""
    rows, partial, seed = checkpoint.names(), None, 0
    for file in cold:
        if file.base > base.log_index:
            rows.append((file.path.name, file.length))
            if file.has_sidecar and base == NO_ENTRY:  # a sidecar does not fit a renumbered file
                rows.append((file.sidecar_path.name, file.sidecar_bytes))
        elif file.next_index > base.log_index + 1:
            start = file.offsets[file.count_before(base.log_index + 1)]
            partial, seed = Span(file.path, start, file.length), file.seed
            rows.append((PARTIAL_NAME, file.length - start))
    rows += [(segment.path.name, size) for segment, size in log]
    return SnapshotHeader(checkpoint.index, checkpoint.term, tuple(rows), base, seed), partial


class VerifiedLogDirectory:
    """The log directory of a received snapshot: verified, durable and ready for writing."""

    def __init__(self, recovered: RecoveredGeneration, tail: File, state: SavedState) -> None:
        self.recovered = recovered
        self.tail = tail
        self.state = state


def verify_snapshot_files(
    files: ReadableFiles, path: Path, owner: FileOwner, *, index: int, term: int, own: Container[str] = ()
) -> RecoveredGeneration:
    """Verify the files of a snapshot, except the records in cold files, and change nothing.

    `own` names the receiver's local files that an incremental snapshot reuses. Damage in them is listed in the result
    instead of raised, because it existed before the transfer.

    Raises:
        CorruptData, BadSnapshot: they are damaged, or are not a snapshot as of this entry.
    """
    recovered = recover_generation(files, path, owner, last_segment=1, complete=True)
    for error in recovered.damage:
        if error.path.name not in own:
            raise error
    found = recovered.checkpoint
    if (found.index, found.term, recovered.terms.last) != (index, term, index):
        raise BadSnapshot(
            f"the snapshot does not match its header: checkpoint at {found.index} of term {found.term}, "
            f"log up to {recovered.terms.last}"
        )
    return recovered


def verify_received_snapshot(
    files: Files,
    path: Path,
    owner: FileOwner,
    *,
    index: int,
    term: int,
    verified: Container[ColdFileName] = (),
    own: Container[str] = (),
) -> VerifiedLogDirectory:
    """Fsync and verify a received snapshot's files, and open them as a writable log directory.

    `verified` names the files that have passed `verify_cold_file`. For `own`, see `verify_snapshot_files`.

    Raises:
        CorruptData, BadSnapshot: they are damaged, or are not a snapshot as of this entry.
    """
    for name in files.names(path):
        with read_errors_as_corruption(path / name):
            file = files.open(path / name, writable=True)
        with contextlib.closing(file):
            file.sync()
    files.sync_directory(path)
    files.sync_directory(path.parent)
    recovered = verify_snapshot_files(files, path, owner, index=index, term=term, own=own)
    for cold in recovered.cold:
        if cold.has_sidecar and cold.name not in verified:  # those without one were just read to find their records
            try:
                verify_records(files, cold)
            except CorruptData as error:
                if cold.path.name not in own:
                    raise
                recovered = replace(recovered, damage=(*recovered.damage, error))
    with contextlib.ExitStack() as undo:
        state = load_saved_state(files, path, owner, index)
        undo.callback(state.close)
        tail = open_as_active_segment(files, recovered.index.tail)
        undo.pop_all()
    return VerifiedLogDirectory(recovered, tail, state)
