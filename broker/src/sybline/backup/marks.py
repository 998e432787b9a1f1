"""Status marks that are added to backups and chunks after they were written, such as pinned or damaged.

A mark is an empty object, `marks/<cluster uid>/<backup id or chunk>.<number>.<kind>`. Of two opposite marks, such as
pinned and unpinned, the higher number wins. Changing a status thus only adds an object, which works even in a bucket
that forbids overwriting and deleting.
"""

import contextlib
import re
from collections.abc import Container
from typing import Final, Literal

from sybline.backup.manifest import Manifest
from sybline.backup.store import BackupError, ObjectStore

Kind = Literal["pinned", "unpinned", "verified", "damaged"]
Health = Literal["verified", "unverified", "damaged"]
_OPPOSITE: Final = {"pinned": "unpinned", "unpinned": "pinned", "verified": "damaged", "damaged": "verified"}
_KEY: Final = re.compile(rf".*/([\w-]+)\.(\d+)\.({'|'.join(_OPPOSITE)})")


class BackupStatusMarkers:
    """The marks of one cluster UID, as of the last listing."""

    def __init__(self, store: ObjectStore, cluster_uid: str) -> None:
        self._store = store
        self._folder = f"marks/{cluster_uid}"
        self._numbers: dict[tuple[str, str], int] = {}  # the highest, by subject and kind
        self.refresh()

    def refresh(self) -> None:
        """List the marks again, to pick up those written by other processes."""
        for found in filter(None, map(_KEY.fullmatch, self._store.list_objects(self._folder))):
            self._numbers[found[1], found[3]] = max(int(found[2]), self._highest_mark_number(found[1], found[3]))

    def has(self, subject: str, kind: Kind) -> bool:
        """Return whether a backup or chunk has a mark.

        If opposite marks were written concurrently, "pinned" and "damaged" win.
        """
        own, other = self._highest_mark_number(subject, kind), self._highest_mark_number(subject, _OPPOSITE[kind])
        return own > other or (own == other > 0 and kind in ("pinned", "damaged"))

    def health(self, manifest: Manifest) -> Health:
        """Return the verification status of a backup."""
        damaged = {
            subject for subject, kind in list(self._numbers) if kind == "damaged" and self.has(subject, "damaged")
        }
        if damaged and not damaged.isdisjoint((manifest.id, *dict(manifest.chunks()))):
            return "damaged"
        return "verified" if self.has(manifest.id, "verified") else "unverified"

    def add(self, subject: str, kind: Kind) -> None:
        """Mark a backup or a chunk. The mark is cached in memory even if writing it raises BackupError."""
        if self.has(subject, kind):
            return
        overridden = self._highest_mark_number(subject, _OPPOSITE[kind])
        self._numbers[subject, kind] = overridden + 1
        self._store.put(f"{self._folder}/{subject}.{overridden + 1}.{kind}", b"")

    def keep_only(self, subjects: Container[str]) -> None:
        """Delete the marks of all backups and chunks that are not in `subjects`. Store errors are ignored."""
        with contextlib.suppress(BackupError):
            for found in filter(None, map(_KEY.fullmatch, self._store.list_objects(self._folder))):
                if found[1] not in subjects:
                    self._store.delete(found[0])

    def _highest_mark_number(self, subject: str, kind: str) -> int:
        return self._numbers.get((subject, kind), 0)
