"""What pruning needs before it deletes, and what that costs in a store with a long history."""

import hashlib
import os
from pathlib import Path

import pytest
from msgspec import structs

from sybline.backup import pacing, protection, rollbacks, stored_chunks
from sybline.backup.expiry import RetentionPolicy
from sybline.backup.history import BackupGone, choose_backup, group_by_cluster_uid
from sybline.backup.locks import LOCK_S, StoreLock
from sybline.backup.manifest import Manifest
from sybline.backup.repository import Repository
from sybline.backup.retention import Pruning
from sybline.backup.store import BackupError, MissingObject, WriteFailed
from tests.support.backup_repositories import UID, MemoryStore, add, indexes, prune


def with_history(count: int) -> MemoryStore:
    store = MemoryStore()
    for index in range(1, count + 1):
        add(Repository(store), index, b"shared", b"%d" % index, is_verified=False, is_current=True)
    return store


def back_up(store: MemoryStore, index: int, keep: int, *, since_sweep: int = 1, time_s: int = 0) -> Pruning:
    """Add a backup and prune, as a new process would."""
    repository = Repository(store)
    earlier = group_by_cluster_uid(repository.backups())[UID]
    new = add(repository, index, b"shared", b"%d" % index, time_s=time_s, is_verified=False, is_current=True)
    store.requests.clear()
    pruning = Pruning(repository, UID, print)
    pruning.run_after_backup(RetentionPolicy(keep), earlier, structs.replace(new, since_sweep=since_sweep))
    return pruning


# --- cost ---
def test_run_reads_the_same_few_manifests_whatever_the_history_and_frees_chunks_at_the_next_sweep() -> None:
    reads = set()
    for count in (100, 200):
        store = with_history(count)
        assert [each.index for each in back_up(store, 1_000, count).result.deleted] == [1]
        reads.add(store.requests["backups"])
        assert back_up(store, 1_001, count, since_sweep=0).result.freed_bytes == len(b"12")
    [same] = reads
    assert same < 25


def test_lowering_the_retention_frees_the_chunks_in_the_same_run() -> None:
    store = with_history(130)
    assert len(back_up(store, 1_000, 100).result.deleted) == 31
    assert len(Repository(store).chunks(UID)) == 101


@pytest.mark.parametrize("undeletable", ["", "backups/"])
def test_nothing_is_downloaded_again_while_the_store_rejects_deletions(undeletable: str) -> None:
    store = with_history(30)
    store.undeletable = (undeletable,)
    assert "cannot delete" in back_up(store, 31, 2).result.problems[0]
    assert back_up(store, 32, 2).result.problems == ["the store rejects deletions; expired backups that stay: 30"]
    assert not store.requests["chunks"]
    store.now_s += pacing.PAUSE_S
    assert "cannot delete" in back_up(store, 33, 2).result.problems[0]
    store.undeletable = ()
    assert [each.index for each in back_up(store, 34, 2).remaining] == [33, 34]
    assert len(store.list_objects("backups")) == 2


def test_backups_with_a_former_key_expire_only_in_runs_that_sweep() -> None:
    store = MemoryStore()
    Repository(store).save(Manifest(1_000, "orders", UID, 1, 1, 1, 3, (), (), key_id="former"))
    assert not back_up(store, 2, 1).result.deleted
    assert [each.index for each in back_up(store, 3, 1, since_sweep=0).remaining] == [3]


def test_one_undeletable_backup_does_not_keep_the_others() -> None:
    store = with_history(5)
    store.undeletable = (Repository(store).backups()[0].key,)
    for index in (6, 7):
        assert [each.index for each in back_up(store, index, 1).remaining] == [1, index]


def test_few_chunks_are_looked_up_without_listing_all(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stored_chunks, "_OBJECTS_PER_LISTING", 10)
    store = MemoryStore()
    names = [hashlib.sha256(b"%d" % number).hexdigest() for number in range(1_000)]
    for name in names[1:]:
        store.put(Repository.chunk_key(UID, name), b"")
    for expected, is_listed in ((2, False), (1_000, True)):
        store.requests.clear()
        assert [*stored_chunks.StoredChunks(Repository(store), UID, expected).look_up(names[:2])] == names[1:2]
        assert (store.requests["listed"] > 100) == is_listed


# --- rollbacks ---
def test_run_keeps_its_own_backup_even_if_it_is_the_oldest_by_index_and_by_time() -> None:
    store = with_history(5)
    assert 0 in [each.index for each in back_up(store, 0, 1, time_s=1).remaining]


def test_rollback_record_orders_backups_against_their_indexes_and_times_until_they_are_gone(
    repository: Repository,
) -> None:
    add(repository, 50, b"abandoned")
    rollbacks.write_record(repository.store, UID, "new", repository.backups())
    new = add(repository, 7, b"new")
    assert choose_backup(repository.backups(), "latest", "the store") == new
    prune(repository, 1)
    assert (indexes(repository), len(repository.store.list_objects("backups"))) == ([7], 1)


def test_damaged_rollback_record_fails_latest_and_prunes_nothing_newer(repository: Repository, tmp_path: Path) -> None:
    add(repository, 50, b"abandoned")
    rollbacks.write_record(repository.store, UID, "new", repository.backups())
    add(repository, 7, b"new", time_s=60)
    [record] = tmp_path.rglob("rollback-*")
    record.write_bytes(record.read_bytes()[:-1])
    with pytest.raises(BackupError, match="no clear order"):
        choose_backup(repository.backups(), "latest", "the store")
    assert not prune(repository, 1).deleted


# --- damaged and foreign objects ---
def test_misnamed_manifest_and_its_chunks_stay(repository: Repository, tmp_path: Path) -> None:
    add(repository, 2, b"two")
    path = tmp_path / repository.find(add(repository, 9, b"nine")).key
    path.rename(path.with_name("19700101T000001Z-1.json"))
    assert "its age is unknown" in prune(repository, 1).problems[0]
    assert (indexes(repository), len(repository.chunks(UID))) == ([1, 2], 2)


def test_file_that_is_no_chunk_stays(repository: Repository, tmp_path: Path) -> None:
    add(repository, 1, b"one")
    for name in ("notes.txt", f"{'c' * 64}.0123abcd.tmp"):
        (tmp_path / "chunks" / UID / name).write_bytes(b"12345")
    assert prune(repository, 1).freed_bytes == 5
    assert (tmp_path / "chunks" / UID / "notes.txt").exists()


def test_chunks_stay_if_a_listed_manifest_is_reported_as_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    store = with_history(1)

    def get(key: str, _bytes_max: int) -> bytes:
        raise MissingObject(key)

    monkeypatch.setattr(store, "get", get)
    assert "unused chunks stay" in prune(Repository(store), 1).problems[0]
    assert len(store.list_objects("chunks")) == 2


# --- readers ---
@pytest.mark.parametrize(("is_all", "kept"), [(False, [1, 3]), (True, [1, 2, 3])])
def test_backup_stays_while_it_is_read(repository: Repository, is_all: bool, kept: list[int]) -> None:
    first, *_ = (add(repository, index, b"%d" % index) for index in (1, 2, 3))
    with protection.reading(repository, UID, None if is_all else first, pytest.fail):
        assert (prune(repository, 1).problems, indexes(repository)) == ([], kept)
        assert "is reading it" in Pruning(repository, UID, print).delete([repository.find(first)]).problems[0]
    prune(repository, 1)
    assert indexes(repository) == [3]
    with pytest.raises(BackupGone), protection.reading(repository, UID, first, pytest.fail):
        pass


def test_lock_of_a_killed_reader_expires(repository: Repository, tmp_path: Path) -> None:
    first, _ = (add(repository, index, b"%d" % index) for index in (1, 2))
    StoreLock(repository.store, UID, "read", first.id).acquire_or_renew()
    [lock] = (tmp_path / "locks" / UID).iterdir()
    os.utime(lock, (0, lock.stat().st_mtime - LOCK_S["read"] - 1))
    assert len(prune(repository, 1).deleted) == 1


def test_reader_without_write_access_warns_at_its_start(monkeypatch: pytest.MonkeyPatch) -> None:
    store, said = with_history(1), list[str]()
    backup: Manifest = Repository(store).backups()[0].read().manifest

    def put(_key: str, _data: bytes) -> None:
        raise WriteFailed("AccessDenied")

    monkeypatch.setattr(store, "put", put)
    with protection.reading(Repository(store), UID, backup, said.append):
        assert [each.partition(",")[0] for each in said] == [f"warning: cannot protect backup {backup.id} from pruning"]
