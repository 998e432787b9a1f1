"""A Raft node, built on pysyncobj with its unsafe parts replaced (ADR-0001), and driven by ticks and messages.

`RaftNode` assembles the parts, passes messages to them, and orders their work in a tick. A node belongs to the
event loop's thread. A broken invariant or a storage error is a `FailStop`.
"""

import math
from collections.abc import Callable
from functools import partial
from random import Random

import structlog

from sybline import limits
from sybline.clock import Clock
from sybline.membership.configuration import MemberChange
from sybline.membership.problems import HealthProblem
from sybline.replication.interface import ReplicatedState
from sybline.replication.raft.applier import Applier
from sybline.replication.raft.checkpointing import Checkpointing, CheckpointThresholds
from sybline.replication.raft.core import STORAGE_ERRORS, NodeListener, RaftCore, storage_failure
from sybline.replication.raft.elections import Elections
from sybline.replication.raft.follower import Follower, ReceivedSnapshot
from sybline.replication.raft.group_commit import GroupCommit
from sybline.replication.raft.health import MemberHealth
from sybline.replication.raft.leadership import ChangeDone, Leadership, ReadDone
from sybline.replication.raft.log_recovery import LogRecovery
from sybline.replication.raft.member_changes import MemberChanges
from sybline.replication.raft.messages import (
    Append,
    AppendReply,
    EntriesReply,
    EntriesRequest,
    FullSnapshotRequest,
    HealthReport,
    LogReport,
    PreVote,
    PreVoteReply,
    RaftMessage,
    RepairReply,
    RepairRequest,
    RequestVote,
    SnapshotBaseReply,
    SnapshotBaseRequest,
    SnapshotChunk,
    SnapshotReply,
    TimeoutNow,
    VoteReply,
)
from sybline.replication.raft.notifier import ChangeNotifier
from sybline.replication.raft.progress import PeerProgress
from sybline.replication.raft.proposal_queue import ProposalQueue
from sybline.replication.raft.quirks import FOLLOWER, LEADER, ROLE_NAMES
from sybline.replication.raft.repair.repairs import Repairs
from sybline.replication.raft.replicator import Replicator
from sybline.replication.raft.snapshot_demand import FullSnapshotRequests
from sybline.replication.raft.timing import Timing
from sybline.replication.raft.upkeep import CompactionScheduler
from sybline.storage.journal import Journal
from sybline.storage.threads import Worker

log = structlog.get_logger(__name__)


class RaftNode(RaftCore):
    """A Raft member: runs ticks and dispatches messages."""

    def __init__(  # noqa: PLR0913 - everything that surrounds a node
        self,
        *,
        member: int,
        journal: Journal,
        state: ReplicatedState,
        send: Callable[[int, RaftMessage], object],
        clock: Clock,
        rng: Random,
        timing: Timing,
        listener: NodeListener,
        sync_thread: Worker | None = None,
        file_thread: Worker | None = None,
        checkpoint: CheckpointThresholds | None = None,
        write_sent: Callable[[], None] = lambda: None,
        group_commit: GroupCommit | None = None,
        before_append: Callable[[], None] = lambda: None,
        awaits_commit: Callable[[], bool] = lambda: True,
        window_bytes: int = limits.WINDOW_BYTES_MAX,
        scrub_interval_s: float = limits.SCRUB_INTERVAL_S_DEFAULT,
    ) -> None:
        """Restore the state from the journal's checkpoint. Later entries are applied once known to be committed.

        - `group_commit`: Decides how long proposals linger. If None, they do not.
        - `before_append`: Called just before the queued proposals are appended (`Engine._flush_command_sources`).
          Commands that it proposes join the same batch.
        - `awaits_commit`: Returns whether a caller at this member waits for entries to be committed.
        - `window_bytes`: The most bytes in flight to one follower.
        """
        super().__init__(
            member=member,
            journal=journal,
            send=send,
            clock=clock,
            rng=rng,
            timing=timing,
            sync_thread=sync_thread,
            file_thread=file_thread,
            write_sent=write_sent,
        )
        self.state = state
        self._listener = listener
        self.replicator = Replicator(self, window_bytes)
        self.leadership = Leadership(self, self.replicator)
        self.elections = Elections(self, self.leadership)
        self.follower = Follower(self, self.elections, state, awaits_commit)
        self.recovery = LogRecovery(self, self.elections, is_ready=lambda: self.ready)
        self.health = self._build_health()
        self.changes = MemberChanges(self, self.replicator, self.leadership, self.health)
        self._build_maintenance(checkpoint or CheckpointThresholds(), scrub_interval_s)
        self.applier = Applier(self, state, self.checkpointing, listener)
        self._notifier = ChangeNotifier(self, self.elections, self.leadership, self.replicator, self.recovery, listener)
        self.group_commit = group_commit or GroupCommit(0.0, self.now_s)
        self._proposals = ProposalQueue(self, self.leadership, self.group_commit, before_append)
        # These are aliases, because a delegating method would add a call to every proposal.
        self.propose = self._proposals.propose
        self.count_proposal_for_group_commit = self._proposals.count_proposal_for_group_commit
        self._restore_checkpoint()

    def _build_health(self) -> MemberHealth:
        health = MemberHealth(self, self.elections, self.leadership)
        health.add_check(HealthProblem.DIVERGED, lambda: self.is_state_diverged)
        health.add_check(HealthProblem.DISK_FULL, lambda: self.is_out_of_disk_space and not self.ready)
        health.add_check(HealthProblem.RECOVERING, lambda: self.recovery.is_recovering)
        return health

    def _build_maintenance(self, thresholds: CheckpointThresholds, scrub_interval_s: float) -> None:
        """Build the parts that compact, checkpoint, replace and repair this member's files."""
        self.upkeep = CompactionScheduler(self, self.state)
        self.checkpointing = Checkpointing(
            self,
            replicator=self.replicator,
            upkeep=self.upkeep,
            state=self.state,
            listener=self._listener,
            thresholds=thresholds,
        )
        self._demands = FullSnapshotRequests(self, self.replicator, self.leadership, self.checkpointing)
        self.repairs = Repairs(self, self.state, self.checkpointing, scrub_interval_s=scrub_interval_s)

    def _restore_checkpoint(self) -> None:
        saved = self.journal.load_checkpoint()
        if saved is not None:
            self.state.restore(saved)
            saved.close()
        self.mark_applied_up_to(self.journal.checkpoint_index)

    # --- driving ---
    def tick(self) -> float:
        """Do all due work, and return the seconds until the next tick is needed if no message comes before."""
        try:
            self.run_tick()
        except STORAGE_ERRORS as error:
            raise storage_failure(error) from error
        if self.applied_index < self.commit_index:
            return 0.0
        if self.role_number == LEADER:
            due_s = min(self.replicator.heartbeat_due_s, self.replicator.notice_due_s)
        else:
            due_s = self.elections.deadline_s
        return max(0.0, min(due_s, self.recovery.due_s, self.group_commit.due_s) - self.now_s())

    def receive(self, peer: int, message: RaftMessage) -> bool:
        """Handle one message, and return whether a tick must follow. An extra tick is harmless."""
        if type(message) is HealthReport:
            self.health.on_report(peer, message)
            return False
        if self.health.is_withdrawn and not (type(message) is AppendReply and message.term == self.term):
            return False  # only the responses for its leadership transfer need no disk
        commit, is_tick_planned = self.commit_index, self.replicator.notice_due_s < math.inf
        try:
            self.on_message(peer, message)
        except STORAGE_ERRORS as error:
            raise storage_failure(error) from error
        is_commit = self.commit_index != commit
        if type(message) is AppendReply and self.role_number == LEADER:
            # Once a commit is applied, the rest can wait for a tick that is planned anyway.
            is_routine = not is_commit or (is_tick_planned and self._notifier.is_stable())
        elif type(message) is Append and message.entries:
            is_routine = not is_commit and self._notifier.is_stable()
        else:
            return True
        return not is_routine or self.has_work()

    def has_work(self) -> bool:
        """Return whether a tick would do anything now. Many syncs and responses need no tick."""
        if self.can_sync or self.applied_index < self.commit_index:
            return True
        return self.role_number == LEADER and self.leadership.has_work()

    def peer_connected(self, peer: int) -> None:
        """Handle a new connection to a peer. The caller must call `tick` afterwards."""
        self.health.on_connected(peer)
        self.elections.on_peer_connected(peer)
        self.replicator.on_connected(peer)
        self.repairs.copies.connected.add(peer)
        self.recovery.on_connected(peer)

    def peer_disconnected(self, peer: int) -> None:
        """A peer's connection closed; the messages in flight are lost."""
        self.health.on_disconnected(peer)
        self.replicator.on_disconnected(peer)
        self.repairs.copies.connected.discard(peer)
        self.recovery.on_disconnected(peer)
        if self.role_number == FOLLOWER and peer == self.leader:
            self.elections.leader_disconnected()

    def run_tick(self) -> None:
        """Run all due work of one Raft tick, in a fixed order."""
        now_s = self.now_s()
        if now_s >= self.recovery.due_s:
            self.recovery.step(now_s)
        if self.role_number == LEADER:
            self._check_leadership(now_s)
        elif now_s >= self.elections.deadline_s:
            self.elections.on_election_timeout(now_s, is_withdrawn=self.health.is_withdrawn)
        if self.role_number == LEADER:
            # Commit first: the next entries then carry the new commit index, and a commit ends lingering.
            self.leadership.advance_commit_index()
        self._proposals.append_batch(now_s)
        if self.role_number == LEADER:
            self.replicator.replicate(now_s)
        durable = self.journal.durable
        self.flush()
        if self.role_number == LEADER and self.journal.durable != durable and self.leadership.advance_commit_index():
            self.replicator.replicate(now_s)
        if not (is_steady := self._notifier.is_stable()):
            self._handle_committed_changes()
        if self.applied_index < self.commit_index:
            self.applier.apply_committed()
        self.leadership.serve_reads()
        if now_s >= self._demands.due_s:
            self._demands.step(now_s)
        if not self.state.is_mid_entry:  # These need the state of exactly the applied index.
            self.checkpointing.begin_if_due()
            if not self.follower.is_verifying:  # otherwise a snapshot is about to reuse or replace all files
                if now_s >= self.repairs.due_s:
                    self.repairs.step(now_s)
                self.upkeep.step()
        if not is_steady:
            self._notifier.notify()

    def _check_leadership(self, now_s: float) -> None:
        """Step down if no majority responds, and abort a leadership transfer that has timed out."""
        if self.replicator.quorum_heard_s > now_s - self.timing.election_max_s - self.disk_allowance_s:
            self.leadership.abort_overdue_transfer(now_s)
        else:
            self.elections.become_follower(self.term, None)

    def _handle_committed_changes(self) -> None:
        """After a commit, complete a membership change, store or assign the cluster UID, and step down if removed."""
        self.leadership.complete_change()
        self.elections.store_cluster_uid_if_committed()
        if self.role_number == LEADER:
            self.changes.assign_cluster_uid_if_ready()
            if not self.is_voter and self.leadership.are_no_op_and_configuration_committed:
                self.elections.become_follower(self.term, None)

    def on_message(self, peer: int, message: RaftMessage) -> None:
        """Dispatch a message to the part that handles it."""
        now_s = self.now_s()
        if not self.elections.is_participating or (
            self.recovery.is_recovering and self.recovery.should_ignore_leader(peer, message, now_s)
        ):
            return
        match message:
            case Append():
                self.follower.on_append(peer, message, now_s)
                if message.entries:
                    self.flush()  # the leader waits for this response, and for nothing else that a tick does
            case AppendReply() | SnapshotBaseReply() | SnapshotReply() if message.term > self.term:
                self.elections.become_follower(message.term, None)
            case AppendReply():
                self.leadership.on_append_reply(peer, message, now_s)
                is_news = self.role_number == LEADER and message.match > self.commit_index
                if is_news and self.leadership.advance_commit_index() and not self.group_commit.waiting:
                    self._reply_to_callers(now_s)
            case PreVote():
                self.elections.on_pre_vote(peer, message, now_s)
            case PreVoteReply():
                self.elections.on_pre_vote_reply(peer, message, now_s)
            case RequestVote():
                self.elections.on_request_vote(peer, message, now_s)
            case VoteReply():
                self.elections.on_vote_reply(peer, message, now_s)
            case RepairRequest() | RepairReply():
                self.repairs.on_message(peer, message)
            case TimeoutNow():
                self.elections.on_timeout_now(peer, message, now_s)
            case LogReport() | EntriesRequest() | EntriesReply():
                self.recovery.on_message(peer, message, now_s)
            case (
                SnapshotBaseRequest() | SnapshotBaseReply() | SnapshotChunk() | SnapshotReply() | FullSnapshotRequest()
            ):
                self._on_snapshot_message(peer, message, now_s)

    def _on_snapshot_message(
        self,
        peer: int,
        message: SnapshotBaseRequest | SnapshotBaseReply | SnapshotChunk | SnapshotReply | FullSnapshotRequest,
        now_s: float,
    ) -> None:
        match message:
            case SnapshotBaseRequest():
                self.follower.on_snapshot_base_request(peer, message, now_s)
            case SnapshotBaseReply():
                self.replicator.on_snapshot_base_reply(peer, message, now_s)
            case SnapshotChunk():
                snapshot = self.follower.on_chunk(peer, message, now_s)
                if snapshot is not None:
                    self.run_in_file_thread(snapshot.verify, partial(self._install_snapshot, snapshot))
            case SnapshotReply():
                self.replicator.on_chunk_reply(peer, message, now_s)
            case FullSnapshotRequest():
                self._demands.on_full_snapshot_request(peer, message, now_s)

    def _reply_to_callers(self, now_s: float) -> None:
        """Send the new commit index and apply the committed entries early in the tick, to reduce reply latency.

        A leader with pending proposals skips this, because they must be flushed first.
        """
        if self.replicator.has_work():
            self.replicator.replicate(now_s)  # callers at followers wait, too
            self._write_sent()
        self.applier.apply_committed()

    def _install_snapshot(self, snapshot: ReceivedSnapshot) -> None:
        """Install a verified snapshot, and continue from it."""
        if self.follower.finish_snapshot_install(snapshot):
            self._notifier.invalidate()
            self.checkpointing.reset()
            self.upkeep.reset()
            self._listener.installed()
        self.run_tick()

    # --- for the members' callers: reads, changes, leadership ---
    def read_index(self, done: ReadDone) -> None:
        """Call `done(index)` once a read at `index` is linearizable, or `done(None)` if that cannot be confirmed."""
        self.leadership.read_index(done)

    def on_follower_awaiting_commit(self, peer: int) -> None:
        """Record that a request on follower `peer` awaits a commit, so that commit index updates are not delayed."""
        self.replicator.on_follower_awaiting_commit(peer)

    def change_members(
        self, change: MemberChange, *, expected_version: int, force: bool = False, done: ChangeDone
    ) -> None:
        """Change the membership; see `MemberChanges.propose_change`."""
        self.changes.propose_change(change, expected_version=expected_version, force=force, done=done)

    def transfer_leadership(self, target: int | None = None) -> bool:
        """Reject new proposals, bring the target up to date, and make it campaign.

        Return False if that is not possible now. The leader aborts the transfer after one election timeout.
        """
        return self.leadership.begin_transfer(target)

    def request_full_snapshot(self, reason: str, *, is_state_diverged: bool = False) -> None:
        """Request a leader snapshot that replaces the state and all files; `wants_snapshot` is true until then.

        A leader transfers leadership first. With `is_state_diverged`, this member sends no snapshots meanwhile. A
        restart cancels the request.
        """
        if not self.wants_snapshot:
            log.warning("snapshot_demanded", reason=reason)
            self.wants_snapshot, self._demands.due_s = True, -math.inf
        self.is_state_diverged |= is_state_diverged

    def on_reported_removed(self) -> None:
        """Record a peer's report that this member was removed."""
        self.elections.on_reported_removed()
        self._notifier.invalidate()

    # --- view ---
    @property
    def role(self) -> str:
        """Return "leader", "candidate" or "follower"."""
        return ROLE_NAMES[self.role_number]

    @property
    def is_ready_leader(self) -> bool:
        """Return whether this member is the leader and has applied its no-op."""
        return self.leadership.is_ready

    @property
    def quorum_confirmed(self) -> bool:
        """Return whether a majority confirmed this member's leadership within one election timeout (C-5)."""
        return self.leadership.quorum_confirmed

    @property
    def ready(self) -> bool:
        """Return whether this member is a ready leader, or has applied all that its leader has committed."""
        if self.role_number == LEADER:
            return self.is_ready_leader
        return self.leader is not None and not self.is_removed and self.applied_index >= self.follower.leader_commit

    @property
    def is_transferring(self) -> bool:
        """Return whether a leadership transfer is in progress."""
        return self.leadership.is_transferring

    @property
    def is_removed(self) -> bool:
        """Return whether this member belonged to the cluster once, and was removed as far as it knows."""
        return self.elections.is_removed

    @property
    def removed_members_to_notify(self) -> frozenset[int]:
        """Return the removed members that this leader is still notifying of their removal."""
        return self.replicator.removed_members_to_notify

    @property
    def view_age_s(self) -> float:
        """Return how long ago this member's view of the leadership was last confirmed, or inf if it never was."""
        if self.role_number == LEADER:
            return self.leadership.quorum_ack_age_s
        return self.elections.leader_heard_age_s

    @property
    def snapshot_progress(self) -> tuple[int, int]:
        """Return the received and the total bytes of the incoming snapshot, or (0, 0) if there is none."""
        return self.follower.snapshot_progress

    @property
    def is_out_of_disk_space(self) -> bool:
        """Return whether the last attempt to receive entries or a snapshot failed for lack of disk space."""
        return self.follower.is_out_of_disk_space

    @property
    def is_lingering(self) -> bool:
        """Return whether proposals are lingering for group commit. If not, the caller must tick after proposing."""
        return self.group_commit.is_lingering

    def peers(self) -> tuple[PeerProgress, ...]:
        """Return the leader's view of its followers; empty on a follower."""
        now_s = self.now_s()
        return tuple(
            PeerProgress(peer, p.match, p.heard_age_s(now_s), p.snapshot_sent_bytes, p.snapshot_bytes)
            for peer, p in self.replicator.progress.items()
        )
