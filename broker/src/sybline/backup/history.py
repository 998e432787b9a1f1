"""Selects the backup to restore. `latest` follows the cluster's lineage, and fails if that is ambiguous.

Each restore or forced recovery creates a new cluster UID. The new UID counts as the successor of an older UID only if
it started from all the data in that UID's last backup. Otherwise the two histories have diverged.
"""

from collections.abc import Sequence
from typing import Final

from sybline.backup.manifest import ListedBackup, Manifest
from sybline.backup.store import BackupError

LATEST: Final = "latest"
ANY_CLUSTER: Final = "*"  # the only one in the store


class NoBackup(BackupError):
    """The store is reachable, and has no backup of the cluster."""


def group_by_cluster_uid(listed: Sequence[ListedBackup]) -> dict[str, list[ListedBackup]]:
    """Group backups by cluster UID, sorted by log index because their timestamps may be wrong."""
    groups: dict[str, list[ListedBackup]] = {}
    for each in sorted(listed, key=lambda each: (each.index, each.id)):
        groups.setdefault(each.cluster_uid, []).append(each)
    return groups


def cluster_ids(listed: Sequence[ListedBackup]) -> list[str]:
    """Return the cluster ids in the readable manifests."""
    return sorted({each.manifest.cluster_id for each in listed if each.manifest})


def backups_of_cluster(listed: Sequence[ListedBackup], cluster_id: str) -> list[ListedBackup]:
    """Return the backups that may belong to a cluster.

    A cluster UID is excluded only if one of its readable manifests names another cluster id.
    """
    foreign = {each.cluster_uid for each in listed if each.manifest and each.manifest.cluster_id != cluster_id}
    return [each for each in listed if cluster_id in ("", ANY_CLUSTER) or each.cluster_uid not in foreign]


def find_by_id(listed: Sequence[ListedBackup], wanted: str, where: str) -> ListedBackup:
    """Find a backup by `ID` or `CLUSTER_UID/ID`."""
    found = [each for each in listed if wanted in (each.id, f"{each.cluster_uid}/{each.id}")]
    if not found:
        raise BackupError(f"there is no backup {wanted} in {where}; `sybline backup list` shows the ids")
    if len(found) > 1:
        names = " or ".join(f"{each.cluster_uid}/{each.id}" for each in found)
        raise BackupError(f"several clusters have a backup {wanted}: specify {names}")
    return found[0]


def choose_backup(
    listed: Sequence[ListedBackup], wanted: str, where: str, *, cluster_id: str = "", preferred: str = ""
) -> Manifest:
    """Return the manifest of the backup `wanted`, which is a backup id or "latest".

    "latest" is looked up in the cluster `cluster_id` if given, otherwise in the cluster `preferred`, otherwise in the
    store's only cluster. An unreadable manifest is never skipped if it may be the latest, because an older backup lacks
    messages.

    Raises:
        NoBackup: the store has none at all, or none of `cluster_id`.
        BackupError: there is no such backup, or it is ambiguous or unreadable.
    """
    clusters = cluster_ids(listed)
    if not listed:
        raise NoBackup(f"there is no backup in {where}")
    if cluster_id in ("", ANY_CLUSTER) and wanted == LATEST:
        if preferred not in clusters and len(clusters) > 1:
            raise BackupError(
                f"{where} has backups of several clusters ({', '.join(clusters)}): "
                "specify the source cluster or a backup id"
            )
        cluster_id = preferred if preferred in clusters else ""
    if not (candidates := backups_of_cluster(listed, cluster_id)):
        raise NoBackup(f"{where} has no backup of cluster {cluster_id}, only of {', '.join(clusters)}")
    chosen = _find_latest_backup(candidates, where) if wanted == LATEST else find_by_id(candidates, wanted, where)
    if chosen.manifest is None:
        raise BackupError(f"backup {chosen.id} cannot be used: {chosen.problem}; name another backup")
    return chosen.manifest


def _find_latest_backup(listed: Sequence[ListedBackup], where: str) -> ListedBackup:
    groups = list(group_by_cluster_uid(listed).values())
    ends = [own[-1] for own in groups if not any(_descends_from(other, own) for other in groups if other is not own)]
    ends = sorted(ends or [own[-1] for own in groups], key=lambda each: each.time)
    # Nothing tells whose backups these are. They are left out only if they are older, as archived ones are.
    known = {each.cluster_uid for each in listed if each.manifest}
    if unknown := [each for each in ends if each.is_unknown and each.cluster_uid not in known]:
        return unknown[-1]
    ends = [each for each in ends if each.cluster_uid in known or each is ends[-1]]
    if len(ends) > 1 and ends[-1].cluster_uid in known:
        choices = "; ".join(map(_describe_backup_and_origin, ends))
        raise BackupError(
            f"the backups in {where} belong to {len(ends)} separate cluster histories, so none is the latest. "
            "Name a backup, or delete the other history with `sybline backup delete UID`. "
            f"They end with: {choices}"
        )
    return ends[-1]


def _descends_from(later: Sequence[ListedBackup], earlier: Sequence[ListedBackup]) -> bool:
    """Return whether the cluster of the `later` backups started with all data in the last `earlier` backup."""
    manifests, last = [each.manifest for each in later if each.manifest], earlier[-1]
    if origin := next((each.origin for each in manifests if each.origin), None):
        return origin.cluster_uid == last.cluster_uid and origin.index >= last.index
    # Release 0.3.0 recorded no origin. A successor follows in time, and goes on with the log in a later term.
    if not manifests or last.manifest is None:
        return False
    first = manifests[0]
    return first.time_ms > last.manifest.time_ms and first.index > last.index and first.term > last.manifest.term


def _describe_backup_and_origin(end: ListedBackup) -> str:
    origin = end.manifest.origin if end.manifest else None
    began = f", a copy of {origin.cluster_uid} as of entry {origin.index}" if origin else ""
    return f"{end.id} (UID {end.cluster_uid}{began})"
