"""An in-memory, single-member log for test brokers. It runs the real state machine without Raft or a disk.

Each command is encoded and decoded as in a cluster. The log is never compacted.
"""

import asyncio
from collections.abc import Callable, Sequence

from sybline.clock import Clock
from sybline.errors import Unreachable
from sybline.membership.configuration import ChangeReason, ChangeRejected, Configuration, MemberChange, MemberInfo
from sybline.replication.calls import codec
from sybline.replication.interface import (
    CommandSource,
    LostData,
    MemberIdentity,
    Membership,
    MemberView,
    NothingOnDisk,
    ReplicationStatus,
)
from sybline.replication.pressure import ResourceAlarm
from sybline.state_machine import versions
from sybline.state_machine.commands import AnyCommand
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.meta import Meta
from sybline.state_machine.replies import AnyReply

_ORIGIN = 1
_MEMBER = MemberInfo(1, "test", "", voter=True)
_CONFIGURATION = Configuration(1, 1, (_MEMBER,))


class InMemoryLog(NothingOnDisk):
    """A single-member, in-memory `ReplicatedLog`. It does not support membership changes."""

    def __init__(self, clock: Clock) -> None:
        self.machine = StateMachine()
        self._clock = clock
        self._payloads: list[bytes] = []
        self._hear: list[Callable[[], None]] = []
        self._sources: list[CommandSource] = []

    def apply(self, command: AnyCommand) -> AnyReply:
        """Append a command and apply it."""
        index = len(self._payloads) + 1
        payload = codec.stamp(codec.encode_request(_ORIGIN, index, 0, command), self.now_ms())
        self._payloads.append(payload)
        header = codec.decode_header(payload)
        meta = Meta(index, 1, header.now_ms, header.origin, header.sequence, 0)
        reply = self.machine.apply(meta, codec.decode_command(payload))
        for hear in self._hear:
            hear()
        return reply

    async def propose(self, command: AnyCommand, *, deadline_s: float) -> AnyReply:
        """Apply a command, and return the reply."""
        return self.apply(command)

    def propose_nowait(self, command: AnyCommand, *, deadline_s: float) -> "asyncio.Future[AnyReply]":
        """Apply a command, and return the reply in a future."""
        future: asyncio.Future[AnyReply] = asyncio.get_running_loop().create_future()
        future.set_result(self.apply(command))
        return future

    async def barrier(self, *, deadline_s: float, note: bytes = b"") -> bytes:
        """Return at once: everything is applied."""
        return b""

    async def wait_for_leader(self, *, deadline_s: float) -> bool:
        """Return immediately, because this member is the leader."""
        return True

    def now_ms(self) -> int:
        """Return the timestamp that the next command would get."""
        return self._clock.wall_ms()

    def on_applied(self, hear: Callable[[], None], *, is_awaited: Callable[[], bool] | None = None) -> None:
        """Call `hear` after each command."""
        self._hear.append(hear)

    def add_command_source(self, source: CommandSource) -> None:
        """Register a source of commands."""
        self._sources.append(source)

    def request_flush(self, *, is_urgent: bool = False) -> None:
        """Apply the commands of the sources in the next iteration of the event loop."""
        for source in self._sources:
            asyncio.get_running_loop().call_soon(source.flush, self.propose_nowait)

    def payload(self, index: int) -> bytes:
        """Return the encoded command at a log index."""
        return self._payloads[index - 1]

    def is_in_memory(self, index: int) -> bool:
        """Return True, because there is no disk."""
        return True

    def report_missing_body(self, index: int) -> None:
        """Do nothing, because there is no other copy."""

    def lost_data(self) -> LostData:
        return LostData()

    async def read_ahead(self, indexes: Sequence[int]) -> int:
        """Return the number of entries, without prefetching: all are already in memory."""
        return len(indexes)

    def status(self) -> ReplicationStatus:
        """Return the Raft status of this single-member cluster."""
        last = len(self._payloads)
        return ReplicationStatus(
            member=_MEMBER.id,
            role="leader",
            term=1,
            leader=_MEMBER.id,
            ready=True,
            has_caught_up=True,
            quorum_confirmed=True,
            commit_index=last,
            applied_index=last,
            first_index=1,
            last_index=last,
            pending_proposals=0,
            peers=(),
        )

    def resource_alarm(self) -> ResourceAlarm | None:
        """Return None, because there are no resource alarms."""
        return None

    def voters_awaited(self) -> int:
        """Return 0, because a single-member log waits for no further voters."""
        return 0

    # --- the members ---
    @property
    def configuration(self) -> Configuration:
        """Return the configuration of the only member."""
        return _CONFIGURATION

    def membership(self) -> Membership:
        """Return the only member."""
        last = len(self._payloads)
        member = MemberView(_MEMBER, last, 0, 0.0, connected=True, known_state_version=versions.KNOWN)
        return Membership(
            configuration=_CONFIGURATION,
            committed=True,
            leader=_MEMBER.id,
            term=1,
            member=_MEMBER.id,
            removed=False,
            view_age_s=0.0,
            members=(member,),
            state_version=self.machine.version,
        )

    async def ask_leader_membership(self, *, deadline_s: float) -> Membership:
        """Return the only member."""
        return self.membership()

    async def transfer_leadership(self, *, deadline_s: float, target: int | None = None) -> bool:
        """Return False, because there is no other member."""
        return False

    async def change_members(
        self, change: MemberChange, *, expected_version: int, force: bool = False, deadline_s: float
    ) -> Configuration:
        """Reject the change."""
        raise ChangeRejected(ChangeReason.LIMIT, "a test broker has only one member")

    async def identify(self, address: str, *, deadline_s: float) -> MemberIdentity:
        """Raise `Unreachable`, because there is no other member."""
        raise Unreachable("a test broker has only one member")
