"""Writes the mirrors that a running member lacks, and repairs checkpoint files from their other copy (ADR-0043).

A checkpoint writes its own mirrors. They are missing after an upgrade, a snapshot, a crash or a full disk.
"""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

import structlog

from sybline.replication.interface import ReplicatedState
from sybline.replication.raft.core import RaftCore
from sybline.replication.raft.repair.routine import Steps, in_thread, wait
from sybline.state_machine import versions
from sybline.storage.checkpoints.checkpoint import CheckpointInfo
from sybline.storage.files import NO_SPACE
from sybline.storage.journal import CorruptData, Journal
from sybline.storage.mirrors import mirror_of, original_of

log = structlog.get_logger(__name__)

RETRY_S: Final = 30.0


def write_missing_mirrors(core: RaftCore, state: ReplicatedState) -> Steps[None]:
    """Write missing mirrors forever, once the state has reached the floor. Until then, the disk format stays."""
    journal, checkpoints = core.journal, core.journal.checkpoints
    while state.version < versions.FLOOR:
        yield None
    while True:
        try:
            if not journal.has_control_file_mirrors:
                yield from in_thread(journal.write_members_mirror)
                journal.write_vote_mirror()
            if checkpoints.mirrors.missing(checkpoints.newest):
                yield from _run_on_pinned_checkpoint(journal, checkpoints.mirrors.write)
        except CorruptData as error:
            journal.damage.report(error)
        except OSError as error:
            if error.errno not in NO_SPACE:
                raise
            log.warning("mirrors_postponed", reason=str(error))
        yield from wait(core, RETRY_S)


def restore_from_other_copy(journal: Journal, damaged: Path) -> Steps[bool]:
    """Restore a file of the checkpoint, or its mirror. Return False if it has no intact other copy."""
    mirrors, original = journal.checkpoints.mirrors, original_of(damaged)
    if mirror_of(original) not in mirrors.sizes(journal.checkpoints.newest):
        return False
    is_restored = yield from _run_on_pinned_checkpoint(journal, partial(mirrors.restore, damaged=damaged))
    if not is_restored:
        journal.damage.report(CorruptData(original, 0, "both the file and its mirror are damaged"))
    return is_restored


def _run_on_pinned_checkpoint[T](journal: Journal, work: Callable[[CheckpointInfo], T]) -> Steps[T]:
    unpin = journal.checkpoints.pin()
    # A `finally` clause would also run, and delete files, when a stopped member's generator is collected.
    try:
        result = yield from in_thread(partial(work, journal.checkpoints.newest))
    except CorruptData, OSError:
        unpin()
        raise
    unpin()
    return result
