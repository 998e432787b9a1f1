"""Handling of peer messages. A malformed frame closes the connection but never stops the member."""

import struct
from collections.abc import Callable
from unittest.mock import Mock

import pytest

from sybline import limits
from sybline.errors import DiskFull, Overloaded
from sybline.replication.calls.administration import AdminRequestTracker
from sybline.replication.calls.codec import encode_request
from sybline.replication.calls.leader_route import LeaderRoute, ProposalAdmission
from sybline.replication.calls.peer_calls import PeerDispatcher
from sybline.replication.calls.proposals import Proposals
from sybline.replication.calls.reads import Reads
from sybline.replication.counters import Counters, NoObserver
from sybline.replication.pressure import ClusterAlarms, Resource, ResourceAlarm
from sybline.replication.raft.group_commit import GroupCommit
from sybline.replication.raft.messages import (
    NOTE_BYTES_MAX,
    AlarmReport,
    Append,
    BadFrame,
    FlushRequest,
    Message,
    ProposalRejection,
    Propose,
    ProposeRejected,
    ReadIndexReply,
    ReadIndexRequest,
    TimeoutNow,
    decode,
    encode,
)
from sybline.state_machine.commands import Tick
from sybline.state_machine.replies import Done
from sybline.storage.log.records import COMMAND, Entry
from sybline.util.fail_stop import ExitOnError
from tests.unit.broker.replication.calls.recorder import Recorder

MEMBER, PEER, ORIGIN = 1, 2, 77
GROUP_COMMIT_LINGER_S = 0.005
CALLERS = 5


class FakeNode:
    """Records requests, and answers when the test says so."""

    member = MEMBER
    applied_index = 10

    is_syncing_for_commit = False

    def __init__(self) -> None:
        self.received: list[tuple[int, Message]] = []
        self.appended: list[tuple[bytes, Callable[[ProposalRejection], None]]] = []
        self.reads: list[Callable[[int | None], None]] = []
        self.links: list[tuple[str, int]] = []
        self.error: BaseException | None = None
        self.is_news = True
        self.is_lingering = False
        self.group_commit = GroupCommit(1.0, iter(range(100)).__next__)  # The event loop is always busy.

    def receive(self, peer: int, message: Message) -> bool:
        if self.error is not None:
            raise self.error
        self.received.append((peer, message))
        return self.is_news

    def propose(self, payload: bytes, refused: Callable[[ProposalRejection], None]) -> None:
        self.appended.append((payload, refused))

    def on_follower_awaiting_commit(self, _peer: int) -> None: ...

    def read_index(self, done: Callable[[int | None], None]) -> None:
        self.reads.append(done)

    def peer_connected(self, peer: int) -> None:
        self.links.append(("connected", peer))

    def peer_disconnected(self, peer: int) -> None:
        self.links.append(("disconnected", peer))


class FakeWire:
    """Records what is sent to connected peers."""

    def __init__(self) -> None:
        self.connected = {PEER, 3}
        self.sent: list[tuple[int, Message]] = []
        self.unsent = 0

    def send(self, peer: int, kind: int, *parts: bytes) -> bool:
        self.sent.append((peer, decode(kind, b"".join(parts))))
        return True

    def is_connected(self, peer: int) -> bool:
        return peer in self.connected

    def unsent_bytes(self, peer: int) -> int:
        return self.unsent


class Bench:
    def __init__(self) -> None:
        self.now_s = 5.0
        self.node, self.wire, self.counters = FakeNode(), FakeWire(), Counters()
        self.deaths: list[str] = []
        self.wakes = self.answered = 0
        intake = ProposalAdmission(
            node=self.node, log_time=Mock(stamp_ms=lambda: 1), wire=self.wire, counters=self.counters
        )
        self.route = LeaderRoute(
            node=self.node,
            wire=self.wire,
            intake=intake,
            counters=self.counters,
            handle_piggybacked_request=lambda note: b"to " + note,
            group_commit=GroupCommit(GROUP_COMMIT_LINGER_S, self.monotonic_s),
        )
        self.proposals = Proposals(
            origin=ORIGIN,
            route=self.route,
            clock=self,
            observer=NoObserver(),
        )
        self.reads = Reads(node=self.node, route=self.route, clock=self, first_request=100)
        self.pressure = ClusterAlarms(frozenset({1, 2, 3}))
        self.calls = PeerDispatcher(
            node=self.node,
            wire=self.wire,
            intake=intake,
            route=self.route,
            proposals=self.proposals,
            leader_calls=AdminRequestTracker(wire=self.wire, first_request=500),
            administration=Mock(),
            reads=self.reads,
            pressure=self.pressure,
            peer_clocks=Mock(),
            edge=ExitOnError(self.deaths.append),
            wake=self._wake,
        )

    def monotonic_s(self) -> float:
        return self.now_s

    def _wake(self) -> None:
        self.wakes += 1

    def lead(self, leader: int | None) -> None:
        self.calls.leader_changed(leader)
        self.turn()

    def turn(self, *, after_s: float = 0.0) -> None:
        self.now_s += after_s
        self.calls.begin_iteration(self.now_s)

    def frame(self, message: Message, *, peer: int = PEER) -> None:
        self.calls.frame(peer, *encode(message))

    def propose(self) -> Recorder:
        answer = Recorder()
        self.proposals.add(Tick(), deadline_s=30, future=answer)
        if not self.route.is_lingering:
            self.turn()
        return answer

    def propose_in_one_turn(self, commands: int) -> None:
        for _ in range(commands):
            self.proposals.add(Tick(), deadline_s=30, future=Recorder())
        self.turn()

    def answer(self, commands: int) -> None:
        """Apply the given number of the oldest commands locally."""
        for _ in range(commands):
            self.answered += 1
            self.proposals.on_applied(self.answered, Done())

    def read(self, note: bytes = b"") -> Recorder:
        answer = Recorder()
        self.reads.add(note=note, deadline_s=30, future=answer)
        self.turn()
        return answer


@pytest.fixture
def bench() -> Bench:
    return Bench()


# --- odd frames ---
@pytest.mark.parametrize(
    ("kind", "body"),
    [
        (4, b""),
        (48, b"\1"),  # a kind that this version does not know
        (255, b"x" * 100),
        (20, b"short"),
        (32, b""),  # a command without a header
        (32, b"\7" * 64),  # of another version
        (32, encode_request(ORIGIN, 1, 0, Tick()) + b"more"),
        (33, b"\0" * 16),
        (34, b"\0" * 7),
        (34, b"\0" * (8 + NOTE_BYTES_MAX + 1)),
        (35, b"\0" * 15),
        (36, b""),
        (36, b"\1\1\1"),
    ],
)
def test_malformed_frame_is_rejected_and_changes_nothing(bench: Bench, kind: int, body: bytes) -> None:
    with pytest.raises(BadFrame):
        bench.calls.frame(PEER, kind, body)
    assert bench.node.received == []
    assert bench.node.appended == []
    assert bench.node.reads == []
    assert bench.pressure.resource_alarm(PEER) is None
    assert bench.deaths == []


def test_malformed_append_entries_frames_never_reach_the_raft_node(bench: Bench) -> None:
    entries = (Entry(1, 3, COMMAND, b""), Entry(2, 2, COMMAND, b""))
    with pytest.raises(BadFrame):
        bench.frame(Append(3, 0, 0, 0, 1, entries))
    kind, body = encode(Append(3, 0, 0, 0, 1, entries[:1]))
    for cut in range(len(body)):
        with pytest.raises(BadFrame):
            bench.calls.frame(PEER, kind, body[:cut])
    with pytest.raises(BadFrame):
        bench.calls.frame(PEER, kind, body + struct.pack("<B", 0))
    assert bench.node.received == []


def test_raft_message_is_passed_to_the_node_and_wakes_the_raft_loop(bench: Bench) -> None:
    bench.frame(TimeoutNow(4), peer=3)
    assert bench.node.received == [(3, TimeoutNow(4))]
    assert bench.wakes == 1


def test_handler_exception_stops_the_member_and_later_frames_are_ignored(bench: Bench) -> None:
    bench.node.error = RuntimeError("a broken invariant")
    bench.frame(TimeoutNow(4))
    assert len(bench.deaths) == 1
    bench.node.error = None
    bench.frame(TimeoutNow(4))
    assert bench.node.received == []


def test_peer_resource_alarms_are_recorded(bench: Bench) -> None:
    bench.frame(AlarmReport(disk=True, memory=False), peer=PEER)
    assert bench.pressure.resource_alarm(PEER) == ResourceAlarm(PEER, Resource.DISK)
    bench.frame(AlarmReport(disk=False, memory=True), peer=PEER)
    assert bench.pressure.resource_alarm(PEER) == ResourceAlarm(PEER, Resource.MEMORY)
    bench.frame(AlarmReport(disk=False, memory=False), peer=PEER)
    assert bench.pressure.resource_alarm(PEER) is None


# --- commands ---
def test_leader_appends_its_own_proposal_without_forwarding_it(bench: Bench) -> None:
    bench.lead(MEMBER)
    answer = bench.propose()
    ((_, refused),) = bench.node.appended
    refused(ProposalRejection.TOO_MANY)
    assert answer.done()
    assert bench.counters.proposals_rejected == 1
    assert bench.wire.sent == []


def test_follower_forwards_a_command_and_receives_its_rejection(bench: Bench) -> None:
    bench.lead(PEER)
    answer = bench.propose()
    ((peer, message),) = bench.wire.sent
    assert (peer, type(message)) == (PEER, Propose)
    bench.frame(ProposeRejected(ORIGIN + 1, 1, ProposalRejection.TOO_MANY))
    assert not answer.done()  # it was meant for an earlier process of this member
    bench.frame(ProposeRejected(ORIGIN, 1, ProposalRejection.TOO_MANY))
    assert answer.done()


def test_follower_forwards_proposals_once_it_has_as_many_as_in_its_last_batch_or_after_the_linger_timeout(
    bench: Bench,
) -> None:
    bench.lead(PEER)
    bench.propose_in_one_turn(CALLERS)
    assert len(bench.wire.sent) == CALLERS, "no others are expected: at once"
    bench.answer(CALLERS)
    for _ in range(CALLERS - 1):
        bench.propose()
    assert len(bench.wire.sent) == CALLERS
    bench.propose()
    assert len(bench.wire.sent) == 2 * CALLERS, "as many callers are back"
    bench.answer(CALLERS)
    bench.propose()
    assert bench.route.next_event_s <= bench.now_s + GROUP_COMMIT_LINGER_S
    bench.turn(after_s=GROUP_COMMIT_LINGER_S)
    assert len(bench.wire.sent) == 2 * CALLERS + 1, "they do not wait for long"


def test_busy_follower_buffers_commands_until_its_previous_batch_is_answered(bench: Bench) -> None:
    bench.lead(PEER)
    for _ in range(3):
        bench.propose()
    assert len(bench.wire.sent) == 1
    bench.answer(1)
    bench.turn()
    assert len(bench.wire.sent) == 3


def test_follower_asks_to_skip_group_commit_linger_only_for_urgent_proposals(bench: Bench) -> None:
    bench.lead(PEER)
    bench.route.count_proposal_for_group_commit(is_urgent=True)
    bench.propose_in_one_turn(2)
    bench.propose()
    bench.turn(after_s=1)
    assert [type(message) for _, message in bench.wire.sent] == [Propose, Propose, FlushRequest, Propose]


def test_flush_request_ends_group_commit_linger_only_for_earlier_commands(bench: Bench) -> None:
    commit = bench.node.group_commit
    commit.on_flush(10, 0.0, in_flight=0)
    bench.frame(FlushRequest())
    commit.on_proposal(in_flight=1)
    assert commit.should_linger(0.1, in_flight=1)
    wakes = bench.wakes
    bench.frame(FlushRequest())
    assert bench.wakes > wakes
    assert not commit.should_linger(0.2, in_flight=1)


def test_commands_batched_during_a_leader_change_are_forwarded_once(bench: Bench) -> None:
    bench.lead(PEER)
    bench.propose_in_one_turn(CALLERS)
    bench.answer(CALLERS)
    bench.propose()
    assert len(bench.wire.sent) == CALLERS
    bench.lead(3)
    bench.turn(after_s=GROUP_COMMIT_LINGER_S)
    assert [peer for peer, _ in bench.wire.sent[CALLERS:]] == [3]


@pytest.mark.parametrize("leader", [MEMBER, PEER])
def test_caller_is_notified_that_the_leaders_disk_is_full(bench: Bench, leader: int) -> None:
    bench.lead(leader)
    answer = bench.propose()
    if leader == MEMBER:
        ((_, refused),) = bench.node.appended
        refused(ProposalRejection.DISK_FULL)
    else:
        bench.frame(ProposeRejected(ORIGIN, 1, ProposalRejection.DISK_FULL))
    assert isinstance(answer.outcome, DiskFull)
    assert answer.outcome.member == leader


def test_proposal_rejection_reason_unknown_to_the_receiver_is_read_as_overloaded(bench: Bench) -> None:
    _, body = encode(ProposeRejected(ORIGIN, 1, ProposalRejection.DISK_FULL))
    assert struct.unpack("<QQ?", body) == (ORIGIN, 1, True), "an older one reads overload"
    bench.lead(PEER)
    answer = bench.propose()
    bench.frame(ProposeRejected(ORIGIN, 1, 200))
    assert type(answer.outcome) is Overloaded


def test_peer_gets_a_rejection_for_a_command_that_was_not_appended(bench: Bench) -> None:
    bench.frame(Propose(encode_request(8, 5, 0, Tick())), peer=3)
    ((_, refused),) = bench.node.appended
    refused(ProposalRejection.NOT_LEADING)
    assert bench.wire.sent == [(3, ProposeRejected(8, 5, ProposalRejection.NOT_LEADING))]


def test_pending_commands_are_resent_after_reconnecting_to_the_leader(bench: Bench) -> None:
    bench.lead(PEER)
    bench.propose()
    bench.read()
    sent = list(bench.wire.sent)
    assert len(sent) == 2
    bench.calls.disconnected(PEER)
    bench.calls.connected(PEER)
    bench.turn()
    assert sorted(map(repr, bench.wire.sent)) == sorted(map(repr, sent * 2))
    bench.calls.disconnected(3)
    bench.turn()
    assert len(bench.wire.sent) == 4
    assert bench.node.links == [("disconnected", PEER), ("connected", PEER), ("disconnected", 3)]


def test_without_a_connection_to_the_leader_commands_wait(bench: Bench) -> None:
    bench.wire.connected.clear()
    bench.lead(PEER)
    bench.propose()
    bench.turn(after_s=1)
    assert bench.wire.sent == []
    bench.wire.connected.add(PEER)
    bench.calls.connected(PEER)
    bench.turn()
    assert [type(message) for _, message in bench.wire.sent] == [Propose]


def test_slow_leader_causes_backpressure_instead_of_a_disconnect(bench: Bench) -> None:
    bench.lead(PEER)
    bench.wire.unsent = limits.FORWARD_BUFFER_BYTES_MAX
    bench.propose()
    assert bench.wire.sent == []
    bench.wire.unsent = 0
    bench.turn(after_s=1)
    assert len(bench.wire.sent) == 1


# --- reads ---
def test_leader_answers_its_own_read_index_requests_and_piggybacked_queries_locally(bench: Bench) -> None:
    bench.lead(MEMBER)
    plain, noted = bench.read(), bench.read(b"me")
    for done in bench.node.reads:
        done(10)
    assert (plain.outcome, noted.outcome) == (b"", b"to me")


def test_follower_read_index_request_is_answered_only_after_the_leaders_quorum_check(bench: Bench) -> None:
    bench.frame(ReadIndexRequest(7, b"you"))
    bench.frame(ReadIndexRequest(8, b""))
    bench.frame(ReadIndexRequest(9, b"not confirmed"))
    assert bench.wire.sent == []
    for done, index in zip(bench.node.reads, (12, 12, None), strict=True):
        done(index)
    assert [message for _, message in bench.wire.sent] == [
        ReadIndexReply(7, 12, b"to you"),
        ReadIndexReply(8, 12, b""),
        ReadIndexReply(9, 0, b""),
    ]


def test_pending_reads_are_bounded_per_peer(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "FORWARDED_PER_PEER_MAX", 3)
    for request in range(4):
        bench.frame(ReadIndexRequest(request, b""))
    assert bench.wire.sent == [(PEER, ReadIndexReply(3, 0, b""))]
    bench.frame(ReadIndexRequest(9, b""), peer=3)
    bench.node.reads[0](12)
    bench.frame(ReadIndexRequest(4, b""))
    assert len(bench.node.reads) == 5


def test_follower_waits_until_it_has_applied_the_read_index(bench: Bench) -> None:
    bench.lead(PEER)
    answer = bench.read(b"note")
    ((_, asked),) = bench.wire.sent
    assert asked == ReadIndexRequest(100, b"note")
    bench.frame(ReadIndexReply(99, 11, b"for an earlier process"))
    bench.frame(ReadIndexReply(100, 0, b""))
    assert not answer.done()
    bench.turn(after_s=1)
    bench.frame(ReadIndexReply(100, 11, b"known"))
    assert not answer.done()
    bench.reads.on_applied(11)
    assert answer.outcome == b"known"
