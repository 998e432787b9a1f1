"""Takes one backup: chooses a member, copies its snapshot, writes the manifest, and applies the retention."""

import asyncio
import contextlib
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from sybline.backup.copying import RateLimiter, SnapshotCopy, Uploads
from sybline.backup.locks import StoreLock
from sybline.backup.manifest import BackedUpFile, BackupOrigin, ListedBackup, Manifest, format_pepper_fingerprints
from sybline.backup.repository import Progress, Repository
from sybline.backup.retention import Pruning, RetentionPolicy
from sybline.backup.source import Candidate, SnapshotReader, SourceLost, find_candidates, open_snapshot
from sybline.backup.store import BackupError, WriteFailed
from sybline.backup.verify import describe_damage
from sybline.client.access import Access
from sybline.client.connection import Connection, Metadata
from sybline.client.errors import BrokerError
from sybline.clock import SystemClock
from sybline.storage.errors import CorruptData
from sybline.v1.admin_pb2 import RecordBackupRequest

ATTEMPTS: Final = 5
_RETRY_S: Final = 1.0
_RECORD_S: Final = 10.0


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
            if error.reason != "UNIMPLEMENTED":  # Members of release 0.3.0 keep no such record.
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
        pruning = Pruning(self._repository, self._cluster_uid, self._notify)
        remaining, is_damaged = None, False
        try:
            pruning.run(self._options.policy)
            is_damaged = self._repository.status_markers(self._cluster_uid).health(new) == "damaged"
            remaining = self._repository.backups(self._cluster_uid)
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
        connection = Connection(self._access, timeout_s=self._options.login_s, is_in_order=True)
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
            listed = await asyncio.to_thread(self._repository.backups, self._cluster_uid)
            earlier = [each.manifest for each in listed if each.manifest]
            if earlier and earlier[-1].key_id and not self._repository.cipher.key_id:
                self._warnings.append(f"this backup is not encrypted, although {earlier[-1].id} is")
            return await self._back_up(self._choose_source(candidates, earlier), metadata, lock, earlier)

    def _choose_source(self, candidates: list[Candidate], earlier: list[Manifest]) -> Candidate:
        """Choose the member to back up.

        Prefer the last backup's source, whose chunks can be reused, then a follower.
        """
        sound = [each for each in candidates if each.member not in self._damaged]
        if not sound:
            raise BackupError(f"no member with intact files is ready: {'; '.join(self._damaged.values())}")
        last = earlier[-1].member if earlier else 0
        return min(sound, key=lambda each: (self._failures[each.address], each.member != last, each.leads))

    async def _wait_for_pruning(self, lock: StoreLock) -> None:
        polls = lock.poll_delays_while_pruning(self._notify)
        while delay_s := await asyncio.to_thread(next, polls, 0.0):  # noqa: ASYNC110 - it waits for another process
            await asyncio.sleep(delay_s)

    async def _back_up(
        self, source: Candidate, metadata: Metadata, lock: StoreLock, earlier: list[Manifest]
    ) -> Manifest:
        uid, is_full = self._cluster_uid, self._options.is_full
        uploads = await asyncio.to_thread(Uploads, self._repository, uid, lock, is_full=is_full)
        trusted = (
            [] if is_full else [each for each in earlier if each.is_checked and each.key_id == uploads.cipher.key_id]
        )
        time_ms, self._needed = SystemClock().wall_ms(), set()
        try:
            async with open_snapshot(source.address, self._access, metadata) as reader:
                found = reader.description
                if f"{found.cluster_uid:016x}" != uid:
                    raise SourceLost(
                        f"{source.address} reports a different cluster UID than at the start of the backup"
                    )
                self._notify(f"reading member {found.member} at {source.address}, as of entry {found.index}")
                checked = {file for each in trusted if each.member == found.member for file in each.files}
                files = await SnapshotCopy(reader, uploads, self._pacer, self._progress, self._needed.add).run(checked)
        except CorruptData as error:
            text = f"member {source.member} has a damaged file: {describe_damage(error)}"
            self._damaged[source.member] = text
            raise SourceLost(text) from error
        except SourceLost:
            self._failures[source.address] += 1
            raise
        finally:
            self._uploaded_bytes += uploads.uploaded_bytes
        manifest = self._build_manifest(reader, files, time_ms)
        await asyncio.to_thread(self._commit_backup, manifest, uploads)
        return manifest

    def _build_manifest(self, reader: SnapshotReader, files: tuple[BackedUpFile, ...], time_ms: int) -> Manifest:
        found, cipher = reader.description, self._repository.cipher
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
        )

    def _commit_backup(self, manifest: Manifest, uploads: Uploads) -> None:
        uploads.check_stored(manifest.files)
        uploads.lock.acquire_or_renew()
        if self._options.is_pinned:  # first, so that the backup never exists without its pin
            uploads.status_markers.add(manifest.id, "pinned")
        self._repository.save(manifest)
