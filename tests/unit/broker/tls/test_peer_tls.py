"""Peer TLS on real sockets: which peers are accepted, and that rejected ones leak no resources."""

import asyncio
import random
import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from sybline.clock import SystemClock
from sybline.errors import Unreachable
from sybline.membership.admission import Introduction, Rejection
from sybline.replication.counters import Counters
from sybline.replication.peers import transport as transport_module
from sybline.replication.peers.transport import Link, PeerTransport, TransportSettings
from sybline.storage.identity import Identity
from sybline.tls.material import TlsRequirements
from sybline.tls.peers import PeerTls
from sybline.tls.store import TlsStore
from sybline.util.fail_stop import ExitOnError
from tests.support.certificates import CLUSTER, IDENTITY, Authority, Pair, client_context, write_material
from tests.support.connections import dialled, dialled_often, wait_for_slow_peers
from tests.support.members import DEADLINE_S, until
from tests.support.ports import free_port

KIND = 20


class Inbox:
    """A receiver and gate that admits every member and records all messages."""

    def __init__(self, member: int) -> None:
        self._member = member
        self.connections = 0
        self.frames: list[bytes] = []

    def connected(self, peer: int) -> None:
        self.connections += 1

    def disconnected(self, peer: int) -> None: ...

    def frame(self, peer: int, kind: int, body: memoryview) -> None:
        self.frames.append(bytes(body))

    def handshake_hello(self) -> Introduction:
        return Introduction(self._member, f"name-{self._member}")

    def check_admission(self, peer: Introduction) -> Rejection | None:
        return None

    def rejected_by(self, member: int, refusal: Rejection) -> None: ...


@dataclass
class Peer:
    """One member."""

    transport: PeerTransport
    inbox: Inbox
    counters: Counters
    store: TlsStore | None


class Pairing:
    """Members 1 and 2 on loopback; 2 dials 1."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.ports = {1: free_port(), 2: free_port()}

    @asynccontextmanager
    async def member(
        self, number: int, pair: Pair | None, *trusted: Authority, host: str = "127.0.0.1"
    ) -> AsyncIterator[Peer]:
        """Run a member; without a pair it speaks plain TCP. `host`: the name by which it dials."""
        store = self.store(number, pair, *trusted) if pair is not None else None
        inbox, counters = Inbox(number), Counters()
        transport = PeerTransport(
            TransportSettings(
                identity=Identity(CLUSTER, number),
                listen_host="127.0.0.1",
                listen_port=self.ports[number],
                tls=None if store is None else PeerTls(store, (IDENTITY,)),
            ),
            rng=random.Random(number),
            counters=counters,
            edge=ExitOnError(pytest.fail),
        )
        await transport.start(inbox, inbox)
        transport.set_links({3 - number: Link((f"{host}:{self.ports[3 - number]}",), number == 2)})
        try:
            yield Peer(transport, inbox, counters, store)
        finally:
            await transport.stop()

    def store(self, number: int, pair: Pair, *trusted: Authority) -> TlsStore:
        """Return a member's TLS store, which may hold certificates that validation would reject."""
        files = write_material(self.directory / f"member-{number}", pair, *trusted)
        usage = TlsRequirements("peers", ssl.TLSVersion.TLSv1_3, ssl.CERT_REQUIRED)
        store = TlsStore(files, usage, SystemClock())
        store.load()
        return store


@pytest.fixture(autouse=True)
def no_time_out(monkeypatch: pytest.MonkeyPatch) -> None:
    wait_for_slow_peers(monkeypatch)


@pytest.fixture
def pairing(tmp_path: Path) -> Pairing:
    return Pairing(tmp_path)


@pytest.fixture
def ca() -> Authority:
    return Authority()


async def talk(one: Peer, two: Peer) -> None:
    """Wait until both members are connected and exchange messages."""
    await until(lambda: one.transport.is_connected(2) and two.transport.is_connected(1), "connected")
    heard = len(one.inbox.frames), len(two.inbox.frames)
    body = random.Random(1).randbytes(1_500_000)
    assert one.transport.send(2, KIND, body)
    assert two.transport.send(1, KIND, body)
    await until(lambda: (len(one.inbox.frames), len(two.inbox.frames)) == (heard[0] + 1, heard[1] + 1), "heard")
    assert one.inbox.frames[-1] == two.inbox.frames[-1] == body


async def test_peers_connect_over_tls_1_3_without_a_secret(pairing: Pairing, ca: Authority) -> None:
    async with pairing.member(1, ca.issue(), ca) as one, pairing.member(2, ca.issue(), ca) as two:
        await talk(one, two)
        raw = one.transport._live[2]._transport
        assert raw is not None
        assert raw.get_extra_info("ssl_object").version() == "TLSv1.3"


async def test_id_and_name_of_the_member_at_an_address_can_be_queried_over_tls(pairing: Pairing, ca: Authority) -> None:
    async with pairing.member(1, ca.issue(), ca) as one:
        async with pairing.member(2, ca.issue(), ca), asyncio.timeout(DEADLINE_S):
            introduction = await one.transport.identify(f"127.0.0.1:{pairing.ports[2]}")
        assert (introduction.member, introduction.name) == (2, "name-2")
        with pytest.raises(Unreachable):
            await one.transport.identify(f"127.0.0.1:{pairing.ports[2]}")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "told"),
    [
        ("another CA", "CERTIFICATE_VERIFY_FAILED"),
        ("of a client", f"the certificate of the other side lacks the name URI:{IDENTITY}"),
        ("of another cluster", f"the certificate of the other side lacks the name URI:{IDENTITY}"),
    ],
)
@pytest.mark.parametrize("untrusted", [1, 2], ids=["is dialled", "dials"])
async def test_peer_without_a_member_certificate_is_rejected(
    pairing: Pairing, ca: Authority, kind: str, told: str, untrusted: int
) -> None:
    other = Authority()
    strange = {
        "another CA": (other.issue(), other, ca),
        "of a client": (ca.issue(identity=""), ca),
        "of another cluster": (ca.issue(identity="sybline://other/peer"), ca),
    }[kind]
    good = (ca.issue(), ca)
    materials = {untrusted: strange, 3 - untrusted: good}
    with capture_logs() as lines:
        async with pairing.member(1, *materials[1]) as one, pairing.member(2, *materials[2]) as two:
            member = {1: two, 2: one}[untrusted]
            await until(lambda: member.counters.handshakes_rejected >= 2, "refused more than once")
    assert one.inbox.connections == two.inbox.connections == 0
    reasons = [line["reason"] for line in lines if line["event"] == "peer_refused"]
    assert any(told in reason for reason in reasons), reasons


async def test_peer_with_a_host_name_mismatch_is_rejected(pairing: Pairing, ca: Authority) -> None:
    elsewhere = ca.issue(hosts=["broker-9.example"])
    with capture_logs() as lines:
        async with pairing.member(1, elsewhere, ca) as one, pairing.member(2, ca.issue(), ca, host="localhost") as two:
            await until(lambda: two.counters.handshakes_rejected >= 2, "refused")
        assert one.inbox.connections == two.inbox.connections == 0
    assert any("Hostname mismatch" in line.get("reason", "") for line in lines)


@pytest.mark.parametrize("plain", [1, 2])
async def test_a_member_with_tls_and_one_without_reject_each_other(pairing: Pairing, ca: Authority, plain: int) -> None:
    one_pair, two_pair = (None if plain == number else ca.issue() for number in (1, 2))
    async with pairing.member(1, one_pair, ca) as one, pairing.member(2, two_pair, ca) as two:
        refused = [one.counters, two.counters]
        await until(
            lambda: sum(c.handshakes_rejected + c.peer_frames_rejected for c in refused) >= 2, "refused more than once"
        )
    assert one.inbox.connections == two.inbox.connections == 0


async def test_connection_without_a_certificate_is_closed_before_any_frame(
    pairing: Pairing, ca: Authority, tmp_path: Path
) -> None:
    async with pairing.member(1, ca.issue(), ca) as one:
        context = client_context(tmp_path, ca)
        async with dialled(pairing.ports[1], tls=context) as (reader, _):
            with suppress(ConnectionError, ssl.SSLError):
                async with asyncio.timeout(DEADLINE_S):
                    assert await reader.read() == b""
        await until(lambda: one.counters.handshakes_rejected == 1, "counted")
        assert one.inbox.connections == 0


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_1, ssl.TLSVersion.TLSv1_2])
@pytest.mark.filterwarnings("ignore:ssl.TLSVersion.TLSv1_1 is deprecated:DeprecationWarning")
async def test_tls_below_1_3_is_rejected(
    pairing: Pairing, ca: Authority, tmp_path: Path, version: ssl.TLSVersion
) -> None:
    context = client_context(tmp_path, ca, pair=ca.issue(), version=version)
    async with pairing.member(1, ca.issue(), ca) as one:
        with pytest.raises((ssl.SSLError, ConnectionError)):
            async with dialled(pairing.ports[1], tls=context):
                pass
        await until(lambda: one.counters.handshakes_rejected == 1, "counted")


async def test_failed_handshakes_leak_no_state(pairing: Pairing, ca: Authority) -> None:
    """Pending handshakes are limited, so leaked ones would eventually block all peers."""
    async with pairing.member(1, ca.issue(), ca) as one:
        for _ in range(transport_module.OPENINGS_MAX + 5):
            async with dialled(pairing.ports[1]) as (reader, writer):
                writer.write(b"no TLS\r\n\r\n")
                with suppress(ConnectionError):
                    async with asyncio.timeout(DEADLINE_S):
                        await reader.read()
        await until(lambda: not one.transport._openings, "forgotten")
        assert one.counters.handshakes_rejected == transport_module.OPENINGS_MAX + 5
        async with pairing.member(2, ca.issue(), ca) as two:
            await talk(one, two)
            await until(lambda: not two.transport._openings, "nothing is open at the dialler")


async def test_idle_unauthenticated_peer_times_out(
    pairing: Pairing, ca: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transport_module, "TLS_TIMEOUT_S", 0.1)
    async with pairing.member(1, ca.issue(), ca) as one:
        with socket.create_connection(("127.0.0.1", pairing.ports[1])) as silent:
            silent.setblocking(False)
            async with asyncio.timeout(DEADLINE_S):
                with suppress(ConnectionError):
                    assert await asyncio.get_running_loop().sock_recv(silent, 1) == b""
        await until(lambda: not one.transport._openings, "forgotten")


async def test_connections_that_never_start_tls_do_not_block_a_member(pairing: Pairing, ca: Authority) -> None:
    most = transport_module.OPENINGS_MAX
    async with pairing.member(1, ca.issue(), ca) as one, dialled_often(pairing.ports[1], most) as unauthenticated:
        await until(lambda: len(one.transport._openings) == most, "no room")
        async with pairing.member(2, ca.issue(), ca) as two:
            await talk(one, two)
            await until(lambda: unauthenticated[0][0].at_eof(), "the oldest is cut off")


@pytest.mark.slow
async def test_reloaded_certificates_apply_to_new_connections(pairing: Pairing, ca: Authority) -> None:
    """Trust both CAs, replace the certificates, then remove the old CA. Connections survive every step."""
    new = Authority()
    async with pairing.member(1, ca.issue(), ca) as one, pairing.member(2, ca.issue(), ca) as two:
        await talk(one, two)
        for issuer, trusted in [(ca, (ca, new)), (new, (ca, new)), (new, (new,))]:
            for number, end in ((1, one), (2, two)):
                write_material(pairing.directory / f"member-{number}", issuer.issue(), *trusted)
                assert end.store is not None
                end.store.check()
            await talk(one, two)
            assert (one.inbox.connections, two.counters.peer_connections_lost) == (1, 0)
        two.transport._live[1].abort()
        await until(lambda: one.inbox.connections == 2, "connected afresh, with the new CA")
        await talk(one, two)
    async with pairing.member(1, new.issue(), new) as one, pairing.member(2, ca.issue(), ca, new) as two:
        await until(lambda: one.counters.handshakes_rejected >= 2, "the old CA counts no more")
        assert one.inbox.connections == 0
