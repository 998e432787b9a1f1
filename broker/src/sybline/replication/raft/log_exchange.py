"""Lets members copy entries from each other without a leader, while one of them recovers its log (ADR-0035).

A member without a leader assembles the most up-to-date log it can from the entries that its peers report. It may
truncate its own log to do so. That is safe, because a more up-to-date log contains every entry that was committed with
this member's acknowledgement (Raft paper 5.4.1).
"""

import math
from collections.abc import Iterator
from typing import Final

import structlog

from sybline import limits
from sybline.replication.raft.core import RaftCore
from sybline.replication.raft.elections import Elections
from sybline.replication.raft.messages import EntriesReply, EntriesRequest, LogReport
from sybline.replication.raft.quirks import LEADER
from sybline.storage.journal import CorruptData, Entry
from sybline.storage.log.log_index import NO_ENTRY, EntryId
from sybline.storage.log.runs import EntryRun, merge_runs, most_up_to_date_log, subtract_run
from sybline.storage.salvage.store import LOST_INDEX

log = structlog.get_logger(__name__)

RUNS_MAX: Final = 10_000  # in a report; older ones are left out
TIMEOUT_ELECTIONS: Final = 5  # A report or a request expires after this many election timeouts.


class LogExchange:
    """The part of a Raft node that reports, serves and fetches entries by index and term."""

    def __init__(self, core: RaftCore, elections: Elections) -> None:
        self._core = core
        self._elections = elections
        self._salvage = core.journal.salvage
        self._timeout_s = TIMEOUT_ELECTIONS * core.timing.election_s
        self.reports: dict[int, LogReport] = {}
        self._expires_s: dict[int, float] = {}
        self._asked: tuple[int, float] | None = None  # the peer that has a request, and when that expires
        self._unreadable: list[EntryRun] = []  # entries that were damaged after the start
        self.received_bytes = 0

    # --- reports ---
    def build_log_report(self, *, wants_reply: bool = False) -> LogReport:
        core, journal = self._core, self._core.journal
        return LogReport(
            term=core.term,
            base=EntryId(journal.term(journal.committed), journal.committed),
            committed=max(journal.committed, self._salvage.committed),
            runs=tuple(self._local_entry_ranges()[-RUNS_MAX:]),
            configuration=core.configuration,
            leader_last=self._last_entry_id if core.role_number == LEADER else NO_ENTRY,
            has_lost_end=self._salvage.floor.log_index == LOST_INDEX,
            wants_reply=wants_reply,
        )

    def on_report(self, peer: int, report: LogReport, now_s: float) -> None:
        self.reports[peer], self._expires_s[peer] = report, now_s + self._timeout_s
        if report.wants_reply:
            self._core.post(peer, self.build_log_report())

    def forget_report(self, peer: int) -> None:
        """Discard a peer's log report."""
        self.reports.pop(peer, None)
        if self._asked is not None and self._asked[0] == peer:
            self._asked = None

    def expire(self, now_s: float) -> None:
        for peer in [peer for peer in self.reports if now_s >= self._expires_s[peer]]:
            self.forget_report(peer)
        if self._asked is not None and now_s >= self._asked[1]:
            self.forget_report(self._asked[0])

    @property
    def _last_entry_id(self) -> EntryId:
        index, term = self._core.last_entry()
        return EntryId(term, index)

    def _local_entry_ranges(self) -> list[EntryRun]:
        runs = merge_runs([*self._core.journal.runs(), *self._salvage.runs])
        for gap in self._unreadable:
            runs = subtract_run(runs, gap)
        return runs

    def all_entry_ranges(self) -> list[EntryRun]:
        """Return the ranges of intact log entries that this member has or its peers have reported."""
        return [*self._local_entry_ranges(), *(run for report in self.reports.values() for run in report.runs)]

    # --- serving ---
    def on_request(self, peer: int, request: EntriesRequest) -> None:
        entries = self._read_entries(request.wanted)
        self._core.post(peer, EntriesReply(self._core.term, entries))
        if not entries:
            self._core.post(peer, self.build_log_report())

    def _read_entries(self, wanted: EntryRun) -> tuple[Entry, ...]:
        """Return the first entries of a range, as many as fit into one message."""
        entries: list[Entry] = []
        size = 0
        for source in (self._salvage.entries(wanted), self._read_from_log(wanted)):
            try:
                for entry in source:
                    size += len(entry.payload)
                    if entries and (size > limits.APPEND_BYTES_MAX or len(entries) == limits.APPEND_ENTRIES_MAX):
                        break
                    entries.append(entry)
            except CorruptData as error:
                if self._core.journal.needs_file(error.path):
                    self._core.journal.damage.report(error)
                log.warning("entry_unreadable", index=wanted.first + len(entries), error=str(error))
            if entries:
                return tuple(entries)
        self._unreadable = merge_runs([*self._unreadable, wanted._replace(last=wanted.first)])[-RUNS_MAX:]
        return ()

    def _read_from_log(self, wanted: EntryRun) -> Iterator[Entry]:
        journal = self._core.journal
        for index in range(wanted.first, wanted.last + 1):
            if index < journal.first or not journal.has_entry(index, wanted.term):
                return
            yield journal.entry(index)

    def retry_unreadable(self) -> None:
        """Forget which entries were unreadable, because they may have been repaired since."""
        self._unreadable = []

    # --- fetching ---
    def next_range_to_fetch(self, now_s: float) -> EntryRun | None:
        """Return the next entries to fetch for a more up-to-date log, unless a leader is replicating to this member."""
        journal = self._core.journal
        if self._elections.has_recent_leader_contact(now_s) or not (journal.has_room and journal.cluster_uid):
            return None
        own = journal.runs()
        best = most_up_to_date_log(
            EntryId(journal.term(journal.committed), journal.committed), [*own, *self.all_entry_ranges()]
        )
        if best[-1].end <= self._last_entry_id:
            return None
        ends = {run.term: run.last for run in own}
        lacking = (EntryRun(run.term, max(run.first, ends.get(run.term, 0) + 1), run.last) for run in best)
        return next(run for run in lacking if run.first <= run.last)

    def fetch(self, now_s: float) -> float:
        """Copy the next missing entries locally or request them from a peer. Return the seconds to wait."""
        if self._asked is not None or (wanted := self.next_range_to_fetch(now_s)) is None:
            return math.inf
        if self._core.journal.pending_bytes >= limits.APPEND_BYTES_MAX:
            return limits.COMMIT_NOTICE_DELAY_S
        first = EntryId(wanted.term, wanted.first)
        own = next(
            (run for run in self._local_entry_ranges() if run.term == wanted.term and run.last >= wanted.first), None
        )
        if own is not None and own.has(first):
            self._append(self._read_entries(wanted))
            return 0.0
        if own is not None:  # only the gap travels
            wanted = wanted._replace(last=min(wanted.last, own.first - 1))
        holders = [peer for peer, report in self.reports.items() if any(run.has(first) for run in report.runs)]
        self._asked = self._core.rng.choice(holders), now_s + self._timeout_s
        self._core.post(self._asked[0], EntriesRequest(self._core.term, wanted))
        return math.inf

    def on_reply(self, peer: int, reply: EntriesReply, now_s: float) -> None:
        self._asked = None
        self.received_bytes += sum(len(entry.payload) for entry in reply.entries)
        wanted = self.next_range_to_fetch(now_s)  # The log may have changed since the request.
        if not reply.entries:
            self.forget_report(peer)
        elif wanted is not None and (reply.entries[0].term, reply.entries[0].index) == (wanted.term, wanted.first):
            self._append(reply.entries[: wanted.last - wanted.first + 1])

    def _append(self, entries: tuple[Entry, ...]) -> None:
        if entries:
            # A candidate gives up, because its votes were for another log.
            self._elections.become_follower(max(self._core.term, entries[0].term), None)
            self._core.truncate_log_from(entries[0].index)
            self._core.append(entries)
