"""A `ReplicatedLog` of one process: the product's state machine and codec, no Raft, no disk.

Stands where a member stands for the API. A test can make it fail like one: no leader, unknown outcome, commands that
wait, a local state that lags behind what the cluster has acknowledged.
"""

import asyncio
from collections.abc import Callable, Sequence

from sybline import limits
from sybline.errors import DeadlinePassed, MembersTooOld, NotProposed, SyblineError
from sybline.replication.calls import codec
from sybline.replication.interface import CommandSource, LostData, NoteHook, NothingOnDisk, ReplicationStatus
from sybline.replication.pressure import ResourceAlarm
from sybline.state_machine.commands import AnyCommand, ConsumerBatch, EnqueueBatch, Tick
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.meta import Meta
from sybline.state_machine.replies import AnyReply
from sybline.state_machine.versions import needs_upgrade
from tests.support.manual_clock import ManualClock
from tests.support.memory_membership import MemoryMembership

_ORIGIN = 1


class MemoryLog(MemoryMembership, NothingOnDisk):
    """The log of a cluster and the state of one member of it."""

    def __init__(self, clock: ManualClock) -> None:
        super().__init__()
        self.machine = StateMachine()
        self.proposed: list[AnyCommand] = []  # through this member, in order; batches are unpacked
        self.barriers = 0
        self.notes: list[bytes] = []
        # What a test may change:
        self.error: SyblineError | None = None  # instead of every proposal and barrier
        self.lost_reply: SyblineError | None = None  # instead of the next reply, once it is applied
        self.is_version_held = False  # Commands of a later state version are rejected, as by a real member.
        self.is_leader = True
        self.has_leader = True
        self.quorum_confirmed = True
        self.is_removed = False
        self.short: ResourceAlarm | None = None
        self.leaders_answer: NoteHook = lambda _note: b""
        self.released = asyncio.Event()  # proposals wait for it
        self.released.set()
        self.disk_answers = asyncio.Event()  # bodies wait for it
        self.disk_answers.set()
        self._applied_hooks: list[Callable[[], None]] = []
        self._commit_waiters: list[Callable[[], bool]] = []
        self._sources: list[CommandSource] = []
        self._replies: dict[int, AnyReply | None] = {}  # of the proposals that wait, by index
        self._clock = clock
        self._payloads: dict[int, bytes] = {}
        self._last = 0
        self._applied = 0

    # --- the protocol ---
    async def propose(self, command: AnyCommand, *, deadline_s: float) -> AnyReply:
        """Apply the command here, after everything before it."""
        if deadline_s <= 0:
            raise NotProposed("the deadline has passed")
        if self.is_version_held and needs_upgrade(command, self.machine.version):
            raise MembersTooOld(f"member 2 knows version {self.machine.version}")
        self.proposed += command.commands if isinstance(command, EnqueueBatch | ConsumerBatch) else [command]
        if self.error is not None:
            raise self.error
        index = self._append(command)
        self._replies[index] = None
        try:
            async with asyncio.timeout(deadline_s):
                await self.released.wait()
            self._apply_up_to(index)
        except TimeoutError as error:
            raise DeadlinePassed("not applied in time") from error
        finally:
            reply = self._replies.pop(index)
        assert reply is not None
        if self.lost_reply is not None:
            lost, self.lost_reply = self.lost_reply, None
            raise lost
        return reply

    def propose_nowait(self, command: AnyCommand, *, deadline_s: float) -> "asyncio.Future[AnyReply]":
        """Do the same, and return the reply in a future."""
        return asyncio.ensure_future(self.propose(command, deadline_s=deadline_s))

    async def barrier(self, *, deadline_s: float, note: bytes = b"") -> bytes:
        """Apply here what was committed elsewhere."""
        self.barriers += 1
        if note:
            self.notes.append(note)
        await asyncio.sleep(0)
        if self.error is not None:
            raise self.error
        self._apply_up_to(self._last)
        return self.leaders_answer(note) if note else b""

    async def wait_for_leader(self, *, deadline_s: float) -> bool:
        """Answer at once: time does not bring a leader here."""
        return self.has_leader

    def now_ms(self) -> int:
        """Return what the next entry is stamped with."""
        return self._clock.wall_ms()

    def on_applied(self, hear: Callable[[], None], *, is_awaited: Callable[[], bool] | None = None) -> None:
        """Call `hear` after each entry."""
        self._applied_hooks.append(hear)
        if is_awaited is not None:
            self._commit_waiters.append(is_awaited)

    @property
    def is_awaited(self) -> bool:
        """Return whether a follower would ask to hear of commits at once."""
        return any(waits() for waits in self._commit_waiters)

    def add_command_source(self, source: CommandSource) -> None:
        """Register a source of commands."""
        self._sources.append(source)

    def request_flush(self, *, is_urgent: bool = False) -> None:
        """Propose the commands of the sources in the next iteration of the event loop."""
        for source in self._sources:
            asyncio.get_running_loop().call_soon(source.flush, self.propose_nowait)

    def payload(self, index: int) -> bytes:
        """Return an entry."""
        return self._payloads[index]

    def report_missing_body(self, index: int) -> None:
        """There is no peer to ask."""

    def lost_data(self) -> LostData:
        return LostData()

    def is_in_memory(self, index: int) -> bool:
        return self.disk_answers.is_set()

    async def read_ahead(self, indexes: Sequence[int]) -> int:
        """Return that everything is in memory."""
        await self.disk_answers.wait()
        return len(indexes)

    def status(self) -> ReplicationStatus:
        """Return what a member would say."""
        return ReplicationStatus(
            member=1,
            role="leader" if self.is_leader else "follower",
            term=1,
            leader=(1 if self.is_leader else 2) if self.has_leader else None,
            has_caught_up=True,
            ready=self.has_leader,
            quorum_confirmed=self.is_leader and self.quorum_confirmed,
            commit_index=self._applied,
            applied_index=self._applied,
            first_index=1,
            last_index=self._last,
            pending_proposals=0,
            peers=(),
            removed=self.is_removed,
        )

    def voters_awaited(self) -> int:
        """Return what the configuration says."""
        return self.configuration.voters_awaited

    def resource_alarm(self) -> ResourceAlarm | None:
        """Return what the test said."""
        return self.short

    # --- the rest of the cluster ---
    def commit_elsewhere(self, command: AnyCommand) -> None:
        """Commit a command that is applied here only with the next barrier or proposal."""
        self._append(command)

    def apply(self, command: AnyCommand) -> AnyReply:
        """Commit and apply a command that came another way."""
        reply = self._apply_up_to(self._append(command))
        assert reply is not None
        return reply

    def drop(self, index: int) -> None:
        """Forget an entry, as if nothing needed it any more."""
        del self._payloads[index]

    def compact(self) -> int:
        """Rewrite the publishes as compaction does, and return how many bytes that has freed."""
        per_entry, freed = limits.BATCH_MESSAGES_MAX, 0
        for index, payload in list(self._payloads.items()):
            live = self.machine.live_bodies(index * per_entry, (index + 1) * per_entry, per_entry)
            runs = [(position % per_entry, count) for position, count in zip(live.positions, live.counts, strict=True)]
            if (thinned := codec.compact_payload(payload, runs)) is not None:
                self._payloads[index] = thinned
                freed += len(payload) - len(thinned)
        return freed

    def advance(self, seconds: float) -> None:
        """Let time pass, and let what is due happen."""
        self._clock.now_s += seconds
        self.apply(Tick())
        for _ in range(100_000):
            due_ms = self.machine.next_due_ms()
            if due_ms is None or due_ms > self.machine.now_ms:
                return
            self.apply(Tick())
        raise AssertionError("ticks without end")

    def _append(self, command: AnyCommand) -> int:
        self._last += 1
        request = codec.encode_request(_ORIGIN, self._last, 0, command)
        self._payloads[self._last] = codec.stamp(request, self._clock.wall_ms())
        return self._last

    def _apply_up_to(self, index: int) -> AnyReply | None:
        """Apply entries. Return the reply of the last one, or None if it was applied before."""
        found = None
        while self._applied < index:
            self._applied += 1
            payload = self._payloads[self._applied]
            header = codec.decode_header(payload)
            meta = Meta(self._applied, 1, header.now_ms, header.origin, header.sequence, 0)
            found = self.machine.apply(meta, codec.decode_command(payload))
            if self._applied in self._replies:
                self._replies[self._applied] = found
        for hook in self._applied_hooks:
            hook()
        return found
