"""Which backup is the latest, and what pruning may delete."""

import hashlib
import os
from pathlib import Path

import pytest

from sybline.backup.manifest import BackedUpFile, Manifest
from sybline.backup.repository import NoBackup, Repository, open_repository
from sybline.backup.retention import LOCK_S, StoreLock, prune
from sybline.backup.store import BackupError
from sybline.cli.main import main

UID, OTHER_UID = "a" * 16, "b" * 16


@pytest.fixture
def repository(tmp_path: Path) -> Repository:
    return open_repository(str(tmp_path))


def add(
    repository: Repository, index: int, *contents: bytes, uid: str = UID, cluster: str = "orders", time_s: int = 0
) -> Manifest:
    chunks = tuple((hashlib.sha256(each).hexdigest(), len(each)) for each in contents)
    for (sha256, _), content in zip(chunks, contents, strict=True):
        repository.store.put(repository.chunk_key(uid, sha256), content)
    manifest = Manifest((time_s or index) * 1000, cluster, uid, 1, index, 1, 3, (), (BackedUpFile("log", chunks),))
    repository.save(manifest)
    return manifest


def damage(tmp_path: Path, manifest: Manifest) -> None:
    [path] = tmp_path.rglob(f"{manifest.id}.json")
    path.write_bytes(path.read_bytes().replace(b'"term":1', b'"term":2'))


def test_pruning_keeps_shared_chunks_other_clusters_and_the_newest_backup_despite_a_wrong_clock(
    repository: Repository,
) -> None:
    predecessor = add(repository, 1, b"old", uid=OTHER_UID)
    add(repository, 2, b"old", b"shared", time_s=99)
    newest = add(repository, 3, b"shared", b"new")
    assert prune(repository, UID, 1) == 1
    assert [each.manifest for each in repository.backups()] == [predecessor, newest]
    assert repository.chunk_sizes(UID) == dict(newest.chunks())
    assert not any(repository.verify([predecessor, newest], lambda *_: None).values())


def test_pruning_spares_the_chunks_of_a_running_backup_until_its_lock_expires(
    repository: Repository, tmp_path: Path
) -> None:
    add(repository, 1, b"kept")
    StoreLock(repository, UID, "backup").hold()
    repository.store.put(repository.chunk_key(UID, "c" * 64), b"just uploaded")
    prune(repository, UID, 1)
    assert len(repository.chunk_sizes(UID)) == 2
    [lock] = (tmp_path / "locks" / UID).iterdir()
    os.utime(lock, (0, lock.stat().st_mtime - LOCK_S["backup"] - 1))
    prune(repository, UID, 1)
    assert len(repository.chunk_sizes(UID)) == 1
    assert not lock.exists()


def test_a_damaged_manifest_is_not_skipped_not_counted_and_keeps_its_chunks(
    repository: Repository, tmp_path: Path
) -> None:
    good = add(repository, 1, b"one")
    damage(tmp_path, add(repository, 2, b"two"))
    with pytest.raises(BackupError, match="fails its checksum; name another backup"):
        repository.find("latest")
    with pytest.raises(BackupError, match="unused chunks stay"):
        prune(repository, UID, 1)
    assert (repository.find(good.id), len(repository.chunk_sizes(UID))) == (good, 2)
    add(repository, 3, b"three")
    assert prune(repository, UID, 1) == 2


def test_the_latest_backup_is_never_guessed_among_several_clusters(repository: Repository) -> None:
    with pytest.raises(NoBackup):
        repository.find("latest")
    orders = add(repository, 1, b"one")
    assert repository.find("latest", preferred="staging") == orders
    staging = add(repository, 2, b"two", uid=OTHER_UID, cluster="staging")
    assert repository.find("latest", preferred="orders") == orders
    assert repository.find("latest", cluster_id="staging", preferred="orders") == staging
    with pytest.raises(BackupError, match="has backups of orders, staging"):
        repository.find("latest", preferred="third")


@pytest.mark.parametrize(
    ("line", "text"),
    [
        ("backup", "required: --to"),
        ("backup --to gs://bucket", "must be s3://BUCKET/PREFIX"),
        ("backup --to s3:/bucket", "must be s3://BUCKET/PREFIX"),
        ("backup --to dir --keep 0", "a whole number from 1"),
        ("backup list --from dir --endpoint localhost:1", "must be https://HOST"),
        ("restore", "required: --from"),
    ],
)
def test_wrong_arguments_are_named(line: str, text: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="2"):
        main(line.split())
    assert text in capsys.readouterr().err
