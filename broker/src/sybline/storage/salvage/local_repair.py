"""Repairs of a stopped member's files that need neither a peer nor free space (ADR-0043).

A mirror takes the place of its damaged original, and stray empty files are removed. A start applies these repairs, and
the dry run of a forced recovery previews them. The verification that follows reports all other damage.
"""

import contextlib
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import cast

import structlog

from sybline.storage.checkpoints.checkpoint import checkpoint_name, load_root_file, parse_checkpoint_name
from sybline.storage.checkpoints.checkpoint_mirrors import verify_checkpoint_file
from sybline.storage.data_directory import DataDirectory
from sybline.storage.errors import CorruptData, ForeignData, read_errors_as_corruption
from sybline.storage.files import File, Files, load_fields
from sybline.storage.log.segment import segment_name
from sybline.storage.mirrors import MIRROR_PREFIX, mirror_of

log = structlog.get_logger(__name__)


class LocalRepair:
    """The repairs that one data directory needs. Nothing changes before `apply`."""

    def __init__(self, place: DataDirectory, generation: Path, *, checks_pages: bool) -> None:
        self._place, self._files = place, place.files
        self._damaged: list[Path] = []  # Each has an intact mirror.
        self._stray: list[Path] = []
        self._find_intact_copy(place.members_path, partial(load_fields, place.files))
        if place.files.exists(generation):
            self._check_next_segment(generation)
            self._check_checkpoint(generation, checks_pages=checks_pages)

    def apply(self) -> bool:
        """Make the repairs durably, and return whether there were any. The running member writes new mirrors."""
        for path in self._stray:
            self._files.remove(path)
            self._files.sync_directory(path.parent)
            log.warning("empty_file_removed", file=str(path))
        for path in self._damaged:
            self._files.rename(mirror_of(path), path)
            self._files.sync_directory(path.parent)
            self._place.record_restored(path)
        return bool(self._stray or self._damaged)

    def preview(self) -> Files:
        """Return a view for reading the files as they would be after `apply`."""
        return cast(Files, _RepairedView(self._files, self._damaged, self._stray))

    def _check_next_segment(self, generation: Path) -> None:
        # Nothing in a segment is acknowledged before `CURRENT` names it. Only an intact `CURRENT` shows that.
        with contextlib.suppress(CorruptData):
            path = generation / segment_name(self._place.read_generation_pointer().last_segment + 1)
            if self._is_empty(path):
                self._stray.append(path)

    def _check_checkpoint(self, generation: Path, *, checks_pages: bool) -> None:
        files, owner = self._files, self._place.identity.file_owner
        indexes = {parse_checkpoint_name(name.removeprefix(MIRROR_PREFIX)) for name in files.names(generation)}
        roots = [generation / checkpoint_name(index) for index in sorted(filter(None, indexes))]
        if len(roots) > 1 and self._is_empty(roots[-1]) and not files.exists(mirror_of(roots[-1])):
            self._stray.append(roots.pop())  # The verification checks that the log still follows the older one.
        root = self._find_intact_copy(roots[-1], partial(load_root_file, files, owner=owner)) if roots else None
        if root is not None and checks_pages:
            info, _ = load_root_file(files, root, owner)
            for name, _ in info.names()[1:]:
                self._find_intact_copy(generation / name, partial(verify_checkpoint_file, files, owner, info, name))

    def _find_intact_copy(self, path: Path, verify: Callable[[Path], object]) -> Path | None:
        """Return the file if it is intact, or else its intact mirror, which is then to replace it."""
        for copy in (path, mirror_of(path)):
            try:
                with read_errors_as_corruption(copy):
                    verify(copy)
            except ForeignData:
                raise
            except CorruptData:
                continue
            if copy != path:
                self._damaged.append(path)
            return copy
        return None

    def _is_empty(self, path: Path) -> bool:
        if not self._files.exists(path):
            return False
        with contextlib.closing(self._files.open(path)) as file:
            return not file.size()


class _RepairedView:
    """Reads damaged files from their mirrors, and hides stray ones. It has no method that writes."""

    def __init__(self, files: Files, damaged: list[Path], stray: list[Path]) -> None:
        self._files, self._damaged, self._stray = files, damaged, stray

    def open(self, path: Path) -> File:
        return self._files.open(mirror_of(path) if path in self._damaged else path)

    def exists(self, path: Path) -> bool:
        return path in self._damaged or (path not in self._stray and self._files.exists(path))

    def names(self, path: Path) -> list[str]:
        names = {*self._files.names(path), *(each.name for each in self._damaged if each.parent == path)}
        return sorted(name for name in names if path / name not in self._stray)
