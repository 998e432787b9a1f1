"""Requests to the leader: each gets one response or fails with its connection, and invalid ones are rejected."""

import asyncio
from unittest.mock import Mock

import pytest

from sybline import limits
from sybline.membership.configuration import (
    AddLearner,
    ChangeReason,
    Configuration,
    Promote,
    Remove,
    UpdateAddress,
    static_configuration,
)
from sybline.replication.calls.administration import (
    AdminRequestTracker,
    AnyCall,
    AnyResponse,
    CallLost,
    ChangeCommitted,
    ChangeNotAppended,
    ChangeOutcomeUnknown,
    LeaderTransferRequest,
    LeaderView,
    MembershipChangeRequest,
    MembershipViewRequest,
    NotLeading,
    Respond,
    TransferBegun,
)
from sybline.replication.interface import Membership, MemberView
from sybline.replication.raft.messages import BadFrame, ClusterAdminRequest, ClusterAdminResponse, decode, encode

CONFIGURATION: Configuration = static_configuration((1, 2, 3))
VIEW = Membership(
    CONFIGURATION,
    committed=True,
    leader=1,
    term=7,
    member=1,
    removed=False,
    view_age_s=0.25,
    members=tuple(MemberView(info, 9, 1, float("inf"), connected=False) for info in CONFIGURATION.members),
)
CALLS: list[AnyCall] = [
    MembershipViewRequest(),
    LeaderTransferRequest(None),
    LeaderTransferRequest(70_000),
    MembershipChangeRequest(AddLearner(70_000, "new", "host:1"), 3, False),
    MembershipChangeRequest(Promote(70_000), 4, False),
    MembershipChangeRequest(Remove(1), 5, True),
    MembershipChangeRequest(UpdateAddress(2, "[::1]:1"), 6, False),
]
ANSWERS: list[AnyResponse] = [
    ChangeCommitted(CONFIGURATION),
    ChangeNotAppended(ChangeReason.NOT_CAUGHT_UP, "it lacks 5 entries"),
    ChangeOutcomeUnknown(),
    NotLeading(),
    LeaderView(VIEW),
    TransferBegun(True),
]


class Bench:
    """Member 1 sends requests, and member 2 responds under test control. All messages pass through the codec."""

    def __init__(self) -> None:
        self.asked: list[tuple[AnyCall, Respond]] = []
        self.connected = True
        self.one = AdminRequestTracker(wire=Mock(is_connected=self._is_connected, send=self._to_two), first_request=100)
        self.two = AdminRequestTracker(wire=Mock(is_connected=self._is_connected, send=self._to_one), first_request=900)

    def _is_connected(self, _peer: int) -> bool:
        return self.connected

    def _to_two(self, _peer: int, kind: int, body: bytes) -> bool:
        call = decode(kind, body)
        assert isinstance(call, ClusterAdminRequest)
        asked = self.two.accept_request(1, call)
        if asked is not None:
            self.asked.append(asked)
        return True

    def _to_one(self, _peer: int, kind: int, body: bytes) -> bool:
        answer = decode(kind, body)
        assert isinstance(answer, ClusterAdminResponse)
        self.one.on_response(2, answer)
        return True


@pytest.mark.parametrize("call", CALLS, ids=repr)
async def test_request_round_trips(call: AnyCall) -> None:
    bench = Bench()
    assert bench.one.send_request(2, call) is not None
    assert [each for each, _ in bench.asked] == [call]


@pytest.mark.parametrize("answer", ANSWERS, ids=lambda answer: type(answer).__name__)
async def test_response_round_trips(answer: AnyResponse) -> None:
    bench = Bench()
    future = bench.one.send_request(2, MembershipViewRequest())
    assert future is not None
    bench.asked[0][1](answer)
    assert await future == answer


async def test_responses_match_their_requests_in_any_order() -> None:
    bench = Bench()
    futures = [bench.one.send_request(2, MembershipViewRequest()) for _ in range(3)]
    for number in (2, 0, 1):
        bench.asked[number][1](TransferBegun(number == 1))
    assert [await f for f in futures if f] == [TransferBegun(n == 1) for n in range(3)]


async def test_no_request_is_sent_without_a_connection() -> None:
    bench = Bench()
    bench.connected = False
    assert bench.one.send_request(2, MembershipViewRequest()) is None
    assert bench.asked == []


async def test_pending_requests_fail_when_the_connection_is_lost() -> None:
    bench = Bench()
    future = bench.one.send_request(2, MembershipViewRequest())
    assert future is not None
    bench.one.on_disconnected(3)
    assert not future.done()
    bench.one.on_disconnected(2)
    with pytest.raises(CallLost):
        await future
    bench.asked[0][1](NotLeading())  # it comes too late and has no effect


async def test_response_from_another_member_is_ignored() -> None:
    bench = Bench()
    future = bench.one.send_request(2, MembershipViewRequest())
    assert future is not None
    _, body = encode(ClusterAdminResponse(100, b""))
    good = ClusterAdminResponse(100, b"\x81\xa4type\xabnot leading")
    bench.one.on_response(3, good)
    assert not future.done()
    bench.one.on_response(2, good)
    assert await future == NotLeading()
    assert body[:8] == (100).to_bytes(8, "little")


async def test_pending_requests_per_member_are_bounded() -> None:
    bench = Bench()
    futures = [bench.one.send_request(2, MembershipViewRequest()) for _ in range(limits.LEADER_CALLS_PER_PEER_MAX + 1)]
    assert len(bench.asked) == limits.LEADER_CALLS_PER_PEER_MAX
    assert futures[-1] is not None
    assert await futures[-1] == NotLeading()
    bench.asked[0][1](LeaderView(VIEW))
    assert bench.one.send_request(2, MembershipViewRequest()) is not None
    assert len(bench.asked) == limits.LEADER_CALLS_PER_PEER_MAX + 1


async def test_stop_fails_all_pending_requests() -> None:
    bench = Bench()
    future = bench.one.send_request(2, MembershipViewRequest())
    assert future is not None
    bench.one.stop()
    async with asyncio.timeout(60):
        with pytest.raises(CallLost):
            await future


@pytest.mark.parametrize("body", [b"", b"\x80", b"\x81\xa4type\xa3who", b"\xc1", b"x" * 50])
async def test_garbage_is_rejected_as_a_bad_frame(body: bytes) -> None:
    bench = Bench()
    with pytest.raises(BadFrame):
        bench.two.accept_request(1, ClusterAdminRequest(1, body))
    with pytest.raises(BadFrame):
        bench.one.on_response(2, ClusterAdminResponse(100, body))


def test_oversized_request_is_rejected_as_a_bad_frame() -> None:
    kind, body = encode(ClusterAdminRequest(1, bytes(limits.LEADER_CALL_BYTES_MAX)))
    with pytest.raises(BadFrame):
        decode(kind, body)


@pytest.mark.parametrize(
    "change", [AddLearner(0, "", ""), Promote(1 << 48), AddLearner(5, "x" * 300, ""), UpdateAddress(5, "y" * 300)]
)
async def test_membership_change_request_with_out_of_range_fields_is_rejected(change: object) -> None:
    bench = Bench()
    call = MembershipChangeRequest(change, 1, False)
    with pytest.raises(BadFrame):
        bench.one.send_request(2, call)
