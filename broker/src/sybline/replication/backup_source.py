"""Opens snapshots of this member's files for online backups (ADR-0018)."""

import asyncio
from bisect import bisect_left
from operator import attrgetter
from typing import Final

from sybline.errors import DIVERGED, DataDamaged
from sybline.replication.engine import Engine
from sybline.replication.interface import PinnedSnapshot
from sybline.replication.pressure import Resource
from sybline.storage.checkpoints.page_files import page_file_name
from sybline.storage.journal import Journal
from sybline.storage.snapshot import Snapshot

_POLL_S: Final = 0.05
_DAMAGED: Final = "this member has damaged files"


class BackupSnapshot(PinnedSnapshot):
    """A snapshot that a backup reads."""

    def __init__(self, engine: Engine, snapshot: Snapshot) -> None:
        self._engine = engine
        self._snapshot = snapshot
        self.index, self.term, self.sizes = snapshot.index, snapshot.term, snapshot.sizes
        self.content_ids = _compute_content_ids(engine.journal)
        self.cluster_uid = engine.journal.cluster_uid
        self.origin = engine.node.configuration.origin

    def read_file(self, name: str, offset: int, size: int) -> bytes:
        return self._snapshot.read_file(name, offset, size)

    def invalidation_reason(self) -> str:
        if self._engine.journal.damage.count:
            return _DAMAGED
        if not self._snapshot.is_open:
            return "this member has replaced its files, with the leader's snapshot or in a repair"
        if self._engine.state_check.is_fenced:
            return DIVERGED
        # Until the next checkpoint the member needs these files itself, so a cluster with a disk alarm can be saved.
        holds_space = self._engine.journal.checkpoint_index > self.index
        if holds_space and Resource.DISK.value in self._engine.resources.use.alarms:
            return "this member is low on disk space, and needs the space of the snapshot's files"
        return ""

    def close(self) -> None:
        self._snapshot.close()


def _compute_content_ids(journal: Journal) -> dict[str, str]:
    """Map each immutable file's name to an id of its content, so that a backup can skip unchanged files.

    For a checkpoint's page file, the id is its checksum. For an old log segment, it is the file's random checksum seed
    and the term of its last entry.
    """
    checkpoint = journal.checkpoints.newest
    ids = {page_file_name(each.number): f"{each.checksum:08x}" for each in checkpoint.files}
    for file in journal.cold.tier:
        # A restored disk continues a segment with other entries, but those have a later term.
        at = bisect_left(checkpoint.term_ends, file.next_index - 1, key=attrgetter("log_index"))
        term = checkpoint.term_ends[at].term if at else 0
        ids[file.path.name] = ids[file.sidecar_path.name] = f"{file.seed:08x}-{term}"
    return ids


async def open_backup_snapshot(engine: Engine) -> BackupSnapshot:
    """Wait for a checkpoint with all entries applied so far, and pin its files. The caller sets the timeout.

    Raises:
        DataDamaged: a file is damaged, or a needed body is missing.
    """
    index, journal = engine.node.applied_index, engine.journal
    engine.node.checkpointing.request(index)
    while journal.checkpoint_index < index or (snapshot := journal.open_intact_snapshot()) is None:
        if journal.damage.count:
            raise DataDamaged(_DAMAGED)
        engine.turns.wake()
        await asyncio.sleep(_POLL_S)
    return BackupSnapshot(engine, snapshot)
