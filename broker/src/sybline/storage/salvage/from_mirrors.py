"""Restores `MEMBERS` and the checkpoint from their mirrors at startup (ADR-0043).

A file without an intact mirror stays as it is, and the verification that follows reports it.
"""

import contextlib
from collections.abc import Callable
from functools import partial
from pathlib import Path

from sybline.storage.checkpoints.checkpoint import (
    NO_CHECKPOINT,
    CheckpointInfo,
    checkpoint_name,
    load_root_file,
    parse_checkpoint_name,
)
from sybline.storage.checkpoints.checkpoint_mirrors import CheckpointMirrors
from sybline.storage.data_directory import DataDirectory
from sybline.storage.errors import CorruptData, ForeignData, read_errors_as_corruption
from sybline.storage.files import load_fields
from sybline.storage.mirrors import MIRROR_PREFIX, copy_verified, mirror_of


def restore_members_file(place: DataDirectory) -> None:
    """Restore `MEMBERS` if it is damaged or missing."""
    _restore_if_damaged(place, place.members_path, partial(load_fields, place.files))


def restore_root_file(place: DataDirectory, generation: Path) -> CheckpointInfo:
    """Restore the newest checkpoint's root file if necessary. Return its content, or NO_CHECKPOINT if it is lost."""
    names = place.files.names(generation) if place.files.exists(generation) else []
    newest = max((parse_checkpoint_name(name.removeprefix(MIRROR_PREFIX)) or 0 for name in names), default=0)
    path, load = (
        generation / checkpoint_name(newest),
        partial(load_root_file, place.files, owner=place.identity.file_owner),
    )
    _restore_if_damaged(place, path, load)
    with contextlib.suppress(CorruptData), read_errors_as_corruption(path):
        return load(path)[0]
    return NO_CHECKPOINT


def restore_page_files(place: DataDirectory, generation: Path, info: CheckpointInfo) -> bool:
    """Restore a checkpoint's damaged or missing page files, and return whether any was restored."""
    mirrors, before = CheckpointMirrors(place.files, generation, place.identity.file_owner, info), len(place.restored)
    for name, _ in info.names()[1:]:
        _restore_if_damaged(place, generation / name, partial(mirrors.verify, info, name))
    return len(place.restored) > before


def _restore_if_damaged(place: DataDirectory, path: Path, verify: Callable[[Path], object]) -> None:
    if not place.files.exists(mirror_of(path)):
        return
    try:
        with read_errors_as_corruption(path):
            verify(path)
    except ForeignData:
        raise
    except CorruptData:
        with contextlib.suppress(CorruptData):
            copy_verified(place.files, mirror_of(path), path, verify)
            place.record_restored(path)
