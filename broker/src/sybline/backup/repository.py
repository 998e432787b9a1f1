"""The backups in one store: their layout, and reading and writing manifests and chunks.

    backups/<cluster uid>/<id>.json     manifests
    backups/<cluster uid>/…             see `rollbacks.py` and `pacing.py`
    chunks/<cluster uid>/<name>         file content, which the backups of a cluster share
    marks/<cluster uid>/…               see `marks.py`
    locks/<cluster uid>/…               see `locks.py`

A restored cluster has a new UID, so it never changes or deletes the backups of its predecessor.
"""

import contextlib
import re
import sys
import threading
from collections import Counter, OrderedDict, deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Final

from sybline import limits
from sybline.backup import rollbacks
from sybline.backup.encryption import PLAIN, Cipher, EncryptionKey
from sybline.backup.manifest import ListedBackup, Manifest, ManifestRead, decode_manifest, encode_manifest
from sybline.backup.marks import BackupStatusMarkers
from sybline.backup.store import (
    BackupError,
    DirectoryStore,
    MissingObject,
    ObjectInfo,
    ObjectStore,
    UnreadableObject,
    WriteFailed,
)

TRANSFERS_AT_ONCE: Final = 4
_READS: Final = 2  # of an object that fails its checksum, because the transfer may have damaged it
_MANIFEST_BYTES_MAX: Final = 256 * limits.MIB  # enough for the chunks of 20 TiB
_CACHED_ROWS_MAX: Final = 20_000  # Chunks and files in the manifests that stay in memory; about 5 MiB.
_ROWS_PER_MANIFEST: Final = 20
_TIME: Final = r"\d{4}(?:0[1-9]|1[0-2])(?:0[1-9]|[12]\d|3[01])T(?:[01]\d|2[0-3])[0-5]\d[0-5]\dZ"
_MANIFEST_KEY: Final = re.compile(rf"backups/([0-9a-f]{{16}})/({_TIME}-\d{{1,20}})\.json")
_CHUNK_KEY: Final = re.compile(r"chunks/([0-9a-f]{16})/[0-9a-f]{64}(?:\.[0-9a-f]{8}\.tmp)?")  # or a killed upload
Progress = Callable[[int, int], None]  # Takes the bytes done and the total.


class DamagedChunk(BackupError):
    """A chunk is missing or archived, or fails its checksum."""


def open_store(location: str, endpoint: str | None = None, addressing_style: str | None = None) -> ObjectStore:
    """Return the store at an s3:// URL or in a directory."""
    if not location.startswith("s3://"):
        return DirectoryStore(Path(location))
    from sybline.backup.s3 import S3Store  # boto3 takes long to import

    return S3Store(location, endpoint, addressing_style)


class Repository:
    """The backups in a store. Every method raises BackupError if the store fails."""

    def __init__(self, store: ObjectStore, key: EncryptionKey | None = None) -> None:
        self.store = store
        self.cipher = key or PLAIN  # for new backups
        self._key = key
        self._recent: OrderedDict[ListedBackup, ManifestRead] = OrderedDict()  # the least recently used first
        self._recent_rows = 0
        self._recent_lock = threading.Lock()

    def backups(self, cluster_uid: str = "") -> list[ListedBackup]:
        """Return the backups of one cluster or of all, sorted by their times. No manifest is read."""
        keys = self.store.list_objects(f"backups/{cluster_uid}".rstrip("/"))
        rollbacks_since = Counter[tuple[str, str]]()
        for record in filter(None, map(rollbacks.RECORD_KEY.fullmatch, keys)):
            rollbacks_since.update((record[1], each) for each in rollbacks.read_record(self.store, record[0]) or ())
        load = self._load_manifest
        found = [
            ListedBackup(name[2], sys.intern(name[1]), keys[name[0]], load, rollbacks_since[name[1], name[2]])
            for name in filter(None, map(_MANIFEST_KEY.fullmatch, keys))
        ]
        return sorted(found, key=lambda each: (each.id.partition("-")[0], each.index))

    def _load_manifest(self, backup: ListedBackup) -> ManifestRead:
        with self._recent_lock:
            if backup in self._recent:
                self._recent.move_to_end(backup)
                return self._recent[backup]
        read = self._read_manifest(backup)
        with self._recent_lock:
            if not read.is_gone and backup not in self._recent:
                self._recent[backup] = read
                self._recent_rows += _count_rows(read)
            while self._recent_rows > _CACHED_ROWS_MAX and len(self._recent) > 1:
                self._recent_rows -= _count_rows(self._recent.popitem(last=False)[1])
        return read

    def _read_manifest(self, backup: ListedBackup) -> ManifestRead:
        for _ in range(_READS):
            try:
                data = self.store.get(backup.key, _MANIFEST_BYTES_MAX)
            except MissingObject:
                return ManifestRead(None, "it has just been deleted", is_unknown=True, is_gone=True)
            except BackupError as error:  # One object that always fails must not hide the other backups.
                return ManifestRead(None, str(error), is_unknown=not isinstance(error, UnreadableObject))
            try:
                manifest = decode_manifest(data, self._key)
            except BackupError as error:
                problem = str(error)
                continue
            if (manifest.cluster_uid, manifest.id) == (backup.cluster_uid, backup.id):
                return ManifestRead(manifest)
            return ManifestRead(None, f"its manifest is that of {manifest.cluster_uid}/{manifest.id}", is_misnamed=True)
        return ManifestRead(None, problem)

    def find(self, backup: Manifest | ListedBackup) -> ListedBackup | None:
        """Return a backup as the store lists it now, or None if it does not exist."""
        folder, name = f"backups/{backup.cluster_uid}", f"{backup.id}.json"
        stored = self.store.list_objects(folder, name).get(f"{folder}/{name}")
        return stored and ListedBackup(backup.id, backup.cluster_uid, stored, self._load_manifest)

    def save(self, manifest: Manifest) -> None:
        """Store a manifest, which completes its backup."""
        self.store.put(f"backups/{manifest.cluster_uid}/{manifest.id}.json", encode_manifest(manifest, self._key))

    def status_markers(self, cluster_uid: str) -> BackupStatusMarkers:
        """Return the status marks (pinned, verified, damaged) of a cluster's backups and chunks."""
        return BackupStatusMarkers(self.store, cluster_uid)

    def cipher_of(self, manifest: Manifest) -> Cipher:
        """Return the cipher of a backup, or raise BackupError if it needs a different encryption key."""
        if not manifest.key_id:
            return PLAIN
        if self._key is None:
            raise BackupError(f"backup {manifest.id} is encrypted, and no encryption key was given")
        if self._key.key_id != manifest.key_id:
            ids = f"needs the key with the id {manifest.key_id}, and this one has {self._key.key_id}"
            raise BackupError(f"wrong encryption key: backup {manifest.id} {ids}")
        return self._key

    def chunks(self, cluster_uid: str, prefix: str = "") -> dict[str, ObjectInfo]:
        """Return the stored chunks of a cluster whose names begin with `prefix`, by name."""
        found, chunks = self.store.list_objects(f"chunks/{cluster_uid}", prefix), {}
        while found:  # One entry at a time, so that a long listing is in memory only once.
            key, info = found.popitem()
            if _CHUNK_KEY.fullmatch(key):
                chunks[key.rpartition("/")[2]] = info
        return chunks

    def uids_with_chunks(self) -> set[str]:
        """Return the cluster UIDs that have chunks."""
        return {found[1] for key in self.store.list_objects("chunks") if (found := _CHUNK_KEY.fullmatch(key))}

    @staticmethod
    def chunk_key(cluster_uid: str, name: str) -> str:
        return f"chunks/{cluster_uid}/{name}"

    def write_chunk(self, cluster_uid: str, name: str, data: bytes) -> None:
        """Store a chunk. If the store rejects the write, an existing intact copy counts as success."""
        key = self.chunk_key(cluster_uid, name)
        try:
            self.store.put(key, self.cipher.seal(name, data))
        except WriteFailed:
            with contextlib.suppress(BackupError):
                self._read(key, name, self.cipher)
                return
            raise

    def read_chunk(self, manifest: Manifest, name: str) -> bytes:
        """Return a verified chunk, or raise DamagedChunk."""
        return self._read(self.chunk_key(manifest.cluster_uid, name), name, self.cipher_of(manifest))

    def _read(self, key: str, name: str, cipher: Cipher) -> bytes:
        for _ in range(_READS):
            try:
                stored = self.store.get(key, limits.BACKUP_CHUNK_BYTES + cipher.overhead_bytes + 1)
            except UnreadableObject as error:
                raise DamagedChunk(str(error)) from error
            if (data := cipher.unseal(name, stored)) is not None:
                return data
        raise DamagedChunk(f"{self.store.location}/{key} fails its checksum")


def _count_rows(read: ManifestRead) -> int:
    return _ROWS_PER_MANIFEST + sum(1 + len(file.chunks) for file in (read.manifest.files if read.manifest else ()))


def map_with_prefetch[Item, T](function: Callable[[Item], T], items: Iterable[Item]) -> Iterator[T]:
    """Map `function` over `items` in threads, in order. At most TRANSFERS_AT_ONCE run ahead, to bound memory."""
    with ThreadPoolExecutor(TRANSFERS_AT_ONCE, "transfer") as pool:
        running: deque[Future[T]] = deque()
        for item in items:
            running.append(pool.submit(function, item))
            if len(running) >= TRANSFERS_AT_ONCE:
                yield running.popleft().result()
        while running:
            yield running.popleft().result()
