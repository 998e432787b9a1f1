"""Takes one backup: chooses a member, copies its snapshot, writes the manifest, and applies the retention."""

import asyncio
import contextlib
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Final

from msgspec import structs

from sybline.backup import pacing, rollbacks
from sybline.backup.copying import RateLimiter, SnapshotCopy, Uploads
from sybline.backup.expiry import RetentionPolicy
from sybline.backup.history import first_manifest, group_by_cluster_uid
from sybline.backup.lineage import find_term_start, is_abandoned
from sybline.backup.locks import StoreLock
from sybline.backup.manifest import BackedUpFile, BackupOrigin, ListedBackup, Manifest, format_pepper_fingerprints
from sybline.backup.marks import BackupStatusMarkers
from sybline.backup.repository import Progress, Repository
from sybline.backup.retention import Pruning
from sybline.backup.source import Candidate, SnapshotReader, SourceLost, find_candidates, open_snapshot
from sybline.backup.store import BackupError, WriteFailed
from sybline.backup.verify import describe_damage
from sybline.client.connections.access import Access
from sybline.client.connections.connection import Connection, Metadata
from sybline.client.errors import BrokerError
from sybline.clock import SystemClock
from sybline.storage.errors import CorruptData
from sybline.v1.admin_pb2 import RecordBackupRequest

ATTEMPTS: Final = 5
_RETRY_S: Final = 1.0
_RECORD_S: Final = 10.0
_RECENT: Final = 16  # So many of the newest backups are searched for one whose files need not be read again.


@dataclass(frozen=True, slots=True)
class BackupOptions:
    """The options of a backup run."""

    bytes_per_s: float
    policy: RetentionPolicy
    is_full: bool = False  # Upload every chunk, which repairs damaged ones.
    is_pinned: bool = False
    login_s: float = 30.0


@dataclass(frozen=True, slots=True)
class TakenBackup:
    """The result of a backup."""

    manifest: Manifest
    uploaded_bytes: int
    expired: int  # the number of older backups that were deleted
    remaining: list[ListedBackup] | None  # the cluster UID's backups, or None if the store has failed
    warning: str  # The backup is complete nevertheless.


class BackupRun:
    """One run of `sybline backup`. If its source fails or is damaged, it starts again on another member."""

    def __init__(
        self,
        access: Access,
        repository: Repository,
        options: BackupOptions,
        *,
        progress: Progress,
        notify: Callable[[str], None],
    ) -> None:
        self._access = access.for_administration()
        self._repository = repository
        self._options = options
        self._progress = progress
        self._notify = notify
        self._pacer = RateLimiter(options.bytes_per_s)
        self._failures = Counter[str]()  # by address
        self._damaged: dict[int, str] = {}  # by member
        self._cluster_uid = ""
        self._earlier: list[ListedBackup] = []  # of the cluster UID when the last attempt began, oldest first
        self._marks: BackupStatusMarkers | None = None
        self._needed: set[str] = set()  # the chunks of the last attempt
        self._uploaded_bytes = self._expired = 0
        self._warnings: list[str] = []

    async def run(self) -> TakenBackup:
        """Take the backup, and apply the retention.

        Raises:
            BackupError: no restorable backup was created.
        """
        try:
            manifest = await self._back_up_with_retries()
        except WriteFailed as error:
            await self._prune_after_failed_write(error)
            manifest = await self._back_up_with_retries()
        remaining, is_damaged = await asyncio.to_thread(self._prune, manifest)
        if is_damaged:
            self._notify(f"backup {manifest.id} reuses chunks that are damaged in the store; replacing them")
            manifest = await self._back_up_with_retries()
            remaining, is_damaged = await asyncio.to_thread(self._prune, manifest)
            if is_damaged:
                raise BackupError(f"the store returned data that differs from the upload: {self._warnings[-1]}")
        await self._report_to_cluster(manifest)
        warning = "; ".join(dict.fromkeys([*self._damaged.values(), *self._warnings]))
        return TakenBackup(manifest, self._uploaded_bytes, self._expired, remaining, warning)

    async def _report_to_cluster(self, manifest: Manifest) -> None:
        """Report the backup to the cluster, for the console. The backup is valid even if the report fails."""
        connection = Connection(self._access, is_in_order=True)
        try:
            await connection.call("RecordBackup", RecordBackupRequest(id=manifest.id), timeout_s=_RECORD_S)
        except BrokerError as error:
            self._notify(f"the console will not show backup {manifest.id}: {error}")
        finally:
            await connection.close()

    async def _prune_after_failed_write(self, error: WriteFailed) -> None:
        """Prune the store after a failed write, and raise BackupError if that frees nothing.

        Any failed write may mean a full store, because S3-compatible servers have no standard error code for that.
        """

        def prune() -> int:
            pruning = Pruning(self._repository, self._cluster_uid, self._notify)
            pruned = pruning.run(self._options.policy, spare=self._needed)
            self._expired += len(pruned.deleted)
            return pruned.freed_bytes

        with contextlib.suppress(BackupError):  # The first error says more.
            if await asyncio.to_thread(prune):
                self._notify(f"{error}; trying again without expired backups and unused chunks")
                return
        raise BackupError(f"{error}; if the store is full, `sybline backup prune` makes room") from error

    def _prune(self, new: Manifest) -> tuple[list[ListedBackup] | None, bool]:
        """Prune, and return (the remaining backups or None if the store failed, whether `new` is damaged)."""
        pruning = Pruning(self._repository, self._cluster_uid, self._notify, self._marks)
        remaining, is_damaged = None, False
        try:
            pruning.run_after_backup(self._options.policy, self._earlier, new)
            remaining, is_damaged = pruning.remaining, pruning.status_markers.health(new) == "damaged"
        except BackupError as error:
            self._warnings.append(f"pruning failed: {error}")
        self._expired += len(pruning.result.deleted)
        self._warnings += [f"pruning: {each}" for each in pruning.result.problems]
        return remaining, is_damaged

    async def _back_up_with_retries(self) -> Manifest:
        for attempt in range(1, ATTEMPTS):
            try:
                return await self._attempt_backup()
            except SourceLost as error:
                self._notify(f"{error}; trying again")
                await asyncio.sleep(_RETRY_S * attempt)
        return await self._attempt_backup()

    async def _attempt_backup(self) -> Manifest:
        connection = Connection(self._access, timeout_s=self._options.login_s, is_in_order=True, checks_cluster=True)
        async with contextlib.AsyncExitStack() as stack:
            stack.push_async_callback(connection.close)
            try:
                metadata = (await connection.session()).metadata
            except BrokerError as error:
                raise BackupError(f"cannot log in at {', '.join(self._access.addresses)}: {error}") from error
            candidates = await find_candidates(self._access, metadata)
            if len({each.cluster_uid for each in candidates}) > 1:
                raise BackupError(f"{', '.join(each.address for each in candidates)} belong to different clusters")
            self._cluster_uid = candidates[0].cluster_uid
            lock = StoreLock(self._repository.store, self._cluster_uid, "backup")
            stack.push_async_callback(asyncio.to_thread, lock.release)
            await self._wait_for_pruning(lock)
            last = await asyncio.to_thread(self._list_earlier_backups)
            if last and last.key_id and not self._repository.cipher.key_id:
                self._warnings.append(f"this backup is not encrypted, although {last.id} is")
            return await self._back_up(self._choose_source(candidates, last), metadata, lock, last)

    def _list_earlier_backups(self) -> Manifest | None:
        """List the cluster's backups, and return the last readable manifest."""
        uid = self._cluster_uid
        self._earlier = group_by_cluster_uid(self._repository.backups(uid)).get(uid, [])
        return first_manifest(reversed(self._earlier[-_RECENT:]))

    def _find_checked_files(self, member: int) -> Sequence[BackedUpFile]:
        """Return the files of this member that a recent backup with the same key has verified."""
        recent = () if self._options.is_full else reversed(self._earlier[-_RECENT:])
        for each in filter(None, (each.read().manifest for each in recent)):
            if each.is_checked and (each.member, each.key_id) == (member, self._repository.cipher.key_id):
                return each.files
        return ()

    def _choose_source(self, candidates: list[Candidate], last: Manifest | None) -> Candidate:
        """Choose the member to back up.

        Prefer the last backup's source, whose chunks can be reused, then a follower.
        """
        sound = [each for each in candidates if each.member not in self._damaged]
        if not sound:
            raise BackupError(f"no member with intact files is ready: {'; '.join(self._damaged.values())}")
        preferred = last.member if last else 0
        return min(sound, key=lambda each: (self._failures[each.address], each.member != preferred, each.leads))

    async def _wait_for_pruning(self, lock: StoreLock) -> None:
        polls = lock.poll_delays_while_pruning(self._notify)
        while delay_s := await asyncio.to_thread(next, polls, 0.0):  # noqa: ASYNC110 - it waits for another process
            await asyncio.sleep(delay_s)

    async def _back_up(self, source: Candidate, metadata: Metadata, lock: StoreLock, last: Manifest | None) -> Manifest:
        uid = self._cluster_uid
        self._marks = marks = await asyncio.to_thread(self._repository.status_markers, uid)
        uploads = Uploads(self._repository, uid, lock, marks, is_full=self._options.is_full)
        time_ms, self._needed = SystemClock().wall_ms(), set()
        try:
            async with open_snapshot(source.address, self._access, metadata) as reader:
                found = reader.description
                if f"{found.cluster_uid:016x}" != uid:
                    raise SourceLost(
                        f"{source.address} reports a different cluster UID than at the start of the backup"
                    )
                self._notify(f"reading member {found.member} at {source.address}, as of entry {found.index}")
                copy = SnapshotCopy(reader, uploads, self._pacer, self._progress, self._needed.add)
                files = await copy.run(await asyncio.to_thread(self._find_checked_files, found.member))
        except CorruptData as error:
            text = f"member {source.member} has a damaged file: {describe_damage(error)}"
            self._damaged[source.member] = text
            raise SourceLost(text) from error
        except SourceLost:
            self._failures[source.address] += 1
            raise
        finally:
            self._uploaded_bytes += uploads.uploaded_bytes
        is_fork = bool(self._earlier) and await asyncio.to_thread(
            is_abandoned, self._earlier[-1], found, copy.checkpoint
        )
        manifest = self._build_manifest(reader, files, time_ms, last)
        return await asyncio.to_thread(self._commit_backup, manifest, uploads, marks, is_fork=is_fork)

    def _build_manifest(
        self, reader: SnapshotReader, files: tuple[BackedUpFile, ...], time_ms: int, last: Manifest | None
    ) -> Manifest:
        found, cipher = reader.description, self._repository.cipher
        since_sweep = 1 + (last.since_sweep if last else 0)
        return Manifest(
            time_ms=time_ms,
            cluster_id=found.cluster_id,
            cluster_uid=self._cluster_uid,
            member=found.member,
            index=found.index,
            term=found.term,
            state_version=found.state_version,
            pepper_checks=format_pepper_fingerprints(found.pepper_checks, cipher),
            files=files,
            origin=BackupOrigin(f"{found.origin_cluster_uid:016x}", found.origin_index)
            if found.origin_cluster_uid
            else None,
            key_id=cipher.key_id,
            is_checked=True,
            follows_rollback=last is not None and last.follows_rollback,
            term_start=find_term_start(found, found.index),
            since_sweep=0 if pacing.is_sweep_due(since_sweep, len(self._earlier)) else since_sweep,
        )

    def _commit_backup(
        self, manifest: Manifest, uploads: Uploads, marks: BackupStatusMarkers, *, is_fork: bool
    ) -> Manifest:
        uploads.check_stored(manifest.files)
        uploads.lock.acquire_or_renew()
        # The records come first, so that the backup never exists without them.
        if is_fork:
            self._record_rollback(manifest, marks)
            manifest = structs.replace(manifest, follows_rollback=True)
        if self._options.is_pinned:
            marks.add(manifest.id, "pinned")
        self._repository.save(manifest)
        return manifest

    def _record_rollback(self, new: Manifest, marks: BackupStatusMarkers) -> None:
        """Place the new backup after all others, and keep the last of those: it has messages that the cluster lost."""
        abandoned = self._earlier[-1]
        marks.add(abandoned.id, "pinned")
        rollbacks.write_record(self._repository.store, self._cluster_uid, new.id, self._earlier)
        self._earlier = [replace(each, rollbacks_since=each.rollbacks_since + 1) for each in self._earlier]
        self._warnings.append(
            f"the cluster has lost entries that backup {abandoned.id} has, as after a rollback of its disks; "
            "that backup is now pinned"
        )
