"""Fetches log entries and stream index pages from peers for repairs, and serves such requests. It needs no leader."""

from collections.abc import Iterator
from typing import Final

from sybline import limits
from sybline.replication.body_check import Bodies
from sybline.replication.interface import ReplicatedState
from sybline.replication.raft.core import RaftCore
from sybline.replication.raft.messages import RepairReply, RepairRequest
from sybline.replication.raft.repair.routine import Steps, wait
from sybline.state_machine.streams.segments import IndexPage
from sybline.storage.journal import COMMAND, Entry

ENTRIES_PER_REQUEST: Final = 256  # The peer reads them on its event loop.
RESPONSE_S: Final = 5.0


class PeerCopies:
    """Requests copies of entries and pages from peers, one request at a time."""

    def __init__(self, core: RaftCore, state: ReplicatedState) -> None:
        self._core = core
        self._state = state
        self.connected: set[int] = set()
        self._request = core.clock.wall_ms()  # So that no response to an earlier process fits.
        self._reply: RepairReply | None = None
        self.received_bytes = 0
        self.begin_round()

    def begin_round(self) -> None:
        """Start a repair round by discarding the peers' earlier responses."""
        self._silent: set[int] = set()  # They are not asked again in this round.
        self.undecided: set[int] = set()  # The voters that may have a copy, although they have sent none.
        self.unsent_pages: set[IndexPage] = set()
        self.newest_commit = 0  # A peer that is this far ahead may have deleted what this member still needs.

    # --- fetching ---
    def fetch_entries(self, needed: Bodies) -> Steps[dict[int, Entry | None]]:
        """Fetch one or more entries from the start of `needed`, and return them keyed by log index.

        An entry is None if no copy has all needed bodies.
        """
        found: dict[int, Entry | None] = dict.fromkeys(list(needed)[:ENTRIES_PER_REQUEST])
        for index in found:
            own = (self._core.journal.cached_entry(index), *self._quarantined_copies(index))
            found[index] = next((each for each in own if each and self._is_usable_copy(each, needed)), None)
        for peer in self._peers():
            wanted = tuple(index for index, entry in found.items() if entry is None)
            if wanted and (reply := (yield from self._request_copies(peer, indexes=wanted))) is not None:
                for index, copy in zip(wanted, reply.entries, strict=False):
                    entry = None if copy is None else Entry(index, copy[0], COMMAND, copy[1])
                    if (
                        entry
                        and self._is_known_committed(entry, reply)
                        and not self._state.find_messages_removed_by_compaction(entry.payload, needed[index])
                    ):
                        found[index] = entry
                for index in wanted[max(1, len(reply.entries)) :]:  # They did not fit into the response.
                    del found[index]
        return found

    def _is_usable_copy(self, entry: Entry, needed: Bodies) -> bool:
        is_known = self._core.journal.checkpoints.newest.is_entry_committed(entry.index, entry.term)
        return bool(is_known) and not self._state.find_messages_removed_by_compaction(
            entry.payload, needed[entry.index]
        )

    def _quarantined_copies(self, index: int) -> Iterator[Entry]:
        """Yield an entry's copies from the damaged logs set aside at startup, except those known to be overwritten."""
        journal = self._core.journal
        for entry in journal.salvage.copies_of_entry(index):
            is_replaced = journal.checkpoints.newest.is_entry_committed(index, entry.term) is False
            if index > journal.checkpoint_index or not is_replaced:
                yield entry

    def _read_local_entry(self, index: int) -> Entry | None:
        return self._core.journal.read_stored_entry(index) or next(self._quarantined_copies(index), None)

    def _is_known_committed(self, entry: Entry, reply: RepairReply) -> bool:
        """Return whether a peer's entry is known to be the one that was committed at its index.

        A peer may still have an entry that a later leader replaced.
        """
        is_known = self._core.journal.checkpoints.newest.is_entry_committed(entry.index, entry.term)
        return entry.index <= reply.committed if is_known is None else is_known

    def fetch_page(self, page: IndexPage) -> Steps[bytes]:
        """Return a page of a stream's index, or b"" if no peer has it."""
        for peer in self._peers():
            if (reply := (yield from self._request_copies(peer, page=page))) is not None and reply.page:
                return reply.page
        self.unsent_pages.add(page)
        return b""

    def _peers(self) -> list[int]:
        """Return the other members, the leader last because it has the most work."""
        return sorted(self._core.others, key=lambda peer: peer == self._core.leader)

    def _request_copies(
        self, peer: int, *, indexes: tuple[int, ...] = (), page: IndexPage | None = None
    ) -> Steps[RepairReply | None]:
        core = self._core
        self._request, self._reply = self._request + 1, None
        if peer in self.connected and peer not in self._silent:
            core.post(peer, RepairRequest(self._request, indexes, page))
            if not (yield from wait(core, RESPONSE_S, lambda: self._reply or peer not in self.connected)):
                self._silent.add(peer)
        return self._take_reply(peer)

    def _take_reply(self, peer: int) -> RepairReply | None:
        reply, self._reply = self._reply, None
        if (reply is None or not reply.is_final) and peer in self._core.voters:
            self.undecided.add(peer)
        if reply is not None:
            self.newest_commit = max(self.newest_commit, reply.committed)
            self.received_bytes += len(reply.page) + sum(len(each[1]) for each in reply.entries if each)
        return reply

    def on_message(self, peer: int, message: RepairRequest | RepairReply) -> None:
        """Serve a peer's repair request, or accept its response unless that is stale."""
        if isinstance(message, RepairRequest):
            self._serve(peer, message)
        elif message.request == self._request:
            self._reply = message

    def _serve(self, peer: int, request: RepairRequest) -> None:
        core, journal = self._core, self._core.journal
        entries: list[tuple[int, bytes] | None] = []
        size = 0
        for index in request.indexes[:ENTRIES_PER_REQUEST]:
            entry = self._read_local_entry(index)
            size += len(entry.payload) if entry else 0
            if entries and size > limits.APPEND_BYTES_MAX:
                break
            entries.append((entry.term, entry.payload) if entry and entry.kind == COMMAND else None)
        page = b"" if request.page is None else self._state.export_page(request.page)
        # Its own repair may yet find intact records, and its replay may yet build the page.
        is_final = journal.damage.examined == journal.damage.reports and core.applied_index >= journal.committed
        core.post(peer, RepairReply(request.request, journal.committed, is_final, tuple(entries), page))
