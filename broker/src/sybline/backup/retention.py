"""Deletes expired backups and unused chunks. A backup is deleted only if a newer one can take its place.

A pin is a marker that protects a backup from deletion. Pruning writes its lock and then reads the pins. Pinning writes
its pin, waits for pruning locks to be released, and then checks that the backup still exists. So in a race, either
pruning sees the pin, or pinning fails with an error.
"""

import time
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final

from sybline.backup.history import group_by_cluster_uid
from sybline.backup.locks import StoreLock
from sybline.backup.manifest import ListedBackup
from sybline.backup.marks import BackupStatusMarkers
from sybline.backup.repository import Repository
from sybline.backup.store import BackupError, WriteFailed
from sybline.backup.successors import Successors
from sybline.clock import SystemClock

_HOUR_S: Final = 3_600
_DAY_S: Final = 24 * _HOUR_S
_FAILURES_MAX: Final = 10  # After so many rejected deletions, the store is taken to reject the rest too.


@dataclass(frozen=True, slots=True)
class RetentionPolicy:
    """The rules for keeping backups. A backup is kept if it is pinned, if any rule selects it, or if no rule is set."""

    keep: int | None = None  # the newest ones that are neither pinned nor known to be damaged
    keep_for_ms: int | None = None
    keep_hourly: int = 0  # one for each of the last so many hours that have a backup
    keep_daily: int = 0  # likewise for days, in UTC


@dataclass(slots=True)
class PruneResult:
    """The result of pruning: the deletions and the failures."""

    deleted: list[ListedBackup] = field(default_factory=list)
    freed_bytes: int = 0
    problems: list[str] = field(default_factory=list)
    is_deferred: bool = False  # Unused chunks stay, because a backup is running or was killed a short time ago.


class Pruning:
    """One pruning run over a cluster UID's backups. Even if it fails, the remaining backups stay complete.

    Every method raises BackupError if the store is unreachable.
    """

    def __init__(self, repository: Repository, cluster_uid: str, notify: Callable[[str], None]) -> None:
        self._repository = repository
        self._cluster_uid = cluster_uid
        self._notify = notify
        self.result = PruneResult()

    @cached_property
    def status_markers(self) -> BackupStatusMarkers:
        return self._repository.status_markers(self._cluster_uid)

    @cached_property
    def _successors(self) -> Successors:
        return Successors(
            self._repository, self._cluster_uid, self.status_markers, self._notify, self.result.problems.append
        )

    def run(self, policy: RetentionPolicy, *, spare: Container[str] = ()) -> PruneResult:
        """Delete the expired backups, and the unused chunks that are not in `spare`."""
        return self.delete(self.find_deletable_backups(policy), policy, spare=spare)

    def find_deletable_backups(self, policy: RetentionPolicy, *, may_verify: bool = True) -> list[ListedBackup]:
        """Return the expired backups that have a successor. Without `may_verify`, only earlier checks count."""
        listed = group_by_cluster_uid(self._repository.backups(self._cluster_uid)).get(self._cluster_uid, [])
        if not (expired := {each.key for each in self._expired_by_policy(listed, policy)}):
            return []
        if may_verify and (newest := listed[-1].manifest):
            self._successors.check_sample(newest)
        superseded = self._successors.select_superseded(listed, expired, may_read=may_verify)
        # A backup that has just turned out to be damaged no longer counts toward the policy.
        return [each for each in self._expired_by_policy(listed, policy) if each.key in superseded]

    def _expired_by_policy(self, listed: Sequence[ListedBackup], policy: RetentionPolicy) -> list[ListedBackup]:
        unpinned = [each for each in listed if not self.status_markers.has(each.id, "pinned")]
        good = [each for each in unpinned if each.manifest and self.status_markers.health(each.manifest) != "damaged"]
        count = policy.keep or 1
        if policy == RetentionPolicy() or len(good) < count:
            return []
        thinned = self._select_backup_per_period(good, _HOUR_S, policy.keep_hourly) | self._select_backup_per_period(
            good, _DAY_S, policy.keep_daily
        )
        older = [each for each in unpinned[: unpinned.index(good[-count])] if each.key not in thinned]
        if policy.keep_for_ms is None:
            return older
        return [each for each in older if SystemClock().wall_ms() - each.time.timestamp() * 1000 > policy.keep_for_ms]

    def _select_backup_per_period(self, backups: Sequence[ListedBackup], period_s: int, periods: int) -> set[str]:
        """Return the key of one backup for each of the last `periods` periods: the newest, preferring verified ones."""
        ordered = sorted(backups, key=lambda each: self.status_markers.has(each.id, "verified"))
        chosen = {each.time.timestamp() // period_s: each.key for each in ordered}
        return {chosen[period] for period in sorted(chosen, reverse=True)[:periods]}

    def delete(
        self, backups: Sequence[ListedBackup], policy: RetentionPolicy | None = None, *, spare: Container[str] = ()
    ) -> PruneResult:
        """Delete these backups unless a pin or the policy now protects them, then delete unreferenced chunks."""
        if backups or self._find_unused_chunks(spare):  # Otherwise the lock would be all that is written.
            lock = StoreLock(self._repository.store, self._cluster_uid, "prune")
            try:
                self._delete_backups(lock, backups, policy)
                self._delete_unused_chunks(lock, spare)
            finally:
                lock.release()
        return self.result

    def _delete_backups(self, lock: StoreLock, backups: Sequence[ListedBackup], policy: RetentionPolicy | None) -> None:
        _try_to_hold_lock(lock)  # A store that is too full for a lock takes no pin either.
        by_key = {each.key: each for each in backups}
        if backups and policy is not None:  # A verification may have taken hours.
            self.status_markers.refresh()
            by_key = {
                each.key: each for each in self.find_deletable_backups(policy, may_verify=False) if each.key in by_key
            }

        def list_unpinned() -> Iterator[str]:
            for key, each in by_key.items():
                _try_to_hold_lock(lock)
                self.status_markers.refresh()
                if not self.status_markers.has(each.id, "pinned"):
                    yield key
                elif policy is None:
                    self.result.problems.append(f"backup {each.id} stays, because it has just been pinned")

        for key in self._delete_objects(list_unpinned()):
            self.result.deleted.append(by_key[key])

    def _find_unused_chunks(self, spare: Container[str]) -> dict[str, int]:
        """Map unreferenced chunks to their sizes, oldest first, because a bucket may forbid deleting recent ones."""
        stored = self._repository.chunks(self._cluster_uid)
        for each in self._repository.backups(self._cluster_uid):
            if each.manifest is None:
                text = f"unused chunks stay until the unreadable backup {each.id} is deleted: {each.problem}"
                self.result.problems += [] if text in self.result.problems else [text]
                return {}
            for name, _ in each.manifest.chunks():
                stored.pop(name, None)
        ordered = sorted(stored.items(), key=lambda each: each[1].modified_s)
        return {name: info.size for name, info in ordered if name not in spare}

    def _delete_unused_chunks(self, lock: StoreLock, spare: Container[str]) -> None:
        while not (is_locked := _try_to_hold_lock(lock)) or not lock.is_lock_kind_held("backup"):
            # In a store that is too full for a lock, no backup can begin. Make room with one chunk at a time.
            if not is_locked and lock.is_lock_kind_held("backup"):
                break
            unused = self._find_unused_chunks(spare)
            sizes = {self._repository.chunk_key(self._cluster_uid, name): size for name, size in unused.items()}
            gone = [
                *self._delete_objects(
                    sizes if is_locked else [*sizes][:1], lock.acquire_or_renew if is_locked else None
                )
            ]
            self.result.freed_bytes += sum(sizes[key] for key in gone)
            if is_locked:
                self._delete_unused_status_markers(lock)
            if is_locked or not gone:
                return
        self.result.is_deferred = True

    def _delete_unused_status_markers(self, lock: StoreLock) -> None:
        subjects = set(self._repository.chunks(self._cluster_uid))
        for each in self._repository.backups(self._cluster_uid):
            subjects |= {each.id, *(name for name, _ in (each.manifest.chunks() if each.manifest else ()))}
        lock.acquire_or_renew()  # After its expiry, a backup could have written a pin that has no manifest yet.
        self.status_markers.keep_only(subjects)

    def _delete_objects(self, keys: Iterable[str], before_each: Callable[[], None] | None = None) -> Iterator[str]:
        """Delete objects, and yield the key of each one deleted. Stop after _FAILURES_MAX failures."""
        failures = []
        for key in keys:
            if before_each is not None:
                before_each()
            try:
                self._repository.store.delete(key)
                yield key
            except BackupError as error:
                failures.append(str(error))
                if len(failures) >= _FAILURES_MAX:
                    break
        self.result.problems += failures[:1]


def pin(repository: Repository, backup: ListedBackup, notify: Callable[[str], None]) -> None:
    """Protect a backup from pruning. Raise BackupError if that fails or the backup was just deleted."""
    repository.status_markers(backup.cluster_uid).add(backup.id, "pinned")
    lock = StoreLock(repository.store, backup.cluster_uid, "pin")
    try:
        for delay_s in lock.poll_delays_while_pruning(notify):
            time.sleep(delay_s)
    finally:
        lock.release()
    if backup.key not in repository.store.list_objects(f"backups/{backup.cluster_uid}"):
        raise BackupError(f"backup {backup.id} was deleted before it could be pinned")


def _try_to_hold_lock(lock: StoreLock) -> bool:
    try:
        lock.acquire_or_renew()
    except WriteFailed:
        return False
    return True
