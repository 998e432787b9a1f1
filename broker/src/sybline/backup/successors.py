"""Finds a successor for each expired backup: a newer one that restores if the expired one does (ADR-0018).

A damaged chunk that both share breaks both. So only the successor's other chunks are read, and the cost follows the
change between the two backups, not their size.
"""

import random
from collections.abc import Callable, Collection, Sequence
from itertools import accumulate
from typing import Final

from sybline import limits
from sybline.backup.encryption import EncryptionKey
from sybline.backup.manifest import ListedBackup, Manifest
from sybline.backup.marks import BackupStatusMarkers
from sybline.backup.repository import Repository
from sybline.backup.verify import NotVerifiable, Verifier

_SAMPLE_BYTES: Final = 32 * limits.MIB


class Successors:
    """The checks of one pruning run. A chunk is read at most once, except in a full verification."""

    def __init__(
        self,
        repository: Repository,
        cluster_uid: str,
        marks: BackupStatusMarkers,
        notify: Callable[[str], None],
        report_problem: Callable[[str], None],
    ) -> None:
        self._has_key = bool(repository.cipher.key_id)
        self._stored = repository.chunks(cluster_uid)
        self._marks, self._notify, self._report_problem = marks, notify, report_problem
        self._verifier = Verifier(repository, marks, lambda *_: None, notify)
        self._failed: set[str] = set()
        self._unverifiable = ""

    def check_sample(self, manifest: Manifest) -> None:
        """Read some random chunks, so that damage in those that all backups share is found and repaired in time."""
        if not self._lacks_key(manifest):
            sizes = dict(manifest.chunks())
            names = random.sample([*sizes], len(sizes))
            count = sum(total <= _SAMPLE_BYTES for total in accumulate(sizes[name] for name in names))
            self._verify(manifest, names[:count])

    def select_superseded(
        self, listed: Sequence[ListedBackup], expired: Collection[str], *, may_read: bool
    ) -> set[str]:
        """Return those of the `expired` keys whose backups have a successor that stays. `listed` is oldest first."""
        newer: list[Manifest] = []  # newest first
        superseded = set()
        for each in reversed(listed):
            if each.key in expired and self._has_successor(each, newer, may_read=may_read):
                superseded.add(each.key)
                continue
            if each.key in expired and may_read:
                self._report_problem(
                    f"backup {each.id} stays, because no newer one is known to restore{self._unverifiable}"
                )
            if each.manifest:
                newer.append(each.manifest)
        return superseded

    def _has_successor(self, backup: ListedBackup, newer: Sequence[Manifest], *, may_read: bool) -> bool:
        shared = dict(backup.manifest.chunks()) if backup.manifest else {}
        for each in filter(self._is_candidate, reversed(newer)):  # The nearest one differs least.
            is_verified, lost = self._marks.has(each.id, "verified"), self._find_lost_chunks(each)
            if self._lacks_key(each):
                if is_verified and not lost:
                    return True
            elif is_verified or each.was_complete_at_source:
                names = [name for name, _ in each.chunks() if name not in shared or name in lost]
                if self._verifier.has_found_intact(names) or (may_read and self._verify(each, names)):
                    return True
        return may_read and any(map(self._verify, filter(self._is_candidate, newer)))

    def _is_candidate(self, manifest: Manifest) -> bool:
        return manifest.id not in self._failed and self._marks.health(manifest) != "damaged"

    def _lacks_key(self, manifest: Manifest) -> bool:
        return bool(manifest.key_id) and not self._has_key

    def _find_lost_chunks(self, manifest: Manifest) -> set[str]:
        """Return the chunks that the store's listing shows to be missing, truncated or archived."""
        overhead = EncryptionKey.overhead_bytes if manifest.key_id else 0
        return {
            name
            for name, size in manifest.chunks()
            if (info := self._stored.get(name)) is None or info.size != size + overhead or info.is_archived
        }

    def _verify(self, manifest: Manifest, only: Sequence[str] | None = None) -> bool:
        if only is None:
            self._notify(f"verifying backup {manifest.id} before older ones are deleted")
        try:
            if not (problems := self._verifier.verify(manifest, only)):
                return True
            self._report_problem(f"backup {manifest.id} is damaged: {problems[0]}")
        except NotVerifiable as error:  # It may have a former key, which is no problem if another backup will do.
            self._unverifiable = f": {error}"
        self._failed.add(manifest.id)
        return False
