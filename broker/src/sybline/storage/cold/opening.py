"""Opens the cold files of a log directory, and detects truncated or missing files.

Cold files are old log segments kept for their message bodies. Each has an index file, called its sidecar.
"""

import contextlib
from array import array
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

from sybline.storage.checkpoints.checkpoint import CheckpointInfo
from sybline.storage.cold.cold_file import ColdFile, ColdFileName, load_checksum_seed, load_sidecar, scan_compacted_file
from sybline.storage.cold.cold_store import SegmentRanges
from sybline.storage.cold.salvage import index_intact_records
from sybline.storage.errors import CorruptData, ForeignData, read_errors_as_corruption
from sybline.storage.files import ReadableFiles
from sybline.storage.identity import FileOwner
from sybline.storage.log.segment import segment_name
from sybline.storage.log.segment_reader import SegmentReader
from sybline.util.binary import NUMBERS

Rebuild = Callable[[int], ColdFile]  # verifies a segment that was not rewritten, and finds its records


def choose_cold_files(
    path: Path, names: Iterable[ColdFileName], needed: SegmentRanges
) -> tuple[list[ColdFileName], list[CorruptData]]:
    """Return the files to use for the needed segments, and an error for each gap. The other files are leftovers.

    If several files cover a segment, the one with the widest segment range wins, because it was compacted from the
    others. Ties go to the newest.
    """
    ordered = sorted(names, key=lambda name: (name.first, -name.last, -name.number))
    chosen: list[ColdFileName] = []
    gaps: list[int] = []
    for first, last in needed[:-1]:
        wanted = first
        for name in ordered:
            if wanted < name.first <= last:
                gaps.append(wanted)
                wanted = name.first
            if name.first <= wanted <= name.last:
                wanted = name.last + 1
                if name not in chosen:
                    chosen.append(name)
        if wanted <= last:
            gaps.append(wanted)
    reason = "segment {} is missing, the state needs bodies in it"
    return chosen, [CorruptData(path / segment_name(each), 0, reason.format(each)) for each in gaps]


def open_cold_files(
    files: ReadableFiles,
    path: Path,
    owner: FileOwner,
    names: Iterable[ColdFileName],
    rebuild: Rebuild,
    checkpoint: CheckpointInfo,
) -> tuple[list[ColdFile], list[CorruptData]]:
    """Return the cold files, including the damaged ones, and an error for each damaged file.

    Raises:
        ForeignData: a file belongs to another cluster, or has a newer format.
    """
    cold, damage = [], []
    for name in names:
        try:
            with read_errors_as_corruption(path / str(name)):
                cold.append(open_cold_file(files, path, owner, name, rebuild))
        except ForeignData:
            raise
        except CorruptData as error:
            damage.append(CorruptData(path / str(name), error.offset, error.reason))
            cold.append(_open_damaged_cold_file(files, path / str(name), owner, name, checkpoint))
        if not (name.number or cold[-1].has_sidecar) and cold[-1].offsets:
            _truncate_uncommitted(files, cold[-1], checkpoint)
    return cold, damage


def _truncate_uncommitted(files: ReadableFiles, cold: ColdFile, checkpoint: CheckpointInfo) -> None:
    """Drop a cold segment's trailing entries that a later leader overwrote, according to the checkpoint's history."""
    with contextlib.closing(SegmentReader(files)) as reader:
        while cold.offsets:
            last = reader.entry(cold, cold.next_index - 1)
            if checkpoint.is_entry_committed(last.index, last.term) is not False:
                return
            cold.truncate_from(last.index)


def open_cold_file(
    files: ReadableFiles, path: Path, owner: FileOwner, name: ColdFileName, rebuild: Rebuild
) -> ColdFile:
    """Return a cold file as its sidecar describes it. Without a valid sidecar, read the whole file.

    Raises:
        CorruptData: the file is damaged, or does not match its name.
    """
    place = path / str(name)
    with contextlib.closing(files.open(place)) as file:
        seed, size = load_checksum_seed(file, place, owner, name), file.size()
        found = load_sidecar(files, place, owner, name, seed=seed, size=size)
        if found is None:
            return scan_compacted_file(file, place, name, seed) if name.number else rebuild(name.first)
    if size < found.length:
        raise CorruptData(place, size, f"the file is truncated, its index expects {found.length} bytes")
    return found


def _open_damaged_cold_file(
    files: ReadableFiles, path: Path, owner: FileOwner, name: ColdFileName, checkpoint: CheckpointInfo
) -> ColdFile:
    with contextlib.closing(files.open(path)) as file:
        size = file.size()
        with contextlib.suppress(CorruptData), read_errors_as_corruption(path):  # The scan below needs no sidecar.
            if (found := load_sidecar(files, path, owner, name, seed=None, size=size)) is not None:
                return found
        # Both kinds of header end with the seed and a checksum. The records show whether that seed is right.
        seed = int.from_bytes(file.read_at(name.first_record - 8, 4), "little")
    unread = ColdFile(path, name, seed, size, 0, array(NUMBERS), None, has_sidecar=False, allocated=size, weight=size)
    return index_intact_records(files, unread, range(checkpoint.index + 1), checkpoint)


def drop_overwritten_entries(cold: Sequence[ColdFile], first_of_log: int) -> None:
    """Drop each file's trailing entries from the first index of the next file, or of the log, on.

    Those entries were truncated after the file was closed, so the file itself has no record of the truncation.
    """
    following = first_of_log
    for file in reversed(cold):
        if file.next_index > following:
            file.truncate_from(following)
        if file.offsets:
            following = file.base
