"""Verifies a generation without changing it. A generation is a directory with a log, checkpoint and cold files.

Cold files are old log segments kept for their message bodies. Each has an index file, called its sidecar.

Startup verifies the generation in use, and a follower verifies each snapshot that it receives. The newest segment
may end with a torn write, unless a later record marks it as fsynced. Damage that a running member can repair is
listed in the result. Everything else that is damaged, missing or unknown is `CorruptData`. Files that the newest
checkpoint does not need may or may not exist, because deleted files may reappear after a power loss.
"""

import contextlib
from array import array
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from sybline.storage.checkpoints.checkpoint import NO_CHECKPOINT, CheckpointInfo
from sybline.storage.checkpoints.checkpoint_store import (
    LoadState,
    is_checkpoint_file,
    usable_checkpoint,
)
from sybline.storage.cold.cold_file import (
    SIDECAR_SUFFIX,
    ColdFile,
    ColdFileName,
    load_cold_header,
    parse_cold_name,
    parse_sidecar_name,
    scan_compacted_file,
    verify_records,
)
from sybline.storage.cold.cold_store import ColdFileDoubts
from sybline.storage.cold.opening import open_cold_file, open_despite_damage, open_needed_files
from sybline.storage.errors import CorruptData, ForeignData, read_errors_as_corruption
from sybline.storage.files import ReadableFile, ReadableFiles
from sybline.storage.identity import FileOwner
from sybline.storage.log.log_index import LogIndex, TermRuns
from sybline.storage.log.records import BATCH, CONFIGURATION, ENTRY, TRUNC, find_later_fsync_proof, scan_records
from sybline.storage.log.segment import (
    HEADER_BYTES,
    RESERVE_NAME,
    Segment,
    SegmentHeader,
    load_header,
    parse_segment_name,
    segment_name,
)
from sybline.storage.mirrors import MIRROR_PREFIX

# An empty file while the log is being recovered.
RECOVERING_NAME = "RECOVERING"


@dataclass(frozen=True, slots=True)
class GenerationNames:
    """The files in the directory of a generation, by kind."""

    segments: list[int]  # sequence numbers, in order
    checkpoints: list[str]  # root and page files
    cold: list[ColdFileName]  # rewritten files
    sidecars: list[ColdFileName]  # the names of the files that the sidecars belong to
    leftovers: list[str]  # files of unfinished work
    mirrors: list[str]  # of root and page files


@dataclass(frozen=True, slots=True)
class RecoveredGeneration:
    """A verified log, its checkpoint and its cold files."""

    index: LogIndex
    terms: TermRuns
    tail_durable: int  # this part of the newest segment was definitely synced
    committed: int  # the highest commit index in the log; 0 from releases up to 0.2.0, which stored none
    checkpoint: CheckpointInfo = NO_CHECKPOINT
    configurations: tuple[int, ...] = ()  # indexes of the CONFIGURATION entries in the log
    cold: tuple[ColdFile, ...] = ()
    stale: tuple[str, ...] = ()  # log files that are not needed, and sidecars without a file
    doubts: ColdFileDoubts = field(default_factory=ColdFileDoubts)
    damage: tuple[CorruptData, ...] = ()  # what a running member can repair (ADR-0034)


def is_snapshot_file_name(name: str) -> bool:
    """Return whether a snapshot may contain a file of this name: a part of a checkpoint or of the log."""
    return (
        parse_segment_name(name) is not None
        or parse_cold_name(name) is not None
        or parse_sidecar_name(name) is not None
        or is_checkpoint_file(name)
    )


def list_generation(files: ReadableFiles, path: Path) -> GenerationNames:
    """Return the files of a generation by kind.

    Raises:
        CorruptData: there is an unknown file, or no segment.
    """
    names = classify_file_names(path, files.names(path))
    if not names.segments:
        raise CorruptData(path, 0, "there is no log segment in the directory")
    return names


def classify_file_names(path: Path, names: Iterable[str]) -> GenerationNames:
    """Classify the file names of the generation directory `path` by kind.

    Raises:
        ForeignData: there is an unknown file that is not hidden.
    """
    segments, checkpoints, leftovers, cold, sidecars, mirrors = [], [], [], [], [], []
    for name in names:
        if (sequence := parse_segment_name(name)) is not None:
            segments.append(sequence)
        elif is_checkpoint_file(name):
            checkpoints.append(name)
        elif is_checkpoint_file(name.removeprefix(MIRROR_PREFIX)):
            mirrors.append(name)
        elif (rewritten := parse_cold_name(name)) is not None:
            cold.append(rewritten)
        elif (owner := parse_sidecar_name(name)) is not None:
            sidecars.append(owner)
        elif name == RESERVE_NAME or name.endswith(".tmp"):
            leftovers.append(name)
        elif name != RECOVERING_NAME and not name.startswith("."):  # NFS and desktops leave hidden files.
            raise ForeignData(path / name, 0, "unexpected file in the log directory", "Move it away.")
    return GenerationNames(sorted(segments), checkpoints, cold, sidecars, leftovers, mirrors)


def recover_generation(
    files: ReadableFiles,
    path: Path,
    owner: FileOwner,
    *,
    last_segment: int,
    complete: bool = False,
    load_state: LoadState | None = None,
) -> RecoveredGeneration:
    """Verify a generation and return its log index, checkpoint and cold files.

    `last_segment` is the newest segment that is known to exist. `complete` is set for a received snapshot, in which a
    torn write is corruption and the last segment has no reserved space. For `load_state`, see `usable_checkpoint`.

    Raises:
        CorruptData: a file is damaged, missing or unknown.
    """
    names = list_generation(files, path)
    checkpoint, pages = usable_checkpoint(files, path, owner, names.checkpoints, load_state)
    log, older = _split_log_and_cold(path, names, checkpoint)
    if log[-1] < last_segment:
        raise CorruptData(path, 0, f"segment {last_segment} is missing, the last one is {log[-1]}")
    replay = _Replay(files, path, owner, complete)
    for sequence in log:
        replay.load_segment(sequence)
    recovered = replace(replay.finish(), checkpoint=checkpoint)
    _check_consistency(path, recovered)
    rebuild = partial(_rebuild_segment_index, files, path, owner, complete)
    open_file = partial(open_despite_damage, files, path, owner, rebuild, checkpoint)
    cold, damage, doubts = open_needed_files(
        files, path, older, open_file, needed=checkpoint.needed, first_of_log=recovered.index.segments[0]
    )
    stale = [f"{name}{SIDECAR_SUFFIX}" for name in set(names.sidecars).difference(older, doubts.awaited.values())]
    for name in set(older).difference(file.name for file in cold):
        if damage or any(name.overlaps(*each) for each in checkpoint.needed):
            doubts.kept.add(path / str(name))
        else:
            stale.append(str(name))
    return replace(recovered, cold=tuple(cold), stale=tuple(sorted(stale)), doubts=doubts, damage=(*pages, *damage))


def _split_log_and_cold(
    path: Path, names: GenerationNames, checkpoint: CheckpointInfo
) -> tuple[list[int], list[ColdFileName]]:
    """Split the files into the segments of the Raft log, and older files that may still hold referenced bodies.

    The newest checkpoint says where the log begins.
    """
    if not checkpoint.index:
        if names.cold:
            raise CorruptData(
                path / str(names.cold[0]),
                0,
                "this compacted log file needs a checkpoint, but the checkpoint is missing",
            )
        return names.segments, []
    first = checkpoint.needed[-1][0]
    log = [sequence for sequence in names.segments if sequence >= first]
    if not log or log[0] != first:
        raise CorruptData(path, 0, f"segment {first} is missing; it is the first segment of the log")
    older = [ColdFileName(number, number) for number in names.segments if number < first]
    return log, older + names.cold


def verify_single_file(files: ReadableFiles, path: Path, owner: FileOwner, name: ColdFileName) -> None:
    """Read and verify every record of one file, without comparing it with other files.

    Raises:
        CorruptData: a record is damaged.
    """
    if not name.number:
        _Replay(files, path, owner, complete=False).load_segment(name.first)
        return
    place = path / str(name)
    with contextlib.closing(files.open(place)) as file:
        scan_compacted_file(file, place, name, load_cold_header(file, place, owner, name).seed)


def verify_cold_file(files: ReadableFiles, path: Path, owner: FileOwner, name: ColdFileName) -> None:
    """Verify a cold file of a snapshot, with every record that its sidecar describes.

    Raises:
        CorruptData: the file is damaged, or does not match its name.
    """
    cold = open_cold_file(files, path, owner, name, partial(_rebuild_segment_index, files, path, owner, True))
    verify_records(files, cold)


def _rebuild_segment_index(
    files: ReadableFiles, path: Path, owner: FileOwner, complete: bool, sequence: int
) -> ColdFile:
    """Verify an uncompacted cold segment, and rebuild the index of its record offsets."""
    replay = _Replay(files, path, owner, complete)
    segment = replay.load_segment(sequence)
    if complete:
        replay.finish()
    following = path / segment_name(sequence + 1)
    try:
        with read_errors_as_corruption(following), contextlib.closing(files.open(following)) as file:
            after = load_header(file, following, owner)
    except CorruptData:
        pass  # A missing or damaged neighbour says nothing about this file.
    else:
        _check_length(segment, after)
    return ColdFile.of_segment(segment)


def _check_length(segment: Segment, after: SegmentHeader) -> None:
    """Check a segment's length against the value recorded in the next segment's header."""
    if after.length_before != segment.length:
        raise CorruptData(
            segment.path,
            min(segment.length, after.length_before),
            f"a damaged record or trailing bytes: {segment.length} bytes are intact, "
            f"but the next segment expects {after.length_before}",
        )


def _check_consistency(path: Path, recovered: RecoveredGeneration) -> None:
    """Check that checkpoint and log are consistent, and cover all entries without a gap."""
    checkpoint, first = recovered.checkpoint, recovered.index.first
    last = recovered.terms.last
    if checkpoint.index < first - 1:
        raise CorruptData(
            path,
            0,
            f"the log begins at index {first}, but the checkpoint "
            f"{'is of index ' + str(checkpoint.index) if checkpoint.index else 'is missing'}",
        )
    if checkpoint.index > last:
        raise CorruptData(path, 0, f"the log ends at index {last}, before the checkpoint at {checkpoint.index}")
    if recovered.terms.term(checkpoint.index) != checkpoint.term:
        raise CorruptData(
            path,
            0,
            f"term mismatch: at index {checkpoint.index} the log has term "
            f"{recovered.terms.term(checkpoint.index)}, the checkpoint {checkpoint.term}",
        )


class _Replay:
    """Reads the segments in order, and rebuilds the log from their records."""

    def __init__(self, files: ReadableFiles, path: Path, owner: FileOwner, complete: bool) -> None:
        self._files = files
        self._path = path
        self._owner = owner
        self._complete = complete
        self._index = LogIndex([])
        self._terms = TermRuns(0, 0)
        self._term = 0  # of the last entry
        self._committed = 0
        self._configurations: list[int] = []
        self._tail_end = 0
        self._promise = HEADER_BYTES  # the longest durable length that a record of the newest segment promises

    def load_segment(self, sequence: int) -> Segment:
        """Read the next segment."""
        path = self._path / segment_name(sequence)
        with contextlib.closing(self._files.open(path)) as file:
            header = load_header(file, path, self._owner)
            self._check_order(path, header, sequence)
            segment = Segment(path, header, file.size(), header.first, array("I"))
            self._index.segments.append(segment)
            self._scan(file, segment)
        return segment

    def _check_order(self, path: Path, header: SegmentHeader, sequence: int) -> None:
        if header.sequence != sequence:
            raise CorruptData(path, 0, f"the header belongs to another segment, number {header.sequence}")
        if not self._index.segments:
            self._terms = TermRuns(header.first - 1, header.term_before)
            self._term = header.term_before
            return
        before = self._index.tail
        if sequence != before.header.sequence + 1:
            raise CorruptData(path, 0, f"segment {before.header.sequence + 1} is missing")
        _check_length(before, header)
        if (header.first, header.term_before) != (self._index.next_index, self._term):
            raise CorruptData(
                path,
                0,
                f"segments are not contiguous: this one begins at index {header.first} after term "
                f"{header.term_before}, the "
                f"log before it ends before index {self._index.next_index} with term {self._term}",
            )

    def _scan(self, file: ReadableFile, segment: Segment) -> None:
        size = segment.length
        self._promise = HEADER_BYTES

        def visit(kind: int, entry_kind: int, index: int, term: int, offset: int) -> None:
            if kind == ENTRY:
                self._add_entry(segment, index, term, offset)
                if entry_kind == CONFIGURATION:
                    self._configurations.append(index)
            elif kind == TRUNC:
                self._truncate(segment, index, term, offset)
            elif kind == BATCH and index <= offset:
                self._promise = max(self._promise, index)
                self._committed = max(self._committed, term)
            else:
                raise CorruptData(segment.path, offset, "a record is malformed")

        seed = segment.header.seed
        end = scan_records(file, seed=seed, start=HEADER_BYTES, end=size, visit=visit)
        segment.length = end
        promise = find_later_fsync_proof(file, seed=seed, position=end, end=size)
        if promise is not None:
            raise CorruptData(
                segment.path,
                end,
                f"a record is damaged within the {promise} fsynced bytes, so this is not a torn write",
            )
        self._tail_end = size

    def _add_entry(self, segment: Segment, index: int, term: int, offset: int) -> None:
        if index != segment.next_index or term < self._term:
            raise CorruptData(
                segment.path,
                offset,
                f"found entry {index} of term {term}, "
                f"but expected entry {segment.next_index} of term {self._term} or later",
            )
        segment.offsets.append(offset)
        self._terms.append(term)
        self._term = term

    def _truncate(self, segment: Segment, index: int, term: int, offset: int) -> None:
        if not 1 <= index < segment.next_index:
            raise CorruptData(segment.path, offset, f"a truncation record names index {index}, which is not in the log")
        if index <= self._index.first:
            self._terms = TermRuns(index - 1, term)
        elif self._terms.term(index - 1) != term:
            raise CorruptData(
                segment.path, offset, f"a truncation record names term {term}, which does not match the log"
            )
        else:
            self._terms.truncate_from(index)
        self._index.truncate_from(index)
        self._committed = min(self._committed, index - 1)  # an earlier release ignores it, and may have cut below it
        while self._configurations and self._configurations[-1] >= index:
            self._configurations.pop()
        self._term = term

    def finish(self) -> RecoveredGeneration:
        """Check the end of the newest segment and return the log."""
        tail = self._index.tail
        if self._complete and tail.length != self._tail_end:
            raise CorruptData(tail.path, tail.length, "a record is damaged")
        if not self._complete and self._tail_end < tail.header.allocated:
            raise CorruptData(
                tail.path, self._tail_end, f"the file is truncated, it was allocated with {tail.header.allocated} bytes"
            )
        configurations = tuple(self._configurations)
        return RecoveredGeneration(
            self._index, self._terms, self._promise, self._committed, configurations=configurations
        )
