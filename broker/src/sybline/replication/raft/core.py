"""The core that all parts of a Raft node share: term, vote, log, members, and the messages that wait for a sync.

Each part of a node (`Elections`, `Follower`, `Leadership` and so on) is given this core. `RaftNode` is the core with
its parts. No message is sent before the state it depends on is on disk (rules 3 and 5). The latest configuration in the
log is the effective one, committed or not. A storage error stops the member; nothing is retried.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from random import Random
from typing import Final, Protocol

from sybline.clock import Clock
from sybline.errors import FailStop
from sybline.membership import quorums
from sybline.membership.configuration import (
    Configuration,
    ConfigurationHistory,
    MemberInfo,
    UnknownConfiguration,
    decode_configuration,
    encode_configuration,
)
from sybline.replication.raft import rules
from sybline.replication.raft.messages import RaftMessage
from sybline.replication.raft.quirks import LEADER, SyncObjAdapter
from sybline.replication.raft.timing import Timing
from sybline.storage.journal import CONFIGURATION, CorruptData, Entry, Journal, LogRangeError, SyncBatch
from sybline.storage.threads import Worker

PROPOSALS_MAX: Final = 100_000  # in the library's queue; the leader's intake bounds their bytes
STORAGE_ERRORS: Final = (CorruptData, LogRangeError, OSError)


def storage_failure(error: Exception) -> FailStop:
    """Return the `FailStop` for a storage error."""
    return FailStop(f"{type(error).__name__}: {error}")


class NodeListener(Protocol):
    """Receives the events of a node. It is called on the loop, and must not call back into the node.

    In a running member, this is `Engine`.
    """

    def leader_changed(self, leader: int | None, term: int) -> None:
        """The leader changed or was lost. This member is reported as leader only once it accepts proposals."""

    def applied(self, index: int) -> None:
        """Everything up to `index` is applied."""

    def installed(self) -> None:
        """The state was replaced by the leader's snapshot."""

    def checkpointed(self, index: int) -> None:
        """A checkpoint is on disk."""

    def membership_changed(self) -> None:
        """The configuration, its commit status, or the set of removed members still to be notified has changed."""


class RaftCore(SyncObjAdapter):
    """Extends pysyncobj's Raft node with the journal, the membership history, and messages held until fsync."""

    def __init__(  # noqa: PLR0913 - everything that surrounds a node
        self,
        *,
        member: int,
        journal: Journal,
        send: Callable[[int, RaftMessage], object],
        clock: Clock,
        rng: Random,
        timing: Timing,
        sync_thread: Worker | None = None,
        file_thread: Worker | None = None,
        write_sent: Callable[[], None] = lambda: None,
    ) -> None:
        """Open the core on a journal.

        - `sync_thread`: Syncs the log. A tick must follow each sync if `RaftNode.has_work`. If None, the log is synced
          within the tick.
        - `file_thread`: Does all other slow file work; a tick must follow. If None, the work is done inline.
        - `write_sent`: Flushes queued messages to the sockets (`PeerTransport.flush`). It is called before each
          threaded sync, so that followers can start their own writes at once, and again after a sync on which
          the event loop has blocked.
        """
        self.member = member
        self.journal = journal
        self.post = send  # A message that must wait for the disk goes through `send_when_synced`.
        self.clock = clock
        self.now_s = clock.monotonic_s
        self.rng = rng
        self.timing = timing
        self.configurations = _load_configurations(journal)
        self.was_member = member in journal.first_configuration.ids or self.configurations.includes(member)
        self.voters: frozenset[int] = frozenset()  # this and the next four follow the effective configuration
        self.is_member = self.is_voter = False  # whether this member is in it, and whether it votes
        self.voting_peers: tuple[int, ...] = ()
        self.others: tuple[int, ...] = ()
        self._apply_configuration()
        # True from `RaftNode.request_full_snapshot` until a full snapshot has replaced all files.
        self.wants_snapshot = False
        self.is_state_diverged = False  # it wants one because its state differs from the majority's
        self.is_state_disputed = (
            False  # Then it neither sends nor accepts a snapshot: either state may be the right one.
        )
        self._sync_thread = sync_thread
        self._file_thread = file_thread
        self._write_sent = write_sent
        self._syncing: SyncBatch | None = None
        self.syncs_ended = 0
        self._outbox: list[tuple[int, RaftMessage]] = []  # messages that wait for the next sync
        self._awaiting_sync: list[tuple[int, RaftMessage]] = []  # messages that wait for the sync in progress
        self._vote_write_s = 0.0  # duration of the last write of a term, a vote or the cluster UID
        self.disk_allowance_s = 0.0  # extra time that an election may take on a disk this slow
        super().__init__(member=member, others=list(self.others), journal=journal, proposals_max=PROPOSALS_MAX)

    def election_timeout_s(self) -> float:
        """Return the next randomised election timeout."""
        return self.rng.uniform(self.timing.election_s, self.timing.election_max_s)

    # --- the members ---
    @property
    def configuration(self) -> Configuration:
        """Return the effective configuration: the latest in the log, committed or not."""
        return self.configurations.current

    @property
    def configuration_index(self) -> int:
        """Return the log index of the effective configuration. It may be covered by the checkpoint already."""
        return self.configurations.index

    @property
    def is_configuration_committed(self) -> bool:
        """Return whether this member knows that the effective configuration is committed."""
        return self.configurations.index <= self.commit_index

    @property
    def committed_version(self) -> int:
        """Return the version of the newest configuration that this member knows to be committed."""
        return self.configurations.at(self.commit_index).version

    @property
    def known_members(self) -> dict[int, MemberInfo]:
        """Return the members of the newest committed configuration and of all later ones.

        Any of those configurations may become the effective one.
        """
        since = self.configurations.since(self.commit_index)
        return {info.id: info for configuration in since for info in configuration.members}

    def is_quorum(self, members: Iterable[int]) -> bool:
        """Return whether those of `members` that vote in the effective configuration are a majority of its voters."""
        return len(self.voters.intersection(members)) >= quorums.majority_of(len(self.voters))

    def reached_by_majority[Number: (int, float)](self, reached: list[Number], own: Number) -> Number:
        """Return the highest value, such as a match index, that a majority of the voters has reached.

        `reached` has the value of each voting peer, `own` is that of this member.
        """
        if self.is_voter:  # a leader that removes itself does not count
            reached.append(own)
        return rules.reached_by_majority(reached, len(self.voters))

    def configuration_at(self, index: int) -> bytes:
        """Return the configuration as of an entry, encoded for the checkpoint of that entry."""
        return encode_configuration(self.configurations.at(index))

    def _apply_configuration(self) -> None:
        """Derive voters and peers from the effective configuration."""
        configuration = self.configurations.current
        self.voters = configuration.voters
        self.is_member, self.is_voter = self.member in configuration.ids, self.member in self.voters
        self.others = tuple(each for each in configuration.ids if each != self.member)
        self.voting_peers = tuple(each for each in self.others if each in self.voters)
        self.was_member = self.was_member or self.is_member

    # --- the log ---
    def last_entry(self) -> tuple[int, int]:
        """Return index and term of the log's last entry."""
        last = self.journal.last
        return last, self.journal.term(last)

    def append(self, entries: Sequence[Entry]) -> None:
        """Append entries to the log. A configuration among them takes effect immediately."""
        self.journal.append(entries)
        for entry in entries:
            if entry.kind == CONFIGURATION:
                self.configurations.append(entry.index, _decode_configuration_entry(entry))
                self._apply_configuration()

    def truncate_log_from(self, index: int) -> None:
        """Truncate the log from `index` on. The latest configuration before it becomes effective again."""
        self.journal.truncate_from(index)
        if self.configurations.index >= index:
            self.configurations.truncate_from(index)
            self._apply_configuration()

    def set_commit(self, index: int) -> None:
        """Set the commit index. The journal remembers it across restarts, so that a diverged log is detected."""
        super().set_commit(index)
        self.journal.note_committed(index)

    def mark_applied_up_to(self, index: int) -> None:
        """Note that the state was loaded from a checkpoint of `index`, so everything up to there is applied."""
        self.set_applied(index)
        self.set_commit(index)

    def reload_configurations(self) -> None:
        """Read the configurations again, because a snapshot has replaced the log."""
        self.configurations = _load_configurations(self.journal)
        self._apply_configuration()

    # --- durability ---
    @property
    def own_lag_entries(self) -> int:
        """Return how many committed entries are durable on other members, but not yet on this one."""
        return max(0, self.commit_index - self.journal.durable)

    @property
    def is_syncing(self) -> bool:
        """Return whether a sync of the log is in progress."""
        return self._syncing is not None

    @property
    def can_sync(self) -> bool:
        """Return whether entries or messages await a sync, and none is in progress."""
        return self._syncing is None and (self.journal.pending_bytes > 0 or bool(self._outbox))

    def send_when_synced(self, peer: int, message: RaftMessage) -> None:
        """Send a message once everything that was appended so far is on disk."""
        self._outbox.append((peer, message))

    def store_term(self, term: int, vote: int | None) -> None:
        """Make term and vote durable. Messages of the older term that still wait for a sync are dropped."""
        began_s = self.now_s()
        try:
            self.set_term(term, vote)
        except OSError as error:
            raise FailStop(f"term and vote cannot be stored: {error}") from error
        self._outbox, self._awaiting_sync = [], []
        self._record_vote_write_latency(self.now_s() - began_s)

    def store_cluster_uid(self, uid: int) -> None:
        """Persist the cluster UID, which is stored beside term and vote."""
        began_s = self.now_s()
        self.journal.set_cluster_uid(uid)
        self._record_vote_write_latency(self.now_s() - began_s)

    def _record_vote_write_latency(self, taken_s: float) -> None:
        """Adjust the election timeout to the vote write latency: the lower of the last two, to ignore outliers."""
        self.disk_allowance_s = self.timing.election_extension_s(min(taken_s, self._vote_write_s))
        self._vote_write_s = taken_s

    def flush(self, *, probe: bool = False) -> None:
        """Start one sync for all entries appended since the last sync began. `probe` syncs even if there are none."""
        if self._syncing is not None:
            return  # the next batch accumulates meanwhile
        if not (self.journal.pending_bytes or self._outbox or probe):
            return
        messages, self._outbox = self._outbox, []
        batch = self.journal.begin_sync() or (self.journal.begin_disk_probe() if probe else None)
        if batch is None:
            self._send_held_messages(messages)
            return
        self._syncing, self._awaiting_sync = batch, messages
        if self._sync_thread is None:
            self._run_sync(batch)
            self._end_sync(batch)
        else:
            self._write_sent()
            # A leader with followers does not block on the sync, because they work in parallel. A follower blocks,
            # because the leader waits for its response, and so does a single voter, which commits nothing before it.
            is_awaited = self.role_number != LEADER or not self.voting_peers
            self._sync_thread.start(
                partial(self._run_sync, batch), partial(self._end_sync, batch), is_awaited=is_awaited
            )
            if self._syncing is None:
                self._write_sent()  # send the response before the tick continues

    def _run_sync(self, batch: SyncBatch) -> None:
        """Write the batch and fsync it. This runs in the sync thread."""
        try:
            self.journal.run_sync(batch)
        except OSError as error:
            raise FailStop(f"the log cannot be synced: {error}") from error

    def _end_sync(self, batch: SyncBatch) -> None:
        """Send the messages held for this fsync. Committing and the next fsync are left to the next tick."""
        self.journal.end_sync(batch)
        self._syncing = None
        self.syncs_ended += 1
        messages, self._awaiting_sync = self._awaiting_sync, []
        self._send_held_messages(messages)

    def _send_held_messages(self, messages: list[tuple[int, RaftMessage]]) -> None:
        for peer, message in messages:
            self.post(peer, message)

    def run_in_file_thread(self, run: Callable[[], None], done: Callable[[], None]) -> None:
        """Call run() in the file thread, then done() on the loop. A storage error in run() stops the member."""

        def guarded() -> None:
            try:
                run()
            except STORAGE_ERRORS as error:
                raise storage_failure(error) from error

        if self._file_thread is None:
            guarded()
            done()
        else:
            self._file_thread.start(guarded, done)


def _load_configurations(journal: Journal) -> ConfigurationHistory:
    """Return the configurations of a journal that was just opened, or replaced by a snapshot."""
    base, base_index = journal.first_configuration, journal.checkpoint_index
    if base_index:
        base = _decode_configuration_or_stop(journal.checkpoint_configuration, f"the checkpoint at {base_index}")
    configurations = ConfigurationHistory(base, base_index)
    for index in journal.configuration_indexes:
        if index > base_index:
            configurations.append(index, _decode_configuration_entry(journal.entry(index)))
    return configurations


def _decode_configuration_entry(entry: Entry) -> Configuration:
    return _decode_configuration_or_stop(entry.payload, f"entry {entry.index}")


def _decode_configuration_or_stop(data: bytes, where: str) -> Configuration:
    try:
        return decode_configuration(data)
    except UnknownConfiguration as error:
        text = f"the membership configuration in {where} cannot be read by this version: {error}"
        raise FailStop(text) from error
