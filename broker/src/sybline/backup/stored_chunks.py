"""Finds out which chunks a store has, without a listing that grows with the number of kept backups."""

from collections.abc import Iterable
from typing import Final

from sybline.backup.repository import Repository, map_with_prefetch
from sybline.backup.store import ObjectInfo

_SAMPLE_PREFIX: Final = "a5"  # Names are hashes, so any two digits select one chunk in 256.
_OBJECTS_PER_LISTING: Final = 1_000  # what S3 returns for one request


class StoredChunks:
    """The chunks of one cluster UID. They are listed or looked up one by one, whichever takes fewer requests."""

    def __init__(self, repository: Repository, cluster_uid: str, expected: int) -> None:
        """`expected` is about how many chunks will be looked up."""
        self._repository = repository
        self._cluster_uid = cluster_uid
        estimate = len(repository.chunks(cluster_uid, _SAMPLE_PREFIX)) * 16 ** len(_SAMPLE_PREFIX)
        self.is_listed = repository.store.lists_only_folders() or estimate <= max(expected, 2) * _OBJECTS_PER_LISTING
        self._known: dict[str, ObjectInfo | None] = {}
        if self.is_listed:
            self._known |= repository.chunks(cluster_uid)

    def look_up(self, names: Iterable[str]) -> dict[str, ObjectInfo]:
        """Return those of these chunks that are stored. The store is asked about each at most once."""
        wanted = dict.fromkeys(names)
        if not self.is_listed and (unknown := [name for name in wanted if name not in self._known]):
            self._known.update(zip(unknown, map_with_prefetch(self._ask, unknown), strict=True))
        return {name: info for name in wanted if (info := self._known.get(name))}

    def _ask(self, name: str) -> ObjectInfo | None:
        return self._repository.chunks(self._cluster_uid, name).get(name)
