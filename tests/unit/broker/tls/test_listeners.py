"""TLS for clients, over gRPC and HTTP, on real ports: which clients may connect, and certificates that change."""

import asyncio
import http.client
import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import grpc
import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec

from sybline import limits
from sybline.clock import SystemClock
from sybline.http.app import build_app
from sybline.http.server import HttpServer
from sybline.rest.app import RestApi
from sybline.rest.errors import ERROR_HANDLERS
from sybline.telemetry.metrics import Metrics
from sybline.tls.member_tls import MemberTls, MemberTlsConfig
from tests.support.api_server import Api, serving_api
from tests.support.certificates import (
    IDENTITY,
    PEM_SPELLINGS,
    Authority,
    Pair,
    SecretVolume,
    client_context,
    files_in,
    material,
)
from tests.support.channels import Trust
from tests.support.client import Client
from tests.support.cluster import parse_metrics
from tests.support.connections import dialled_often
from tests.support.monitored import Health
from tests.support.waiting import wait_for

pytestmark = pytest.mark.slow

DEADLINE_S = 60.0
CHECK_S = 0.05
LOCALHOST = "127.0.0.1"
KEY_AGREEMENT = x509.KeyUsage(
    digital_signature=False,
    content_commitment=False,
    key_encipherment=False,
    data_encipherment=False,
    key_agreement=True,
    key_cert_sign=False,
    crl_sign=False,
    encipher_only=False,
    decipher_only=False,
)
NO_CONNECTION = (ssl.SSLError, ConnectionError)  # how it shows depends on the side that closes first


@dataclass
class Site:
    """A member's two ports for clients, and the files behind them."""

    directory: Path
    volume: SecretVolume  # which replaces all files at once, because the member may look at any moment
    ca: Authority
    tls: MemberTls
    api: Api
    http: HttpServer

    async def call(self, *trusted: Authority, pair: Pair | None = None) -> str:
        """Call IsLeaderNode over a new connection and return OK, or the code's name."""
        ca = b"".join(each.pem for each in trusted or (self.ca,))
        trust = Trust(ca, pair and pair.certificate, pair and pair.key)
        async with Client(self.api.address, trust=trust) as client:
            try:
                await client.is_leader()
            except grpc.aio.AioRpcError as error:
                return error.code().name
        return "OK"

    async def get(
        self, path: str, *trusted: Authority, pair: Pair | None = None, name: str = LOCALHOST
    ) -> tuple[int, str]:
        """Return status and body of a GET over a new connection.

        Raises:
            OSError: no connection came about.
        """
        context = client_context(self.directory, *(trusted or (self.ca,)), pair=pair)
        return await asyncio.to_thread(_get, self.http.port, path, context, name)

    async def metrics(self) -> dict[str, float]:
        return parse_metrics((await self.get("/metrics"))[1])

    async def served_serial(self, port: int, *trusted: Authority) -> str:
        """Return the serial number of the certificate that a port shows."""
        context = client_context(self.directory, *trusted)
        shown = await asyncio.to_thread(_handshake, port, context)
        serial = shown["serialNumber"]
        assert isinstance(serial, str)
        return serial


@asynccontextmanager
async def serving(
    directory: Path,
    *,
    client_auth: str = "optional",
    metrics_need_certificate: bool = False,
    pair: Pair | None = None,
    **options: Any,
) -> AsyncIterator[Site]:
    ca = Authority()
    volume = SecretVolume(directory / "tls", pair or ca.issue(), ca)
    files = files_in(volume.directory)
    plan = MemberTlsConfig(files, files, client_auth, metrics_need_certificate, (IDENTITY,), CHECK_S)
    tls = MemberTls(plan, SystemClock())
    metrics = Metrics()
    metrics.watch_tls(tls.stores)
    async with serving_api(credentials=tls.grpc_credentials(), **options) as api:
        rest = RestApi(api.server.dispatch, origins=["*"], needs_certificate=client_auth == "required")
        rest.requests.open()
        app = build_app(
            metrics=metrics,
            health=Health(),
            metrics_need_certificate=metrics_need_certificate,
            more=rest.mount(),
            error_handlers=ERROR_HANDLERS,
        )
        server = HttpServer(app, LOCALHOST, 0, capacity=1, tls=tls.http_context, die=pytest.fail)
        await server.start()
        tls.start(pytest.fail)
        try:
            yield Site(directory, volume, ca, tls, api, server)
        finally:
            tls.stop()
            await server.stop()


def _get(port: int, path: str, context: ssl.SSLContext, name: str) -> tuple[int, str]:
    connection = http.client.HTTPSConnection(LOCALHOST, port, context=context, timeout=60)
    try:
        with socket.create_connection((LOCALHOST, port), timeout=60) as raw:
            connection.sock = context.wrap_socket(raw, server_hostname=name)
            connection.request("GET", path)
            answer = connection.getresponse()
            return answer.status, answer.read().decode()
    finally:
        connection.close()


def _handshake(port: int, context: ssl.SSLContext) -> dict[str, object]:
    """Return the certificate that the server presented."""
    context.set_alpn_protocols(["h2"])
    with (
        socket.create_connection((LOCALHOST, port), timeout=60) as raw,
        context.wrap_socket(raw, server_hostname=LOCALHOST) as secured,
    ):
        shown = secured.getpeercert()
        assert shown
        return dict(shown)


# --- which clients may connect ---
async def test_clients_are_served_over_tls_on_both_ports(tmp_path: Path) -> None:
    async with serving(tmp_path) as site:
        assert await site.call() == "OK"
        assert await site.call(pair=site.ca.issue(identity="")) == "OK"
        assert await site.get("/readyz") == (200, "ok\n")
        assert (await site.get("/metrics", pair=site.ca.issue(identity="")))[0] == 200


async def test_client_rejects_a_member_with_an_untrusted_ca_or_a_host_name_mismatch(tmp_path: Path) -> None:
    async with serving(tmp_path) as site:
        untrusted_ca = Authority()
        assert await site.call(untrusted_ca) == "UNAVAILABLE"
        with pytest.raises(ssl.SSLCertVerificationError, match="self-signed"):
            await site.get("/livez", untrusted_ca)
        with pytest.raises(ssl.SSLCertVerificationError, match="Hostname mismatch"):
            await site.get("/livez", name="broker-9.example")


async def test_required_client_certificate_is_enforced(tmp_path: Path) -> None:
    async with serving(tmp_path, client_auth="required") as site:
        assert await site.call() == "UNAVAILABLE"
        assert await site.call(pair=site.ca.issue(identity="")) == "OK"
        assert await site.call(site.ca, Authority(), pair=Authority().issue()) == "UNAVAILABLE"
        expired = site.ca.issue(identity="", starts_s=-3600.0, ends_s=-60.0)
        assert await site.call(pair=expired) == "UNAVAILABLE"
        assert site.api.metrics.started["/MQ.MQEndpoints/IsLeaderNode"] == 1
        assert (await site.get("/livez"))[0] == 200  # probes have none
        assert await site.get("/api/v1/info/isLeader") == (
            403,
            '{"message":"a client certificate is required","reason":"FORBIDDEN"}',
        )
        assert (await site.get("/api/v1/info/isLeader", pair=site.ca.issue(identity="")))[0] == 200


async def test_grpcio_accepts_the_client_certificates_that_it_always_has(tmp_path: Path) -> None:
    """OpenSSL rejects a client's certificate whose Netscape extension names only servers."""
    only_servers = x509.UnrecognizedExtension(x509.ObjectIdentifier("2.16.840.1.113730.1.1"), bytes.fromhex("03020640"))
    async with serving(tmp_path, client_auth="required", engine="grpcio") as site:
        assert await site.call(pair=site.ca.issue(identity="", extension=only_servers)) == "OK"
        assert await site.call() == "UNAVAILABLE"


async def test_metrics_can_require_a_client_certificate(tmp_path: Path) -> None:
    async with serving(tmp_path, client_auth="none", metrics_need_certificate=True) as site:
        assert await site.get("/metrics") == (403, '{"message":"a client certificate is required"}')
        assert (await site.get("/metrics", pair=site.ca.issue(identity="")))[0] == 200
        with pytest.raises(NO_CONNECTION):
            await site.get("/metrics", site.ca, Authority(), pair=Authority().issue())
        assert (await site.get("/readyz"))[0] == 200


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_1, ssl.TLSVersion.TLSv1_2, None])
@pytest.mark.filterwarnings("ignore:ssl.TLSVersion.TLSv1_1 is deprecated:DeprecationWarning")
async def test_minimum_tls_version_is_1_2(tmp_path: Path, version: ssl.TLSVersion | None) -> None:
    async with serving(tmp_path) as site:
        for port in (site.api.server.port, site.http.port):
            context = client_context(tmp_path, site.ca, version=version)
            if version == ssl.TLSVersion.TLSv1_1:
                with pytest.raises(NO_CONNECTION):
                    await asyncio.to_thread(_handshake, port, context)
            else:
                assert await asyncio.to_thread(_handshake, port, context)


async def test_plaintext_to_a_tls_port_gets_no_response(tmp_path: Path) -> None:
    async with serving(tmp_path) as site:
        async with Client(site.api.address) as client:
            with pytest.raises(grpc.aio.AioRpcError) as error:
                await client.is_leader()
            assert error.value.code() == grpc.StatusCode.UNAVAILABLE
        plain = http.client.HTTPConnection(LOCALHOST, site.http.port, timeout=60)
        with pytest.raises((http.client.HTTPException, ConnectionError)):
            await asyncio.to_thread(_request_in_plaintext, plain)
        assert await site.call() == "OK"
        assert (await site.get("/livez"))[0] == 200


async def test_tls_to_a_plaintext_port_gets_no_response(tmp_path: Path) -> None:
    ca = Authority()
    async with serving_api() as api:
        async with Client(api.address, trust=Trust(ca.pem)) as client:
            with pytest.raises(grpc.aio.AioRpcError) as error:
                await client.is_leader()
            assert error.value.code() == grpc.StatusCode.UNAVAILABLE
        with pytest.raises(NO_CONNECTION):
            await asyncio.to_thread(_handshake, api.server.port, client_context(tmp_path, ca))
        async with Client(api.address) as client:
            await client.is_leader()


def _request_in_plaintext(connection: http.client.HTTPConnection) -> None:
    try:
        connection.request("GET", "/livez")
        connection.getresponse()
    finally:
        connection.close()


async def test_connections_without_a_handshake_do_not_block_probes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "HTTP_CONNECTIONS_MAX", 3)
    async with serving(tmp_path) as site, dialled_often(site.http.port, 4):
        for _ in range(3):
            assert (await site.get("/livez"))[0] == 200


async def test_failed_tls_handshake_frees_its_http_connection_slot(tmp_path: Path) -> None:
    async with serving(tmp_path) as site:
        async with dialled_often(site.http.port, 1) as [(reader, writer)]:
            writer.write(b"GET /livez HTTP/1.1\r\nhost: a\r\n\r\n")
            await reader.read()
        await wait_for(lambda: not site.http._openings, what="the handshake has failed")
        assert (await site.get("/api/v1/info/isLeader"))[0] == 200


def _request_without_tls_shutdown(port: int, context: ssl.SSLContext) -> socket.socket:
    """Send a request that closes the connection, and never complete the TLS shutdown."""
    raw = socket.create_connection((LOCALHOST, port), timeout=60)
    arrived, leaves = ssl.MemoryBIO(), ssl.MemoryBIO()
    secured = context.wrap_bio(arrived, leaves, server_hostname=LOCALHOST)
    while True:
        try:
            secured.do_handshake()
        except ssl.SSLWantReadError:
            raw.sendall(leaves.read())
            arrived.write(raw.recv(65_536))
        else:
            break
    secured.write(b"GET /livez HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n")
    raw.sendall(leaves.read())
    return raw


async def test_connections_with_an_unfinished_tls_shutdown_count_toward_the_connection_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "HTTP_CONNECTIONS_MAX", 3)
    async with serving(tmp_path) as site:
        context = client_context(site.directory, site.ca)
        with ExitStack() as silent:
            for _ in range(10):
                silent.enter_context(await asyncio.to_thread(_request_without_tls_shutdown, site.http.port, context))
            assert (await site.get("/livez"))[0] == 200
            assert len(site.http._server.server_state.connections) <= 1 + 3


# --- new certificates ---
async def test_a_rotated_certificate_is_served_and_shown_in_metrics(tmp_path: Path) -> None:
    async with serving(tmp_path) as site:
        ports = (site.api.server.port, site.http.port)
        async with Client(site.api.address, trust=Trust(site.ca.pem)) as lasting:
            await lasting.is_leader()
            second = site.ca.issue(ends_s=7_200.0)
            site.volume.update(second, site.ca)
            await wait_for(
                lambda: all(store.successful_reloads for store in site.tls.stores),
                what="both usages have the new certificate",
                deadline_s=DEADLINE_S,
            )
            for port in ports:
                assert await site.served_serial(port, site.ca) == second.serial
            await lasting.is_leader()  # over the connection from before
        shown = await site.metrics()
        for store in site.tls.stores:
            labels = f'usage="{store.name}"'
            name = "sybline_tls_certificate_expiry_timestamp_seconds"
            assert shown[f'{name}{{{labels},serial="{second.serial}"}}'] == pytest.approx(
                SystemClock().wall_ms() / 1000 + 7_200, abs=60
            )
            assert sum(key.startswith(f"{name}{{{labels}") for key in shown) == 1
            assert shown[f"sybline_tls_reloads_total{{{labels}}}"] == 1
            assert shown[f"sybline_tls_reloads_refused_total{{{labels}}}"] == 0
            ca = store.material.trusted[0].serial
            name = "sybline_tls_trusted_ca_expiry_timestamp_seconds"
            assert f'{name}{{{labels},serial="{ca}"}}' in shown


async def test_reload_with_an_untrusted_certificate_keeps_the_old_one_and_increments_the_failure_metric(
    tmp_path: Path,
) -> None:
    async with serving(tmp_path) as site:
        first = site.tls.stores[0].material.certificate.serial
        site.volume.update(Authority().issue(), site.ca)
        await wait_for(
            lambda: all(store.failed_reloads for store in site.tls.stores), what="refused", deadline_s=DEADLINE_S
        )
        assert await site.call() == "OK"
        for port in (site.api.server.port, site.http.port):
            assert await site.served_serial(port, site.ca) == first
        assert (await site.metrics())['sybline_tls_reloads_refused_total{usage="clients"}'] == 1


@pytest.mark.parametrize(
    "wish",
    [{"curve": ec.SECP384R1()}, {"curve": ec.SECP521R1()}, {"key_usage": KEY_AGREEMENT}],
    ids=["P-384", "P-521", "key agreement only"],
)
async def test_grpc_keeps_working_after_a_reload_with_an_unusual_curve_or_key_usage(
    tmp_path: Path, wish: dict[str, Any]
) -> None:
    async with serving(tmp_path) as site:
        site.volume.update(site.ca.issue(**wish), site.ca)
        clients = site.tls.stores[0]
        await wait_for(
            lambda: bool(clients.successful_reloads or clients.failed_reloads), what="looked at", deadline_s=DEADLINE_S
        )
        assert await site.call() == "OK"
        for port in (site.api.server.port, site.http.port):
            assert await site.served_serial(port, site.ca) == clients.material.certificate.serial


@pytest.mark.parametrize("spelling", PEM_SPELLINGS)
async def test_certificate_is_served_on_both_ports_with_any_pem_formatting(tmp_path: Path, spelling: str) -> None:
    async with serving(tmp_path, client_auth="required") as site:
        new = site.ca.issue()
        for name, content in material(new, site.ca).items():
            (site.volume.directory / name).write_bytes(PEM_SPELLINGS[spelling](content))
        store = site.tls.stores[0]
        await wait_for(lambda: store.material.certificate.serial == new.serial, what="taken", deadline_s=DEADLINE_S)
        assert await site.call(pair=site.ca.issue(identity="")) == "OK"  # so gRPC could read the CAs, too
        for port in (site.api.server.port, site.http.port):
            assert await site.served_serial(port, site.ca) == new.serial


async def test_client_certificates_are_rejected_after_their_ca_is_removed(tmp_path: Path) -> None:
    async with serving(tmp_path, client_auth="required", metrics_need_certificate=True) as site:
        old, new = site.ca, Authority()
        old_client, new_client = old.issue(identity=""), new.issue(identity="")
        for trusted, old_counts in [((old, new), True), ((new,), False)]:
            before = site.tls.stores[0].successful_reloads
            site.volume.update(new.issue(), *trusted)
            await wait_for(
                lambda b=before: site.tls.stores[0].successful_reloads > b, what="taken", deadline_s=DEADLINE_S
            )
            assert await site.call(new, pair=new_client) == "OK"
            assert (await site.get("/metrics", new, pair=new_client))[0] == 200
            if old_counts:
                assert await site.call(new, pair=old_client) == "OK"
                assert (await site.get("/metrics", new, pair=old_client))[0] == 200
            else:
                assert await site.call(new, pair=old_client) == "UNAVAILABLE"
                with pytest.raises(NO_CONNECTION):
                    await site.get("/metrics", new, pair=old_client)


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
async def test_tls_session_is_not_resumed_after_a_certificate_reload(tmp_path: Path, version: ssl.TLSVersion) -> None:
    async with serving(tmp_path) as site:
        context = client_context(tmp_path, site.ca, pair=site.ca.issue(), version=version)
        context.set_alpn_protocols(["h2"])
        ports = (site.api.server.port, site.http.port)
        sessions = [(await asyncio.to_thread(_connect, port, context))[0] for port in ports]
        site.volume.update(site.ca.issue(), site.ca)
        await wait_for(lambda: bool(site.tls.stores[0].successful_reloads), what="taken", deadline_s=DEADLINE_S)
        for port, session in zip(ports, sessions, strict=True):
            _, is_resumed = await asyncio.to_thread(_connect, port, context, session)
            assert not is_resumed


def _connect(port: int, context: ssl.SSLContext, resumed: ssl.SSLSession | None = None) -> tuple[Any, bool]:
    """Connect, and return the session and whether it is the one in `resumed`."""
    with (
        socket.create_connection((LOCALHOST, port), timeout=60) as raw,
        context.wrap_socket(raw, server_hostname=LOCALHOST, session=resumed) as secured,
    ):
        # An HTTP/2 server sends SETTINGS unasked, but may close before that if it receives HTTP/1.1.
        if secured.selected_alpn_protocol() != "h2":
            secured.sendall(b"GET /livez HTTP/1.1\r\nhost: x\r\n\r\n")
        assert secured.recv(100)  # with it come the tickets of TLS 1.3
        return secured.session, bool(secured.session_reused)
