"""Recovers a member with a damaged log, from startup until it may vote normally again (ADR-0035).

The vote floor is the highest entry that this member may have acknowledged. The member votes only for candidates whose
log reaches that entry. `Elections` enforces this, and `LogExchange` copies entries. This module lowers the floor when
peers' log reports allow it, removes it once the local log has reached it, and releases the damaged files.
"""

import math
from collections.abc import Callable
from typing import Final

import structlog

from sybline.membership.configuration import NO_MEMBERS
from sybline.replication.raft.core import RaftCore
from sybline.replication.raft.elections import Elections
from sybline.replication.raft.log_exchange import LogExchange
from sybline.replication.raft.messages import (
    Append,
    EntriesReply,
    EntriesRequest,
    LogReport,
    RaftMessage,
    RecoveryMessage,
    SnapshotBaseRequest,
    SnapshotChunk,
)
from sybline.storage.log.log_index import NO_ENTRY, EntryId
from sybline.storage.log.runs import most_up_to_date_log
from sybline.storage.salvage.store import UNCERTAIN_INDEX

log = structlog.get_logger(__name__)

TORN_WRITE_ELECTIONS: Final = 5  # The floor after a torn write expires after this many election timeouts.
WARNING_INTERVAL_S: Final = 10.0


class LogRecovery:
    """The part of a Raft node that recovers from a damaged log or checkpoint."""

    def __init__(self, core: RaftCore, elections: Elections, *, is_ready: Callable[[], bool]) -> None:
        """`is_ready` returns whether the member has applied all that its leader has committed."""
        self._core = core
        self._elections = elections
        self._is_ready = is_ready
        self._salvage = salvage = core.journal.salvage
        self.exchange = LogExchange(core, elections)
        self.recoveries = 0
        self.is_recovering = salvage.floor != NO_ENTRY
        # While the log is incomplete, its own configuration may be an old one, or none.
        self.last_known = salvage.configuration() if self.is_recovering else NO_MEMBERS
        self._saved = NO_MEMBERS
        self._connected: set[int] = set()
        now_s = core.now_s()
        self.due_s = self._report_due_s = now_s
        self._warning_due_s = now_s + core.timing.election_max_s
        self._floor_expires_s = math.inf
        if salvage.has_torn_write and core.voting_peers and core.journal.cluster_uid and not self.is_recovering:
            elections.floor = EntryId(core.term, UNCERTAIN_INDEX)
            self._floor_expires_s = now_s + TORN_WRITE_ELECTIONS * core.timing.election_s

    # --- events ---
    def on_connected(self, peer: int) -> None:
        self._connected.add(peer)
        self.due_s = self._report_due_s = -math.inf

    def on_disconnected(self, peer: int) -> None:
        self._connected.discard(peer)
        self.exchange.forget_report(peer)

    def on_message(self, peer: int, message: RecoveryMessage, now_s: float) -> None:
        self.due_s = now_s
        match message:
            case LogReport():
                self.exchange.on_report(peer, message, now_s)
                if message.leader_last != NO_ENTRY and message.term >= self._core.term:
                    self._elections.floor = min(self._elections.floor, message.leader_last)
            case EntriesRequest():
                self.exchange.on_request(peer, message)
            case EntriesReply():
                self.exchange.on_reply(peer, message, now_s)

    def should_ignore_leader(self, leader: int, message: RaftMessage, now_s: float) -> bool:
        """Return whether to ignore a leader's message, so that intact local entries are salvaged instead of resent."""
        if not isinstance(
            message, Append | SnapshotBaseRequest | SnapshotChunk
        ) or self._elections.has_recent_leader_contact(now_s):
            return False
        return leader not in self.exchange.reports or self.exchange.next_range_to_fetch(now_s) is not None

    def save_peers(self) -> None:
        """Persist a backup copy of the committed configuration, for finding the peers if the log is damaged."""
        core, configuration = self._core, self._core.configuration
        is_news = core.is_configuration_committed and configuration.version > self._saved.version
        if is_news and self._salvage.is_enabled:
            self._saved = configuration
            core.run_in_file_thread(lambda: self._salvage.save_peers(configuration), lambda: None)

    # --- steps ---
    def step(self, now_s: float) -> None:
        """Run the next recovery step. Call this once `due_s` is reached."""
        self.exchange.expire(now_s)
        if self._elections.floor != NO_ENTRY:
            self._relax_vote_restriction_if_all_reported()
            self._recover_to_vote_floor(now_s)
        elif not self.exchange.reports:  # no peer is recovering either
            self.exchange.retry_unreadable()
            if self._salvage.generations and self._is_ready() and self._core.journal.damage.allows_snapshots:
                self._core.journal.schedule_removal_of_damaged_logs()
                log.info("damaged_files_released")
            if not self._salvage.generations:
                self.due_s = math.inf
                return
        self.due_s = now_s + min(self.exchange.fetch(now_s), self._core.timing.heartbeat_s)

    def _recover_to_vote_floor(self, now_s: float) -> None:
        core, journal, floor = self._core, self._core.journal, self._elections.floor
        if (journal.term(journal.durable), journal.durable) >= floor or now_s >= self._floor_expires_s:
            self._finish_recovery()
            return
        if now_s >= self._report_due_s:
            self._report_due_s = now_s + core.timing.election_s
            for peer in sorted(self._connected):
                core.post(peer, self.exchange.build_log_report(wants_reply=True))
        if self.is_recovering and now_s >= self._warning_due_s:
            self._warning_due_s = now_s + WARNING_INTERVAL_S
            log.warning("log_recovery_waiting", last_index=journal.last, waits_for=self.wait_reason)

    def _finish_recovery(self) -> None:
        if self.is_recovering:
            self._core.journal.lift_voting_restriction()
            self.recoveries += 1
            log.info("log_recovered", last_index=self._core.journal.last, received_bytes=self.exchange.received_bytes)
        self._elections.floor = NO_ENTRY
        self.is_recovering, self.last_known = False, NO_MEMBERS

    # --- what the reports show ---
    @property
    def _recovery_peers(self) -> frozenset[int]:
        """Return the peers that may have what this member has lost: the voters, or the learners of a sole voter."""
        reported = (report.configuration for report in self.exchange.reports.values())
        newest = max(self._core.configuration, self.last_known, *reported, key=lambda each: each.version)
        return newest.voters - {self._core.member} or newest.learners - {self._core.member}

    def _best_reported_log_end(self) -> EntryId | None:
        """Return the last entry of the most up-to-date recoverable log, or None if it might lack committed entries."""
        reports, runs = (
            [self.exchange.build_log_report(), *self.exchange.reports.values()],
            self.exchange.all_entry_ranges(),
        )
        best = max(most_up_to_date_log(report.base, runs)[-1].end for report in reports)
        lacks_committed = best.log_index < max(report.committed for report in reports)
        return None if lacks_committed or best == NO_ENTRY or all(each.has_lost_end for each in reports) else best

    def _relax_vote_restriction_if_all_reported(self) -> None:
        # Entries that are still to be fetched may add voters.
        if not self._recovery_peers <= self.exchange.reports.keys() or self.exchange.next_range_to_fetch(
            self._core.now_s()
        ):
            return
        if (
            self._recovery_peers
            and (best := self._best_reported_log_end()) is not None
            and best < self._elections.floor
        ):
            log.info("vote_floor_lowered", term=best.term, index=best.log_index, reason="no member has more")
            self._elections.floor = best

    @property
    def wait_reason(self) -> str:
        """Describe what a recovering member is waiting for."""
        if not self._core.journal.has_room:
            return "free disk space"
        if self._core.leader is not None or self.exchange.next_range_to_fetch(self._core.now_s()) is not None:
            return "the entries or the snapshot that it is copying"
        if silent := sorted(self._recovery_peers - self.exchange.reports.keys()):
            return f"a leader, or these members, which may have the entries that it has lost: {silent}"
        if self._best_reported_log_end() is None:
            return (
                "manual recovery: no member has a good copy of some committed entries; "
                "stop all and run `sybline recover`"
            )
        return "a leader"
