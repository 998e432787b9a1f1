"""A TLS server on loopback with a chosen kind of certificate. It shows whether a client trusts it with a request."""

import asyncio
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from sybline.tls.files import TlsFiles
from tests.support.certificates import DAY_S, Authority, Pair, write_material


def _issued_by(ca: Authority, **options: Any) -> tuple[Pair, Authority]:
    return ca.issue(**options), ca


# Each returns the server's pair, and the CA that the client trusts.
ACCEPTED: dict[str, Callable[[], tuple[Pair, Authority]]] = {
    "CA without key usage": lambda: _issued_by(Authority(has_usage=False)),
    "no key identifiers": lambda: _issued_by(Authority(has_ids=False)),
}
REJECTED: dict[str, Callable[[], tuple[Pair, Authority]]] = {
    "wrong CA": lambda: (Authority().issue(), Authority()),
    "expired": lambda: _issued_by(Authority(), starts_s=-DAY_S, ends_s=-60),
    "wrong name": lambda: _issued_by(Authority(), hosts=["other.test"]),
}
KINDS = {**ACCEPTED, **REJECTED, "intermediate CA": lambda: _issued_by(Authority(Authority()))}
_RESPONSE = b'HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 12\r\n\r\n{"kind":"a"}'


@dataclass
class TlsServer:
    """Its files, and what clients have done."""

    files: TlsFiles
    port: int = 0
    handshakes: int = 0  # Also those that failed.
    requests: list[bytes] = field(default_factory=list)  # The first bytes of each connection.

    @property
    def url(self) -> str:
        return f"https://127.0.0.1:{self.port}"

    def was_trusted(self) -> bool:
        assert self.handshakes, "the client has not tried to connect"
        return bool(self.requests)


@asynccontextmanager
async def serving_tls(
    directory: Path, pair: Pair, ca: Authority, *, is_mutual: bool = False
) -> AsyncIterator[TlsServer]:
    """Respond to each request as an HTTP server, and close its connection. CONNECT opens a tunnel on loopback."""
    seen = TlsServer(write_material(directory, pair, ca))

    def count(*_: object) -> None:
        seen.handshakes += 1

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            if request := await reader.read(65_536):
                seen.requests.append(request)
            if request.startswith(b"CONNECT"):
                theirs = await asyncio.open_connection("127.0.0.1", int(request.split()[1].rpartition(b":")[2]))
                writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
                await asyncio.gather(_forward(reader, theirs[1]), _forward(theirs[0], writer))
            else:
                writer.write(_RESPONSE)
        writer.close()

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(seen.files.certificate, seen.files.key)
    context.load_verify_locations(seen.files.trusted)
    context.verify_mode = ssl.CERT_REQUIRED if is_mutual else ssl.CERT_NONE
    context.sni_callback = count
    async with await asyncio.start_server(serve, "127.0.0.1", 0, ssl=context) as server:
        seen.port = server.sockets[0].getsockname()[1]
        yield seen


async def _forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with suppress(OSError):
        while data := await reader.read(65_536):
            writer.write(data)
    writer.close()
