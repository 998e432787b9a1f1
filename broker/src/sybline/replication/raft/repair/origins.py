"""Lets new files name the cluster's UID, and records which older files belong to the cluster (ADR-0046)."""

from typing import Final

import structlog

from sybline.replication.interface import ReplicatedState
from sybline.replication.raft.checkpointing import Checkpointing
from sybline.replication.raft.core import RaftCore
from sybline.replication.raft.repair.routine import Steps, in_thread, wait
from sybline.state_machine import versions
from sybline.storage.files import NO_SPACE
from sybline.storage.journal import CorruptData

log = structlog.get_logger(__name__)

RETRY_S: Final = 5.0


def record_origin(core: RaftCore, state: ReplicatedState, checkpointing: Checkpointing) -> Steps[None]:
    """Write ORIGIN if it is missing, once the state has reached the floor and the member's files are sound."""
    journal, owner = core.journal, core.journal.directory.owner
    while owner.inherited is None:
        yield None
        uid = journal.cluster_uid
        if state.version < versions.FLOOR or not uid:
            continue
        if core.configurations.at(core.applied_index).cluster_uid != uid:  # It has yet to apply its recovery.
            continue
        if checkpointing.is_writing and not journal.checkpoint_index:  # It may have begun before that recovery.
            continue
        owner.uid = uid
        if journal.checkpoint_index and journal.checkpoints.newest.cluster_uid != uid:
            checkpointing.request(journal.checkpoint_index + 1)
        elif journal.damage.allows_snapshots and not journal.salvage.generations:
            try:
                yield from in_thread(journal.create_origin_job())
            except (CorruptData, OSError) as error:
                if isinstance(error, OSError) and error.errno not in NO_SPACE:
                    raise
                log.warning("origin_not_recorded", reason=str(error))
                yield from wait(core, RETRY_S)
    while True:
        yield None
