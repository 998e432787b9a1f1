"""Each outgoing connection accepts the CAs that Go and gRPC accept, and verifies chain, dates and name.

The server speaks none of their protocols, so most clients fail. What counts is whether they send it a request.
"""

import asyncio
import ssl
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from pathlib import Path
from unittest.mock import patch

import pika
import pytest
from pika.exceptions import AMQPError

from sybline.auth.https import HttpsClient, ProviderError
from sybline.auth.session_store import SessionStore, StoreOptions, StoreUnreachable, tls_context
from sybline.backup.s3 import S3Store
from sybline.backup.store import BackupError
from sybline.cli.dev.processes import _why_not_ready
from sybline.client.connections.access import Access, Certificates
from sybline.client.connections.http2 import Http2Channel
from sybline.definitions.model import InvalidDefinitions
from sybline.definitions.rabbitmq.management import ManagementApi
from sybline.dramatiq import SyblineBroker
from sybline.migration.connection import AmqpEndpoint, BrokerConnection, ConnectionLost
from sybline.tls.outgoing import outgoing_context
from tests.support.celery_apps import new_app
from tests.support.tls_server import ACCEPTED, KINDS, REJECTED, TlsServer, serving_tls
from tests.support.waiting import HANG_S

pytestmark = pytest.mark.slow


async def identity_provider(server: TlsServer) -> None:
    """Members also read the keys of Kubernetes' API server with this client, and the console its provider's."""
    with suppress(ProviderError):
        await HttpsClient(server.files.trusted, uses_proxy=False).request(server.url)


async def redis(server: TlsServer) -> None:
    ca = server.files.trusted.read_text()
    options = StoreOptions("single", (("127.0.0.1", server.port),), "realm", has_tls=True, ca=ca)
    store = SessionStore(options, tls_context(options))
    with suppress(StoreUnreachable):
        await store.get(b"token")
    await store.close()


async def python_client(server: TlsServer) -> None:
    address, tls = f"127.0.0.1:{server.port}", Certificates(server.files.trusted.read_bytes())
    channel = Http2Channel(address, Access((address,), "ann", "secret", tls=tls))
    with suppress(OSError):
        await channel.connection()
    await channel.close()


def management_api(server: TlsServer) -> None:
    api = ManagementApi(server.url.replace("//", "//ann@"), password="p", ca=server.files.trusted, timeout_s=HANG_S)
    with suppress(InvalidDefinitions):
        api.fetch_export()


def move(server: TlsServer) -> None:
    listener = AmqpEndpoint("source", "127.0.0.1", server.port, "ann", "p", HANG_S, True, server.files.trusted)
    with suppress(ConnectionLost), BrokerConnection(listener, "/").use_client():
        pass


def s3(server: TlsServer) -> None:
    with suppress(BackupError):
        S3Store("s3://bucket", server.url).get("key", 100)


def s3_proxy(server: TlsServer) -> None:
    with patch.dict("os.environ", https_proxy=server.url, no_proxy=""), suppress(BackupError):
        S3Store("s3://bucket", server.url).get("key", 100)


def dev(server: TlsServer) -> None:
    _why_not_ready(server.url, server.files.trusted)


def celery(server: TlsServer) -> None:
    app = new_app(f"amqps://127.0.0.1:{server.port}")
    with patch.dict("os.environ", SYB_CA=server.files.trusted.read_text()), suppress(OSError):
        app.connection()._establish_connection()


def dramatiq(server: TlsServer) -> None:
    with patch.dict("os.environ", SSL_CERT_FILE=str(server.files.trusted)):
        broker = SyblineBroker(url=f"amqps://127.0.0.1:{server.port}")
    with closing(broker), suppress(OSError, AMQPError):
        broker.connection  # noqa: B018 - the property connects


def dramatiq_with_variable(server: TlsServer, query: str = "") -> None:
    with patch.dict("os.environ", SYB_CA=server.files.trusted.read_text()):
        broker = SyblineBroker(url=[f"amqps://127.0.0.1:{server.port}{query}"])
    with closing(broker), suppress(OSError, AMQPError):
        broker.connection  # noqa: B018 - the property connects


def dramatiq_with_options(server: TlsServer) -> None:
    dramatiq_with_variable(server, "?ssl_options={'ciphers':'DEFAULT'}")


def in_thread(connect: Callable[[TlsServer], None]) -> object:
    return pytest.param(lambda server: asyncio.to_thread(connect, server), id=connect.__name__)


@pytest.mark.parametrize("kind", [*ACCEPTED, *REJECTED])
@pytest.mark.parametrize(
    "connect",
    [
        identity_provider,
        redis,
        python_client,
        *map(in_thread, (management_api, move, s3, s3_proxy, dev, celery, dramatiq)),
        *map(in_thread, (dramatiq_with_variable, dramatiq_with_options)),
    ],
)
async def test_client_accepts_a_lax_ca_but_no_invalid_certificate(
    connect: Callable[[TlsServer], Awaitable[None]], kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with serving_tls(tmp_path, *KINDS[kind]()) as server:
        ca = str(server.files.trusted)
        aws = {"AWS_CA_BUNDLE": ca, "AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b", "AWS_MAX_ATTEMPTS": "1"}
        for name, value in {**aws, "AWS_EC2_METADATA_DISABLED": "true", "no_proxy": "*"}.items():
            monkeypatch.setenv(name, value)
        await connect(server)
    assert server.was_trusted() == (kind in ACCEPTED)


async def test_intermediate_ca_is_trusted_without_its_root(tmp_path: Path) -> None:
    async with serving_tls(tmp_path, *KINDS["intermediate CA"]()) as server:
        await identity_provider(server)
    assert server.was_trusted()


async def test_given_ca_replaces_those_of_the_system(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with serving_tls(tmp_path, *KINDS["intermediate CA"]()) as server:
        monkeypatch.setenv("SSL_CERT_FILE", str(server.files.trusted))
        assert await HttpsClient(None, uses_proxy=False).request(server.url)
        (other := tmp_path / "other.pem").write_bytes(KINDS["wrong CA"]()[1].pem)
        with pytest.raises(ProviderError, match="CERTIFICATE_VERIFY_FAILED"):
            await HttpsClient(other, uses_proxy=False).request(server.url)


def test_empty_ca_is_an_error_and_does_not_stand_for_those_of_the_system() -> None:
    with pytest.raises(ValueError, match="Empty certificate data"):
        outgoing_context(ca_pem="")


def test_dramatiq_keeps_the_context_of_the_application() -> None:
    own = ssl.create_default_context()  # noqa: TID251 - as an application would
    assert SyblineBroker(ssl_options=pika.SSLOptions(own)).parameters.ssl_options.context is own
