"""Replicates the leader's log to each follower: entries, snapshots, heartbeats, commit index (rules 3 and 8).

Each follower has a `Progress`: what it has on disk, and what is in flight to it. All members of the effective
configuration are followers, including learners. A removed member remains a follower until it has learned of its
removal, for at most `limits.NOTIFY_REMOVED_S`.
"""

import math
from collections import deque
from dataclasses import dataclass

import structlog

from sybline import limits
from sybline.replication.raft import rules
from sybline.replication.raft.core import RaftCore
from sybline.replication.raft.messages import (
    COMMIT_NOTICE_CAN_WAIT,
    Append,
    AppendReply,
    SnapshotBaseReply,
    SnapshotBaseRequest,
    SnapshotReply,
)
from sybline.replication.raft.progress import Mode, Progress
from sybline.replication.raft.quirks import LEADER
from sybline.replication.raft.snapshot_transfer import SnapshotTransfer
from sybline.storage.journal import CorruptData, Entry
from sybline.storage.log.log_index import NO_ENTRY, EntryId

log = structlog.get_logger(__name__)

# Reads can start very many heartbeat rounds. The leader records the start time of only this many per election timeout,
# but keeps them for several timeouts, because responses may take that long.
ROUNDS_PER_TIMEOUT = 16
ROUNDS_REMEMBERED = 4 * ROUNDS_PER_TIMEOUT


@dataclass(slots=True)
class _RemovedFollower:
    """A removed member that has not learned of its removal. It still gets the removal entry and its commit index."""

    index: int  # of the entry that removes it
    until_s: float
    # A response to this heartbeat round proves that it knows of the commit. None until the commit was sent.
    round: int | None = None


class Replicator:
    """Sends the log to the followers. It does nothing unless this member is the leader."""

    def __init__(self, core: RaftCore, window_bytes: int) -> None:
        self._core = core
        self._window_bytes = window_bytes
        self.progress: dict[int, Progress] = {}  # by follower; empty unless this member is the leader
        self._connected: set[int] = set()
        self._removals: dict[int, _RemovedFollower] = {}
        self._read: tuple[
            Entry, ...
        ] = ()  # within `replicate`: the entries for the last follower, which the next may need
        self.round = 0  # the newest heartbeat round
        self._round_began_s: deque[tuple[int, float]] = deque(maxlen=ROUNDS_REMEMBERED)
        self.quorum_heard_s = -math.inf  # when the newest round began that a majority has acknowledged
        self.heartbeat_due_s = 0.0
        self.wants_round = False  # a read waits for a new heartbeat round
        self.notice_due_s = math.inf  # when the deferred commit notifications are due
        self._has_deferred_notice = False  # whether a commit notification is deferred for any follower

    def begin(self, now_s: float) -> None:
        """Start replicating, with each follower in probe mode. The next `replicate` begins a heartbeat round."""
        next_index = self._core.journal.last + 1
        self.progress = {peer: Progress(next_index, now_s) for peer in self._core.others}
        self.heartbeat_due_s = now_s
        self._update_quorum_contact_time()

    def _update_quorum_contact_time(self) -> None:
        heard_s = [self.progress[peer].heard_s for peer in self._core.voting_peers]
        self.quorum_heard_s = self._core.reached_by_majority(heard_s, math.inf)

    def end(self) -> None:
        """Stop replicating."""
        for progress in self.progress.values():
            progress.close_snapshot()
        self.progress = {}
        self._removals = {}
        self.notice_due_s = math.inf

    # --- connections ---
    def on_connected(self, peer: int) -> None:
        """A connection to a peer opened: the next tick sends what the peer lacks."""
        self._connected.add(peer)
        progress = self.progress.get(peer)
        if progress is not None:
            progress.due_s = 0.0

    def on_disconnected(self, peer: int) -> None:
        """A peer's connection closed, so the messages in flight to it are lost."""
        self._connected.discard(peer)
        progress = self.progress.get(peer)
        if progress is not None:
            progress.heard_s = -math.inf
            self._update_quorum_contact_time()
            progress.resume_until_s = self._core.now_s() + limits.INSTALL_RESUME_S
            if progress.match and progress.transfer is None:
                progress.enter_probe_mode(self._core.now_s())

    def on_follower_awaiting_commit(self, peer: int) -> None:
        """Record that a request on follower `peer` awaits a commit, so that commit index updates are not delayed."""
        progress = self.progress.get(peer)
        if progress is not None:
            progress.notice_can_wait = False

    # --- followers ---
    @property
    def removed_members_to_notify(self) -> frozenset[int]:
        """Return the removed members that do not know of their removal yet."""
        return frozenset(self._removals)

    def sync_followers_with_configuration(self) -> None:
        """Update the followers to match the effective configuration, keeping removed members for a grace period."""
        core = self._core
        now_s, others = core.now_s(), frozenset(core.others)
        for peer in others - self.progress.keys():
            progress = self.progress[peer] = Progress(core.journal.last + 1, now_s)
            progress.heard_s = -math.inf  # it has never responded
        for peer in others & self._removals.keys():
            del self._removals[peer]  # it was added again
        for peer in self.progress.keys() - others - self._removals.keys():
            self._removals[peer] = _RemovedFollower(core.configuration_index, now_s + limits.NOTIFY_REMOVED_S)
        self._update_quorum_contact_time()

    def _drop_removed_followers(self, now_s: float) -> None:
        """Stop replicating to removed members that know of their removal, or whose grace period has expired."""
        for peer, removal in list(self._removals.items()):
            progress = self.progress[peer]
            if removal.round is None and progress.commit_sent >= removal.index:
                # Messages arrive in order, so a response to the next round proves that the commit has arrived.
                removal.round = self.round + 1
            is_notified = removal.round is not None and (
                progress.match >= removal.index and progress.round >= removal.round
            )
            if is_notified or now_s >= removal.until_s:
                progress.close_snapshot()
                del self.progress[peer], self._removals[peer]

    # --- sending ---
    def replicate(self, now_s: float) -> None:
        """Send each follower the messages that are due. Begin a heartbeat round if one is due or a read needs it."""
        is_round = now_s >= self.heartbeat_due_s or self.wants_round
        if is_round:
            self.wants_round = False
            self.round += 1
            self._record_round_start(now_s)
            self.heartbeat_due_s = now_s + self._core.timing.heartbeat_s
        if self._removals:
            self._drop_removed_followers(now_s)
        self._has_deferred_notice = False
        last, commit = self._core.journal.last, self._core.commit_index
        for peer, progress in self.progress.items():
            if (
                progress.mode is Mode.REPLICATE
                and progress.next > last
                and progress.commit_sent >= commit
                and not is_round
            ):
                continue
            if peer in self._connected:
                self._send_due_messages(peer, progress, now_s, is_round=is_round)
            elif progress.transfer is not None and (now_s >= progress.resume_until_s or self._core.journal.is_full):
                progress.enter_probe_mode(now_s)  # an open snapshot keeps old files on the disk
        self._read = ()
        if not self._has_deferred_notice:
            self.notice_due_s = math.inf
        elif self.notice_due_s == math.inf:
            self.notice_due_s = now_s + limits.COMMIT_NOTICE_DELAY_S

    def _record_round_start(self, now_s: float) -> None:
        known = self._round_began_s
        if not known or now_s - known[-1][1] >= self._core.timing.election_s / ROUNDS_PER_TIMEOUT:
            known.append((self.round, now_s))

    def _send_due_messages(self, peer: int, progress: Progress, now_s: float, *, is_round: bool) -> None:
        """Send a follower the entries, snapshot chunks or heartbeat that are due. Heartbeats retransmit no entries."""
        journal, timing, commit = self._core.journal, self._core.timing, self._core.commit_index
        if is_round and progress.mode is Mode.REPLICATE and not progress.is_idle:
            timeout_s = timing.retry_s + progress.in_flight_bytes / limits.LARGE_ENTRY_BYTES_PER_S
            if now_s - max(progress.acked_s, progress.sent_s) > timeout_s:
                progress.enter_probe_mode(now_s)  # a message was lost
        if progress.mode is not Mode.INSTALL and progress.next < journal.first:
            progress.enter_snapshot_mode(None, now_s)
        if progress.mode is Mode.REPLICATE:
            self._fill_window(peer, progress, now_s, is_round=is_round)
        elif progress.mode is Mode.INSTALL:
            self._send_snapshot(peer, progress, now_s, is_round=is_round)
        elif now_s >= progress.due_s:
            progress.due_s = now_s + timing.retry_s
            if now_s >= progress.large_until_s:
                self._send_entries(peer, progress, now_s, commit=commit)
            else:
                self._send_append(peer, progress, (), commit=commit)
        elif is_round:
            self._send_append(peer, progress, (), commit=commit)

    def _fill_window(self, peer: int, progress: Progress, now_s: float, *, is_round: bool) -> None:
        """Send as many entries as the in-flight limit allows, and the new commit index if it is due.

        If no request on the follower awaits a commit, commit index updates are delayed by up to COMMIT_NOTICE_DELAY_S.
        The follower then applies entries in larger batches, which is cheaper.
        """
        commit, last = self._core.commit_index, self._core.journal.last
        # A notification that is nearly due travels with entries, and saves a frame of its own.
        early_s = limits.COMMIT_NOTICE_DELAY_S / 4 if progress.next <= last else 0.0
        is_due = is_round or not progress.notice_can_wait or now_s + early_s >= self.notice_due_s
        announced = commit if is_due else progress.commit_sent
        sent = False
        while progress.next <= last and progress.has_room(self._window_bytes):
            self._send_entries(peer, progress, now_s, commit=announced)
            if progress.mode is not Mode.REPLICATE:
                return
            sent = True
        if not sent and (is_round or progress.commit_sent < announced):
            self._send_append(peer, progress, (), commit=announced, is_silent=not is_round)
        self._has_deferred_notice = self._has_deferred_notice or announced < commit

    def _send_entries(self, peer: int, progress: Progress, now_s: float, *, commit: int) -> None:
        journal, first = self._core.journal, progress.next
        last = min(journal.last, first + limits.APPEND_ENTRIES_MAX - 1)
        entries: tuple[Entry, ...] = ()
        if self._read and self._read[0].index == first:
            entries = self._read
        elif first <= last:
            try:
                entries = self._read = tuple(journal.slice(first, last, limits.APPEND_BYTES_MAX))
            except CorruptData as error:  # The repair takes the segment out of the log, and then a snapshot follows.
                journal.damage.report(error)
                entries = (entry,) if (entry := journal.read_stored_entry(first)) else ()
                if not entries and first > self._core.applied_index:
                    raise  # This member cannot apply the entry either. Its next start recovers the log.
                if not entries:
                    progress.enter_probe_mode(now_s + self._core.timing.retry_s, at=first)
        self._send_append(peer, progress, entries, commit=commit)
        if not entries:
            return
        size_bytes = sum([len(entry.payload) for entry in entries])
        if size_bytes > limits.APPEND_BYTES_MAX:
            progress.record_large_send(size_bytes, now_s)
        if progress.mode is Mode.REPLICATE:
            progress.record_sent(entries[-1].index, size_bytes, now_s)

    def _send_append(
        self, peer: int, progress: Progress, entries: tuple[Entry, ...], *, commit: int, is_silent: bool = False
    ) -> None:
        core, prev = self._core, progress.next - 1
        progress.commit_sent = commit
        prev_term = core.journal.term(prev)
        core.post(peer, Append(core.term, prev, prev_term, commit, self.round, entries, is_silent))

    def _open_snapshot_transfer(self, base: EntryId) -> SnapshotTransfer | None:
        """Open a snapshot transfer, or return None while the files or the state are in doubt. Heartbeats retry."""
        snapshot = None if self._core.is_state_disputed else self._core.journal.open_intact_snapshot(base)
        return None if snapshot is None else SnapshotTransfer(snapshot, self._window_bytes)

    def _send_snapshot(self, peer: int, progress: Progress, now_s: float, *, is_round: bool) -> None:
        """Send the chunks that fit into the window, or else a heartbeat if one is due."""
        core, journal = self._core, self._core.journal
        is_in_doubt = journal.damage.count or core.is_state_disputed
        if progress.transfer is not None and (is_in_doubt or not progress.transfer.snapshot.is_open):
            progress.enter_snapshot_mode(None, now_s)
        transfer = progress.transfer
        is_due = is_round or now_s >= progress.due_s
        progress.due_s = math.inf
        if transfer is None:
            if is_due:
                core.post(peer, SnapshotBaseRequest(core.term, core.commit_index, self.round))
            return
        if now_s >= progress.paused_until_s and not core.is_state_diverged:
            try:
                for chunk in transfer.next_chunks(core.term, self.round):
                    core.post(peer, chunk)
                    is_due = False
            except CorruptData as error:
                journal.damage.report(error)
        if is_due:
            core.post(peer, transfer.chunk(core.term, self.round))

    def has_work(self) -> bool:
        """Return whether `replicate` would now send entries, or a commit notification that a follower waits for."""
        last, commit = self._core.journal.last, self._core.commit_index
        for peer, progress in self.progress.items():
            if peer in self._connected and (
                progress.next <= last
                or progress.mode is not Mode.REPLICATE
                or (progress.commit_sent < commit and not progress.notice_can_wait)
            ):
                return True
        return False

    # --- responses; `RaftNode.on_message` handles those of a newer term ---
    def on_append_reply(self, peer: int, message: AppendReply, now_s: float) -> bool:
        """Note what a follower has on disk, and what to send next. Return whether it accepted the entries."""
        progress = self._record_response(peer, message.term, message.round, message.match)
        if progress is None:
            return False
        journal = self._core.journal
        if message.ok:
            progress.record_match(message.match, now_s)
            progress.notice_can_wait = message.hint == COMMIT_NOTICE_CAN_WAIT
            if progress.mode is Mode.INSTALL and progress.match + 1 >= journal.first and not progress.demanded_index:
                progress.enter_probe_mode(now_s)
            # A response that confirms no new entries does not open the window.
            if progress.mode is Mode.PROBE and progress.match >= min(progress.next, journal.last):
                progress.enter_replicate_mode(now_s)
            progress.next = max(progress.next, progress.match + 1)
        elif progress.mode is Mode.REPLICATE:
            if message.prev >= progress.match:
                progress.enter_probe_mode(now_s)
        elif progress.mode is Mode.PROBE and message.prev == progress.next - 1:
            if message.prev <= progress.match and progress.match:  # it rejects an entry that it has acknowledged
                log.warning("follower_rolled_back", member=peer, acknowledged=progress.match)
                progress.match = 0
            next_index = rules.next_probe_index(hint=message.hint, prev=message.prev, match=progress.match)
            progress.enter_probe_mode(now_s, at=next_index)
        return message.ok

    def on_snapshot_base_reply(self, peer: int, message: SnapshotBaseReply, now_s: float) -> None:
        """Handle a follower's report of its last committed entry: start a suitable snapshot, or resume appends."""
        progress = self._record_response(peer, message.term, message.round, 0)
        if progress is None or progress.mode is not Mode.INSTALL:
            return
        base = EntryId(message.base_term, message.base_index)
        if progress.demanded_index:
            if base != NO_ENTRY:  # the demand was outdated
                progress.enter_probe_mode(now_s)
            elif progress.transfer is None and self._core.journal.checkpoint_index >= progress.demanded_index:
                progress.enter_snapshot_mode(self._open_snapshot_transfer(NO_ENTRY), now_s)
        elif self._core.journal.has_entry(base.log_index, base.term):  # it has more than it had acknowledged
            progress.enter_probe_mode(now_s, at=base.log_index + 1)
        elif progress.transfer is None or progress.transfer.snapshot.base not in (NO_ENTRY, base):
            progress.enter_snapshot_mode(self._open_snapshot_transfer(base), now_s)

    def on_chunk_reply(self, peer: int, message: SnapshotReply, now_s: float) -> None:
        """Note how much of the snapshot a follower has. The next tick sends more."""
        progress = self._record_response(peer, message.term, message.round, message.match)
        if progress is None:
            return
        progress.record_match(message.match, now_s)
        journal, transfer = self._core.journal, progress.transfer
        if transfer is None:
            return
        acked = transfer.acked
        transfer.on_reply(message)
        if is_rejected := acked == transfer.snapshot.total_bytes and not (
            transfer.acked or message.match or message.pause_ms
        ):
            log.warning("snapshot_rejected", member=peer, index=transfer.snapshot.index)
            journal.damage.is_suspected = True
        if progress.demanded_index:
            if message.match >= transfer.snapshot.index:
                progress.enter_probe_mode(now_s)
            elif message.pause_ms or transfer.acked < acked:
                progress.abort_snapshot_request(
                    now_s, f"member {peer} has no room for the snapshot, or has discarded it"
                )
        elif progress.match >= transfer.snapshot.index or progress.match + 1 >= journal.first:
            progress.enter_probe_mode(now_s)
        elif is_rejected:
            progress.enter_snapshot_mode(None, now_s)
        elif message.pause_ms:
            progress.paused_until_s = now_s + message.pause_ms / 1000
            if transfer.snapshot.index < journal.checkpoint_index:  # an older snapshot pins unneeded files
                progress.enter_snapshot_mode(
                    self._open_snapshot_transfer(transfer.snapshot.base), progress.paused_until_s
                )

    def _record_response(self, peer: int, term: int, round_: int, match: int) -> Progress | None:
        """Record a response's heartbeat round and return the follower's progress, or None if it must be ignored."""
        if self._core.role_number != LEADER or term != self._core.term:
            return None
        progress = self.progress.get(peer)
        if progress is None:
            return None
        if match > self._core.journal.last:  # Counting this claim could commit entries that the follower lacks.
            if not progress.is_reported:
                log.warning("follower_diverged", member=peer, claimed=match, last=self._core.journal.last)
            progress.is_reported = True
            return None
        if round_ > progress.round:
            progress.round = round_
            began = (began_s for began, began_s in reversed(self._round_began_s) if began <= round_)
            progress.heard_s = max(progress.heard_s, next(began, -math.inf))
            self._update_quorum_contact_time()
        return progress
