"""Routes commands and reads to the leader, and into its log.

`LeaderRoute` sends the commands and reads of this member's callers to the leader, which may be this member.
`ProposalAdmission` is the receiving end: it timestamps a command and proposes it to the Raft node. It responds to a
peer only if a command was definitely not appended. The peer sees every other outcome in its own log (ADR-0003).
"""

import asyncio
import contextlib
from collections.abc import Callable
from functools import partial
from typing import Protocol

from sybline import limits
from sybline.errors import DiskFull, Overloaded, UnknownToLeader
from sybline.replication.calls.codec import UnknownCommand, decode_command, decode_header, stamp
from sybline.replication.calls.log_time import LogTime
from sybline.replication.counters import Counters
from sybline.replication.interface import NoteHook
from sybline.replication.raft.group_commit import GroupCommit
from sybline.replication.raft.messages import (
    FlushRequest,
    Message,
    ProposalRejection,
    Propose,
    ProposeRejected,
    ReadIndexRequest,
    encode_as_buffers,
)
from sybline.replication.raft.node import RaftNode
from sybline.state_machine.commands import AnyCommand


class PeerSender(Protocol):
    """The sending half of `PeerTransport`."""

    def send(self, peer: int, kind: int, *parts: bytes) -> bool: ...

    def is_connected(self, peer: int) -> bool: ...

    def unsent_bytes(self, peer: int) -> int: ...


def send_message(wire: PeerSender, peer: int, message: Message) -> bool:
    """Queue a message for a peer and return whether there is a connection to take it."""
    return wire.is_connected(peer) and wire.send(peer, *encode_as_buffers(message))


def overload_error_for(leader: int, obstacle: int) -> Overloaded | None:
    """Convert a leader's rejection reason to the caller's error, or return None if the command should be retried."""
    if obstacle == ProposalRejection.DISK_FULL:
        return DiskFull(leader)
    if obstacle == ProposalRejection.UNKNOWN_COMMAND:
        return UnknownToLeader(leader)
    return Overloaded("the leader's queue of proposals") if obstacle else None


class ProposalAdmission:
    """Admits commands to the leader's log. On a follower, the node rejects all of them."""

    def __init__(
        self,
        *,
        node: RaftNode,
        log_time: LogTime,
        wire: PeerSender,
        counters: Counters,
        taken: Callable[[AnyCommand], None] = lambda _command: None,
        before_stamp: Callable[[], None] = lambda: None,
    ) -> None:
        """`taken` is called with each forwarded command that was passed to the node.

        `before_stamp` is called before each command gets its log time, and may propose a `SetClock` first.
        """
        self._before_stamp = before_stamp
        self._taken = taken
        self._node = node
        self._log_time = log_time
        self._wire = wire
        self._counters = counters
        self._in_flight: dict[tuple[int, int], tuple[int, int]] = {}  # origin and sequence -> peer and bytes
        self._count: dict[int, int] = {}  # commands in flight of each peer
        self._bytes = 0

    def propose(self, payload: bytes, rejected: Callable[[ProposalRejection], None]) -> None:
        """Append a command; `rejected` is called if, and only if, it is definitely not appended."""
        self._before_stamp()
        self._node.propose(stamp(payload, self._log_time.stamp_ms()), rejected)

    def on_forwarded(self, peer: int, payload: bytes) -> None:
        """Append a command that a follower has forwarded.

        A command that this version does not know would stop every member if it got into the log. During an upgrade it
        is rejected until the leader supports it.

        Raises:
            UnknownFormat: the payload is not a command of any version.
        """
        header = decode_header(payload)
        number = (header.origin, header.sequence)
        try:
            command = decode_command(payload)
        except UnknownCommand:
            self._send_rejection(peer, number, ProposalRejection.UNKNOWN_COMMAND)
            return
        self._counters.forwarded_in += 1
        if not self._has_room(peer, len(payload)):
            self._send_rejection(peer, number, ProposalRejection.TOO_MANY)
            return
        self._track(number, peer, len(payload))
        self.propose(payload, partial(self._on_rejected, peer, number))
        self._taken(command)

    def on_applied(self, origin: int, sequence: int) -> None:
        """Stop counting a forwarded command as in flight, because its entry was applied."""
        if self._in_flight:
            self._untrack((origin, sequence))

    def reset(self) -> None:
        """Leadership changed, so no forwarded command is in flight here any more."""
        self._in_flight.clear()
        self._count.clear()
        self._bytes = 0

    def in_flight(self, peer: int) -> int:
        """Return how many commands of a peer are in flight."""
        return self._count.get(peer, 0)

    def _has_room(self, peer: int, size_bytes: int) -> bool:
        return (
            self._count.get(peer, 0) < limits.FORWARDED_PER_PEER_MAX
            and self._bytes + size_bytes <= limits.PENDING_PROPOSAL_BYTES_MAX
        )

    def _track(self, number: tuple[int, int], peer: int, size_bytes: int) -> None:
        self._untrack(number)  # a command that is retried after a broken connection counts once
        self._in_flight[number] = (peer, size_bytes)
        self._count[peer] = self._count.get(peer, 0) + 1
        self._bytes += size_bytes

    def _untrack(self, number: tuple[int, int]) -> None:
        entry = self._in_flight.pop(number, None)
        if entry is not None:
            peer, size_bytes = entry
            self._count[peer] -= 1
            self._bytes -= size_bytes

    def _on_rejected(self, peer: int, number: tuple[int, int], obstacle: ProposalRejection) -> None:
        self._untrack(number)
        self._send_rejection(peer, number, obstacle)

    def _send_rejection(self, peer: int, number: tuple[int, int], obstacle: ProposalRejection) -> None:
        self._counters.proposals_rejected += 1
        send_message(self._wire, peer, ProposeRejected(*number, obstacle))


class LeaderRoute:
    """Sends proposals and reads to the leader that this member knows of."""

    def __init__(
        self,
        *,
        node: RaftNode,
        wire: PeerSender,
        intake: ProposalAdmission,
        counters: Counters,
        handle_piggybacked_request: NoteHook,
        group_commit: GroupCommit,
        before_forward: Callable[[], None] = lambda: None,
    ) -> None:
        """`handle_piggybacked_request` is called on the leader with each note: a request piggybacked on a read.

        `group_commit` decides when commands are forwarded. `before_forward` is called then, and may add commands.
        """
        self._node = node
        self._wire = wire
        self._intake = intake
        self._counters = counters
        self._piggyback_handler = handle_piggybacked_request
        self._group_commit = group_commit
        self._before_forward = before_forward
        self._pending: list[bytes] = []  # commands waiting to be forwarded to the leader
        self._pending_bytes = 0
        self.leader: int | None = None  # the member that accepts proposals; this one only once it is ready
        self.is_stopping = False
        self._leader_moved = asyncio.Event()  # set at the next change of leader, and replaced by a new one

    def set_leader(self, leader: int | None) -> None:
        """Route commands and reads to `leader` from now on. It is None if there is no leader."""
        self.leader = leader
        self._wake_waiting()

    def stop(self) -> None:
        """Wake all callers of `wait_for_leader_change`, because this member is stopping."""
        self.is_stopping = True
        self._wake_waiting()

    def _wake_waiting(self) -> None:
        self._leader_moved.set()
        self._leader_moved = asyncio.Event()

    async def wait_for_leader_change(self, within_s: float) -> None:
        """Return when the leader changes or this member stops, at the latest after `within_s` seconds."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                await self._leader_moved.wait()

    @property
    def is_open(self) -> bool:
        """Return whether commands and reads can be sent to the leader now."""
        leader = self.leader
        return leader == self._node.member or (leader is not None and self._wire.is_connected(leader))

    def propose(self, payload: bytes, rejected: Callable[[Overloaded | None], None]) -> bool:
        """Submit a command to the leader. Return False if there is no connection, or its send buffer is full.

        A command for another member is sent with the next `send_commands`.

        `rejected` is called if this member is the leader and definitely does not append the command. A rejection by
        another leader arrives as a `ProposeRejected`.
        """
        leader = self.leader
        if leader == self._node.member:
            self._intake.propose(payload, partial(self._on_local_rejection, rejected))
            return True
        if leader is None or not self._wire.is_connected(leader) or self._is_buffer_full(leader, len(payload)):
            return False
        self._counters.forwarded_out += 1
        self._pending.append(payload)
        self._pending_bytes += len(payload)
        self.count_proposal_for_group_commit()
        return True

    def count_proposal_for_group_commit(self, *, callers: int = 0, is_urgent: bool = False) -> None:
        """Notify group commit of a proposal that is buffered, or that `before_forward` will buffer at the flush."""
        self._group_commit.on_proposal(in_flight=self._count_forwarded(callers), is_urgent=is_urgent)

    def _count_forwarded(self, callers: int) -> int:
        """Return how many of the commands that await a reply were already forwarded to the leader."""
        return max(0, callers - len(self._pending))

    @property
    def is_lingering(self) -> bool:
        """Return whether commands are lingering for group commit, with their forwarding already scheduled."""
        return self._group_commit.is_lingering

    @property
    def next_event_s(self) -> float:
        """Return when `send_commands` must be called again (monotonic seconds)."""
        return self._group_commit.due_s

    def send_commands(self, now_s: float, *, callers: int) -> None:
        """Forward the buffered commands to the leader, unless group commit is waiting for a larger batch.

        `callers` is the number of local commands that await a reply.
        """
        if self._group_commit.waiting and self._group_commit.should_linger(
            now_s, in_flight=self._count_forwarded(callers)
        ):
            return
        proposed = self._group_commit.waiting  # counts callers, not the batches that `before_forward` makes of them
        self._before_forward()
        if not self._group_commit.waiting:
            return
        pending, is_urgent = self._pending, self._group_commit.is_urgent
        self.drop_pending_commands()
        if pending and self.leader is not None:
            for payload in pending:
                send_message(self._wire, self.leader, Propose(payload))
            if is_urgent:
                send_message(self._wire, self.leader, FlushRequest())
            self._group_commit.on_flush(proposed, now_s, in_flight=max(0, callers - proposed))

    def drop_pending_commands(self) -> None:
        """Drop the buffered commands after a leader or connection change. `Proposals` resubmits them."""
        self._pending, self._pending_bytes = [], 0
        self._group_commit.clear_pending()

    def _on_local_rejection(self, rejected: Callable[[Overloaded | None], None], obstacle: ProposalRejection) -> None:
        self._counters.proposals_rejected += 1
        rejected(overload_error_for(self._node.member, obstacle))

    def _is_buffer_full(self, leader: int, size_bytes: int) -> bool:
        """Return whether the send buffer is full. The transport closes a connection with too many unsent bytes."""
        unsent_bytes = self._wire.unsent_bytes(leader) + self._pending_bytes
        return unsent_bytes > 0 and unsent_bytes + size_bytes > limits.FORWARD_BUFFER_BYTES_MAX

    def request_read_index(
        self, request: int, note: bytes, on_response: Callable[[int, int | None, bytes], None]
    ) -> bool:
        """Ask the leader for a read index. Return False if there is no connection to it.

        If this member is the leader, `on_response(request, index, response to the note)` is called. The response of
        another leader arrives as a `ReadIndexReply`.
        """
        leader = self.leader
        if leader == self._node.member:
            self._node.read_index(
                lambda index: on_response(request, index, self.handle_piggybacked_request(note, index))
            )
            return True
        return leader is not None and send_message(self._wire, leader, ReadIndexRequest(request, note))

    def handle_piggybacked_request(self, note: bytes, index: int | None) -> bytes:
        """Handle a request piggybacked on a read. Return b"" if leadership is unconfirmed (`index` is None)."""
        return self._piggyback_handler(note) if note and index is not None else b""
