"""Forwarded commands at the leader: timestamps, per-peer limits, and rejections."""

from collections.abc import Callable
from unittest.mock import Mock

import msgspec
import pytest

from sybline import limits
from sybline.replication.calls.codec import UnknownFormat, decode_header, encode_request
from sybline.replication.calls.leader_route import ProposalAdmission
from sybline.replication.counters import Counters
from sybline.replication.raft.messages import ProposalRejection, ProposeRejected, decode
from sybline.state_machine.commands import Caller, Enqueue, Tick


class Bench:
    def __init__(self) -> None:
        self.appended: list[tuple[bytes, Callable[[ProposalRejection], None]]] = []
        self.told: list[tuple[int, int, int, ProposalRejection]] = []
        self.intake = ProposalAdmission(
            node=Mock(propose=lambda payload, refused: self.appended.append((payload, refused))),
            log_time=Mock(stamp_ms=lambda: 123_456),
            wire=Mock(send=self._send),
            counters=Counters(),
        )

    def _send(self, peer: int, kind: int, body: bytes) -> bool:
        refusal = decode(kind, body)
        assert isinstance(refusal, ProposeRejected)
        self.told.append((peer, refusal.origin, refusal.sequence, ProposalRejection(refusal.obstacle)))
        return True


@pytest.fixture
def bench() -> Bench:
    return Bench()


def test_forwarded_command_is_timestamped_and_otherwise_unchanged(bench: Bench) -> None:
    payload = encode_request(7, 3, 2, Tick())
    bench.intake.on_forwarded(2, payload)
    ((stamped, _),) = bench.appended
    header = decode_header(stamped)
    assert (header.now_ms, header.origin, header.sequence, header.answered_below) == (123_456, 7, 3, 2)
    assert stamped[9:] == payload[9:]
    assert bench.told == []


def test_rejection_is_sent_to_the_forwarding_peer(bench: Bench) -> None:
    bench.intake.on_forwarded(2, encode_request(7, 3, 2, Tick()))
    bench.appended[0][1](ProposalRejection.NOT_LEADING)
    assert bench.told == [(2, 7, 3, ProposalRejection.NOT_LEADING)]
    assert bench.intake.in_flight(2) == 0


def test_forwarded_commands_in_flight_are_bounded_per_peer(bench: Bench) -> None:
    for sequence in range(limits.FORWARDED_PER_PEER_MAX):
        bench.intake.on_forwarded(2, encode_request(7, sequence, 0, Tick()))
    bench.intake.on_forwarded(2, encode_request(7, 999_999, 0, Tick()))
    assert bench.told == [(2, 7, 999_999, ProposalRejection.TOO_MANY)]
    bench.intake.on_forwarded(3, encode_request(8, 1, 0, Tick()))
    bench.intake.on_applied(7, 0)
    bench.intake.on_forwarded(2, encode_request(7, 999_999, 0, Tick()))
    assert len(bench.told) == 1
    assert bench.intake.in_flight(2) == limits.FORWARDED_PER_PEER_MAX


def test_forwarded_bytes_in_flight_are_bounded(bench: Bench) -> None:
    command = Enqueue(Caller("u", b"c" * 16), ("k",), (), b"x" * (4 * limits.MIB))
    for sequence in range(20):
        bench.intake.on_forwarded(2, encode_request(7, sequence, 0, command))
    assert 0 < len(bench.told) < 20
    assert {obstacle for *_, obstacle in bench.told} == {ProposalRejection.TOO_MANY}


def test_duplicate_forwarded_command_counts_as_one_in_flight(bench: Bench) -> None:
    for _ in range(3):
        bench.intake.on_forwarded(2, encode_request(7, 3, 2, Tick()))
    assert bench.intake.in_flight(2) == 1
    bench.intake.on_applied(7, 3)
    assert bench.intake.in_flight(2) == 0


def test_leader_change_resets_the_count_of_forwarded_commands_in_flight(bench: Bench) -> None:
    bench.intake.on_forwarded(2, encode_request(7, 3, 2, Tick()))
    bench.intake.reset()
    bench.intake.on_applied(7, 3)
    assert bench.intake.in_flight(2) == 0


@pytest.mark.parametrize(
    "payload", [b"", b"\1short", b"\7" * 64, encode_request(7, 3, 2, Tick()) + b"more", b"\1" * 64]
)
def test_undecodable_command_never_enters_the_log(bench: Bench, payload: bytes) -> None:
    with pytest.raises(UnknownFormat):
        bench.intake.on_forwarded(2, payload)
    assert bench.appended == []


def test_unknown_forwarded_command_is_rejected_without_disconnecting_the_sender(bench: Bench) -> None:
    header = encode_request(7, 3, 2, Tick())[:33]
    bench.intake.on_forwarded(2, header + msgspec.msgpack.encode([9_999, "news"]))
    assert bench.told == [(2, 7, 3, ProposalRejection.UNKNOWN_COMMAND)]
    assert bench.appended == []
    assert bench.intake.in_flight(2) == 0
