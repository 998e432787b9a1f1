"""Locks that keep pruning from deleting a backup that was just pinned, or the chunks of a backup in progress.

No manifest references those chunks yet, so they look unused.

A backup and a pruning run each write their own lock, and then check for the other's, so at least one sees the conflict.
On a conflict, a backup waits and pruning is postponed. A lock that is not renewed expires by the store's clock, so a
killed process blocks nothing for long. Locks are empty objects and are never overwritten, so that they work in a full
or write-once bucket.
"""

import contextlib
import itertools
import secrets
import time
from collections.abc import Callable, Iterator
from typing import Final, Literal

from sybline.backup.store import BackupError, ObjectInfo, ObjectStore
from sybline.clock import SystemClock

Kind = Literal["backup", "prune", "pin"]  # Nobody waits for a pin's lock, which only reads the store's clock.
LOCK_S: Final = {"backup": 900.0, "prune": 300.0, "pin": 300.0}  # longer than a request with all its retries
_RENEWALS: Final = 10  # within the lifetime of a lock
_POLL_S: Final = 2.0
_RELEASED: Final = "released"  # It cancels a lock that cannot be deleted.


class StoreLock:
    """A lock object that marks a running backup or pruning. Its key is `<kind>-<holder>-<renewal>`."""

    def __init__(self, store: ObjectStore, cluster_uid: str, kind: Kind) -> None:
        self._store = store
        self._folder = f"locks/{cluster_uid}"
        self._kind = kind
        self._holder = secrets.token_hex(8)
        self._keys: list[str] = []  # All stay until the release, or a listing in between could miss the lock.
        self._renewed_s = 0.0

    def acquire_or_renew(self) -> None:
        """Write the lock, or renew it if that is due.

        Raises:
            BackupError: the store failed, or this process was paused for so long that the lock may have expired.
        """
        now_s = time.monotonic()
        if self._keys and now_s - self._renewed_s > LOCK_S[self._kind] / 2:
            raise BackupError(f"the backup store lock {self._keys[-1]} was not renewed in time and may have expired")
        if not self._keys or now_s - self._renewed_s > LOCK_S[self._kind] / _RENEWALS:
            key = f"{self._folder}/{self._kind}-{self._holder}-{len(self._keys)}"
            self._store.put(key, b"")
            self._keys.append(key)
            self._renewed_s = now_s

    def is_lock_kind_held(self, kind: Kind) -> bool:
        """Return whether a lock of this kind is held, and delete expired locks.

        Expiry is judged by the store's clock: the modification time of this process's own lock object counts as now. If
        that object could not be written, the local clock is used.
        """
        locks = self._store.list_objects(self._folder)
        if self._keys and self._keys[-1] not in locks:
            raise BackupError(
                f"{self._store.location} does not list {self._keys[-1]}, which was just written; "
                "locking needs read-after-write consistency"
            )
        now_s = locks[self._keys[-1]].modified_s if self._keys else SystemClock().wall_ms() / 1000
        parts = {key: [*key.rpartition("/")[2].split("-"), ""][:2] for key in locks}
        released = {holder for its_kind, holder in parts.values() if its_kind == _RELEASED}
        if self._keys:
            self._delete_expired(locks, now_s)
        return any(
            its_kind == kind and holder not in released and now_s - locks[key].modified_s <= LOCK_S[kind]
            for key, (its_kind, holder) in parts.items()
        )

    def poll_delays_while_pruning(self, notify: Callable[[str], None]) -> Iterator[float]:
        """Hold this lock, and yield poll delays in seconds while another process is pruning."""
        ends_s = time.monotonic() + 2 * LOCK_S["prune"]
        for attempt in itertools.count():
            self.acquire_or_renew()
            if not self.is_lock_kind_held("prune"):
                return
            if time.monotonic() > ends_s:
                raise BackupError("another process is still deleting expired backups; try again later")
            if not attempt:
                notify("waiting for another process that deletes expired backups")
            yield _POLL_S

    def release(self) -> None:
        """Release the lock. If the store fails, the lock expires instead."""
        keys, self._keys = self._keys, []
        try:
            for key in keys:
                self._store.delete(key)
        except BackupError:
            with contextlib.suppress(BackupError):
                self._store.put(f"{self._folder}/{_RELEASED}-{self._holder}", b"")

    def _delete_expired(self, locks: dict[str, ObjectInfo], now_s: float) -> None:
        with contextlib.suppress(BackupError):  # The bucket may forbid it.
            for key, info in sorted(locks.items(), key=lambda each: each[1].modified_s):
                if now_s - info.modified_s > max(LOCK_S.values()):
                    self._store.delete(key)
