"""A Raft node, built on pysyncobj with its unsafe parts replaced (ADR-0001), and driven by ticks and messages.

`RaftNode` assembles the parts. It owns the order of work in a tick, proposals, and applying. A node belongs to the
event loop's thread. A broken invariant or a storage error is a `FailStop`.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from random import Random

import structlog
from zlib_ng.zlib_ng import crc32

from sybline import limits
from sybline.clock import Clock
from sybline.membership.configuration import MemberChange
from sybline.membership.problems import HealthProblem
from sybline.replication.interface import ReplicatedState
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
    ProposalRejection,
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
from sybline.replication.raft.quirks import FOLLOWER, LEADER, NOT_LEADER, QUEUE_FULL, ROLE_NAMES
from sybline.replication.raft.repair.repairs import Repairs
from sybline.replication.raft.replicator import Replicator
from sybline.replication.raft.snapshot_demand import FullSnapshotRequests
from sybline.replication.raft.timing import Timing
from sybline.replication.raft.upkeep import CompactionScheduler
from sybline.storage.journal import COMMAND, Entry, Journal
from sybline.storage.log.records import ChecksummedEntry
from sybline.storage.threads import Worker

log = structlog.get_logger(__name__)

# A tick yields to the event loop after this much applying, so that a long replay does not stop heartbeats.
APPLY_ENTRIES_PER_TICK = 2_000
APPLY_BYTES_PER_TICK = 4 * limits.MIB
APPLY_S_PER_TICK = 0.05


@dataclass(frozen=True, slots=True)
class PeerProgress:
    """The leader's view of one follower."""

    member: int
    match_index: int
    heard_age_s: float
    snapshot_sent_bytes: int
    snapshot_bytes: int  # 0 if no snapshot is being sent to it


class RaftNode(RaftCore):
    """A Raft member: runs ticks, handles messages, applies committed entries."""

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
        linger_s: float = 0.0,
        work_s: Callable[[], float] | None = None,
        cpu_s: Callable[[], float] = lambda: 0.0,
        before_append: Callable[[], None] = lambda: None,
        awaits_commit: Callable[[], bool] = lambda: True,
        supports_health: Callable[[int], bool] = lambda _peer: False,
        window_bytes: int = limits.WINDOW_BYTES_MAX,
        scrub_interval_s: float = limits.SCRUB_INTERVAL_S_DEFAULT,
        supports_repairs: Callable[[int], bool] = lambda _peer: True,
        supports_incremental: Callable[[int], bool] = lambda _peer: True,
        supports_recovery: Callable[[int], bool] = lambda _peer: True,
        supports_demands: Callable[[int], bool] = lambda _peer: True,
    ) -> None:
        """Restore the state from the journal's checkpoint. Later entries are applied once known to be committed.

        - `linger_s`: The longest linger time of `GroupCommit`.
        - `work_s`: Returns the event loop's busy time. If None, the loop counts as always busy.
        - `cpu_s`: Returns the event loop's CPU time.
        - `before_append`: Called just before the queued proposals are appended (`Engine._flush_command_sources`).
          Commands that it proposes join the same batch.
        - `awaits_commit`: Returns whether a caller at this member waits for entries to be committed.
        - `supports_health`: Returns whether a connected peer exchanges health reports.
        - `window_bytes`: The most bytes in flight to one follower.
        - `supports_incremental`: Returns whether a connected peer can receive incremental snapshots.
        - `supports_recovery`: Returns whether a connected peer can read a `LogReport`.
        - `supports_demands`: Returns whether a connected peer can read a `FullSnapshotRequest`.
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
        self._before_append = before_append
        self.replicator = Replicator(self, window_bytes, supports_incremental)
        self.leadership = Leadership(self, self.replicator)
        self.elections = Elections(self, self.leadership)
        self.follower = Follower(self, self.elections, state, awaits_commit)
        self.health = MemberHealth(self, self.elections, self.leadership, supports_health)
        self.health.add_check(HealthProblem.DIVERGED, lambda: self.is_state_diverged)
        self.health.add_check(HealthProblem.DISK_FULL, lambda: self.is_out_of_disk_space and not self.ready)
        self.changes = MemberChanges(self, self.replicator, self.leadership, self.health)
        self.upkeep = CompactionScheduler(self, state)
        self.checkpointing = Checkpointing(
            self,
            replicator=self.replicator,
            upkeep=self.upkeep,
            state=state,
            listener=listener,
            distance=checkpoint or CheckpointThresholds(),
        )
        self._demands = FullSnapshotRequests(
            self, self.replicator, self.leadership, self.checkpointing, supports_demands
        )
        self.repairs = Repairs(
            self, state, self.checkpointing, supports_repairs=supports_repairs, scrub_interval_s=scrub_interval_s
        )
        self.recovery = LogRecovery(
            self,
            self.elections,
            supports_reports=supports_recovery,
            is_ready=lambda: self.ready,
        )
        self.health.add_check(HealthProblem.RECOVERING, lambda: self.recovery.is_recovering)
        self.group_commit = GroupCommit(linger_s, work_s or self.now_s, cpu_s)
        self._watched_index = 0
        self._on_watched_index: Callable[[], None] = lambda: None
        self._notified_leader: tuple[int | None, int] = (None, 0)
        self._notified_membership: tuple[object, ...] = ()
        self._steady: tuple[int, int | None, int] | None = None  # see `_is_leader_and_membership_stable`
        saved = journal.load_checkpoint()
        if saved is not None:
            state.restore(saved)
            saved.close()
        self.mark_applied_up_to(journal.checkpoint_index)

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
            is_routine = not is_commit or (is_tick_planned and self._is_leader_and_membership_stable())
        elif type(message) is Append and message.entries:
            is_routine = not is_commit and self._is_leader_and_membership_stable()
        else:
            return True
        return not is_routine or self.has_work()

    def _is_leader_and_membership_stable(self) -> bool:
        """Return whether `NodeListener` knows the current leader and configuration, and no change is pending."""
        return self._steady == (self.term, self.leader, self.configurations.index)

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
        self._append_proposals(now_s)
        if self.role_number == LEADER:
            self.replicator.replicate(now_s)
        durable = self.journal.durable
        self.flush()
        if self.role_number == LEADER and self.journal.durable != durable and self.leadership.advance_commit_index():
            self.replicator.replicate(now_s)
        if not (is_steady := self._is_leader_and_membership_stable()):
            self._handle_committed_changes()
        if self.applied_index < self.commit_index:
            self._apply_committed()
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
            self._notify_listener()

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
        self._apply_committed()

    def _install_snapshot(self, snapshot: ReceivedSnapshot) -> None:
        """Install a verified snapshot, and continue from it."""
        if self.follower.finish_snapshot_install(snapshot):
            self._steady = None
            self.checkpointing.reset()
            self.upkeep.reset()
            self._listener.installed()
        self.run_tick()

    # --- proposals ---
    def propose(self, payload: bytes, rejected: Callable[[ProposalRejection], None]) -> None:
        """Append a command with the next tick; `rejected` is called if, and only if, it is definitely not appended.

        A leader that has lost contact with its quorum rejects proposals even before it steps down, because their
        outcome would be unknown. Proposals are also rejected until the cluster has its UID, because until then a member
        with a wiped disk cannot be told from a new member (ADR-0005).
        """
        leadership, journal = self.leadership, self.journal
        if not (leadership.quorum_confirmed and journal.cluster_uid) or leadership.is_transferring:
            rejected(ProposalRejection.NOT_LEADING)
        elif not journal.has_room:
            rejected(ProposalRejection.DISK_FULL)
        elif journal.pending_bytes >= limits.UNSYNCED_BYTES_MAX:
            rejected(ProposalRejection.TOO_MANY)
        else:
            self.count_proposal_for_group_commit()
            self.queue_command(payload, lambda _result, error: rejected(_rejection_reason(error)))

    def count_proposal_for_group_commit(self, *, is_urgent: bool = False) -> None:
        """Notify group commit of a proposal that is queued, or that `before_append` will queue at the flush."""
        self.group_commit.on_proposal(in_flight=self.journal.last - self.commit_index, is_urgent=is_urgent)

    @property
    def is_lingering(self) -> bool:
        """Return whether proposals are lingering for group commit. If not, the caller must tick after proposing."""
        return self.group_commit.is_lingering

    def _append_proposals(self, now_s: float) -> None:
        """Append the queued proposals as one batch, unless group commit is waiting for more.

        They are rejected if this member is not the leader, or is transferring leadership.
        """
        may_append = self.role_number == LEADER and not self.leadership.is_transferring
        in_flight = self.journal.last - self.commit_index
        if may_append and self.group_commit.waiting and self.group_commit.should_linger(now_s, in_flight=in_flight):
            return
        expected = self.group_commit.waiting  # counts callers, not the batches that `before_append` makes of them
        if may_append:
            self._before_append()
        if not self.group_commit.waiting:
            return
        self.group_commit.clear_pending()
        entries: list[Entry] = []
        first, term = self.journal.last + 1, self.term
        for payload, rejected in self.take_commands():
            if may_append:
                entries.append(ChecksummedEntry(first + len(entries), term, COMMAND, payload, crc32(payload)))
            else:
                rejected(None, NOT_LEADER)
        if entries:
            self.append(entries)
            self.group_commit.on_flush(expected, now_s, in_flight=in_flight)

    # --- applying ---
    def _apply_committed(self) -> None:
        """Apply committed entries, up to the limits for one tick."""
        last = min(self.commit_index, self.applied_index + APPLY_ENTRIES_PER_TICK)
        if self.applied_index >= last:
            return
        applied_bytes, took_s, began_s = 0, 0.0, self.now_s()
        for index in range(self.applied_index + 1, last + 1):
            entry = self.journal.entry(index)
            self.set_applied(index)  # first: an entry is never applied twice
            if entry.kind == COMMAND:
                applied_bytes += len(entry.payload)
                self.state.apply_slice(index, entry.term, entry.payload)
                if self.state.is_mid_entry:  # The next tick continues it.
                    self.set_applied(index - 1)
                    applied_bytes, took_s = applied_bytes - len(entry.payload), self.now_s() - began_s
                    break
            if index == self._watched_index:
                self._on_watched_index()
            took_s = self.now_s() - began_s
            if applied_bytes >= APPLY_BYTES_PER_TICK or took_s >= APPLY_S_PER_TICK:
                break
        self.checkpointing.on_applied(applied_bytes, took_s)
        self._listener.applied(self.applied_index)

    def call_at_index(self, index: int, call: Callable[[], None]) -> None:
        """Run `call` when the applied index reaches `index`, replacing any earlier callback.

        The callback never runs if later entries are already applied.
        """
        self._watched_index, self._on_watched_index = index, call
        if index == self.applied_index and not self.state.is_mid_entry:
            call()

    # --- listener notifications ---
    def _notify_listener(self) -> None:
        """Notify the listener if the leader that accepts proposals, or the membership, has changed."""
        leader = None if self.leader == self.member and not self.is_ready_leader else self.leader
        if (leader, self.term) != self._notified_leader:
            self._notified_leader = leader, self.term
            self._listener.leader_changed(leader, self.term)
        pending = (
            not self.is_configuration_committed,
            self.removed_members_to_notify,
            self.is_removed,
            self.recovery.is_recovering,
        )
        if (membership := (self.configuration_index, *pending)) != self._notified_membership:
            self._notified_membership = membership
            self.recovery.save_peers()
            self._listener.membership_changed()
        is_formed = self.journal.cluster_uid and self.configuration.cluster_uid
        is_steady = is_formed and leader is not None and not any(pending)
        self._steady = (self.term, leader, self.configuration_index) if is_steady else None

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
        self._steady = None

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

    def peers(self) -> tuple[PeerProgress, ...]:
        """Return the leader's view of its followers; empty on a follower."""
        now_s = self.now_s()
        return tuple(
            PeerProgress(peer, p.match, p.heard_age_s(now_s), p.snapshot_sent_bytes, p.snapshot_bytes)
            for peer, p in self.replicator.progress.items()
        )


def _rejection_reason(error: int) -> ProposalRejection:
    """Convert an error of pysyncobj's proposal queue to a rejection reason."""
    return ProposalRejection.TOO_MANY if error == QUEUE_FULL else ProposalRejection.NOT_LEADING
