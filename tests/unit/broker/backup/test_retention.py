"""What pruning and `sybline backup delete` may delete. The backups here are made up, and marked as verified."""

import hashlib
import os
import random
from pathlib import Path

import pytest

from sybline.backup import successors
from sybline.backup.encryption import EncryptionKey, load_key
from sybline.backup.locks import LOCK_S, StoreLock
from sybline.backup.manifest import BackedUpFile, Manifest, decode_manifest, encode_manifest
from sybline.backup.repository import Repository
from sybline.backup.store import BackupError, DirectoryStore, WriteFailed
from sybline.cli.main import main
from sybline.clock import SystemClock
from tests.support.backup_repositories import DAY_S, OTHER_UID, UID, add, indexes, prune


def written_earlier(repository: Repository, manifest: Manifest, by_s: float = 60) -> None:
    path = Path(repository.store.location, repository.find(manifest).key)
    os.utime(path, (0, path.stat().st_mtime - by_s))


def test_pruning_spares_shared_chunks_backups_of_other_clusters_and_the_newest_backup_despite_clock_skew(
    repository: Repository,
) -> None:
    add(repository, 1, b"old", uid=OTHER_UID)
    written_earlier(repository, add(repository, 2, b"old", b"shared", time_s=99))
    newest = add(repository, 3, b"shared", b"new")
    assert prune(repository, 1).freed_bytes == len(b"old")
    assert indexes(repository) == [1, 3]
    assert (repository.chunks(UID).keys(), len(repository.chunks(OTHER_UID))) == (dict(newest.chunks()).keys(), 1)
    assert len(repository.store.list_objects(f"marks/{UID}")) == 1


def test_backup_is_retained_by_count_age_or_pin(repository: Repository, tmp_path: Path) -> None:
    first, *_ = [
        add(repository, 10 - days, time_s=SystemClock().wall_ms() // 1000 - days * DAY_S - 60)
        for days in range(9, 0, -1)
    ]
    assert main(["backup", "pin", "--from", str(tmp_path), first.id]) == 0
    assert main(["backup", "prune", "--from", str(tmp_path), "--keep", "1", "--dry-run"]) == 0
    assert main(["backup", "prune", "--from", str(tmp_path), "--keep", "2", "--keep-for", "5d", "--yes"]) == 0
    assert indexes(repository) == [1, 6, 7, 8, 9]
    prune(repository, 3, keep_for_days=1)
    assert indexes(repository) == [1, 7, 8, 9]
    assert main(["backup", "delete", "--from", str(tmp_path), UID]) == 1, "one of them is pinned"
    assert main(["backup", "unpin", "--from", str(tmp_path), first.id]) == 0
    prune(repository, keep_for_days=1)
    assert indexes(repository) == [9]
    assert main(["backup", "delete", "--from", str(tmp_path), UID]) == 2, "there is no terminal to ask on"
    assert main(["backup", "delete", "--from", str(tmp_path), UID, "--yes"]) == 0
    assert not any(path.is_file() for path in tmp_path.rglob("*"))


def test_last_verified_backup_is_never_deleted(repository: Repository) -> None:
    add(repository, 1, b"one", is_verified=False)
    add(repository, 2, b"two", is_verified=False)
    assert "no newer one is known to restore" in prune(repository, 1).problems[-1]
    add(repository, 3, b"three")
    lost = add(repository, 4, b"four")
    repository.store.delete(repository.chunk_key(UID, next(lost.chunks())[0]))
    add(repository, 5, b"five", is_verified=False)
    prune(repository, 1)
    assert 3 in indexes(repository)
    add(repository, 6, b"six")
    prune(repository, 1)
    assert indexes(repository) == [6]


def test_verified_backup_with_a_truncated_chunk_does_not_allow_pruning_older_ones(repository: Repository) -> None:
    add(repository, 1, b"one")
    [(name, _)] = add(repository, 2, b"two").chunks()
    repository.store.put(repository.chunk_key(UID, name), b"tw")
    prune(repository, 1)
    assert indexes(repository) == [1, 2]


def corrupt(repository: Repository, content: bytes) -> None:
    repository.store.put(repository.chunk_key(UID, hashlib.sha256(content).hexdigest()), bytes(len(content)))


def test_expiring_a_backup_reads_only_the_change_to_the_next_one_and_a_bounded_sample(
    repository: Repository, monkeypatch: pytest.MonkeyPatch
) -> None:
    contents, read, read_chunk = [b"%02d" % number for number in range(20)], [], repository.read_chunk
    for index in (10, 11, 20):
        add(repository, index, *contents[:index], is_verified=False, is_current=True)
    monkeypatch.setattr(successors, "_SAMPLE_BYTES", 4)
    monkeypatch.setattr(repository, "read_chunk", lambda *args: read.append(data := read_chunk(*args)) or data)
    assert (prune(repository, 2).problems, indexes(repository)) == ([], [11, 20])
    assert contents[10] in read
    assert 2 <= len(read) <= 3


@pytest.mark.slow
def test_pruning_leaves_a_restorable_backup_whichever_chunks_are_silently_corrupted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(successors, "_SAMPLE_BYTES", 0)
    contents, deleted = [b"%d" % number for number in range(6)], 0
    for seed in range(40):
        rng, repository = random.Random(seed), Repository(DirectoryStore(tmp_path / str(seed)))
        backups = {index: rng.sample(contents, 3) for index in range(1, 6)}
        for index, own in backups.items():
            add(repository, index, *own, is_verified=rng.random() < 0.5, is_current=True)
        bad = rng.sample(contents, rng.randint(1, 2))
        for content in bad:
            corrupt(repository, content)
        deleted += len(prune(repository, rng.randint(1, 2)).deleted)
        restorable = [index for index, own in backups.items() if {*own}.isdisjoint(bad)]
        assert {*restorable[-1:]} <= {*indexes(repository)}, f"seed {seed}"
    assert deleted > 40


def test_pruning_without_the_encryption_key_needs_a_newer_verified_backup(repository: Repository) -> None:
    key = EncryptionKey(b"k" * 32)
    for index in (1, 2):
        files = (BackedUpFile("log-0000000001", (), "an id"),)
        newest = Manifest(index, "orders", UID, 1, index, 1, 3, (), files, key_id=key.key_id, is_checked=True)
        Repository(repository.store, key).save(newest)
    assert "no encryption key was given" in prune(repository, 1).problems[0]
    repository.status_markers(UID).add(newest.id, "verified")
    assert (prune(repository, 1).problems, indexes(repository)) == ([], [2])


def test_a_command_gives_up_its_lock_after_its_machine_was_suspended(
    repository: Repository, monkeypatch: pytest.MonkeyPatch
) -> None:
    lock = StoreLock(repository.store, UID, "prune")
    lock.acquire_or_renew()
    later_ms = SystemClock().wall_ms() + LOCK_S["prune"] * 1000
    monkeypatch.setattr(SystemClock, "wall_ms", lambda _: later_ms)
    with pytest.raises(BackupError, match="may have expired"):
        lock.acquire_or_renew()


def test_pruning_spares_the_chunks_of_a_running_backup_until_its_lock_expires(
    repository: Repository, tmp_path: Path
) -> None:
    add(repository, 1, b"kept")
    StoreLock(repository.store, UID, "backup").acquire_or_renew()
    repository.store.put(repository.chunk_key(UID, "c" * 64), b"just uploaded")
    assert prune(repository, 1).is_deferred
    assert len(repository.chunks(UID)) == 2
    [lock] = (tmp_path / "locks" / UID).iterdir()
    os.utime(lock, (0, lock.stat().st_mtime - LOCK_S["backup"] - 1))
    prune(repository, 1)
    assert len(repository.chunks(UID)) == 1
    assert not lock.exists()


def test_pruning_frees_space_when_the_backup_store_is_too_full_to_write_a_lock(
    repository: Repository, monkeypatch: pytest.MonkeyPatch
) -> None:
    def put(key: str, data: bytes) -> None:
        if len(repository.chunks(UID)) > 2:
            raise WriteFailed("the quota is exceeded")
        DirectoryStore.put(repository.store, key, data)

    for index in range(1, 6):
        add(repository, index, b"%d" % index)
    monkeypatch.setattr(repository.store, "put", put)
    assert (prune(repository, 1).freed_bytes, len(repository.chunks(UID))) == (4, 1)


def test_damaged_manifest_does_not_count_toward_retention_and_its_chunks_are_kept(
    repository: Repository, tmp_path: Path
) -> None:
    add(repository, 1, b"one")
    [path] = tmp_path.rglob(f"{add(repository, 2, b'two').id}.json")
    path.write_bytes(path.read_bytes().replace(b'"term":1', b'"term":2'))
    assert "unused chunks stay" in prune(repository, 1).problems[0]
    assert (indexes(repository), len(repository.chunks(UID))) == ([1, 2], 2)
    add(repository, 3, b"three")
    assert len(prune(repository, 1).deleted) == 2


def test_encryption_key_ignores_file_encoding_and_line_breaks(tmp_path: Path) -> None:
    text, ids = "0123456789abcdef" * 3, set()
    for saved in (text, f"{text}\r\n", f"{text[:20]}\n{text[20:]}\n"):
        for encoding in ("utf-8", "utf-8-sig", "utf-16"):
            (tmp_path / "key").write_bytes(saved.encode(encoding))
            ids.add(load_key(tmp_path / "key").key_id)
    assert len(ids) == 1
    (tmp_path / "key").write_text("a short password")
    with pytest.raises(BackupError, match="must have 32 to"):
        load_key(tmp_path / "key")


def test_without_the_key_nobody_can_forge_a_manifest_or_swap_chunks() -> None:
    key = EncryptionKey(b"k" * 32)
    manifest = Manifest(0, "orders", UID, 1, 1, 1, 3, (), (), key_id=key.key_id)
    assert decode_manifest(encode_manifest(manifest, key), None) == manifest
    with pytest.raises(BackupError, match="without the encryption key"):
        decode_manifest(encode_manifest(manifest, EncryptionKey(b"x" * 32)), key)
    assert (key.unseal("one", key.seal("one", b"1")), key.unseal("two", key.seal("one", b"1"))) == (b"1", None)


@pytest.mark.parametrize(
    ("line", "text"),
    [
        ("backup", "required: --to"),
        ("backup --to gs://bucket", "must be s3://BUCKET/PREFIX"),
        ("backup --to s3:/bucket", "must be s3://BUCKET/PREFIX"),
        ("backup --to dir --keep 0", "a whole number from 1"),
        ("backup list --from dir --endpoint localhost:1", "must be https://HOST"),
        ("backup prune --from dir --keep-for 30", "a duration such as 30d"),
        ("restore", "required: --from"),
    ],
)
def test_invalid_arguments_are_reported(line: str, text: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="2"):
        main(line.split())
    assert text in capsys.readouterr().err


def test_pruning_keeps_the_requested_number_of_hourly_and_daily_backups(repository: Repository, tmp_path: Path) -> None:
    times = [
        "0 23:00",
        "1 08:00",
        "1 09:00",
        "2 10:00",
        "2 23:55",
        "3 00:05",
        "3 02:00",
        "3 02:55",
        "3 05:00",
        "3 05:05",
    ]
    for index, text in enumerate(times, 1):
        time_s = int(text[0]) * DAY_S + int(text[2:4]) * 3_600 + int(text[5:]) * 60
        add(repository, index, time_s=time_s, is_verified=text == "1 08:00", is_current=True)
    command = ["backup", "prune", "--from", str(tmp_path), "--keep-hourly", "2", "--keep-daily", "3"]
    before = sorted(tmp_path.rglob("*"))
    assert (main(command), sorted(tmp_path.rglob("*"))) == (2, before), "there is no terminal to ask on"
    assert main([*command, "--yes"]) == 0
    assert [times[index - 1] for index in indexes(repository)] == ["1 08:00", "2 23:55", "3 02:55", "3 05:05"]
