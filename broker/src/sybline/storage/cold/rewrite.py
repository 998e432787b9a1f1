"""Writes a new cold file, either to compact adjacent files or to repair a damaged file.

Cold files are old log segments that are kept for their message bodies.

This runs in a thread and removes no source file, so a crash loses nothing. The live messages are passed in, because the
event loop may change `ColdFile.needs` meanwhile.
"""

import contextlib
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path
from typing import Final

from sybline import limits
from sybline.storage.cold.cold_file import (
    COLD_HEADER_BYTES,
    ColdFile,
    ColdFileName,
    LiveMessages,
    encode_cold_header,
    scan_compacted_file,
    write_sidecar,
)
from sybline.storage.errors import CorruptData
from sybline.storage.files import NO_SPACE, File, Files
from sybline.storage.identity import FileOwner
from sybline.storage.log.records import Entry, PayloadCompressor, encode_entry
from sybline.storage.log.segment_reader import SegmentReader

WRITE_BYTES: Final = 1 * limits.MIB  # written at once
_SAMPLES: Final = 16
_LIVE_SHARE: Final = 0.9  # If this much of each sampled entry is live, a rewrite would free next to nothing.
_Runs = Iterable[tuple[int, int]]
# payload, and the runs of messages to keep -> the payload without other bodies
Thin = Callable[[bytes, _Runs], bytes | None]


@dataclass(slots=True)
class Compaction:
    """One compaction. `result` is set when the new file is durable. It stays None after damage or on a full disk."""

    name: ColdFileName
    seed: int
    sources: list[tuple[ColdFile, LiveMessages]]
    thin: Thin
    compress: bool
    # The sources that may only seem sparse, because the state knows the sizes of bodies and not those of headers.
    doubtful: Sequence[ColdFile] = ()
    full: ColdFile | None = None  # One of them that has turned out to be live. Then nothing is written.
    result: ColdFile | None = None
    damage: CorruptData | None = None

    def run(self, files: Files, path: Path, owner: FileOwner) -> None:
        """Write the new file and its sidecar. `path` is the directory.

        Raises:
            CorruptData, OSError: the disk failed. A full disk raises nothing, and changes nothing.
        """
        try:
            for source, needs in self.sources:
                if source in self.doubtful and self._is_live(files, source, needs):
                    self.full = source
                    return
            written = write_cold_file(
                files, path, owner, self.name, self.seed, self._live_entries(files), compress=self.compress
            )
        except CorruptData as error:
            if error.is_failed_write:
                raise
            self.damage = error
        except OSError as error:
            if error.errno not in NO_SPACE:
                raise
        else:
            written.weight = sum(needs.record_bytes for _, needs in self.sources)
            write_sidecar_if_room(files, owner, written)
            self.result = written

    def _is_live(self, files: Files, segment: ColdFile, needs: LiveMessages) -> bool:
        """Return whether a segment is full of live messages, judging by entries at even distances in its space."""
        with contextlib.closing(SegmentReader(files)) as reader:
            for sample in range(_SAMPLES):
                offset = segment.allocated * (2 * sample + 1) // (2 * _SAMPLES)
                index = segment.base + bisect_right(segment.offsets, offset) - 1
                own = slice(
                    *(bisect_left(needs.positions, at * limits.BATCH_MESSAGES_MAX) for at in (index, index + 1))
                )
                if offset >= segment.length or segment.position_of(index) is None or own.start == own.stop:
                    return False
                ((_, runs),) = live_runs_by_entry(needs.positions[own], needs.counts[own])
                payload = reader.entry(segment, index).payload
                if len(self.thin(payload, runs) or b"") < _LIVE_SHARE * len(payload):
                    return False
        return True

    def _live_entries(self, files: Files) -> Iterator[Entry]:
        """Yield the entries that queues still reference, with unreferenced message bodies removed."""
        with contextlib.closing(SegmentReader(files)) as reader:
            for source, needs in self.sources:
                for index, runs in live_runs_by_entry(needs.positions, needs.counts):
                    if source.position_of(index) is None:
                        raise CorruptData(source.path, 0, f"entry {index} is missing, but a queue still references it")
                    entry = reader.entry(source, index)
                    payload = self.thin(entry.payload, runs)
                    if payload is None:
                        raise CorruptData(
                            source.path, 0, f"entry {index} has no messages, but a queue still references it"
                        )
                    yield Entry(index, entry.term, entry.kind, payload)


def write_cold_file(
    files: Files,
    path: Path,
    owner: FileOwner,
    name: ColdFileName,
    seed: int,
    entries: Iterable[Entry],
    *,
    compress: bool,
) -> ColdFile:
    """Write a cold file into the directory `path`, read it back, and durably rename it into place.

    Raises:
        CorruptData, OSError: the file could not be written or renamed.
    """
    temporary = path / f"{name}.tmp"
    try:
        with contextlib.closing(files.create(temporary)) as file:
            file.write_at(0, [encode_cold_header(owner, name, seed)])
            _write_entries(file, seed, entries, PayloadCompressor() if compress else None)
            file.sync()
            written = scan_compacted_file(file, temporary, name, seed)
    except CorruptData, OSError:
        if files.exists(temporary):
            files.remove(temporary)
        raise
    written.path = path / str(name)
    files.rename(temporary, written.path)
    files.sync_directory(path)
    return written


def _write_entries(file: File, seed: int, entries: Iterable[Entry], packer: PayloadCompressor | None) -> None:
    parts: list[bytes] = []
    at = size = COLD_HEADER_BYTES
    for entry in entries:
        record = encode_entry(seed, entry, packer.compress(entry.payload) if packer is not None else None)
        parts += record
        size += sum(map(len, record))
        if size - at >= WRITE_BYTES:
            at = _flush(file, at, parts)
    _flush(file, at, parts)


def live_runs_by_entry(positions: Iterable[int], counts: Iterable[int]) -> Iterator[tuple[int, list[tuple[int, int]]]]:
    """Group live message ranges by log entry: yield (entry index, [(first message number, count), ...])."""
    runs = zip(positions, counts, strict=True)
    for index, group in groupby(runs, lambda run: run[0] // limits.BATCH_MESSAGES_MAX):
        yield index, [(position % limits.BATCH_MESSAGES_MAX, count) for position, count in group]


def _flush(file: File, at: int, parts: list[bytes]) -> int:
    """Write the collected parts and return the offset after them."""
    file.write_at(at, parts)
    at += sum(map(len, parts))
    parts.clear()
    return at


def write_sidecar_if_room(files: Files, owner: FileOwner, cold: ColdFile) -> None:
    """Write a cold file's index (sidecar). On a full disk, skip it: the next startup scans the cold file instead.

    Raises:
        OSError: the disk failed for another reason than missing space.
    """
    try:
        write_sidecar(files, owner, cold)
    except OSError as error:
        if error.errno not in NO_SPACE:
            raise
        temporary = cold.sidecar_path.with_name(cold.sidecar_path.name + ".tmp")
        if files.exists(temporary):
            files.remove(temporary)
        return
    cold.use_sidecar(files)
