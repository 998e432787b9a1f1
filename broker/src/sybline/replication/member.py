"""The `ReplicatedLog` implementation of a cluster member, including its startup and shutdown.

A caller's command or read waits here for its outcome. The `Engine` does the work; it exists once the journal is open.
"""

import asyncio
import contextlib
import math
import secrets
from collections.abc import Awaitable, Callable, Sequence

import structlog

from sybline import limits
from sybline.clock import Clock
from sybline.errors import NoLeader, Unreachable
from sybline.membership.configuration import NO_MEMBERS, Configuration, MemberChange, MemberInfo, first_configuration
from sybline.replication.backup_source import open_backup_snapshot
from sybline.replication.calls.machine_state import check_checkpoint_format, read_accounts, verify_checkpoint_loads
from sybline.replication.counters import Counters, Observer, StorageUse
from sybline.replication.engine import Engine, MemberSettings
from sybline.replication.interface import (
    CommandSource,
    LostData,
    MemberIdentity,
    Membership,
    NoteHook,
    PinnedSnapshot,
    ReplicatedLog,
    ReplicationStatus,
)
from sybline.replication.pressure import ResourceAlarm, Watermarks
from sybline.replication.raft.member_changes import generate_cluster_uid
from sybline.replication.resource_watch import ResourceUse
from sybline.state_machine.accounts.accounts import Accounts
from sybline.state_machine.commands import AnyCommand
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.replies import AnyReply
from sybline.state_machine.versions import FLOOR, needs_upgrade
from sybline.storage.checkpoints.checkpoint import SavedState
from sybline.storage.data_directory import is_initialised
from sybline.storage.journal import COMMAND, DamagePolicy, Entry, Journal
from sybline.storage.log.payload_parts import PayloadParts, StoredRecord
from sybline.util.fail_stop import Die, ExitOnError, end_process
from sybline.util.process import collect_all_garbage

__all__ = ["Member", "MemberSettings"]

log = structlog.get_logger(__name__)


class Member(ReplicatedLog):
    """The `ReplicatedLog` of a real member, with sockets and disks."""

    def __init__(
        self, settings: MemberSettings, *, clock: Clock, on_note: NoteHook, observer: Observer, die: Die = end_process
    ) -> None:
        """`die` exits the process on a fatal error. Tests pass a function that only records the call."""
        self._settings = settings
        self._clock = clock
        self._on_note = on_note
        self._observer = observer
        self._edge = ExitOnError(die, describe=self._describe_entry_being_applied)
        self._engine: Engine | None = None
        self._applied_hooks: list[Callable[[], None]] = []
        self._commit_waiters: list[Callable[[], bool]] = []
        self._command_sources: list[CommandSource] = []
        self.counters = Counters()

    # --- start and stop ---
    async def start(self, before_large_state: Callable[[Accounts], Awaitable[None]] | None = None) -> None:
        """Verify the data directory, listen for peers, and take part in the cluster.

        `before_large_state` gets the users of a large checkpoint before the rest is loaded, while memory is still free.

        Raises:
            CorruptData, DirectoryInUse: the data directory cannot be used.
            OSError: the disk failed, or this member cannot listen on its address.
            FailStop: the stored state cannot be used by this version.
        """
        loop = asyncio.get_running_loop()
        self._edge.install_exception_handler(loop)
        journal = await loop.run_in_executor(None, self._open_journal)
        with contextlib.ExitStack() as undo:
            undo.callback(journal.close)
            is_large = journal.checkpoints.newest.total_bytes >= limits.CHECKPOINT_LARGE_BYTES
            if is_large and before_large_state is not None and (saved := journal.load_checkpoint()) is not None:
                with contextlib.closing(saved):
                    await before_large_state(read_accounts(saved))
            engine = Engine(
                self._settings,
                journal,
                clock=self._clock,
                edge=self._edge,
                counters=self.counters,
                observer=self._observer,
                on_note=self._on_note,
            )
            engine.applied_hooks, engine.commit_waiters = self._applied_hooks, self._commit_waiters
            engine.command_sources = self._command_sources
            await engine.start()
            undo.pop_all()
        self._engine = engine

    async def stop(self) -> None:
        """Fail the waiting callers, finish what is being written, and close everything."""
        if self._engine is not None:
            await self._engine.stop()

    def _open_journal(self) -> Journal:
        """Open the data directory. An empty one bootstraps a cluster only if the settings say so."""
        settings, member = self._settings, self._settings.member
        first = _initial_configuration(settings)
        if not settings.bootstrap and not is_initialised(settings.data_dir):
            member = None  # an empty disk is a new member, because the configured id may have been used before
        journal = Journal.open(
            settings.data_dir,
            cluster_id=settings.cluster_id,
            member=member,
            first=first,
            check_state=check_checkpoint_format,
            load_state=_verify_and_free_state,
            options=settings.journal,
            on_damage=DamagePolicy.RECOVER,
        )
        identity = journal.identity
        log.info(
            "data_directory_opened",
            path=str(settings.data_dir.resolve()),
            member=identity.member,
            is_new=journal.is_blank,
            first_members=list(journal.first_configuration.ids),
        )
        if copying := journal.copy_on_write_file_system():
            log.warning(
                "disk_copies_on_write",
                file_system=copying,
                reason="a full disk ends this member, and it does not start again before there is room",
                documentation="docs/operations/storage.md",
            )
        if settings.member not in (None, identity.member):
            log.warning("member_id_ignored", setting=settings.member, member=identity.member)
        return journal

    def _describe_entry_being_applied(self) -> str:
        """Return which entry is being applied, if any, for the log message of a fatal error."""
        index = None if self._engine is None else self._engine.state.applying_index
        return "" if index is None else f"while applying entry {index}"

    def _running_engine(self) -> Engine:
        if self._engine is None:
            raise NoLeader("this member has not started")
        return self._engine

    def _engine_unless_excluded(self) -> Engine:
        engine = self._running_engine()
        if engine.excluded_because:
            raise NoLeader(engine.excluded_because)
        return engine

    # --- ReplicatedLog ---
    async def propose(self, command: AnyCommand, *, deadline_s: float) -> AnyReply:
        """Replicate, apply here, and return the reply; see `ReplicatedLog`."""
        engine = self._engine_unless_excluded()
        if engine.state.machine.version < FLOOR:
            await engine.state_version.wait_for_floor(deadline_s=deadline_s)
        if needs_upgrade(command, engine.state.machine.version):
            await engine.state_version.wait_for(command, deadline_s=deadline_s)
        return await engine.propose(command, deadline_s=deadline_s)

    def propose_nowait(self, command: AnyCommand, *, deadline_s: float) -> "asyncio.Future[AnyReply]":
        """Like `propose`, but return a future immediately; see `ReplicatedLog`."""
        engine = self._engine
        if engine is None or needs_upgrade(command, engine.state.machine.version):
            return asyncio.ensure_future(self.propose(command, deadline_s=deadline_s))
        return engine.propose(command, deadline_s=deadline_s)

    async def barrier(self, *, deadline_s: float, note: bytes = b"") -> bytes:
        """Return once everything acknowledged before this call is applied here; see `ReplicatedLog`."""
        engine = self._engine_unless_excluded()
        if engine.state.machine.version < FLOOR:
            await engine.state_version.wait_for_floor(deadline_s=deadline_s)
        future: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        request = engine.reads.add(note=note, deadline_s=deadline_s, future=future)
        engine.turns.wake()
        try:
            return await future
        finally:
            if future.cancelled():
                engine.reads.drop(request, future)

    async def wait_for_leader(self, *, deadline_s: float) -> bool:
        """Return whether a leader is known, waiting up to `deadline_s` seconds for one."""
        engine = self._running_engine()
        route, ends_s = engine.route, self._clock.monotonic_s() + deadline_s
        while route.leader is None and not (route.is_stopping or engine.is_removed):
            left_s = ends_s - self._clock.monotonic_s()
            if left_s <= 0:
                break
            await route.wait_for_leader_change(left_s)
        return route.leader is not None

    async def fail_calls_without_leader(self) -> None:
        """During shutdown, fail all pending and new commands once no leader was known for LEADER_WAIT_S.

        The other members are probably stopping too, so nothing will be committed.
        """
        while await self.wait_for_leader(deadline_s=limits.LEADER_WAIT_S):
            await self._running_engine().route.wait_for_leader_change(limits.CALLS_END_S_MAX)
        self._running_engine().proposals.stop()

    async def transfer_leadership(self, *, deadline_s: float, target: int | None = None) -> bool:
        """Transfer leadership, retrying until the deadline; see `ReplicatedLog`."""
        administration = self._running_engine().administration
        return await administration.transfer(target=target, deadline_s=deadline_s)

    @property
    def configuration(self) -> Configuration:
        """Return the latest configuration in this member's log."""
        return NO_MEMBERS if self._engine is None else self._engine.node.configuration

    def membership(self) -> Membership:
        """Return this member's local view of the membership."""
        if self._engine is None:
            return Membership(
                NO_MEMBERS,
                committed=False,
                leader=None,
                term=0,
                member=self._settings.member or 0,
                removed=False,
                view_age_s=math.inf,
                members=(),
            )
        return self._engine.membership()

    async def ask_leader_membership(self, *, deadline_s: float) -> Membership:
        """Return the leader's view, confirmed by a quorum after this call; see `ReplicatedLog`."""
        return await self._running_engine().administration.fetch_leader_view(deadline_s=deadline_s)

    async def change_members(
        self, change: MemberChange, *, expected_version: int, force: bool = False, deadline_s: float
    ) -> Configuration:
        """Make one membership change through the leader; see `ReplicatedLog`."""
        return await self._running_engine().administration.change_members(
            change, expected_version=expected_version, force=force, deadline_s=deadline_s
        )

    async def identify(self, address: str, *, deadline_s: float) -> MemberIdentity:
        """Return the member that listens at "host:port"; see `ReplicatedLog`."""
        try:
            async with asyncio.timeout(deadline_s):
                found = await self._running_engine().transport.identify(address)
        except TimeoutError as error:
            raise Unreachable("the peer handshake timed out") from error
        return MemberIdentity(found.member, found.name, found.cluster_uid, found.known_state_version)

    def now_ms(self) -> int:
        """Estimate the timestamp in ms that the leader would give a new entry; see `ReplicatedLog`."""
        return 0 if self._engine is None else self._engine.log_now_ms()

    def on_applied(self, hear: Callable[[], None], *, is_awaited: Callable[[], bool] | None = None) -> None:
        """Register the callback `hear`, which runs after entries are applied locally; see `ReplicatedLog`."""
        self._applied_hooks.append(hear)
        if is_awaited is not None:
            self._commit_waiters.append(is_awaited)

    def add_command_source(self, source: CommandSource) -> None:
        """Register a source of commands; see `ReplicatedLog`."""
        self._command_sources.append(source)

    def request_flush(self, *, is_urgent: bool = False) -> None:
        """Signal that a command source has a pending command; see `ReplicatedLog`."""
        engine = self._engine
        if engine is not None and not (engine.excluded_because or engine.is_stopped):
            engine.request_flush(is_urgent=is_urgent)
            return
        for source in self._command_sources:  # No turn would commit the commands, so `propose_nowait` fails them.
            asyncio.get_running_loop().call_soon(source.flush, self.propose_nowait)

    def payload(self, index: int) -> bytes:
        """Return the encoded command of an applied log entry that is still stored.

        Raises:
            KeyError: the entry is no longer stored, or is damaged.
        """
        engine = self._running_engine()
        if index > engine.node.applied_index:
            raise KeyError(index)
        entry: Entry | None = None
        with self._edge:  # damage is repaired, but any other error of the disk stops the member
            entry = engine.journal.read_stored_entry(index)
        if entry is None or entry.kind != COMMAND:
            raise KeyError(index)
        return entry.payload

    def report_missing_body(self, index: int) -> None:
        """Report an unreadable message body for repair; see `ReplicatedLog`."""
        self._running_engine().journal.report_missing_entry(index)

    def lost_data(self) -> LostData:
        """Return the data that this member needs, and of which no member has a good copy."""
        engine = self._running_engine()
        return engine.node.repairs.lost._replace(damaged_files=engine.journal.damage.count)

    def is_in_memory(self, index: int) -> bool:
        """Return whether `payload` can return an entry without a disk read."""
        return self._engine is not None and self._engine.journal.disk_range_of(index) is None

    async def read_ahead(self, indexes: Sequence[int]) -> int:
        """Prefetch a prefix of these entries for `payload`, and return its length; see `ReplicatedLog`."""
        return await self._running_engine().storage.read_ahead(indexes)

    def locate_record(self, index: int) -> StoredRecord | None:
        """Return where an entry is on disk; see `StoredPayloads`."""
        return self._running_engine().journal.locate_record(index)

    def read_cached_parts(self, parts: PayloadParts) -> list[bytes] | None:
        """Return parts of a payload from the page cache; see `StoredPayloads`."""
        return self._running_engine().journal.read_cached_parts(parts)

    async def read_parts(self, wanted: Sequence[PayloadParts]) -> list[list[bytes]]:
        """Read parts of payloads in a thread; see `StoredPayloads`."""
        return await self._running_engine().storage.read_parts(wanted)

    def status(self) -> ReplicationStatus:
        """Return this member's local view of Raft."""
        if self._engine is None:
            return ReplicationStatus(
                self._settings.member or 0,
                "follower",
                term=0,
                leader=None,
                ready=False,
                has_caught_up=False,
                quorum_confirmed=False,
                commit_index=0,
                applied_index=0,
                first_index=0,
                last_index=0,
                pending_proposals=0,
                peers=(),
            )
        node, journal = self._engine.node, self._engine.journal
        return ReplicationStatus(
            member=node.member,
            role=node.role,
            term=node.term,
            leader=None if node.is_state_diverged else node.leader,  # Its clients move on, as in a partition.
            ready=node.ready,
            has_caught_up=self._engine.has_caught_up,
            quorum_confirmed=node.quorum_confirmed,
            commit_index=node.commit_index,
            applied_index=node.applied_index,
            first_index=journal.first,
            last_index=journal.last,
            last_log_term=journal.term(journal.last),
            pending_proposals=len(self._engine.proposals),
            peers=self._engine.transfer.followers(),
            is_voter=node.is_voter,
            configuration_version=node.configuration.version,
            removed=node.is_removed,
            formed=bool(journal.cluster_uid),
            leader_commit=node.follower.leader_commit,
            problems=node.health.report_of(node.member).problems,
            unready_reason=node.health.unready_reason,
            recovery_waits_for=node.recovery.wait_reason if node.recovery.is_recovering else "",
        )

    def voters_awaited(self) -> int:
        """Return how many voters this new cluster needs before it accepts messages, or 0 if it accepts them."""
        return 0 if self._engine is None else self._engine.node.configurations.current.voters_awaited

    def resource_alarm(self) -> ResourceAlarm | None:
        """Return the resource alarm that blocks publishes, or None if there is none (Z-5)."""
        engine = self._engine
        return None if engine is None else engine.pressure.resource_alarm(engine.route.leader)

    # --- for metrics and the composition root ---
    def current_machine(self) -> StateMachine:
        """Return the current state. Installing a snapshot replaces the object, so do not keep it."""
        return StateMachine() if self._engine is None else self._engine.state.machine

    @property
    def machine(self) -> StateMachine:
        return self.current_machine()

    def why_below_floor(self) -> str:
        """Return why this member only replays its log, or "" if its state is recent enough to serve."""
        return self._running_engine().state_version.why_below_floor()

    @property
    def peer_port(self) -> int:
        """Return the port that peers connect to."""
        return self._running_engine().transport.port

    async def open_snapshot(self) -> PinnedSnapshot:
        """Return a snapshot with all entries applied so far, for a backup. The caller sets the timeout."""
        return await open_backup_snapshot(self._engine_unless_excluded())

    def on_fenced(self, call: Callable[[], None]) -> None:
        """Call a function whenever this member's state is found to have diverged. Call this after `start`."""
        self._running_engine().on_fenced = call

    def set_watermarks(self, marks: Watermarks) -> None:
        """Change the disk and memory watermarks. Call this after `start`."""
        self._running_engine().resources.set_watermarks(marks)

    @property
    def resources(self) -> ResourceUse:
        """Return the last measurement of disk, memory and open files."""
        return ResourceUse() if self._engine is None else self._engine.resources.use

    def disk_headroom(self) -> float:
        """Return the cluster's free disk space ratio; see `ClusterAlarms.disk_headroom`. Valid only on the leader."""
        engine = self._engine
        return math.inf if engine is None else engine.pressure.disk_headroom(engine.node.member)

    @property
    def storage(self) -> StorageUse:
        """Return the disk usage, and the progress of an incoming snapshot."""
        return StorageUse() if self._engine is None else self._engine.storage_use()

    @property
    def log_bytes(self) -> int:
        """Return the size of the stored log."""
        return 0 if self._engine is None else self._engine.journal.stored_bytes

    @property
    def log_live_bytes(self) -> int:
        """Return the size of the bodies that queues still need. The rest of the log is old entries and headers."""
        return min(self.machine.body_bytes(), self.log_bytes)  # a body in several queues is stored once


def _verify_and_free_state(saved: SavedState) -> None:
    """Verify a damaged checkpoint at the start, and leave room for the state that is loaded next."""
    collect_all_garbage()  # An earlier attempt may have failed halfway.
    verify_checkpoint_loads(saved)
    collect_all_garbage()


def _initial_configuration(settings: MemberSettings) -> Configuration:
    """Return the first configuration of a new directory: the members in the settings, or none to join a cluster."""
    if not settings.bootstrap:
        return NO_MEMBERS
    if settings.member is None:
        raise ValueError("an initial member needs an id; settings validation should have rejected this")
    addresses = {**settings.peers, settings.member: settings.address}
    names = {member: address.rpartition(":")[0] for member, address in addresses.items()}
    if len(set(names.values())) < len(names):  # several members on one host
        names = {member: f"member-{member}" for member in names}
    names[settings.member] = settings.name
    members = [MemberInfo(m, names[m], address, voter=True) for m, address in addresses.items()]
    # A single member picks the cluster UID immediately, because no peer could reject it after the loss of its disk.
    uid = 0 if settings.peers else generate_cluster_uid(secrets.SystemRandom())
    return first_configuration(members, uid, voters_awaited=settings.voters_awaited)
