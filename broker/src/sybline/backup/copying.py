"""Copies the chunks of a member's snapshot that the store lacks, and verifies every record of each new file.

An immutable file that an earlier backup has verified is not read again, as long as the store still has its chunks.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterable
from typing import Final

from sybline import limits
from sybline.backup.chunked_files import ROOT, ChunkedFiles
from sybline.backup.locks import StoreLock
from sybline.backup.manifest import BackedUpFile
from sybline.backup.marks import BackupStatusMarkers
from sybline.backup.repository import TRANSFERS_AT_ONCE, Progress, Repository
from sybline.backup.source import SnapshotReader
from sybline.backup.store import BackupError
from sybline.backup.stored_chunks import StoredChunks
from sybline.storage.checkpoints.checkpoint import NO_CHECKPOINT, checkpoint_name, load_root_file
from sybline.storage.file_check import check_file
from sybline.storage.identity import Identity
from sybline.v1 import backups_pb2 as pb

_CHECKSUM_SPEEDUP: Final = 8  # Comparing a chunk costs the member no network and little time on its event loop.


class RateLimiter:
    """Limits the transfer rate. Idle time does not build up a burst allowance."""

    def __init__(self, bytes_per_s: float) -> None:
        self._bytes_per_s = bytes_per_s
        self._next_s = 0.0

    async def acquire(self, size: int) -> None:
        """Wait until this many bytes may be transferred."""
        now_s = asyncio.get_running_loop().time()
        begins_s = max(now_s, self._next_s)
        self._next_s = begins_s + size / self._bytes_per_s
        await asyncio.sleep(begins_s - now_s)


class Uploads:
    """Uploads the chunks of one backup, and tracks which are stored or in flight."""

    def __init__(
        self, repository: Repository, cluster_uid: str, lock: StoreLock, marks: BackupStatusMarkers, *, is_full: bool
    ) -> None:
        """With `is_full`, no stored chunk is reused."""
        self.cipher = repository.cipher
        self.lock = lock
        self.uploaded_bytes = 0
        self._marks = marks
        self._repository = repository
        self._cluster_uid = cluster_uid
        self._is_full = is_full
        self._stored: StoredChunks | None = None
        self._sizes: dict[str, int] = {}
        self._uploaded: set[str] = set()
        self._running: list[asyncio.Future[None]] = []

    async def expect(self, chunks: int) -> None:
        """Prepare to look up about so many chunks."""
        if not self._is_full:
            self._stored = await asyncio.to_thread(StoredChunks, self._repository, self._cluster_uid, chunks)

    async def look_up(self, chunks: Iterable[tuple[str, int]]) -> None:
        """Find out whether these chunks are stored, so that `has` knows."""
        if self._stored is not None:
            self._sizes |= await asyncio.to_thread(
                self._find_usable, self._stored, dict(chunks).keys() - self._uploaded
            )

    def has(self, name: str, size: int) -> bool:
        """Return whether a chunk is stored, or being uploaded."""
        return self._sizes.get(name) == size

    async def add(self, name: str, data: bytes) -> None:
        """Start uploading a chunk, and wait while too many uploads are in flight."""
        self._sizes[name] = len(data)
        self._uploaded.add(name)
        self.uploaded_bytes += len(data)
        self._running.append(asyncio.ensure_future(asyncio.to_thread(self._write, name, data)))
        while self._running and (len(self._running) >= TRANSFERS_AT_ONCE or self._running[0].done()):
            await self._running.pop(0)

    async def finish(self) -> None:
        """Wait until all chunks are stored."""
        while self._running:
            await self._running.pop(0)

    async def abandon(self) -> None:
        """Wait until no upload is in flight. Errors are dropped, because the first one is being raised already."""
        await asyncio.gather(*self._running, return_exceptions=True)

    def check_stored(self, files: tuple[BackedUpFile, ...]) -> None:
        """Raise BackupError unless the store lists the uploaded chunks, and the reused ones if that costs no more."""
        stored = StoredChunks(self._repository, self._cluster_uid, len(self._uploaded))
        sizes = {
            name: size for file in files for name, size in file.chunks if stored.is_listed or name in self._uploaded
        }
        usable = self._find_usable(stored, sizes)
        for name, size in sizes.items():
            if usable.get(name) != size:
                key = f"{self._repository.store.location}/{self._repository.chunk_key(self._cluster_uid, name)}"
                raise BackupError(f"{key} was lost during the backup, or is in an archive storage class")

    def _find_usable(self, stored: StoredChunks, names: Iterable[str]) -> dict[str, int]:
        return {
            name: info.size - self.cipher.overhead_bytes
            for name, info in stored.look_up(names).items()
            if not info.is_archived and not self._marks.has(name, "damaged")
        }

    def _write(self, name: str, data: bytes) -> None:
        self._repository.write_chunk(self._cluster_uid, name, data)
        if self._marks.has(name, "damaged"):
            self._marks.add(name, "verified")


class SnapshotCopy:
    """Copies one snapshot to the store."""

    def __init__(
        self,
        reader: SnapshotReader,
        uploads: Uploads,
        pacer: RateLimiter,
        progress: Progress,
        need: Callable[[str], None],
    ) -> None:
        """`need` is called with each chunk's name, so that the caller can protect the chunk from pruning."""
        self._reader = reader
        self._uploads = uploads
        self._pacer = pacer
        self._progress = progress
        self._need = need
        self._loop = asyncio.get_running_loop()
        self._owner = Identity(reader.description.cluster_id, reader.description.member).file_owner
        self.checkpoint = NO_CHECKPOINT  # of the snapshot, once `run` has read it
        self._digests: list[str] = []  # of the chunks of the current file
        self._done_bytes = 0  # of the files before it
        self._total_bytes = sum(file.bytes for file in reader.description.files)

    async def run(self, checked: Iterable[BackedUpFile]) -> tuple[BackedUpFile, ...]:
        """Copy the snapshot's files to the store.

        `checked` lists the files already verified by an earlier backup of this member with the same encryption key.

        Raises:
            CorruptData: a file of the member is damaged.
            BackupError: the member or the store failed.
        """
        files, root = [], checkpoint_name(self._reader.description.index)
        by_name, size = {each.name: each for each in checked}, limits.BACKUP_CHUNK_BYTES
        await self._uploads.expect(sum(-(-each.bytes // size) for each in self._reader.description.files))
        with contextlib.closing(ChunkedFiles(self._fetch_from_thread)) as view:
            try:
                for described in sorted(self._reader.description.files, key=lambda each: each.name != root):
                    earlier = by_name.get(described.name)
                    files.append(
                        file := await self._reuse(earlier, described) or await self._checksum_chunks(described)
                    )
                    for name, _ in file.chunks:
                        self._need(name)
                    view.set_files([file])
                    path = ROOT / file.name
                    if file.name == root:
                        self.checkpoint, _ = await asyncio.to_thread(load_root_file, view, path, self._owner)
                    elif earlier is None or earlier.chunks != file.chunks:
                        await asyncio.to_thread(check_file, view, path, described.bytes, self._owner, self.checkpoint)
                    for number, chunk in enumerate(file.chunks):
                        if not self._uploads.has(*chunk):
                            await self._fetch(file, number)
                    self._done_bytes += described.bytes
                    self._progress(self._done_bytes, self._total_bytes)
                await self._uploads.finish()
            finally:
                await self._uploads.abandon()
        return tuple(files)

    async def _reuse(self, earlier: BackedUpFile | None, file: pb.SnapshotFile) -> BackedUpFile | None:
        """Return an earlier copy if it has the same content as the member's file, and its chunks are still stored."""
        if earlier is None or not file.content_id:
            return None
        if (earlier.content_id, sum(size for _, size in earlier.chunks)) != (file.content_id, file.bytes):
            return None
        await self._uploads.look_up(earlier.chunks)
        return earlier if all(self._uploads.has(*chunk) for chunk in earlier.chunks) else None

    async def _checksum_chunks(self, file: pb.SnapshotFile) -> BackedUpFile:
        chunks, self._digests = [], []
        for offset in range(0, file.bytes, limits.BACKUP_CHUNK_BYTES):
            size = min(limits.BACKUP_CHUNK_BYTES, file.bytes - offset)
            await asyncio.to_thread(self._uploads.lock.acquire_or_renew)
            self._digests.append(await self._reader.checksum(file.name, offset, size))
            chunks.append((name := self._uploads.cipher.chunk_name(self._digests[-1]), size))
            await self._uploads.look_up(chunks[-1:])
            if self._uploads.has(name, size):
                await self._pacer.acquire(size // _CHECKSUM_SPEEDUP)
        return BackedUpFile(file.name, tuple(chunks), file.content_id)

    def _fetch_from_thread(self, file: BackedUpFile, number: int) -> bytes:
        return asyncio.run_coroutine_threadsafe(self._fetch(file, number), self._loop).result()

    async def _fetch(self, file: BackedUpFile, number: int) -> bytes:
        """Return a chunk from the member, and store it if the store lacks it."""
        (name, size), offset = file.chunks[number], number * limits.BACKUP_CHUNK_BYTES
        await asyncio.to_thread(self._uploads.lock.acquire_or_renew)
        data = await self._reader.read(file.name, offset, size, self._digests[number], self._pacer.acquire)
        if not self._uploads.has(name, size):
            await self._uploads.add(name, data)
        self._progress(self._done_bytes + offset + size, self._total_bytes)
        return data
