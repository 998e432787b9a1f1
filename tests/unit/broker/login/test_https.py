"""Requests to an identity provider: their deadline and size limit, redirects and proxies."""

import asyncio
import base64
import contextlib
import ssl
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from sybline.auth import https
from sybline.auth.https import HttpsClient, ProviderError
from tests.support.certificates import Authority, write_material
from tests.support.waiting import wait_for


@dataclass
class Server:
    """Sends one response to each request, and then waits until the client disconnects."""

    response: bytes
    address: str = ""
    requests: list[str] = field(default_factory=list)
    disconnected: int = 0

    async def respond(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            self.requests.append((await reader.readuntil(b"\r\n\r\n")).decode())
            writer.write(self.response)
            await reader.read()
        self.disconnected += 1


@contextlib.asynccontextmanager
async def serving(response: bytes, tls: ssl.SSLContext | None = None) -> AsyncIterator[Server]:
    server = Server(response)
    async with await asyncio.start_server(server.respond, "127.0.0.1", 0, ssl=tls) as listener:
        server.address = f"127.0.0.1:{listener.sockets[0].getsockname()[1]}"
        yield server
        await wait_for(lambda: server.disconnected == len(server.requests), what="the client to disconnect")


@pytest.fixture
def tls(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ssl.SSLContext:
    ca = Authority()
    files, context = write_material(tmp_path, ca.issue(), ca), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(files.certificate, files.key)
    monkeypatch.setenv("SSL_CERT_FILE", str(files.ca))
    monkeypatch.setenv("no_proxy", "*")
    return context


@pytest.mark.parametrize(
    ("response", "message"),
    [
        (b"HTTP/1.1 302 Found\r\nLocation: /other\r\nContent-Length: 0\r\n\r\n", "HTTP status 302"),
        (b"HTTP/1.1 200 OK\r\n\r\n" + b" " * (2**20 + 1), "the response exceeds 1048576 bytes"),
    ],
    ids=["redirect", "size"],
)
async def test_redirect_or_endless_response_is_an_error(tls: ssl.SSLContext, response: bytes, message: str) -> None:
    async with serving(response, tls) as provider:
        with pytest.raises(ProviderError, match=message):
            await HttpsClient(None).request(f"https://{provider.address}/")
    assert len(provider.requests) == 1


async def test_unfinished_response_ends_at_the_deadline(tls: ssl.SSLContext, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(https, "REQUEST_S", 0.2)
    async with serving(b"HTTP/1.1 200 OK\r\n\r\n{", tls) as provider:
        with pytest.raises(ProviderError, match=r"no response within 0\.2 s"):
            await HttpsClient(None).request(f"https://{provider.address}/")


@pytest.mark.parametrize("scheme", ["http://", ""])
async def test_proxy_is_used_unless_the_host_or_the_client_is_exempt(
    tls: ssl.SSLContext, monkeypatch: pytest.MonkeyPatch, scheme: str
) -> None:
    async with (
        serving(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}", tls) as provider,
        serving(b"HTTP/1.1 407 No\r\nContent-Length: 0\r\n\r\n") as proxy,
    ):
        url = f"https://{provider.address}/"
        monkeypatch.setenv("https_proxy", f"{scheme}ann:hunter2@{proxy.address}")
        monkeypatch.setenv("no_proxy", "127.0.0.1")
        assert await HttpsClient(None).request(url) == {}
        monkeypatch.setenv("no_proxy", "")
        assert await HttpsClient(None, uses_proxy=False).request(url) == {}
        with pytest.raises(ProviderError, match="HTTP status 407 from the proxy") as caught:
            await HttpsClient(None).request(url, authorization="Bearer token")
    (request,) = proxy.requests
    assert request.startswith(f"CONNECT {provider.address} ")
    assert base64.b64encode(b"ann:hunter2").decode() in request
    assert "Bearer" not in request
    assert "hunter2" not in str(caught.value)
