"""Recovers a follower whose disk is full of messages that the cluster has already deleted (ADR-0037).

Such a follower has no space for the entries that delete those messages, or for a snapshot. So it deletes its log and
state, and exits. On restart it recovers like a member that lost its log, which keeps elections safe (ADR-0035).
"""

from typing import Final

from sybline import limits
from sybline.errors import FailStop
from sybline.membership.problems import HealthProblem
from sybline.replication.raft.messages import HealthReport
from sybline.replication.raft.node import RaftNode

DISCARD_AFTER_CHECKS: Final = 20  # Other ways to get room come first, such as its own compaction.
GROWTH_FACTOR: Final = 1.25  # The leader's data may grow during the transfer.


class FullDiskRecovery:
    """Decides when a follower with a full disk deletes its outdated data."""

    def __init__(self, node: RaftNode) -> None:
        self._node = node
        self._checks = 0

    def check(self) -> None:
        """Discard the data if the disk stays full and the leader's copy would fit. Call this every HEALTH_CHECK_S.

        Raises:
            FailStop: the data is discarded, and the member must be started again.
        """
        self._checks = (
            self._checks + 1
            if self._is_disk_full() and self._is_local_data_redundant() and self._would_leader_data_fit()
            else 0
        )
        if self._checks >= DISCARD_AFTER_CHECKS:
            journal = self._node.journal
            journal.delete_log_and_state()
            raise FailStop(
                f"the disk was full of outdated data, so this member has deleted {journal.bytes_total:,} bytes of it; "
                "start it again, and it copies the leader's data"
            )

    def _is_disk_full(self) -> bool:
        return HealthProblem.DISK_FULL in self._node.health.report_of(self._node.member).problems

    def _is_local_data_redundant(self) -> bool:
        """Return whether all other voters are healthy, and have committed more than this member has."""
        node = self._node
        are_sound = all(_is_healthy(node.health.report_of(peer)) for peer in node.voting_peers)
        return are_sound and node.is_quorum(node.voting_peers) and node.follower.leader_commit > node.journal.last

    def _would_leader_data_fit(self) -> bool:
        node, journal = self._node, self._node.journal
        if node.leader is None or not (stored_bytes := node.health.report_of(node.leader).stored_bytes):
            return False
        needed_bytes = GROWTH_FACTOR * stored_bytes
        # Beside the snapshot, the empty log has a segment and a reserve.
        return needed_bytes < min(
            journal.bytes_total, journal.bytes_total + journal.free_bytes() - 2 * limits.SEGMENT_BYTES
        )


def _is_healthy(report: HealthReport) -> bool:
    return report.integrity is not None and not report.integrity.list_warnings() and not report.problems
