"""Backup repositories with made-up backups, in a directory or in memory."""

import hashlib
from collections import Counter

from sybline.backup.deletion import PruneResult
from sybline.backup.expiry import RetentionPolicy
from sybline.backup.manifest import BackedUpFile, Manifest
from sybline.backup.repository import Repository
from sybline.backup.retention import Pruning
from sybline.backup.store import BackupError, MissingObject, ObjectInfo, ObjectStore

UID, OTHER_UID = "a" * 16, "b" * 16
DAY_S = 86_400


def add(
    repository: Repository,
    index: int,
    *contents: bytes,
    uid: str = UID,
    time_s: int = 0,
    is_verified: bool = True,
    is_current: bool = False,
) -> Manifest:
    """Store a backup. With `is_current`, it is as this release takes it, and otherwise as release 0.3.0 did."""
    chunks = tuple((hashlib.sha256(each).hexdigest(), len(each)) for each in contents)
    for (name, _), content in zip(chunks, contents, strict=True):
        repository.write_chunk(uid, name, content)
    files = (BackedUpFile("log-0000000001", chunks, "an id" if is_current else ""),)
    manifest = Manifest((time_s or index) * 1000, "orders", uid, 1, index, 1, 3, (), files, is_checked=is_current)
    repository.save(manifest)
    if is_verified:
        repository.status_markers(uid).add(manifest.id, "verified")
    return manifest


def prune(repository: Repository, keep: int | None = None, keep_for_days: int = 0) -> PruneResult:
    return Pruning(repository, UID, print).run(RetentionPolicy(keep, keep_for_days * DAY_S * 1000 or None))


def indexes(repository: Repository) -> list[int]:
    return sorted(each.index for each in repository.backups())


class MemoryStore(ObjectStore):
    """A store that counts its requests, and whose clock advances with each write."""

    location = "memory"

    def __init__(self) -> None:
        self.objects: dict[str, tuple[bytes, float]] = {}
        self.requests = Counter[str]()
        self.now_s = 0.0
        self.undeletable: tuple[str, ...] = ()  # prefixes

    def put(self, key: str, data: bytes) -> None:
        self.now_s += 0.001
        self.objects[key] = data, self.now_s

    def get(self, key: str, _bytes_max: int) -> bytes:
        self.requests[key.partition("/")[0]] += 1
        if key not in self.objects:
            raise MissingObject(key)
        return self.objects[key][0]

    def delete(self, key: str) -> None:
        if key.startswith(self.undeletable):
            raise BackupError(f"cannot delete {key}")
        self.objects.pop(key, None)

    def list_objects(self, folder: str, prefix: str = "") -> dict[str, ObjectInfo]:
        stem = f"{folder}/{prefix}"
        found = {key: ObjectInfo(len(data), at) for key, (data, at) in self.objects.items() if key.startswith(stem)}
        self.requests["listed"] += len(found)
        return found
