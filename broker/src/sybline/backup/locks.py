"""Locks that keep pruning from deleting a backup that was just pinned or is being read, or a new backup's chunks.

No manifest references those chunks yet, so they look unused.

A backup and a pruning run each write their own lock, and then check for the other's, so at least one sees the conflict.
On a conflict, a backup waits and pruning is postponed. A lock that is not renewed expires by the store's clock, so a
killed process blocks nothing for long. Locks are empty objects and are never overwritten, so that they work in a full
or write-once bucket. Such a bucket accumulates them, so only those of one kind are listed.
"""

import contextlib
import itertools
import secrets
import time
from collections.abc import Callable, Iterator
from typing import Final, Literal

from sybline.backup.store import BackupError, ObjectStore
from sybline.clock import SystemClock

Kind = Literal["backup", "prune", "pin", "read"]  # Nobody waits for a pin's lock, which only reads the store's clock.
# Each is longer than a request with all its retries.
LOCK_S: Final = {"backup": 900.0, "prune": 300.0, "pin": 300.0, "read": 900.0}
_EXPIRED_PER_RUN_MAX: Final = 2_000  # A bucket that was write-once may have far more to delete.
_RENEWALS: Final = 10  # within the lifetime of a lock
_POLL_S: Final = 2.0
_RELEASED: Final = "released"  # It cancels a lock that cannot be deleted.


class StoreLock:
    """A lock object that marks a running command. Its key is `<kind>-<holder>-<renewal>[-<backup id>]`."""

    def __init__(self, store: ObjectStore, cluster_uid: str, kind: Kind, backup: str = "") -> None:
        self._store = store
        self._suffix = backup and f"-{backup}"
        self._folder = f"locks/{cluster_uid}"
        self._kind = kind
        self._holder = secrets.token_hex(8)
        self._keys: list[str] = []  # All stay until the release, or a listing in between could miss the lock.
        self._renewed_s = self._renewed_wall_s = 0.0

    def acquire_or_renew(self) -> None:
        """Write the lock, or renew it if that is due.

        Raises:
            BackupError: the store failed, or this process was paused for so long that the lock may have expired.
        """
        now_s, wall_s = time.monotonic(), SystemClock().wall_ms() / 1000
        # The monotonic clock stands still while the machine is suspended.
        age_s = max(now_s - self._renewed_s, wall_s - self._renewed_wall_s)
        if self._keys and age_s > LOCK_S[self._kind] / 2:
            raise BackupError(f"the backup store lock {self._keys[-1]} was not renewed in time and may have expired")
        if not self._keys or age_s > LOCK_S[self._kind] / _RENEWALS:
            key = f"{self._folder}/{self._kind}-{self._holder}-{len(self._keys)}{self._suffix}"
            self._store.put(key, b"")
            self._keys.append(key)
            self._renewed_s, self._renewed_wall_s = now_s, wall_s

    def list_held(self, kind: Kind) -> set[str]:
        """Return the backup id that each held lock of this kind names. It is empty for a lock on all backups."""
        now_s, named = self._now_s(), {}
        for key, info in self._store.list_objects(self._folder, f"{kind}-").items():
            if now_s - info.modified_s <= LOCK_S[kind]:
                _, holder, *rest = key.rpartition("/")[2].split("-", 3)
                named[holder] = "".join(rest[1:])
        released = (each for each in named if self._store.list_objects(self._folder, f"{_RELEASED}-{each}"))
        return {named[holder] for holder in named.keys() - set(released)}

    def _now_s(self) -> float:
        """Return the store's time, as of this process's own lock object. Without one, use the local clock."""
        if not self._keys:
            return SystemClock().wall_ms() / 1000
        key = self._keys[-1]
        if (own := self._store.list_objects(self._folder, key.rpartition("/")[2]).get(key)) is None:
            raise BackupError(
                f"{self._store.location} does not list {key}, which was just written; "
                "locking needs read-after-write consistency"
            )
        return own.modified_s

    def poll_delays_while_pruning(self, notify: Callable[[str], None]) -> Iterator[float]:
        """Hold this lock, and yield poll delays in seconds while another process is pruning."""
        ends_s = time.monotonic() + 2 * LOCK_S["prune"]
        for attempt in itertools.count():
            self.acquire_or_renew()
            if not self.list_held("prune"):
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

    def delete_expired(self) -> None:
        """Delete the locks of killed processes, and those that could not be deleted at their release."""
        with contextlib.suppress(BackupError):  # The bucket may forbid it.
            locks, before_s = self._store.list_objects(self._folder), self._now_s() - max(LOCK_S.values())
            expired = sorted((info.modified_s, key) for key, info in locks.items() if info.modified_s < before_s)
            for _, key in expired[:_EXPIRED_PER_RUN_MAX]:
                self.acquire_or_renew()
                self._store.delete(key)
