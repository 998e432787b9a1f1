"""The peer transport on loopback: ordering, authentication, limits and malformed input."""

import asyncio
import errno
import random
import socket
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import cast
from unittest.mock import Mock

import pytest
from structlog.testing import capture_logs

from sybline import limits
from sybline.addresses import host_and_port
from sybline.membership.admission import Introduction, Rejection, RejectionKind
from sybline.replication.counters import Counters
from sybline.replication.peers import transport as transport_module
from sybline.replication.peers.handshake import HandshakeKind
from sybline.replication.peers.peer_connection import PeerConnection
from sybline.replication.peers.transport import Link, PeerTransport, TransportSettings
from sybline.replication.raft.messages import BadFrame
from sybline.storage.identity import Identity
from sybline.util import rate_limited_warnings as rare_warnings
from sybline.util.fail_stop import ExitOnError
from tests.support.connections import NEVER_S, dialled, dialled_often, wait_for_slow_peers
from tests.support.members import DEADLINE_S, until
from tests.support.ports import free_port

KIND = 20


class Inbox:
    """A receiver that records everything."""

    def __init__(self) -> None:
        self.events: list[tuple[str, int]] = []
        self.frames: list[tuple[int, int, bytes]] = []
        self.bad_body: bytes | None = None

    def connected(self, peer: int) -> None:
        self.events.append(("connected", peer))

    def disconnected(self, peer: int) -> None:
        self.events.append(("disconnected", peer))

    def frame(self, peer: int, kind: int, body: bytes) -> None:
        if body == self.bad_body:
            raise BadFrame("the receiver cannot read it")
        self.frames.append((peer, kind, body))


class OpenGate:
    """Admits every authenticated member."""

    def __init__(self, member: int) -> None:
        self._member = member
        self.told_by: list[tuple[int, Rejection]] = []

    def handshake_hello(self) -> Introduction:
        return Introduction(self._member, f"name-{self._member}")

    def check_admission(self, peer: Introduction) -> Rejection | None:
        return None

    def rejected_by(self, member: int, refusal: Rejection) -> None:
        self.told_by.append((member, refusal))


def links_of(member: int, ports: dict[int, int]) -> dict[int, Link]:
    """Return the links of a member. Of two members, the one with the larger number dials."""
    return {
        other: Link((f"127.0.0.1:{port}",), dials=other < member) for other, port in ports.items() if other != member
    }


class Peer:
    """The transport of one member, and what it received."""

    def __init__(self, transport: PeerTransport, inbox: Inbox, counters: Counters) -> None:
        self.transport = transport
        self.inbox = inbox
        self.counters = counters


@asynccontextmanager
async def listening(
    member: int, ports: dict[int, int], *, cluster: str = "sybline", secret: bytes = b"secret"
) -> AsyncIterator[Peer]:
    inbox, counters = Inbox(), Counters()
    settings = TransportSettings(
        identity=Identity(cluster, member), listen_host="127.0.0.1", listen_port=ports[member], secret=secret
    )
    transport = PeerTransport(settings, rng=random.Random(member), counters=counters, edge=ExitOnError(pytest.fail))
    await transport.start(inbox, OpenGate(member))
    transport.set_links(links_of(member, ports))
    try:
        yield Peer(transport, inbox, counters)
    finally:
        await transport.stop()


@pytest.fixture(autouse=True)
def no_time_out(monkeypatch: pytest.MonkeyPatch) -> None:
    wait_for_slow_peers(monkeypatch)


@pytest.fixture
def ports() -> dict[int, int]:
    return {member: free_port() for member in (1, 2, 3)}


async def connected(one: Peer, other: Peer) -> None:
    first, second = one.transport, other.transport
    await until(lambda: bool(first._live) and bool(second._live), "both ends have a connection")


@pytest.mark.slow
async def test_frames_arrive_whole_and_in_order_both_ways(ports: dict[int, int]) -> None:
    rng = random.Random(5)
    sizes = [0, 1, 5, 255, 65_536, 1_000_000, limits.FRAME_BYTES_MAX - 1, 3, 300_000, 17]
    bodies = [rng.randbytes(size) for size in sizes]
    async with listening(1, ports) as one, listening(3, ports) as three:
        await connected(one, three)
        for body in bodies:
            assert one.transport.send(3, KIND, body)
            assert three.transport.send(1, KIND + 1, body)
        await until(lambda: len(three.inbox.frames) == len(bodies), "all arrived at 3")
        await until(lambda: len(one.inbox.frames) == len(bodies), "all arrived at 1")
    assert three.inbox.frames == [(1, KIND, body) for body in bodies]
    assert one.inbox.frames == [(3, KIND + 1, body) for body in bodies]


async def test_many_small_frames_arrive_in_order(ports: dict[int, int]) -> None:
    async with listening(1, ports) as one, listening(2, ports) as two:
        await connected(one, two)
        for number in range(20_000):
            assert one.transport.send(2, KIND, struct.pack("<I", number))
        await until(lambda: len(two.inbox.frames) == 20_000, "all arrived")
    assert [struct.unpack("<I", body)[0] for _, _, body in two.inbox.frames] == list(range(20_000))


async def test_flush_stops_after_a_failed_write_closes_the_connection(ports: dict[int, int]) -> None:
    """uvloop closes a transport whose write fails, and raises an error at the next write."""
    async with listening(1, ports) as one, listening(2, ports) as two:
        await connected(one, two)
        connection = one.transport._live[2]
        raw = connection._transport
        assert raw is not None
        failing = Mock(wraps=raw, write=Mock(side_effect=lambda _part: raw.abort()))
        connection._transport = failing
        for _ in range(3):
            connection.queue(KIND, bytes(256 * limits.KIB))
        connection.flush()
        assert failing.write.call_count == 1
        await until(lambda: one.inbox.events.count(("connected", 2)) == 2, "connected again")


async def test_restarted_peer_is_reconnected(ports: dict[int, int]) -> None:
    async with listening(3, ports) as three:
        for _ in range(2):
            async with listening(1, ports) as one:
                await connected(one, three)
            await until(lambda: not three.transport.is_connected(1), "3 knows that 1 has left")
    assert three.inbox.events == [("connected", 1), ("disconnected", 1)] * 2


async def test_send_fails_without_a_connection(ports: dict[int, int]) -> None:
    async with listening(1, ports) as one:
        assert not one.transport.send(2, KIND, b"lost")
        assert not one.transport.send(9, KIND, b"lost")


@pytest.mark.parametrize(("cluster", "secret"), [("other", b"secret"), ("sybline", b"wrong"), ("sybline", b"")])
async def test_peers_with_another_cluster_id_or_secret_never_connect(
    ports: dict[int, int], cluster: str, secret: bytes
) -> None:
    async with listening(1, ports) as one, listening(3, ports, cluster=cluster, secret=secret) as x:
        await until(lambda: one.counters.handshakes_rejected >= 2, "refused more than once")
        await until(lambda: x.counters.handshakes_rejected >= 2, "and told so")
    assert one.inbox.events == []
    assert x.inbox.events == []


@pytest.mark.parametrize(
    "garbage",
    [
        b"GET / HTTP/1.1\r\nHost: x\r\n\r\n" * 40,
        b"\x80\x04\x95cos\nsystem\n(S'true'\ntR.",
        struct.pack("<IB", 2, HandshakeKind.PROOF) + b"x",
        struct.pack("<IB", 0, 0),
        struct.pack("<I", 0xFFFFFFFF),
        bytes(range(256)) * 64,
    ],
)
async def test_peer_sending_garbage_instead_of_a_handshake_is_disconnected_and_nothing_is_delivered(
    ports: dict[int, int], garbage: bytes
) -> None:
    async with listening(1, ports) as one:
        async with dialled(ports[1]) as (reader, writer):
            writer.write(garbage)
            answer = b""
            with suppress(ConnectionError):
                async with asyncio.timeout(DEADLINE_S):
                    answer = await reader.read()
        assert b"sybline" not in answer.lower()
        refused = one.counters
        await until(lambda: refused.handshakes_rejected + refused.peer_frames_rejected == 1, "counted once")
    assert one.inbox.events == []
    assert one.inbox.frames == []


async def test_idle_unauthenticated_peer_times_out(ports: dict[int, int], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transport_module, "HANDSHAKE_TIMEOUT_S", 0.0)  # over before the connection is open
    async with listening(1, ports), dialled(ports[1]) as (reader, _):
        async with asyncio.timeout(DEADLINE_S):
            with suppress(ConnectionError):
                assert await reader.read() == b""


async def test_unauthenticated_connections_are_bounded(ports: dict[int, int]) -> None:
    many = transport_module.OPENINGS_MAX + 20
    async with listening(1, ports) as one, dialled_often(ports[1], many) as unauthenticated:
        closed = [reader for reader, _ in unauthenticated]
        await until(lambda: sum(r.at_eof() for r in closed) >= 20, "the surplus is closed")
        assert len(one.transport._openings) <= transport_module.OPENINGS_MAX


async def test_idle_unauthenticated_connections_do_not_block_a_member(ports: dict[int, int]) -> None:
    async with listening(1, ports) as one, dialled_often(ports[1], transport_module.OPENINGS_MAX):
        await until(lambda: len(one.transport._openings) == transport_module.OPENINGS_MAX, "no room")
        async with listening(3, ports) as three:
            await connected(one, three)


async def test_oldest_unauthenticated_inbound_connection_is_evicted_first(
    ports: dict[int, int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transport_module, "OPENINGS_MAX", 3)
    del ports[2]
    with socket.create_server(("127.0.0.1", ports[1])):  # accepts the connection and says nothing
        async with listening(3, ports) as three:
            openings = three.transport._openings
            await until(lambda: bool(openings), "dialled")
            (dial,) = openings
            async with dialled_often(ports[3], 5) as unauthenticated:
                readers = [reader for reader, _ in unauthenticated]
                await until(lambda: sum(r.at_eof() for r in readers) == 3, "three are cut off")
                assert [reader.at_eof() for reader in readers] == [True] * 3 + [False] * 2
                assert dial in openings
                assert not dial.is_closing


async def test_unauthenticated_peers_cannot_flood_the_log(
    ports: dict[int, int], monkeypatch: pytest.MonkeyPatch
) -> None:
    most = rare_warnings.LINES_MAX
    monkeypatch.setattr(rare_warnings, "INTERVAL_S", NEVER_S)
    async with listening(1, ports) as one:
        refused = one.counters

        async def say(garbage: bytes) -> None:
            before = refused.handshakes_rejected + refused.peer_frames_rejected
            async with dialled(ports[1]) as (_, writer):
                writer.write(garbage)
                await until(lambda: refused.handshakes_rejected + refused.peer_frames_rejected > before, "refused")

        with capture_logs() as lines:
            for number in range(2 * most):
                text = b"\0reason %d" % number
                await say(struct.pack("<IB", len(text) + 1, HandshakeKind.REFUSED) + text)
                await say(struct.pack("<I", 1_000_000 + number))
            assert len(lines) == most
            monkeypatch.setattr(rare_warnings, "INTERVAL_S", 0.0)
            await say(b"GET / HTTP/1.1\r\n")
    assert [line["left_out"] for line in lines] == [0] * most + [3 * most]


async def test_rejection_by_a_member_is_logged_even_after_unauthenticated_peers_exhaust_the_log_rate_limit(
    ports: dict[int, int], monkeypatch: pytest.MonkeyPatch
) -> None:
    why = Rejection(RejectionKind.LOST_DISK, "your disk is empty")
    monkeypatch.setattr(OpenGate, "check_admission", lambda gate, _: why if gate._member == 1 else None)
    with capture_logs() as lines:
        async with listening(3, ports) as three:
            for number in range(rare_warnings.LINES_MAX):
                async with dialled(ports[3]) as (reader, writer):
                    writer.write(struct.pack("<I", 1_000_000 + number))
                    with suppress(ConnectionResetError):
                        await reader.read()  # until it is cut off
            async with listening(1, ports):
                told_by = cast(OpenGate, three.transport._admission).told_by
                await until(lambda: bool(told_by), "told")
    assert any(f"refused by member 1: {why.text}" in line.get("reason", "") for line in lines)


async def test_errors_of_an_authenticated_peer_are_always_logged(ports: dict[int, int]) -> None:
    times = rare_warnings.LINES_MAX + 1
    async with listening(1, ports) as one, listening(3, ports) as three:
        await connected(one, three)
        connection = one.transport._live[3]
        with capture_logs() as lines:
            for _ in range(times):
                one.transport.on_bad_frame(connection, "the same")
    assert [line["peer"] for line in lines if line["event"] == "peer_frame_refused"] == [3] * times


async def test_oversized_frame_is_rejected_by_its_header(ports: dict[int, int]) -> None:
    async with listening(1, ports) as one, listening(3, ports) as three:
        await connected(one, three)
        raw = three.transport._live[1]._transport
        assert raw is not None
        raw.write(struct.pack("<IB", limits.FRAME_BYTES_MAX + 1, KIND))
        await until(lambda: one.counters.peer_frames_rejected == 1, "refused")
        await until(lambda: len(three.inbox.events) >= 3, "connected afresh")
    assert one.inbox.frames == []


async def test_a_frame_the_member_cannot_read_closes_the_connection(ports: dict[int, int]) -> None:
    async with listening(1, ports) as one, listening(3, ports) as three:
        await connected(one, three)
        one.inbox.bad_body = b"nonsense"
        three.transport.send(1, KIND, b"good")
        three.transport.send(1, KIND, b"nonsense")
        three.transport.send(1, KIND, b"never seen")
        await until(lambda: len(one.inbox.events) >= 3, "cut off and connected again")
    assert one.inbox.frames == [(3, KIND, b"good")]
    assert one.counters.peer_frames_rejected == 1


async def test_peer_that_does_not_read_is_disconnected_at_the_buffer_limit(
    ports: dict[int, int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "PEER_WRITE_BUFFER_BYTES_MAX", 4 * limits.MIB)
    async with listening(1, ports) as one, listening(3, ports) as three:
        await connected(one, three)
        raw = three.transport._live[1]._transport
        assert raw is not None
        raw.pause_reading()
        taken = 0
        while one.transport.send(3, KIND, b"x" * limits.MIB):
            taken += 1
            assert taken < 64
            await asyncio.sleep(0)
        assert one.counters.peer_stalled == 1
        raw.resume_reading()
        await until(lambda: one.inbox.events.count(("connected", 3)) == 2, "connected again")


async def test_newest_connection_of_a_peer_replaces_the_old_one(ports: dict[int, int]) -> None:
    async with listening(1, ports) as one, listening(3, ports) as three:
        await connected(one, three)
        first = one.transport._live[3]
        dialled = await three.transport._connect(1, 0)
        assert dialled is not None
        await until(lambda: one.transport._live.get(3) not in (None, first), "replaced")
        assert first.is_closing
        await until(lambda: three.transport.is_connected(1), "3 follows")
        assert one.transport.send(3, KIND, b"over the new one")
        await until(lambda: bool(three.inbox.frames), "arrived")
    assert one.inbox.events[:3] == [("connected", 3), ("disconnected", 3), ("connected", 3)]


@pytest.mark.slow
async def test_too_many_open_files_do_not_end_the_listener(
    ports: dict[int, int], monkeypatch: pytest.MonkeyPatch
) -> None:
    accept, failures = socket.socket.accept, [errno.EMFILE, errno.ENFILE, errno.ECONNABORTED]

    def failing(listener: socket.socket) -> tuple[socket.socket, object]:
        if failures:
            raise OSError(failures.pop(), "no more")
        return accept(listener)

    monkeypatch.setattr(socket.socket, "accept", failing)
    async with listening(1, ports) as one, listening(3, ports) as three:
        await connected(one, three)
    assert one.counters.peer_accept_errors + three.counters.peer_accept_errors == 3


async def test_a_connection_accepted_while_the_member_stops_is_closed(
    ports: dict[int, int], monkeypatch: pytest.MonkeyPatch
) -> None:
    accept, accepted = socket.socket.accept, []

    def noted(listener: socket.socket) -> tuple[socket.socket, object]:
        connection, address = accept(listener)
        accepted.append(connection)
        stopping.append(asyncio.ensure_future(one.transport.stop()))  # before the connection is handled
        return connection, address

    stopping: list[asyncio.Future[None]] = []
    async with listening(1, ports) as one:
        monkeypatch.setattr(socket.socket, "accept", noted)
        with socket.create_connection(("127.0.0.1", ports[1]), timeout=DEADLINE_S):
            await until(lambda: bool(accepted), "accepted")
            await asyncio.gather(*stopping)
            assert [connection.fileno() for connection in accepted] == [-1]


async def test_idle_connection_is_kept_and_a_dead_one_is_closed(
    ports: dict[int, int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transport_module, "CHECK_INTERVAL_S", 0.02)
    async with listening(1, ports) as one, listening(3, ports) as three:
        await connected(one, three)
        kept, checked, count = one.transport._live[3], [], PeerConnection.count_idle_keepalive_checks

        def noted_count(connection: PeerConnection) -> int:
            checked.append(connection)
            return count(connection)

        with monkeypatch.context() as patched:
            patched.setattr(PeerConnection, "count_idle_keepalive_checks", noted_count)
            await until(lambda: checked.count(kept) > 3 * transport_module.SILENT_CHECKS_MAX, "checked often")
        assert one.transport._live[3] is kept
        sent = [0]

        def counted_send(peer: int, kind: int, body: bytes) -> bool:
            sent[0] += 1
            return True  # a peer that hangs: it is connected and says nothing

        monkeypatch.setattr(three.transport, "send", counted_send)
        await until(lambda: sent[0] > 3, "3 has been silent")
        await until(lambda: one.transport._live.get(3) is not kept, "cut off")
    assert one.inbox.frames == []


async def test_an_address_in_use_is_an_error_at_start(ports: dict[int, int]) -> None:
    async with listening(1, ports):
        with pytest.raises(OSError, match="in use"):
            async with listening(1, ports):
                pass


def test_host_and_port_parses_an_address_and_rejects_malformed_ones() -> None:
    assert host_and_port("sybline-0.sybline:1111") == ("sybline-0.sybline", 1111)
    assert host_and_port("[::1]:1111") == ("::1", 1111)
    for wrong in ("host", ":1", "host:port"):
        with pytest.raises(ValueError, match=r"host|literal"):
            host_and_port(wrong)
