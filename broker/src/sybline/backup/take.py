"""Takes one backup: copies the chunks of a member's snapshot that the store lacks, then writes the manifest."""

import asyncio
import contextlib
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from sybline import limits
from sybline.backup.manifest import BackedUpFile, Manifest
from sybline.backup.repository import TRANSFERS_AT_ONCE, Progress, Repository
from sybline.backup.retention import LOCK_S, StoreLock, prune
from sybline.backup.source import Candidate, SnapshotReader, SourceLost, find_candidates, open_snapshot
from sybline.backup.store import BackupError
from sybline.client.access import Access
from sybline.client.connection import Connection
from sybline.client.errors import BrokerError
from sybline.clock import SystemClock

ATTEMPTS: Final = 5
_RETRY_S: Final = 1.0
_CHECKSUM_SPEEDUP: Final = 8  # Comparing a chunk costs the member no network and little time on its event loop.


@dataclass(frozen=True, slots=True)
class BackupOptions:
    """How to take a backup."""

    bytes_per_s: float
    keep: int | None = None  # None keeps all backups.
    is_full: bool = False  # Upload every chunk, which repairs damaged ones.
    login_s: float = 30.0


@dataclass(frozen=True, slots=True)
class TakenBackup:
    """The result of a backup."""

    manifest: Manifest
    uploaded_bytes: int
    expired: int  # the number of older backups that were deleted
    warning: str  # why pruning failed; the backup is complete nevertheless


class _Pacer:
    """Limits the rate. Time spent waiting for something else is not made up for by a burst."""

    def __init__(self, bytes_per_s: float) -> None:
        self._bytes_per_s = bytes_per_s
        self._next_s = 0.0

    async def take(self, size: int) -> None:
        now_s = asyncio.get_running_loop().time()
        begins_s = max(now_s, self._next_s)
        self._next_s = begins_s + size / self._bytes_per_s
        await asyncio.sleep(begins_s - now_s)


class BackupRun:
    """One run of `sybline backup`. If its source fails, it starts again on another member."""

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
        self._pacer = _Pacer(options.bytes_per_s)
        self._failures = Counter[str]()  # by address
        self._uploaded_bytes = 0

    async def run(self) -> TakenBackup:
        """Take the backup, and apply the retention.

        Raises:
            BackupError: there is no new backup. Earlier backups are unchanged.
        """
        for attempt in range(1, ATTEMPTS + 1):
            try:
                manifest = await self._attempt()
                break
            except SourceLost as error:
                if attempt == ATTEMPTS:
                    raise
                self._notify(f"{error}; trying again")
                await asyncio.sleep(_RETRY_S * attempt)
        try:
            expired = await asyncio.to_thread(prune, self._repository, manifest.cluster_uid, self._options.keep)
        except BackupError as error:
            return TakenBackup(manifest, self._uploaded_bytes, 0, f"pruning failed: {error}")
        return TakenBackup(manifest, self._uploaded_bytes, expired, "")

    async def _attempt(self) -> Manifest:
        connection = Connection(self._access, patience_s=self._options.login_s, is_in_order=True)
        async with contextlib.AsyncExitStack() as stack:
            stack.push_async_callback(connection.close)
            try:
                metadata = (await connection.session()).metadata
            except BrokerError as error:
                raise BackupError(f"cannot log in at {', '.join(self._access.addresses)}: {error}") from error
            source = await self._choose(await find_candidates(self._access, metadata))
            lock = StoreLock(self._repository, source.cluster_uid, "backup")
            stack.push_async_callback(asyncio.to_thread, lock.release)
            await self._wait_for_pruning(lock)
            stored = await asyncio.to_thread(self._repository.chunk_sizes, source.cluster_uid)
            time_ms = SystemClock().wall_ms()
            try:
                async with open_snapshot(source.address, self._access, metadata) as reader:
                    found = reader.description
                    if f"{found.cluster_uid:016x}" != source.cluster_uid:
                        raise SourceLost(f"{source.address} now belongs to another cluster")
                    self._notify(f"reading member {found.member} at {source.address}, as of entry {found.index}")
                    files = await self._copy(reader, source.cluster_uid, {} if self._options.is_full else stored, lock)
            except SourceLost:
                self._failures[source.address] += 1
                raise
            manifest = Manifest(
                time_ms=time_ms,
                cluster_id=found.cluster_id,
                cluster_uid=source.cluster_uid,
                member=found.member,
                index=found.index,
                term=found.term,
                state_version=found.state_version,
                pepper_checks=tuple(each.hex() for each in found.pepper_checks),
                files=files,
            )
            await asyncio.to_thread(self._complete, manifest, lock)
        return manifest

    async def _choose(self, candidates: list[Candidate]) -> Candidate:
        """Prefer the source of the last backup, because the files of members differ; otherwise a follower."""
        if len({each.cluster_uid for each in candidates}) > 1:
            raise BackupError(f"{', '.join(each.address for each in candidates)} belong to different clusters")
        earlier = []
        with contextlib.suppress(BackupError):  # A new directory does not exist yet. Other errors recur at the lock.
            earlier = await asyncio.to_thread(self._repository.backups, candidates[0].cluster_uid)
        last = next((each.manifest.member for each in reversed(earlier) if each.manifest), 0)
        return min(candidates, key=lambda each: (self._failures[each.address], each.member != last, each.leads))

    async def _wait_for_pruning(self, lock: StoreLock) -> None:
        ends_s = asyncio.get_running_loop().time() + 2 * LOCK_S["prune"]
        while await asyncio.to_thread(lock.is_held_by, "prune"):
            if asyncio.get_running_loop().time() > ends_s:
                raise BackupError("another process is still deleting expired backups; try again later")
            self._notify("waiting for another process that deletes expired backups")
            await asyncio.sleep(5 * _RETRY_S)

    async def _copy(
        self, reader: SnapshotReader, cluster_uid: str, stored: dict[str, int], lock: StoreLock
    ) -> tuple[BackedUpFile, ...]:
        files, done, total = [], 0, sum(file.bytes for file in reader.description.files)
        uploads: list[asyncio.Future[None]] = []
        try:
            for file in reader.description.files:
                chunks = []
                for offset in range(0, file.bytes, limits.BACKUP_CHUNK_BYTES):
                    size = min(limits.BACKUP_CHUNK_BYTES, file.bytes - offset)
                    await asyncio.to_thread(lock.hold)
                    sha256 = await reader.checksum(file.name, offset, size)
                    if stored.get(sha256) == size:
                        await self._pacer.take(size // _CHECKSUM_SPEEDUP)
                    else:
                        data = await reader.read(file.name, offset, size, sha256, self._pacer.take)
                        key = self._repository.chunk_key(cluster_uid, sha256)
                        uploads.append(asyncio.ensure_future(asyncio.to_thread(self._repository.store.put, key, data)))
                        self._uploaded_bytes += size
                    while uploads and (len(uploads) >= TRANSFERS_AT_ONCE or uploads[0].done()):
                        await uploads.pop(0)
                    chunks.append((sha256, size))
                    done += size
                    self._progress(done, total)
                files.append(BackedUpFile(file.name, tuple(chunks)))
            while uploads:
                await uploads.pop(0)
        finally:
            await asyncio.gather(*uploads, return_exceptions=True)  # The first error is on its way already.
        return tuple(files)

    def _complete(self, manifest: Manifest, lock: StoreLock) -> None:
        stored = self._repository.chunk_sizes(manifest.cluster_uid)
        for sha256, size in manifest.chunks():
            if stored.get(sha256) != size:
                key = self._repository.chunk_key(manifest.cluster_uid, sha256)
                raise BackupError(f"{self._repository.store.location}/{key} was lost during the backup")
        lock.hold()
        self._repository.save(manifest)
