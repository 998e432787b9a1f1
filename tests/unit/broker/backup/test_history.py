"""Selection of the latest backup across restores and clusters."""

from dataclasses import replace

import pytest

from sybline.backup.history import NoBackup, choose_backup, describe_earlier_backups, describe_unused_backups
from sybline.backup.manifest import BackupOrigin, ListedBackup, Manifest, ManifestRead
from sybline.backup.store import BackupError, ObjectInfo

A, B, C = (letter * 16 for letter in "abc")


def backup(
    uid: str, index: int, time_s: int, origin: BackupOrigin | None = None, term: int = 1, of: str = "orders"
) -> ListedBackup:
    manifest = Manifest(time_s * 1000, of, uid, 1, index, term, 3, (), (), origin)
    return ListedBackup(manifest.id, uid, ObjectInfo(1, modified_s=index), lambda _: ManifestRead(manifest))


def unreadable(listed: ListedBackup) -> ListedBackup:
    return replace(listed, load=lambda _: ManifestRead(None, "it is archived"))


def latest(*listed: ListedBackup, **options: str) -> Manifest:
    return choose_backup(listed, "latest", "the store", **options)


def test_backup_of_a_restored_cluster_is_newer_than_those_of_its_source_cluster_regardless_of_timestamps() -> None:
    last = backup(C, 40, 2, BackupOrigin(B, 35))  # recovered from a member that was ahead of the last backup
    listed = (
        backup(A, 10, 9),
        backup(A, 20, 8),
        backup(B, 30, 5, BackupOrigin(A, 20)),
        backup(C, 38, 3, BackupOrigin(B, 35)),
        last,
    )
    assert latest(*listed) == last.read().manifest


@pytest.mark.parametrize(
    "other",
    [
        backup(B, 99, 9, BackupOrigin(A, 10), term=2),  # a drill, whose own first backup and source are pruned
        backup(B, 5, 9),  # an empty cluster under the same id
        backup(B, 99, 1, term=2),  # a drill under release 0.3.0
    ],
)
def test_latest_backup_lookup_fails_and_lists_the_candidates_if_cluster_histories_diverged(other: ListedBackup) -> None:
    production = backup(A, 20, 5)
    with pytest.raises(BackupError, match="2 separate cluster histories") as raised:
        latest(production, other)
    assert all(each.id in str(raised.value) for each in (production, other))
    assert choose_backup([production, other], production.id, "the store") == production.read().manifest


def test_backup_of_a_cluster_restored_by_release_0_3_is_chosen_as_latest_over_its_source() -> None:
    successor = backup(B, 30, 6, term=2)
    assert latest(backup(A, 20, 5), successor) == successor.read().manifest


def test_unreadable_manifest_fails_latest_backup_lookup_only_if_it_could_be_the_latest() -> None:
    own, foreign = backup(B, 30, 6), backup(C, 1, 1, of="billing")
    assert latest(unreadable(backup(A, 20, 5)), unreadable(backup(B, 29, 5)), own) == own.read().manifest
    assert latest(own, foreign, unreadable(backup(C, 2, 9)), cluster_id="orders") == own.read().manifest
    for newer in (backup(B, 31, 7), backup(A, 1, 7)):
        with pytest.raises(BackupError, match="it is archived; name another backup"):
            latest(own, unreadable(newer))


def test_latest_backup_of_a_store_with_several_clusters_needs_a_cluster_id() -> None:
    orders, staging = backup(A, 1, 1), backup(B, 2, 2, of="staging")
    assert latest(orders, preferred="staging") == latest(orders, staging, preferred="orders") == orders.read().manifest
    assert latest(orders, staging, cluster_id="staging", preferred="orders") == staging.read().manifest
    with pytest.raises(NoBackup, match="no backup of cluster billing, only of orders"):
        latest(orders, cluster_id="billing")
    with pytest.raises(BackupError, match=r"several clusters \(orders, staging\)"):
        latest(orders, staging, preferred="third")


def test_ambiguous_backup_id_requires_cluster_uid() -> None:
    listed = [backup(A, 1, 1), backup(B, 1, 1)]
    with pytest.raises(BackupError, match=f"specify {A}/"):
        choose_backup(listed, listed[0].id, "the store")
    assert choose_backup(listed, f"{B}/{listed[0].id}", "the store").cluster_uid == B


def test_copy_of_an_abandoned_history_does_not_succeed_the_cluster_that_was_rolled_back() -> None:
    abandoned, new = replace(backup(A, 90, 1), rollbacks_since=1), backup(A, 20, 5)
    with pytest.raises(BackupError, match="2 separate cluster histories"):
        latest(abandoned, new, backup(B, 95, 3, BackupOrigin(A, 90)))
    successor = backup(B, 25, 6, BackupOrigin(A, 20))
    assert latest(abandoned, new, successor) == successor.read().manifest


def test_later_term_at_a_lower_index_fails_latest_even_if_the_store_was_copied_in_another_order() -> None:
    with pytest.raises(BackupError, match="no clear order"):
        latest(backup(A, 90, 1), backup(A, 20, 5, term=7))


def test_a_failed_backup_is_given_the_earlier_ones_of_its_cluster_newest_first() -> None:
    own = [backup(A, index, index) for index in range(1, 9)]
    listed = [backup(B, 1, 0, of="billing"), *own]
    assert describe_earlier_backups(listed, own[2]) == f"earlier backups: {own[1].id}, {own[0].id}"
    assert describe_earlier_backups(listed, own[7]).endswith(f"{own[2].id}, and 2 more")
    assert describe_earlier_backups(listed, own[0]) == "there is no earlier backup"


def test_a_restore_warns_of_newer_backups_and_an_empty_start_of_other_clusters() -> None:
    old, new, other = backup(A, 1, 1), backup(A, 2, 2), backup(B, 3, 3, of="billing")
    assert describe_unused_backups([old, new, other], old.read().manifest).endswith(f"up to {new.id}")
    assert describe_unused_backups([old, new, other], new.read().manifest) == ""
    assert describe_unused_backups([other], None).endswith("other clusters: billing")
    assert describe_unused_backups([], None) == ""
