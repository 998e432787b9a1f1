"""Detects that the leader's log contradicts what this member knows to be committed (rule 10, ADR-0014).

Raft rules this out, so it happens only after disks were restored to an earlier state. The follower then stops and
leaves its log unchanged, because its disk may hold the only copy of confirmed messages.
"""

from sybline.errors import FailStop
from sybline.replication.raft.messages import Append, SnapshotChunk
from sybline.storage.journal import Journal


class Diverged(FailStop):
    """This member's history conflicts with the cluster's. The message explains how to recover."""

    def __init__(self, leader: int, index: int) -> None:
        super().__init__(
            f"the log of this member has diverged: its committed history differs from that of the leader, member "
            f"{leader}, at or before entry {index}. This happens when disks are restored from different moments. To "
            "keep the cluster's history, replace this member's disk with an empty one; messages that are only on this "
            "disk are lost. To keep this disk's history instead, stop all members and recover the cluster from this "
            "disk alone (`sybline recover`). See docs/operations/disk-snapshots.md#diverged-logs"
        )


def check_append(journal: Journal, leader: int, message: Append) -> None:
    """Compare an append with the entries that this log has already.

    Raises:
        Diverged: the append contradicts a committed entry, or has another entry with the same index and term.
    """
    if _conflicts_with_committed(journal, message.prev, message.prev_term):
        raise Diverged(leader, message.prev)
    for entry in message.entries:
        if entry.index > journal.last:
            return
        if _conflicts_with_committed(journal, entry.index, entry.term):
            raise Diverged(leader, entry.index)
        # A leader whose VM was restored together with its memory continues its term, and reuses indexes.
        is_known = entry.index >= journal.first and journal.term(entry.index) == entry.term
        if is_known and journal.read_stored_entry(entry.index) not in (
            entry,
            None,
        ):  # None: damaged, and reported for repair
            raise Diverged(leader, entry.index)


def check_snapshot(journal: Journal, leader: int, message: SnapshotChunk) -> None:
    """Compare the last entry of the leader's snapshot with this log.

    Raises:
        Diverged: it contradicts a committed entry.
    """
    if _conflicts_with_committed(journal, message.index, message.index_term):
        raise Diverged(leader, message.index)


def _conflicts_with_committed(journal: Journal, index: int, term: int) -> bool:
    """Return whether an entry with this index and term contradicts the committed part of the local log."""
    if index > journal.committed:
        return False
    oldest = journal.first - 1
    if index < oldest:  # its term is compacted away, but terms never fall within a log
        return term > journal.term(oldest)
    return term != journal.term(index)
