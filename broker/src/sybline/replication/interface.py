"""The interface of replication for the rest of the broker: protocols and their data, no implementation.

The API calls replication only through `ReplicatedLog`; `Member` implements it. Replication drives the state machine
through `ReplicatedState`; `MachineState` implements it.
"""

from asyncio import Future
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from msgspec import Struct

from sybline.membership.configuration import ClusterOrigin, Configuration, MemberChange, MemberInfo
from sybline.membership.integrity import Integrity
from sybline.replication.pressure import ResourceAlarm
from sybline.state_machine.commands import AnyCommand
from sybline.state_machine.queues.live_bodies import LiveRuns
from sybline.state_machine.replies import AnyReply
from sybline.state_machine.streams.segments import IndexPage
from sybline.storage.checkpoints.checkpoint import SavedState, StateCapture
from sybline.storage.log.payload_parts import PayloadParts, StoredRecord

BodyRuns = list[tuple[int, int]]  # Messages of one entry: the number of the first one and the count of each run.


class LostData(NamedTuple):
    """The message bodies and stream index pages of which no member has an intact copy."""

    bodies: tuple[tuple[int, int], ...] = ()  # Ranges of positions, start and end. All needed bodies in them are lost.
    pages: tuple[IndexPage, ...] = ()
    messages: int = 0
    damaged_files: int = 0  # All that wait for a repair at this member, whether that is possible or not.


@dataclass(frozen=True, slots=True)
class PeerStatus:
    """The leader's view of one follower."""

    member: int
    match_index: int
    lag_entries: int
    last_response_age_s: float
    connected: bool
    snapshot_sent_bytes: int = 0  # of the snapshot that is being sent to it
    snapshot_bytes: int = 0  # 0 if no snapshot is being sent to it


@dataclass(frozen=True, slots=True)
class ReplicationStatus:
    """This member's own view of Raft; may be stale."""

    member: int
    role: str  # "leader", "follower", "candidate"
    term: int
    leader: int | None
    ready: bool  # a leader has applied its no-op; a follower has applied all that its leader has committed (C-7)
    has_caught_up: bool  # it was ready at least once since its start
    quorum_confirmed: bool  # leader only: heard from a quorum within one election timeout (C-5)
    commit_index: int
    applied_index: int
    first_index: int
    last_index: int
    pending_proposals: int
    peers: tuple[PeerStatus, ...]
    is_voter: bool = True  # in the configuration that this member knows
    configuration_version: int = 0
    last_log_term: int = 0  # of the last entry
    removed: bool = False  # it belonged to the cluster once, and was removed
    formed: bool = True  # it knows that its cluster has formed; no command is accepted before that
    leader_commit: int = 0  # the highest index that it knows to be committed; its own log may end before it
    problems: tuple[str, ...] = ()  # why it is unhealthy; values of `HealthProblem`
    unready_reason: str = ""  # those of them that should keep clients away, in words
    recovery_waits_for: str = ""  # What it needs next, while it recovers from a damaged log or checkpoint.


class MemberView(Struct, frozen=True):
    """One member's status as seen by another. Only the leader knows its peers' replication progress."""

    info: MemberInfo
    match_index: int  # its disk has the leader's log up to this index; 0 if unknown
    lag_entries: int  # entries of the leader's log that it lacks
    heard_age_s: float  # age of the newest heartbeat that it acknowledged; inf if none or unknown
    connected: bool
    known_state_version: int = 0  # the newest that it supports; 0 if it is not connected
    clock_skew_ms: int | None = None  # how far its wall clock is ahead of the observer's; None if unknown
    problems: tuple[str, ...] = ()  # why it reports itself as unhealthy; values of `HealthProblem`
    integrity: Integrity | None = None  # None if it has sent no report
    alarms: tuple[str, ...] | None = None  # values of `Resource`; None if it has sent no report


class Membership(Struct, frozen=True):
    """One member's view of the membership."""

    configuration: Configuration  # the effective one: the latest, committed or not
    committed: bool
    leader: int | None
    term: int
    member: int  # the member whose view this is
    removed: bool  # it belonged to the cluster once, and was removed
    view_age_s: float  # how long ago this view was last confirmed; inf if no leader was heard from
    members: tuple[MemberView, ...]  # in the order of the configuration
    state_version: int = 1  # the effective version of the replicated state
    max_state_version: int | None = None  # the setting of the member whose view this is


@dataclass(frozen=True, slots=True)
class MemberIdentity:
    """The member that listens at an address."""

    id: int
    name: str
    cluster_uid: int  # 0 if it belongs to no formed cluster yet
    known_state_version: int = 1  # the newest version of the replicated state that it supports


class AddProposal(Protocol):
    """Adds a command to the end of the batch being flushed, and returns a future for its reply."""

    def __call__(self, command: AnyCommand, *, deadline_s: float) -> "Future[AnyReply]": ...


class CommandSource(Protocol):
    """Supplies commands just before a group commit is flushed, so that they join its batch. It must not block.

    In a running member, this is `delivery.multiplexer.Multiplexer`.
    """

    def on_proposed(self, command: AnyCommand) -> None:
        """Observe a command that another component has proposed. On the leader, this includes forwarded commands."""

    def flush(self, add: AddProposal) -> None:
        """Call `add` for each pending command, if any. They are ordered after those seen by `on_proposed`."""

    def on_replied(self, reply: object) -> None:
        """Receive the reply future of a just-applied command, before its callbacks run. Calls come in log order."""


class StoredPayloads(Protocol):
    """Reads parts of the payloads of applied entries. The caller must verify them; see `payload_parts.py`."""

    def locate_record(self, index: int) -> StoredRecord | None:
        """Return where an entry is on disk, or None if it is not there, or not yet."""

    def read_cached_parts(self, parts: PayloadParts) -> list[bytes] | None:
        """Return parts of a record that was just located, or None if that would wait for the disk."""

    async def read_parts(self, wanted: Sequence[PayloadParts]) -> list[list[bytes]]:
        """Read the parts of each payload in a thread. An unreadable payload has none."""


class NothingOnDisk:
    """The `StoredPayloads` of a log that is only in memory."""

    def locate_record(self, index: int) -> StoredRecord | None:
        return None

    def read_cached_parts(self, parts: PayloadParts) -> list[bytes] | None:
        return None

    async def read_parts(self, wanted: Sequence[PayloadParts]) -> list[list[bytes]]:
        return [[] for _ in wanted]


class ReplicatedLog(StoredPayloads, Protocol):
    """Proposes commands and reads linearizably. Any member can do this, because followers forward to the leader.

    In a running member, this is `Member`.
    """

    async def propose(self, command: AnyCommand, *, deadline_s: float) -> AnyReply:
        """Replicate a command, apply it here, and return the reply. `deadline_s` is seconds from now.

        The command is retried under one request id across leader changes, and applied once (C-3, P-9). When this
        returns, the entry is applied on this member too, so its bodies can be read here.

        Raises:
            NotApplied: the command never entered the log (NoLeader, Overloaded, NotProposed).
            OutcomeUnknown: the command may have entered the log (DeadlinePassed).
        """

    def propose_nowait(self, command: AnyCommand, *, deadline_s: float) -> Future[AnyReply]:
        """Like `propose`, but return a future immediately. Cancel it if the reply is no longer needed.

        Commands that are in flight together may be applied in any order. Their futures resolve in the order of
        application (O-5).
        """

    async def barrier(self, *, deadline_s: float, note: bytes = b"") -> bytes:
        """Return once everything acknowledged before this call is applied locally (read index).

        `note` is a request that only the leader can serve. It is passed to the leader's `on_note` hook, whose response
        is returned.

        Raises:
            NoLeader: no quorum confirmed a leader in time.
        """

    async def wait_for_leader(self, *, deadline_s: float) -> bool:
        """Return whether a leader is known, waiting up to `deadline_s` seconds for one."""

    def now_ms(self) -> int:
        """Estimate the timestamp that the leader would give a new entry. It is never ahead of the leader's clock."""

    def on_applied(self, hear: Callable[[], None], *, is_awaited: Callable[[], bool] | None = None) -> None:
        """Register the callback `hear`, which runs after entries are applied locally. It must be quick.

        `is_awaited` returns whether the caller is waiting for new entries. If nothing is waiting, the leader may delay
        commit index updates to this member by up to `limits.COMMIT_NOTICE_DELAY_S`.
        """

    def add_command_source(self, source: CommandSource) -> None:
        """Register a source of commands."""

    def request_flush(self, *, is_urgent: bool = False) -> None:
        """Signal that a command source has a pending command. `CommandSource.flush` is called soon, never inline.

        With `is_urgent`, group commit does not wait for a larger batch.
        """

    def payload(self, index: int) -> bytes:
        """Return the encoded command of an applied log entry that is still stored.

        Raises:
            KeyError: the entry is no longer stored, or is damaged. Check the state to tell the two apart.
        """

    def report_missing_body(self, index: int) -> None:
        """Report that a needed body of this entry cannot be read, so that it is repaired."""

    def lost_data(self) -> LostData:
        """Return the data that this member needs, and of which no member has a good copy."""

    def is_in_memory(self, index: int) -> bool:
        """Return whether `payload` can return an entry without a disk read."""

    async def read_ahead(self, indexes: Sequence[int]) -> int:
        """Prefetch a prefix of these entries from disk for `payload`, and return its length (at least 1).

        One call reads READ_AHEAD_BYTES, or one larger entry. Call it again for the rest.
        """

    def status(self) -> ReplicationStatus:
        """Return this member's local view, without blocking."""

    async def transfer_leadership(self, *, deadline_s: float, target: int | None = None) -> bool:
        """Transfer leadership to `target`, or to the best voter, and return whether that succeeded.

        This works on any member: a follower asks the leader. If it returns False immediately, nothing has changed.
        """

    @property
    def configuration(self) -> Configuration:
        """Return the latest configuration in this member's log. This is much cheaper than `membership`."""

    def membership(self) -> Membership:
        """Return this member's local view, without blocking. It may be stale."""

    async def ask_leader_membership(self, *, deadline_s: float) -> Membership:
        """Return the leader's view, confirmed by a quorum after this call.

        Raises:
            NoLeader: no confirmed leader responded in time.
        """

    async def change_members(
        self, change: MemberChange, *, expected_version: int, force: bool = False, deadline_s: float
    ) -> Configuration:
        """Make one membership change through the leader and return the configuration once it is committed.

        `expected_version` is the version of the configuration that the caller has seen. With `force`, the change is
        made even if too few voters are healthy. A leader that is to be removed transfers leadership first.

        Raises:
            ChangeRejected: the change was definitely not made; the error names the reason.
            NoLeader, NotProposed: the change was definitely not made.
            OutcomeUnknown: the change may have been made; compare the version of the configuration.
        """

    async def identify(self, address: str, *, deadline_s: float) -> MemberIdentity:
        """Return the member that listens at "host:port", once it has authenticated with the cluster secret.

        Raises:
            Unreachable: no member of this cluster responds in time.
        """

    def voters_awaited(self) -> int:
        """Return how many voters this new cluster needs before it accepts messages, or 0 if it accepts them."""

    def resource_alarm(self) -> ResourceAlarm | None:
        """Return the resource alarm that blocks publishes, or None if there is none (Z-5)."""


class PinnedSnapshot(Protocol):
    """A member's files at one log index, protected from deletion until `close`. `BackupSnapshot` implements it."""

    index: int
    term: int
    cluster_uid: int
    origin: ClusterOrigin | None
    sizes: Mapping[str, int]  # by file name
    content_ids: Mapping[str, str]  # of the files that never change; see `SnapshotFile` in backups.proto

    def read_file(self, name: str, offset: int, size: int) -> bytes:
        """Return a range of a file, or raise OSError. It is thread-safe; check `invalidation_reason` afterwards."""

    def invalidation_reason(self) -> str:
        """Return why the snapshot must be closed, or "" if it may still be read."""

    def close(self) -> None:
        """Release the files."""


class ReplicatedState(Protocol):
    """The state that a Raft node replicates. Called on the loop, in the order of the log.

    In a running member, this is `MachineState`.
    """

    is_mid_entry: bool = False  # A large entry is applied only in part, so the state is that of no log index.

    def apply(self, index: int, term: int, payload: bytes) -> None:
        """Apply one committed entry. An exception stops the member (C-9)."""

    def apply_slice(self, index: int, term: int, payload: bytes) -> None:
        """Apply an entry, or the next part of a large one. Call again while `is_mid_entry` is set."""
        self.apply(index, term, payload)

    def begin_checkpoint(self, first_page: int) -> StateCapture:
        """Start an incremental checkpoint at the last applied entry. The state may change while it is collected.

        The state is saved as numbered pages, and new ones start at `first_page`. This call invalidates the result of
        any earlier call.
        """

    @property
    def version(self) -> int:
        """Return the state version, which also decides the disk format."""

    @property
    def wants_checkpoint(self) -> bool:
        """Return whether the state requests a checkpoint before the usual thresholds are reached."""

    def restore(self, saved: SavedState) -> None:
        """Replace the state by a saved one. An exception stops the member: never go on with an empty state."""

    def live_bodies(self, start: int, end: int, runs_max: int) -> LiveRuns:
        """Return the ranges of messages at positions [start, end) that queues still reference.

        A position combines a log index with a message's number within that entry. Beyond about `runs_max` ranges, the
        result covers only a prefix. An unreferenced message is never referenced again.
        """

    def needs_body(self, start: int, end: int) -> bool:
        """Return whether any queue still references a message at positions [start, end)."""

    def compact_payload(self, payload: bytes, live: Iterable[tuple[int, int]]) -> bytes | None:
        """Return an entry's payload with only the messages in `live`, a list of (first number, count) ranges.

        Return None if the entry has no messages. This may be called from any thread.
        """

    def find_messages_removed_by_compaction(self, payload: bytes, live: BodyRuns) -> BodyRuns:
        """Return the parts of `live` that `compact_payload` has removed from a payload. Any thread may call this."""
        return []

    def invalidate_saved_pages(self, *, but: Container[int]) -> None:
        """Make the next checkpoint rewrite all in-memory pages, except the page numbers in `but`."""

    def missing_pages(self, stored: Container[int]) -> list[IndexPage]:
        """Return the stream index pages that are neither in memory nor in `stored`."""
        return []

    def export_page(self, page: IndexPage) -> bytes:
        """Return a stream index page for a peer's repair, or b"" if this member has no good copy."""
        return b""

    def import_page(self, page: IndexPage, data: bytes) -> None:
        """Keep a stream index page from a peer in memory until the next checkpoint."""


NoteHook = Callable[[bytes], bytes]
