"""Builds a data directory from the files of a snapshot, for the same or another cluster id (ADR-0018).

The directory is assembled in `<dir>/restoring`. A member refuses to initialise a data directory that has this
subdirectory, and so never starts empty after an interrupted restore. Moving `IDENTITY` into place is the commit point.
"""

import contextlib
import shutil
import struct
from collections.abc import Collection, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Final

from zlib_ng.zlib_ng import crc32

from sybline.membership.configuration import NO_MEMBERS
from sybline.storage.checkpoints.checkpoint import checkpoint_name, load_root_file, write_root_file
from sybline.storage.checkpoints.page_files import change_page_file_owner, page_file_name
from sybline.storage.cold.cold_file import COLD_HEADER_BYTES, parse_cold_name, parse_sidecar_name
from sybline.storage.data_directory import (
    STAGING_NAME,
    CurrentGeneration,
    create_directory_durably,
    create_group_files,
    generation_name,
)
from sybline.storage.errors import BadSnapshot, CorruptData
from sybline.storage.files import Files
from sybline.storage.generation import is_snapshot_file_name, recover_generation
from sybline.storage.identity import FileOwner, Identity, save_identity
from sybline.storage.log.segment import HEADER_BYTES, parse_segment_name
from sybline.storage.snapshot import verify_received_snapshot

_GROUP: Final = "group-0"
_CLUSTER_AT: Final = 10  # Segments, cold files and sidecars have the cluster's hash after magic and version.
_CRC: Final = struct.Struct("<I")


class DirectoryNotEmpty(Exception):
    """The directory has data that a restore would destroy."""


class StagedRestore:
    """A data directory that is being assembled. After `assemble`, `root` is a complete data directory."""

    def __init__(self, files: Files, target: Path) -> None:
        self._files = files
        self._target = target
        self.root = target / STAGING_NAME
        self._generation = self.root / _GROUP / generation_name(1)

    def path_of(self, name: str) -> Path:
        """Return where to write a file of the snapshot.

        Raises:
            BadSnapshot: no snapshot has a file of this name.
        """
        if not is_snapshot_file_name(name):
            raise BadSnapshot(f"the snapshot has an unexpected file, {name!r}")
        self._files.make_directory(self._generation.parent)
        self._files.make_directory(self._generation)
        return self._generation / name

    def clear(self, but: Collection[str]) -> None:
        """Empty the staging directory, except for the snapshot files named in `but`."""
        kept = {self._generation / name for name in but if self._files.exists(self._generation / name)}
        kept |= {parent for path in kept for parent in path.parents}
        for path in sorted(self.root.rglob("*"), reverse=True):  # a directory after its files
            if path not in kept:
                (self._files.remove_directory if path.is_dir() else self._files.remove)(path)

    def assemble(self, source: FileOwner, identity: Identity, *, index: int, term: int) -> None:
        """Verify the downloaded files of the cluster `source`, and turn them into a data directory for `identity`.

        Raises:
            CorruptData, BadSnapshot: the files are not a complete snapshot as of this entry.
        """
        files, path = self._files, self._generation
        if source != identity.file_owner:
            # Verify the headers first, because their new checksums would hide damage.
            recovered = recover_generation(files, path, source, last_segment=1, complete=True)
            if recovered.damage:
                raise recovered.damage[0]
            for cold in recovered.cold:
                if not cold.has_sidecar and files.exists(cold.sidecar_path):
                    files.remove(cold.sidecar_path)
            _rewrite_cluster_in_file_headers(files, path, source, identity.file_owner, recovered.checkpoint.index)
        verified = verify_received_snapshot(files, path, identity.file_owner, index=index, term=term)
        verified.state.close()
        verified.tail.close()
        current = CurrentGeneration(1, verified.recovered.index.tail.header.sequence)
        create_group_files(files, path.parent, identity, NO_MEMBERS, current, term=term)
        save_identity(files, self.root / "IDENTITY", identity)

    def commit(self) -> None:
        """Move the assembled directory into place, durably."""
        for name in (_GROUP, "IDENTITY"):
            self._files.rename(self.root / name, self._target / name)
            self._files.sync_directory(self._target)


@contextlib.contextmanager
def stage_restore(files: Files, target: Path, reusable: Collection[str] = ()) -> Iterator[StagedRestore]:
    """Lock an empty data directory for a restore.

    What an interrupted restore has left is removed, except the snapshot's files that are named in `reusable`.

    Raises:
        DirectoryInUse: a member or another restore uses the directory.
        DirectoryNotEmpty: it has other files.
    """
    create_directory_durably(files, target)
    with contextlib.closing(files.lock(target / "LOCK")):
        names = {name for name in files.names(target) if not name.startswith(".")} - {"LOCK", "lost+found"}
        own = {STAGING_NAME, _GROUP} if files.exists(target / STAGING_NAME / "IDENTITY") else {STAGING_NAME}
        if names - own:
            found = ", ".join(sorted(names)[:5])
            raise DirectoryNotEmpty(f"{target} is not empty (it has {found}): restore into an empty directory")
        if _GROUP in names:  # first, because only the staged IDENTITY shows that it is a leftover
            shutil.rmtree(target / _GROUP)
        staged = StagedRestore(files, target)
        files.make_directory(staged.root)
        staged.clear(reusable)
        files.sync_directory(target)
        try:
            yield staged
        finally:
            if files.exists(target / "IDENTITY"):
                shutil.rmtree(staged.root)


def _rewrite_cluster_in_file_headers(files: Files, path: Path, source: FileOwner, owner: FileOwner, index: int) -> None:
    for name in files.names(path):
        if parse_segment_name(name) is not None:
            _replace_cluster_in_header(files, path / name, owner, HEADER_BYTES)
        elif parse_cold_name(name) is not None:
            _replace_cluster_in_header(files, path / name, owner, COLD_HEADER_BYTES)
        elif parse_sidecar_name(name) is not None:
            _replace_cluster_in_header(files, path / name, owner, None)
    root = path / checkpoint_name(index)
    if not files.exists(root):
        raise CorruptData(root, 0, "the checkpoint is missing")
    info, state = load_root_file(files, root, source)
    pages = [change_page_file_owner(files, path / page_file_name(each.number), owner, each) for each in info.files]
    write_root_file(files, root, owner, replace(info, files=tuple(pages)), state)


def _replace_cluster_in_header(files: Files, path: Path, owner: FileOwner, size: int | None) -> None:
    """Replace the cluster hash in a header of `size` bytes (None: the whole file), and update its checksum."""
    with contextlib.closing(files.open(path, writable=True)) as file:
        data = bytearray(file.read_at(0, (size or file.size()) - _CRC.size))
        data[_CLUSTER_AT : _CLUSTER_AT + len(owner.cluster)] = owner.cluster
        file.write_at(0, [bytes(data), _CRC.pack(crc32(data))])
