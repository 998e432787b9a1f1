"""Admits proposals at the leader, and appends them to the log in batches."""

from collections.abc import Callable

from zlib_ng.zlib_ng import crc32

from sybline import limits
from sybline.replication.raft.core import RaftCore
from sybline.replication.raft.group_commit import GroupCommit
from sybline.replication.raft.leadership import Leadership
from sybline.replication.raft.messages import ProposalRejection
from sybline.replication.raft.quirks import LEADER, NOT_LEADER, QUEUE_FULL
from sybline.storage.journal import COMMAND, Entry
from sybline.storage.log.records import ChecksummedEntry


class ProposalQueue:
    """The proposals that wait for the next group commit."""

    def __init__(
        self, core: RaftCore, leadership: Leadership, group_commit: GroupCommit, before_append: Callable[[], None]
    ) -> None:
        self._core = core
        self._leadership = leadership
        self._group_commit = group_commit
        self._before_append = before_append

    def propose(self, payload: bytes, rejected: Callable[[ProposalRejection], None]) -> None:
        """Append a command with the next tick; `rejected` is called if, and only if, it is definitely not appended.

        A leader that has lost contact with its quorum rejects proposals even before it steps down, because their
        outcome would be unknown. Proposals are also rejected until the cluster has its UID, because until then a member
        with a wiped disk cannot be told from a new member (ADR-0005).
        """
        leadership, journal = self._leadership, self._core.journal
        if not (leadership.quorum_confirmed and journal.cluster_uid) or leadership.is_transferring:
            rejected(ProposalRejection.NOT_LEADING)
        elif not journal.has_room:
            rejected(ProposalRejection.DISK_FULL)
        elif journal.pending_bytes >= limits.UNSYNCED_BYTES_MAX:
            rejected(ProposalRejection.TOO_MANY)
        else:
            self.count_proposal_for_group_commit()
            self._core.queue_command(payload, lambda _result, error: rejected(_rejection_reason(error)))

    def count_proposal_for_group_commit(self, *, is_urgent: bool = False) -> None:
        """Notify group commit of a proposal that is queued, or that `before_append` will queue at the flush."""
        core = self._core
        self._group_commit.on_proposal(in_flight=core.journal.last - core.commit_index, is_urgent=is_urgent)

    def append_batch(self, now_s: float) -> None:
        """Append the queued proposals as one batch, unless group commit is waiting for more.

        They are rejected if this member is not the leader, or is transferring leadership.
        """
        core = self._core
        may_append = core.role_number == LEADER and not self._leadership.is_transferring
        in_flight = core.journal.last - core.commit_index
        if may_append and self._group_commit.waiting and self._group_commit.should_linger(now_s, in_flight=in_flight):
            return
        expected = self._group_commit.waiting  # counts callers, not the batches that `before_append` makes of them
        if may_append:
            self._before_append()
        if not self._group_commit.waiting:
            return
        self._group_commit.clear_pending()
        entries: list[Entry] = []
        first, term = core.journal.last + 1, core.term
        for payload, rejected in core.take_commands():
            if may_append:
                entries.append(ChecksummedEntry(first + len(entries), term, COMMAND, payload, crc32(payload)))
            else:
                rejected(None, NOT_LEADER)
        if entries:
            core.append(entries)
            self._group_commit.on_flush(expected, now_s, in_flight=in_flight)


def _rejection_reason(error: int) -> ProposalRejection:
    """Convert an error of pysyncobj's proposal queue to a rejection reason."""
    return ProposalRejection.TOO_MANY if error == QUEUE_FULL else ProposalRejection.NOT_LEADING
