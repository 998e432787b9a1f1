"""The backups in one store: their layout, and finding, reading and verifying them.

    backups/<cluster uid>/<id>.json     manifests
    chunks/<cluster uid>/<sha256>       file content, which the backups of a cluster share
    locks/<cluster uid>/<kind>-<random> see `retention.py`

A restored cluster has a new UID, so it never changes or deletes the backups of its predecessor.
"""

import hashlib
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path, PurePosixPath
from typing import Final, NamedTuple, TypeVar

from sybline import limits
from sybline.backup.manifest import Manifest, decode_manifest, encode_manifest
from sybline.backup.store import BackupError, DirectoryStore, MissingObject, ObjectStore

LATEST: Final = "latest"
TRANSFERS_AT_ONCE: Final = 4
_MANIFEST_BYTES_MAX: Final = 256 * limits.MIB  # enough for the chunks of 20 TiB
T = TypeVar("T")
Progress = Callable[[int, int], None]  # Takes the bytes done and the total.


class DamagedChunk(BackupError):
    """A chunk is missing or fails its checksum."""


class NoBackup(BackupError):
    """The store is reachable and has no backup at all."""


class Listed(NamedTuple):
    """A backup in a listing."""

    id: str
    key: str
    manifest: Manifest | None
    problem: str = ""  # why there is no manifest


def open_repository(location: str, endpoint: str | None = None) -> "Repository":
    """Return the repository at an s3:// URL or in a directory."""
    if not location.startswith("s3://"):
        return Repository(DirectoryStore(Path(location)))
    from sybline.backup.s3 import S3Store  # boto3 takes long to import

    return Repository(S3Store(location, endpoint))


class Repository:
    """The backups in a store. Every method raises BackupError if the store fails."""

    def __init__(self, store: ObjectStore) -> None:
        self.store = store

    def backups(self, cluster_uid: str = "") -> list[Listed]:
        """Return the backups of one cluster or of all, oldest first."""
        found = []
        for key in self.store.list_objects(f"backups/{cluster_uid}".rstrip("/")):
            path = PurePosixPath(key)
            if path.suffix != ".json":
                continue
            try:
                data = self.store.get(key, _MANIFEST_BYTES_MAX)
            except MissingObject:  # expired since the listing
                continue
            try:
                found.append(Listed(path.stem, key, decode_manifest(data)))
            except BackupError as error:
                found.append(Listed(path.stem, key, None, str(error)))
        return sorted(found, key=lambda each: (each.id.partition("-")[0], len(each.id), each.id))

    def find(self, wanted: str, *, cluster_id: str = "", preferred: str = "") -> Manifest:
        """Return the backup with an id, or the latest.

        The latest is that of `cluster_id` if given, otherwise of `preferred`, otherwise of the store's only cluster.
        An unreadable manifest is never skipped silently, because an older backup lacks messages.
        """
        listed, where = self.backups(), self.store.location
        if not listed:
            raise NoBackup(f"there is no backup in {where}")
        clusters = sorted({each.manifest.cluster_id for each in listed if each.manifest})
        if cluster_id and cluster_id not in clusters:
            raise BackupError(f"{where} has no backup of cluster {cluster_id}, only of {', '.join(clusters)}")
        if wanted != LATEST:
            listed = [each for each in listed if each.id == wanted]
        elif not cluster_id and preferred in clusters:
            cluster_id = preferred
        elif not cluster_id and len(clusters) > 1:
            raise BackupError(f"{where} has backups of {', '.join(clusters)}: name the source cluster or a backup")
        listed = [each for each in listed if not each.manifest or cluster_id in ("", each.manifest.cluster_id)]
        if not listed:
            raise BackupError(f"there is no backup {wanted} in {where}; `sybline backup list` shows the ids")
        chosen = listed[-1]
        if chosen.manifest is None:
            raise BackupError(f"backup {chosen.id} cannot be used: {chosen.problem}; name another backup")
        return chosen.manifest

    def save(self, manifest: Manifest) -> None:
        """Store a manifest, which completes its backup."""
        self.store.put(f"backups/{manifest.cluster_uid}/{manifest.id}.json", encode_manifest(manifest))

    def chunk_sizes(self, cluster_uid: str) -> dict[str, int]:
        """Return the stored chunks of a cluster, by checksum."""
        listed = self.store.list_objects(f"chunks/{cluster_uid}")
        return {key.rpartition("/")[2]: info.size for key, info in listed.items()}

    @staticmethod
    def chunk_key(cluster_uid: str, sha256: str) -> str:
        return f"chunks/{cluster_uid}/{sha256}"

    def read_chunk(self, cluster_uid: str, sha256: str) -> bytes:
        """Return a verified chunk, or raise DamagedChunk."""
        key = self.chunk_key(cluster_uid, sha256)
        try:
            data = self.store.get(key, limits.BACKUP_CHUNK_BYTES + 1)
        except MissingObject as error:
            raise DamagedChunk(str(error)) from error
        if hashlib.sha256(data).hexdigest() != sha256:
            raise DamagedChunk(f"{self.store.location}/{key} fails its checksum")
        return data

    def verify(self, manifests: Iterable[Manifest], progress: Progress) -> dict[str, list[str]]:
        """Read each chunk of these backups once, and return the problems of each backup by its id."""
        needs = {each.id: {(each.cluster_uid, *chunk) for chunk in each.chunks()} for each in manifests}
        chunks = sorted(set().union(*needs.values()))

        def check(chunk: tuple[str, str, int]) -> str:
            try:
                self.read_chunk(*chunk[:2])
            except DamagedChunk as error:
                return str(error)
            return ""

        problems, done, total = {}, 0, sum(size for *_, size in chunks)
        for chunk, problem in zip(chunks, map_ahead(check, chunks), strict=True):
            if problem:
                problems[chunk] = problem
            done += chunk[2]
            progress(done, total)
        return {name: [text for chunk, text in problems.items() if chunk in own] for name, own in needs.items()}


Item = TypeVar("Item")


def map_ahead(function: Callable[[Item], T], items: Iterable[Item]) -> Iterator[T]:
    """Yield the results in order, computing only TRANSFERS_AT_ONCE ahead, so that memory stays bounded."""
    with ThreadPoolExecutor(TRANSFERS_AT_ONCE, "transfer") as pool:
        running: deque[Future[T]] = deque()
        for item in items:
            running.append(pool.submit(function, item))
            if len(running) >= TRANSFERS_AT_ONCE:
                yield running.popleft().result()
        while running:
            yield running.popleft().result()
