"""Verifies one file of a generation by itself, for the scrubber and for a backup that copies it."""

import contextlib
from pathlib import Path

from sybline.storage.checkpoints.checkpoint import CheckpointInfo, load_root, parse_checkpoint_name
from sybline.storage.checkpoints.page_files import PageFile, page_file_name
from sybline.storage.cold.cold_file import COLD_HEADER_BYTES, load_cold_header, parse_cold_name, parse_sidecar_name
from sybline.storage.errors import CorruptData
from sybline.storage.files import ReadableFiles
from sybline.storage.identity import FileOwner
from sybline.storage.log.records import scan_records
from sybline.storage.log.segment import HEADER_BYTES, load_header


def check_file(files: ReadableFiles, path: Path, length: int, owner: FileOwner, checkpoint: CheckpointInfo) -> None:
    """Verify every checksum in a file that has `length` valid bytes. `checkpoint` describes the page files.

    A sidecar always passes, because a damaged one is rebuilt from its file.

    Raises:
        CorruptData: the file is damaged.
        OSError: it cannot be read.
    """
    pages = next((each for each in checkpoint.files if page_file_name(each.number) == path.name), None)
    if pages is not None:
        with contextlib.closing(PageFile(files, path, owner, pages)) as page_file:
            page_file.verify()
    elif parse_checkpoint_name(path.name) is not None:
        load_root(files, path, owner)
    elif parse_sidecar_name(path.name) is None:
        _check_records(files, path, length, owner)


def _check_records(files: ReadableFiles, path: Path, length: int, owner: FileOwner) -> None:
    with contextlib.closing(files.open(path)) as file:
        if (name := parse_cold_name(path.name)) is not None:
            start, seed = COLD_HEADER_BYTES, load_cold_header(file, path, owner, name)
        else:
            start, seed = HEADER_BYTES, load_header(file, path, cluster=owner.cluster, group=owner.group).seed
        end = scan_records(file, seed=seed, start=start, end=length, visit=lambda *_: None)
    if end != length:
        raise CorruptData(path, end, "a record is damaged")
