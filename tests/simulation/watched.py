"""The product's node and journal with a checker looking over their shoulders; nothing of what they do is changed.

`Hasty` is the exception: a node without pre-vote and stickiness, which hide mistakes of elections.
"""

from collections.abc import Sequence
from typing import Any

from sybline.replication.raft.node import RaftNode
from sybline.replication.raft.quirks import LEADER
from sybline.storage.journal import Entry, Installation, Journal, Snapshot, SyncBatch
from sybline.storage.log.log_index import NO_ENTRY, EntryId
from tests.simulation.checker import Checker
from tests.simulation.violation import Violation


class WatchedJournal(Journal):
    """Tells the checker what is added and cut."""

    checker: Checker | None = None
    member = 0

    def watch(self, checker: Checker, member: int) -> None:
        self.checker, self.member = checker, member
        checker.started(member, self)

    def append(self, entries: Sequence[Entry]) -> None:
        term_before, last = self.term(self.last), self.last
        super().append(entries)
        if self.checker is not None:
            self.checker.appended(self.member, entries, term_before)
            self.checker.step("appended", self.member, last, self.last)

    def open_snapshot(self, base: EntryId = NO_ENTRY) -> Snapshot:
        if self.damage.holes:
            raise Violation("hole in a snapshot", f"member {self.member}: {self.damage.holes}")
        return super().open_snapshot(base)

    def lift_voting_restriction(self) -> None:
        super().lift_voting_restriction()
        if self.checker is not None:
            self.checker.recovered(self.member)

    def end_sync(self, batch: SyncBatch) -> None:
        durable = self.durable
        super().end_sync(batch)
        if self.checker is not None:
            self.checker.step("synced", self.member, durable, self.durable)

    def truncate_from(self, index: int) -> None:
        if self.checker is not None and index <= self.last:
            self.checker.cut(self.member, index, self.term(index), current_term=self.current_term)
            self.checker.totals["cuts"] += 1
        super().truncate_from(index)

    def _adopt_generation(self, installation: Installation, verified: Any) -> bool:
        has_later = self.has_entry(installation.index, installation.term) and self.durable > installation.index
        switched = super()._adopt_generation(installation, verified)
        if switched and has_later:
            raise Violation("acknowledged entries forgotten", f"member {self.member} after {installation.index}")
        if self.checker is not None:
            if switched:
                self.checker.holds_now(self.member, self)
                self.checker.totals["incremental installs"] += bool(installation.base.log_index)
                self.checker.totals["demanded installs"] += installation.is_forced
            self.checker.still_committed()
        return switched


class WatchedNode(RaftNode):
    """Tells the checker which entries are committed and applied, and which member leads."""

    def __init__(self, *, checker: Checker, **parts: Any) -> None:
        self._checker = checker
        self._is_starting_at = False  # the state is another one, from a checkpoint or an image
        super().__init__(**parts)

    def set_role(self, role: int) -> None:
        before = self.role_number
        super().set_role(role)
        if role == before:
            return
        if role == LEADER:
            self._checker.leads(self.member, self.term, self.journal)
        elif before == LEADER:
            self._checker.leads_no_more(self.member)

    def set_commit(self, index: int) -> None:
        if not self._is_starting_at:
            leads = self.role_number == LEADER
            before = self.commit_index
            self._checker.commits(self.member, before, index, self.journal, leads=leads)
            self._checker.step("committed", self.member, before, index)
        super().set_commit(index)

    def set_applied(self, index: int) -> None:
        before = self.applied_index
        if not self._is_starting_at:
            self._checker.applies(self.member, index, before, self.journal)
        elif index:
            term = self.journal.term(index)
            # The library counts from 1 before anything is applied.
            self._checker.restores(self.member, index, before, term)
        super().set_applied(index)

    def mark_applied_up_to(self, index: int) -> None:
        self._is_starting_at = True
        super().mark_applied_up_to(index)
        self._is_starting_at = False


class Hasty(WatchedNode):
    """Campaigns at once and believes every candidate: plain Raft of figure 2."""

    def __init__(self, **parts: Any) -> None:
        super().__init__(**parts)
        self.elections.ask_for_prevotes = lambda now_s: self.elections.campaign(now_s, transfer=False)
        self.elections.has_recent_leader_contact = lambda _now_s: False
