"""The HTTP server for health and metrics: routes, limits, startup and shutdown."""

import asyncio
import contextlib
import http.client
import json
import signal
import socket
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from types import SimpleNamespace

import pytest
import uvloop
from starlette.requests import Request
from starlette.responses import PlainTextResponse

from sybline import limits
from sybline.http.app import build_app
from sybline.http.server import HttpServer
from sybline.telemetry.metrics import Metrics
from tests.support.cluster import parse_metrics
from tests.support.connections import dialled, dialled_often
from tests.support.monitored import Health
from tests.support.ports import free_port
from tests.support.waiting import wait_for

pytestmark = pytest.mark.slow

HOST = "127.0.0.1"


@dataclass
class HttpAnswer:
    status: int
    body: str
    headers: dict[str, str] = field(default_factory=dict)

    @property
    def message(self) -> str:
        text: str = json.loads(self.body)["message"]
        return text


@dataclass
class Site:
    """A listening server and its parts."""

    server: HttpServer
    health: Health
    metrics: Metrics

    async def ask(self, path: str, method: str = "GET") -> HttpAnswer:
        return await asyncio.to_thread(self._ask, path, method)

    async def count(self, name: str) -> float:
        return parse_metrics((await self.ask("/metrics")).body).get(name, 0)

    def _ask(self, path: str, method: str) -> HttpAnswer:
        connection = http.client.HTTPConnection(HOST, self.server.port, timeout=60)
        try:
            connection.request(method, path)
            answer = connection.getresponse()
            headers = {name.lower(): value for name, value in answer.getheaders()}
            return HttpAnswer(answer.status, answer.read().decode(), headers)
        finally:
            connection.close()


@contextlib.asynccontextmanager
async def serving(port: int = 0) -> AsyncIterator[Site]:
    """Serve on the given port, or on a free one, for the duration of the block."""
    health, metrics = Health(), Metrics()
    server = HttpServer(build_app(metrics=metrics, health=health), HOST, port)
    await server.start()
    try:
        yield Site(server, health, metrics)
    finally:
        await server.stop()


@pytest.fixture
async def site() -> AsyncIterator[Site]:
    async with serving() as made:
        yield made


# --- answers ---
@pytest.mark.parametrize("path", ["/livez", "/readyz"])
async def test_healthy_member_returns_ok(site: Site, path: str) -> None:
    answer = await site.ask(path)
    assert (answer.status, answer.body) == (200, "ok\n")
    assert answer.headers["cache-control"] == "no-store"


async def test_unhealthy_member_returns_the_reason(site: Site) -> None:
    site.health.why_not_ready = "no leader is known"
    answer = await site.ask("/readyz")
    assert (answer.status, answer.message) == (503, "no leader is known")
    assert (await site.ask("/livez")).status == 200
    site.health.why_not_live = "stuck"
    assert (await site.ask("/livez")).message == "stuck"


async def test_startup_probe_succeeds_once_the_member_is_ready(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    """Probes that fail before that would leave a Warning at every start."""
    was_asked, reason = asyncio.Event(), "reading the log"

    def ready() -> str:
        was_asked.set()
        return reason

    monkeypatch.setattr(site.health, "ready", ready)
    probe = asyncio.create_task(site.ask("/livez?wait=ready"))
    await was_asked.wait()
    assert not probe.done()
    reason = ""
    assert (await probe).status == 200


async def test_startup_probe_falls_back_to_liveness_when_waiting_for_readiness_times_out(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "HTTP_READY_S", 0.05)
    site.health.why_not_ready = "no leader is known"
    assert (await site.ask("/livez?wait=ready")).status == 200
    site.health.why_not_live = "stuck"
    assert (await site.ask("/livez?wait=ready")).status == 503


async def test_metrics_are_in_the_prometheus_text_format(site: Site) -> None:
    answer = await site.ask("/metrics")
    assert answer.status == 200
    assert answer.headers["content-type"] == "text/plain; version=0.0.4; charset=utf-8"
    assert "sybline_build_info{" in answer.body


@pytest.mark.parametrize("path", ["/livez", "/readyz", "/metrics"])
async def test_head_is_answered_without_a_body(site: Site, path: str) -> None:
    answer = await site.ask(path, "HEAD")
    assert (answer.status, answer.body) == (200, "")
    assert int(answer.headers["content-length"]) > 0


@pytest.mark.parametrize("path", ["/", "/livez/", "/LIVEZ", "/metrics/x", "/api/v1/info/routing/metrics", "/docs"])
async def test_unknown_paths_return_404(site: Site, path: str) -> None:
    answer = await site.ask(path)
    assert (answer.status, answer.message) == (404, "Not Found")


@pytest.mark.parametrize("method", ["POST", "PUT", "DELETE", "OPTIONS", "BREW"])
async def test_write_methods_are_rejected(site: Site, method: str) -> None:
    answer = await site.ask("/metrics", method)
    assert (answer.status, answer.message) == (405, "Method Not Allowed")
    assert set(answer.headers["allow"].split(", ")) == {"GET", "HEAD"}


async def test_handler_exception_returns_500(site: Site) -> None:
    site.health.why_not_ready = "raise"
    answer = await site.ask("/readyz")
    assert (answer.status, answer.message) == (500, "internal error")
    labels = 'service="sybline",status_code="500",method="GET",path="/readyz"'
    assert await site.count(f"http_requests_total{{{labels}}}") == 1


async def test_accepted_and_rejected_requests_are_counted_by_route(site: Site) -> None:
    await site.ask("/livez")
    await site.ask("/livez", "POST")
    for path in ("/a", "/b"):
        await site.ask(path)
    ok = 'service="sybline",status_code="200",method="GET",path="/livez"'
    refused = 'service="sybline",status_code="405",method="POST",path="/livez"'
    unknown = 'service="sybline",status_code="404",method="GET",path="unmatched"'
    assert await site.count(f"http_requests_total{{{ok}}}") == 1
    assert await site.count(f"http_requests_total{{{refused}}}") == 1
    assert await site.count(f"http_requests_total{{{unknown}}}") == 2
    assert await site.count(f"http_request_duration_seconds_count{{{unknown}}}") == 2


# --- the listener ---
async def test_port_in_use_is_reported() -> None:
    with socket.create_server((HOST, 0)) as taken:
        port = taken.getsockname()[1]
        server = HttpServer(build_app(metrics=Metrics(), health=Health()), HOST, port)
        with pytest.raises(OSError, match=f"cannot listen for HTTP on {HOST} port {port}: Addr"):
            await server.start()
    await server.stop()


async def test_a_stopped_server_frees_its_port_at_once() -> None:
    port = free_port()  # no connection of another program gets it in between
    for _ in range(2):
        async with serving(port) as site:
            assert (await site.ask("/livez")).status == 200


async def test_server_installs_no_signal_handlers() -> None:
    before = [signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGINT)]
    async with serving():
        assert [signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGINT)] == before


async def test_idle_connections_and_half_sent_requests_do_not_block_the_stop(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "HTTP_STOP_S", 600)
    async with serving() as site, dialled_often(site.server.port, 3) as connections:
        reader, writer = connections[0]
        writer.write(b"GET /livez HTTP/1.1\r\nhost: x\r\n\r\n")
        assert await reader.readuntil(b"ok\n")
        connections[1][1].write(b"GET /livez HTTP/1.1\r\nhost:")
        assert (await site.ask("/livez")).status == 200
        async with asyncio.timeout(60):
            await site.server.stop()
        for reader, _ in connections:
            assert await reader.read() == b""


async def test_probes_are_answered_although_other_clients_hold_all_connections(monkeypatch: pytest.MonkeyPatch) -> None:
    """The oldest connections are closed instead, because each uses a file descriptor that storage may need."""
    monkeypatch.setattr(limits, "HTTP_CONNECTIONS_MAX", 3)
    async with serving() as site, dialled_often(site.server.port, 3) as connections:
        for _ in range(3):
            assert (await site.ask("/livez")).status == 200
        assert len(site.server._server.server_state.connections) <= 3
        reader, _ = connections[0]
        async with asyncio.timeout(60):
            with contextlib.suppress(ConnectionResetError):
                assert await reader.read() == b""


def test_connections_dropped_while_opening_do_not_leak(monkeypatch: pytest.MonkeyPatch) -> None:
    """Members run on uvloop, which does not notify the protocol in this case."""
    monkeypatch.setattr(limits, "HTTP_CONNECTIONS_MAX", 2)

    async def flood() -> None:
        async with serving() as site:
            with contextlib.ExitStack() as held:
                for _ in range(60):
                    held.enter_context(socket.create_connection((HOST, site.server.port)))
                    await asyncio.sleep(0)
            connections = site.server._server.server_state.connections
            async with asyncio.timeout(60):
                while connections:
                    await asyncio.sleep(0.001)

    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(flood())


@pytest.mark.parametrize("sent", [b"", b"GET /livez HTTP/1.1\r\nhost:"])
async def test_connections_that_never_finish_a_request_are_closed(monkeypatch: pytest.MonkeyPatch, sent: bytes) -> None:
    """Otherwise they would use up the connections that probes need."""
    monkeypatch.setattr(limits, "HTTP_STUCK_S", 0.1)
    async with serving() as site, dialled(site.server.port) as (reader, writer):
        writer.write(sent)
        async with asyncio.timeout(60):
            with contextlib.suppress(ConnectionResetError):
                assert await reader.read() == b""


async def test_idle_keep_alive_connection_is_not_closed_as_stalled(site: Site) -> None:
    async with dialled(site.server.port) as (reader, writer):
        for _ in range(4):
            writer.write(b"GET /livez HTTP/1.1\r\nhost: x\r\n\r\n")
            assert await reader.readuntil(b"ok\n")
            site.server._check_progress()
            site.server._check_progress()
    assert site.server._config.timeout_keep_alive > 600


async def test_slow_handler_does_not_time_out_its_connection(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    was_asked, reason = asyncio.Event(), "reading the log"

    def ready() -> str:
        was_asked.set()
        return reason

    monkeypatch.setattr(site.health, "ready", ready)
    probe = asyncio.create_task(site.ask("/livez?wait=ready"))
    await was_asked.wait()
    site.server._check_progress()
    site.server._check_progress()
    reason = ""
    assert (await probe).status == 200


@pytest.mark.parametrize("expects_continue", [False, True])
async def test_upload_under_backpressure_does_not_time_out(expects_continue: bool) -> None:
    """A large request is not read while it waits for memory (Z-7)."""
    has_memory, size = asyncio.Event(), 200_000

    async def app(scope, receive, send) -> None:
        await has_memory.wait()
        await PlainTextResponse(f"{len(await Request(scope, receive).body())} bytes")(scope, receive, send)

    server = HttpServer(app, HOST, 0)
    await server.start()
    try:
        async with dialled(server.port) as (reader, writer):
            writer.write(f"POST / HTTP/1.1\r\nhost: x\r\ncontent-length: {size}\r\n".encode())
            writer.write(b"expect: 100-continue\r\n\r\n" if expects_continue else b"\r\n" + bytes(size // 2))

            def is_held_back() -> bool:
                opened = server._server.server_state.connections
                return any(each.cycle and (expects_continue or each.flow.read_paused) for each in opened)

            await wait_for(is_held_back, what="the request waits")
            server._check_progress()
            server._check_progress()
            has_memory.set()
            writer.write(bytes(size if expects_continue else size // 2))
            assert b" 200 OK" in await reader.readuntil(b"200000 bytes")
    finally:
        await server.stop()


async def test_non_http_input_is_rejected(site: Site) -> None:
    async with dialled(site.server.port) as (reader, writer):
        writer.write(b"\x16\x03\x01\x02\x00\x01\r\n\r\n")
        assert b" 400 " in await reader.readline()


async def test_concurrent_scrapes_share_one_cached_metrics_response(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With a thousand queues a page takes 30 ms of the loop. A hundred pages would stop a leader for 3 s."""
    now_s = 0.0

    def render() -> bytes:
        nonlocal now_s
        now_s += 0.05
        return b"# after %d ms" % round(now_s * 1000)

    monkeypatch.setattr("sybline.http.app.time", SimpleNamespace(monotonic=lambda: now_s))
    monkeypatch.setattr(site.metrics, "render", render)
    for expected in ("# after 50 ms", "# after 600 ms"):
        pages = await asyncio.gather(*(site.ask("/metrics") for _ in range(20)))
        assert {page.body for page in pages} == {expected}
        now_s += 0.5


async def test_cached_metrics_page_expires_within_seconds_however_long_it_took_to_render(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The process may have been paused for minutes while it built the page."""
    now_s = 0.0

    def render() -> bytes:
        nonlocal now_s
        now_s += 100
        return b"# after %d s" % now_s

    monkeypatch.setattr("sybline.http.app.time", SimpleNamespace(monotonic=lambda: now_s))
    monkeypatch.setattr(site.metrics, "render", render)
    assert (await site.ask("/metrics")).body == "# after 100 s"
    now_s += 6
    assert (await site.ask("/metrics")).body == "# after 206 s"
