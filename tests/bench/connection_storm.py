"""`make bench ONLY=connections`: the longest pause of a leader while many TLS clients connect, log in and vanish.

A pause is the time of one request on an open connection, which takes several turns of the event loop. It is also given
in CPU time of the loop's thread, which depends little on the machine's load. It fails after an error or an election.
"""

import argparse
import asyncio
import contextlib
import gc
import http.client
import multiprocessing
import ssl
import tempfile
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from multiprocessing.connection import Connection
from pathlib import Path
from typing import cast

import uvloop

from sybline.util.process import raise_open_files_limit
from sybline.v1 import mq_pb2
from tests.bench.connection_soak import read_term
from tests.support import raw_http2 as h2
from tests.support.amqp import PROTOCOL_HEADER, method_frame
from tests.support.channels import Trust
from tests.support.churn import build_cluster, list_ports
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster

_SETTLE_S = 4.0  # The member gets this long to clean up after the clients.
_CONNECT_S = 120.0
_LOGIN = mq_pb2.Credentials(username=ADMIN, password=ADMIN_PASSWORD).SerializeToString()
_OPEN = method_frame(0, "connection.tuneok") + method_frame(0, "connection.open", virtual_host="/")
# What a client sends, and what it then waits for. Real client libraries in one process would be slower than the member.
_SCRIPTS = {
    "grpc": [(h2.PREFACE + h2.settings() + h2.call(1, "/MQ.MQEndpoints/Login", _LOGIN), h2.message(b"\x08\x01"))],
    "amqp": [
        (PROTOCOL_HEADER, b"PLAIN"),
        (method_frame(0, "connection.startok", response=f"\0{ADMIN}\0{ADMIN_PASSWORD}"), b"\0\x0a\0\x1e"),
        (_OPEN, b"\0\x0a\0\x29"),
    ],
    "rest": [(b"GET /livez HTTP/1.1\r\nhost: member\r\n\r\n", b"ok\n")],
}


def probe(pid: int, port: int, trust: Trust, pipe: Connection) -> None:
    """Send requests until the pipe has a message, and report the longest."""

    def read_clocks() -> tuple[float, float]:
        return time.monotonic(), int(Path(f"/proc/{pid}/task/{pid}/schedstat").read_text().split()[0]) / 1e9

    connection = http.client.HTTPSConnection("127.0.0.1", port, context=trust.http_context, timeout=60)
    connection.connect()
    pipe.send("ready")
    longest_s = [0.0, 0.0]
    while not pipe.poll(0.005):
        before = read_clocks()
        connection.request("GET", "/livez")
        connection.getresponse().read()
        longest_s = [max(most, now - then) for most, now, then in zip(longest_s, read_clocks(), before, strict=True)]
    pipe.send(longest_s)


@contextlib.contextmanager
def probing(cluster: Cluster, leader: int, what: str) -> Iterator[None]:
    member, context = cluster[leader], multiprocessing.get_context("forkserver")
    assert member.process is not None
    ours, theirs = context.Pipe()
    context.Process(
        target=probe, args=(member.process.pid, member.http_port, cluster.trust, theirs), daemon=True
    ).start()
    theirs.close()
    ours.recv()
    began_s = time.monotonic()
    yield
    ours.send("stop")
    wall_s, cpu_s = ours.recv()
    print(
        f"| {what} | {time.monotonic() - began_s:.1f} s | {1000 * wall_s:.0f} ms | {1000 * cpu_s:.0f} ms |", flush=True
    )


class ScriptedClient(asyncio.Protocol):
    """It computes its ClientHello in advance, so that all clients arrive together."""

    transport: asyncio.Transport | None = None

    def __init__(self, context: ssl.SSLContext, script: Sequence[tuple[bytes, bytes]]) -> None:
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing)
        self._script, self._awaited, self._received = list(script), b"", b""
        self._ended = asyncio.Event()
        with contextlib.suppress(ssl.SSLWantReadError):
            self._tls.do_handshake()

    async def run(self, port: int) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_CONNECT_S):
                await asyncio.get_running_loop().create_connection(lambda: self, "127.0.0.1", port)
                await self._ended.wait()
        if self._script or self._awaited not in self._received:
            raise ConnectionError(f"{len(self._script)} steps before the end, it got {self._received[-40:]!r}")

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)
        self.transport.write(self._outgoing.read())

    def data_received(self, data: bytes) -> None:
        assert self.transport is not None
        self._incoming.write(data)
        with contextlib.suppress(ssl.SSLWantReadError):
            self._tls.do_handshake()
            while self._incoming.pending:
                self._received += self._tls.read(16_384)
            if self._awaited in self._received and self._script:
                request, self._awaited = self._script.pop(0)
                self._received = b""
                self._tls.write(request)
            elif self._awaited in self._received:
                self._ended.set()
        self.transport.write(self._outgoing.read())

    def connection_lost(self, exc: Exception | None) -> None:
        self._ended.set()


async def storm(cluster: Cluster, count: int) -> bool:
    leader = await cluster.start_and_wait()
    ports, term, errors = list_ports(cluster[leader]), await read_term(cluster), Counter[str]()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE  # This saves CPU time of the clients.
    context.set_alpn_protocols(["h2"])
    print("| Clients | Duration | Longest pause | In CPU time |\n| --- | --- | --- | --- |")
    for listener, script in _SCRIPTS.items():
        most = 1_900 if listener == "rest" else count  # Below the default of `rest.max_connections`.
        clients = [ScriptedClient(context, script) for _ in range(min(count, most))]
        with probing(cluster, leader, f"{len(clients)} connect, {listener}"):
            outcomes = await asyncio.gather(*(each.run(ports[listener]) for each in clients), return_exceptions=True)
            errors.update(f"{listener}: {each}" for each in outcomes if each is not None)
        with probing(cluster, leader, f"{len(clients)} vanish, {listener}"):
            for transport in filter(None, (each.transport for each in clients)):
                transport.abort()
            await asyncio.sleep(_SETTLE_S)
    elections = await read_term(cluster) - term
    print(f"\n{elections:g} elections, {errors.total()} failed clients", *errors.most_common(5), sep="\n")
    return not (elections or errors)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--clients", type=int, default=5_000)
    clients = parser.parse_args().clients
    raise_open_files_limit()
    gc.disable()  # It would pause all clients at once.
    with tempfile.TemporaryDirectory() as directory, build_cluster(Path(directory), members=3) as cluster:
        raise SystemExit(0 if uvloop.run(storm(cluster, clients)) else 1)


if __name__ == "__main__":
    main()
