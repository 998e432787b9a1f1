"""Replaces the state and all files of a running member by the leader's, even if its log is current (ADR-0036).

The member keeps voting and acknowledging entries, and periodically resends its `FullSnapshotRequest`. The
leader then sends it no further entries, writes a checkpoint that covers all that it has sent, and transfers it as a
full snapshot. So the snapshot contains every entry that the member has acknowledged. If anything fails, replication
goes on, and the leader tries again later.
"""

import math
from typing import Final

import structlog

from sybline import limits
from sybline.replication.raft.checkpointing import Checkpointing
from sybline.replication.raft.core import RaftCore
from sybline.replication.raft.leadership import Leadership
from sybline.replication.raft.messages import FullSnapshotRequest
from sybline.replication.raft.progress import Mode, Progress
from sybline.replication.raft.replicator import Replicator

log = structlog.get_logger(__name__)

RETRY_TIMEOUTS: Final = 10  # election timeouts between two transfers of leadership, or of snapshots to one follower
CHECKPOINT_WAIT_S: Final = 60.0
# If the quorum needs the follower, nothing commits during the transfer. That is acceptable up to this size.
BLOCKING_BYTES_MAX: Final = 256 * limits.MIB


class FullSnapshotRequests:
    """The part of a Raft node that requests a full snapshot for this member, and serves such requests of followers."""

    def __init__(
        self, core: RaftCore, replicator: Replicator, leadership: Leadership, checkpointing: Checkpointing
    ) -> None:
        self._core = core
        self._replicator = replicator
        self._leadership = leadership
        self._checkpointing = checkpointing
        self._retry_s = RETRY_TIMEOUTS * core.timing.election_s
        self._transfer_due_s = -math.inf
        self.due_s = math.inf  # when `step` has work

    def step(self, now_s: float) -> None:
        """Resend this member's snapshot request, and prepare the checkpoints that followers wait for."""
        core = self._core
        waiting = [each for each in self._replicator.progress.values() if each.demanded_index and not each.transfer]
        for progress in waiting:
            self._prepare_checkpoint(progress, now_s)
        if core.wants_snapshot:
            if core.leader == core.member:
                self._transfer_leadership(now_s)
            elif core.leader is not None:
                core.post(core.leader, FullSnapshotRequest(core.term))
        self.due_s = now_s + core.timing.heartbeat_s if waiting or core.wants_snapshot else math.inf

    def _transfer_leadership(self, now_s: float) -> None:
        progress = self._replicator.progress
        fit = [
            peer
            for peer in self._replicating_voters(now_s)
            if now_s - progress[peer].demand_heard_s > self._core.timing.election_s
        ]
        if fit and now_s >= self._transfer_due_s:
            self._transfer_due_s = now_s + self._retry_s
            self._leadership.begin_transfer(self._leadership.choose_successor(fit))

    def _replicating_voters(self, now_s: float) -> list[int]:
        progress, timeout_s = self._replicator.progress, self._core.timing.election_s
        return [
            peer
            for peer in self._core.voting_peers
            if progress[peer].mode is Mode.REPLICATE and progress[peer].heard_age_s(now_s) < timeout_s
        ]

    def on_full_snapshot_request(self, peer: int, message: FullSnapshotRequest, now_s: float) -> None:
        """Start a snapshot for a follower if that is possible now. Otherwise the follower will ask again."""
        core, progress = self._core, self._replicator.progress.get(peer)
        if progress is None or message.term != core.term:
            return
        progress.demand_heard_s = now_s
        if progress.mode is not Mode.REPLICATE or now_s < progress.demand_served_s + self._retry_s:
            return
        if core.is_state_diverged or not self._leadership.is_ready or self._leadership.is_transferring:
            return
        if not (core.journal.damage.count or core.is_state_disputed) and self._may_pause_replication_to(peer, now_s):
            log.warning("demanded_snapshot_begun", member=peer)
            progress.enter_snapshot_mode(None, now_s)
            progress.demanded_index, progress.demand_served_s = progress.next - 1, now_s
            self.due_s = now_s

    def _may_pause_replication_to(self, peer: int, now_s: float) -> bool:
        core = self._core
        if core.journal.bytes_total <= BLOCKING_BYTES_MAX or not core.is_quorum(core.voters - {peer}):
            return True  # With two voters, no better moment comes.
        return core.is_quorum({core.member, *self._replicating_voters(now_s)} - {peer})

    def _prepare_checkpoint(self, progress: Progress, now_s: float) -> None:
        core = self._core
        is_committed = core.commit_index >= progress.demanded_index
        if core.journal.damage.count:
            progress.abort_snapshot_request(now_s, "the leader must repair its own files first")
        elif core.is_state_disputed:
            progress.abort_snapshot_request(now_s, "the leader's state is disputed")
        elif now_s - progress.demand_served_s > (CHECKPOINT_WAIT_S if is_committed else core.timing.election_max_s):
            progress.abort_snapshot_request(now_s, "the leader has no checkpoint of the follower's last entry")
        elif core.applied_index >= progress.demanded_index:
            self._checkpointing.request(progress.demanded_index)
