"""Deletes expired backups and unused chunks, without harming a backup that is running.

A running backup needs chunks that no manifest names yet. So backups and pruning each write a lock and then look for the
other kind: at least one of them sees the other. A backup waits, and pruning is left to the next backup. A lock that is
not renewed expires by the store's clock, so a killed process blocks nothing for long.
"""

import contextlib
import secrets
import time
from typing import Final, Literal

from sybline.backup.repository import Repository
from sybline.backup.store import BackupError

Kind = Literal["backup", "prune"]
LOCK_S: Final[dict[str, float]] = {"backup": 900.0, "prune": 300.0}  # longer than a request with all its retries
_RENEW_S: Final = 20.0


class StoreLock:
    """Announces a backup or a pruning to the others that use the store."""

    def __init__(self, repository: Repository, cluster_uid: str, kind: Kind) -> None:
        self._store = repository.store
        self._folder = f"locks/{cluster_uid}"
        self._key = f"{self._folder}/{kind}-{secrets.token_hex(8)}"
        self._kind = kind
        self._renewed_s: float | None = None

    def hold(self) -> None:
        """Write the lock, or renew it if that is due.

        Raises:
            BackupError: the store failed, or this process was paused for so long that the lock may have expired.
        """
        now_s = time.monotonic()
        if self._renewed_s is not None and now_s - self._renewed_s > LOCK_S[self._kind] / 2:
            raise BackupError(f"the lock {self._key} was not renewed in time")
        if self._renewed_s is None or now_s - self._renewed_s > _RENEW_S:
            self._store.put(self._key, self._kind.encode())
            self._renewed_s = now_s

    def is_held_by(self, kind: Kind) -> bool:
        """Return whether a lock of this kind is held. Expired locks are deleted."""
        self.hold()
        locks = self._store.list_objects(self._folder)
        if self._key not in locks:
            raise BackupError(f"{self._store.location} does not list {self._key}, which was just written")
        is_held = False
        for key, info in locks.items():
            if key.startswith(f"{self._folder}/{kind}-"):
                if locks[self._key].modified_s - info.modified_s <= LOCK_S[kind]:
                    is_held = True
                else:
                    self._delete(key)
        return is_held

    def release(self) -> None:
        """Delete the lock."""
        if self._renewed_s is not None:
            self._delete(self._key)

    def _delete(self, key: str) -> None:
        with contextlib.suppress(BackupError):  # a lock that stays behind expires
            self._store.delete(key)


def prune(repository: Repository, cluster_uid: str, keep: int | None) -> int:
    """Keep the newest `keep` backups of a cluster, or all, and delete the rest. Return how many were deleted.

    Raises:
        BackupError: something could not be deleted. All remaining backups are complete.
    """
    listed = repository.backups(cluster_uid)
    # By log index, because the clock of the machine that took a backup may have been wrong.
    good = sorted((each.manifest.index, each.id) for each in listed if each.manifest)
    expired = []
    if keep is not None and len(good) >= keep:
        kept = {name for _, name in good[-keep:]}
        expired = [each for each in listed if each.id not in kept and (each.manifest or each.id < min(kept))]
    for each in expired:
        repository.store.delete(each.key)
    lock = StoreLock(repository, cluster_uid, "prune")
    try:
        if not lock.is_held_by("backup"):
            _delete_unused_chunks(repository, cluster_uid, lock)
    finally:
        lock.release()
    return len(expired)


def _delete_unused_chunks(repository: Repository, cluster_uid: str, lock: StoreLock) -> None:
    unused = set(repository.chunk_sizes(cluster_uid))
    for each in repository.backups(cluster_uid):
        if each.manifest is None:
            raise BackupError(f"unused chunks stay while backup {each.id} is unreadable: {each.problem}")
        unused.difference_update(sha256 for sha256, _ in each.manifest.chunks())
    for sha256 in sorted(unused):
        lock.hold()
        repository.store.delete(repository.chunk_key(cluster_uid, sha256))
