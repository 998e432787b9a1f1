"""Floods and oversized input on the client port cost a member bounded memory and time, and others are still served."""

import asyncio
import contextlib
import re
import zlib
from collections.abc import AsyncIterator, Callable, Iterator

import pytest

from sybline import limits
from sybline.cli.commands.member_tables import format_status
from sybline.v1 import admin_pb2, admin_pb2_grpc
from tests.support import raw_http2 as h2
from tests.support.client import logged_in
from tests.support.cluster import Cluster, Member, http_get
from tests.support.engines import require_nghttp2
from tests.support.processes import cpu_s
from tests.support.raw_http2 import RawClient, raw_client
from tests.support.waiting import HANG_S

pytestmark = pytest.mark.integration

LOGIN, WATCH = "/MQ.MQEndpoints/Login", "/grpc.health.v1.Health/Watch"
REFLECT = "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo"
GROWTH_BYTES_MAX = 48 * limits.MIB
CPU_S_MAX = 10.0  # Each case takes less than a second. A flood that is never stopped takes minutes.
FLOOD_BYTES_MAX = 256 * limits.MIB
WATCHING, UNKNOWN = h2.header_block(WATCH), h2.header_block("/nobody/Serves")
DESCRIBING = h2.message(b"\x22\x10sybline.v1.Admin") * 2_000  # Each response of reflection has several KiB.
LARGE_FIELD = b"\x40\x01x\x7f\xa1\x1e" + b"y" * 4_000  # HPACK adds it to its table, as entry 62.
# What a client sends first, and then again and again, with a new stream number each time.
FLOODS: dict[str, tuple[bytes, Callable[[int], bytes]]] = {
    "rapid reset": (b"", lambda n: h2.header_frames(n, WATCHING) + h2.reset(n)),
    "provoked resets": (
        b"",
        lambda n: h2.header_frames(n, WATCHING) + h2.frame(0, 1, n) + h2.window_update(n, 2**31 - 1),
    ),
    "empty CONTINUATION": (h2.frame(1, 0, 1, WATCHING), lambda _: h2.frame(9, 0, 1)),
    "full CONTINUATION": (h2.frame(1, 0, 1, WATCHING), lambda _: h2.frame(9, 0, 1, b"\0\x01a\x01b" * 100)),
    "HPACK bomb": (b"", lambda n: h2.header_frames(n, WATCHING + LARGE_FIELD + b"\xbe" * 1_000)),
    "pings": (b"", lambda _: h2.ping()),
    "ping acks": (b"", lambda _: h2.ping(is_ack=True)),
    "settings": (b"", lambda _: h2.settings()),
    "priorities": (b"", lambda n: h2.frame(2, 0, n, bytes(5))),
    "empty DATA": (h2.headers(1, REFLECT), lambda _: h2.frame(0, 0, 1)),
    "trailers": (h2.headers(1, REFLECT), lambda _: h2.header_frames(1, b"\0\x01a\x01b")),
    "too many streams": (b"", lambda n: h2.header_frames(n, WATCHING) + h2.data(n, h2.message(b""))),
}


@pytest.fixture(scope="module")
def member(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Member]:
    require_nghttp2()
    with Cluster(tmp_path_factory.mktemp("floods"), members=1, settings={"SYBLINE_GRPC__ENGINE": "nghttp2"}) as cluster:
        asyncio.run(cluster.start_and_wait())
        yield cluster[1]


@contextlib.asynccontextmanager
async def bounded(member: Member, *, window: int = h2.WINDOW_BYTES) -> AsyncIterator[RawClient]:
    """Yield a connection, and check the member afterwards, while the connection is still held."""
    assert member.process is not None
    async with await logged_in(member.address) as client, raw_client(member.grpc_port, window=window) as raw:
        resident, used_s = member.resident_bytes(), cpu_s(member.process.pid)
        yield raw
        assert await client.is_leader()
        assert member.resident_bytes() - resident < GROWTH_BYTES_MAX
        assert cpu_s(member.process.pid) - used_s < CPU_S_MAX
    assert '"level": "error"' not in member.log_text()


async def test_log_status_and_metrics_report_the_grpc_engine(member: Member) -> None:
    assert '"event": "grpc_engine"' in member.log_text()
    async with await logged_in(member.address) as client:
        ask = admin_pb2_grpc.AdminStub(client.channel).MemberStatus
        status = await ask(admin_pb2.MemberStatusRequest(), metadata=client.metadata, timeout=HANG_S)
    assert re.search(r"^gRPC engine +nghttp2 1\.\d+", format_status(status), re.MULTILINE)
    _, metrics = await asyncio.to_thread(http_get, f"http://127.0.0.1:{member.http_port}/metrics", None)
    assert 'sybline_grpc_engine_info{engine="nghttp2",' in metrics


async def flood(raw: RawClient, again: Callable[[int], bytes], *, stream: int = 1) -> None:
    """Send without reading until the member disconnects the client, or raise TimeoutError.

    A member discards input for a second before it closes the socket, and a fast machine sends all bytes in that time.
    So the flood ends as a trickle, which is harmless and only shows when the socket is closed.
    """
    raw.writer.transport.pause_reading()
    sent = 0
    with contextlib.suppress(ConnectionError):
        async with asyncio.timeout(HANG_S):
            while True:
                count, pause_s = (200, 0.001) if sent < FLOOD_BYTES_MAX else (1, 0.5)
                batch = b"".join(map(again, range(stream, stream + 2 * count, 2)))
                sent, stream = sent + len(batch), stream + 2 * count
                raw.send(batch)
                await raw.writer.drain()
                await asyncio.sleep(pause_s)


@pytest.mark.parametrize("name", FLOODS)
async def test_a_client_that_floods_is_disconnected(member: Member, name: str) -> None:
    first, again = FLOODS[name]
    async with bounded(member) as raw:
        raw.send(first)
        await flood(raw, again)


async def test_a_client_that_calls_and_never_reads_is_disconnected(member: Member) -> None:
    """It fills its socket with responses first. As it acks no settings, its further calls are refused one by one."""
    async with bounded(member), raw_client(member.grpc_port, greets=False) as raw:
        raw.send(h2.PREFACE, h2.settings(window=2**30), h2.window_update(0, 2**30))
        raw.send(h2.headers(1, REFLECT), h2.data(1, DESCRIBING, ends=False))
        await flood(raw, lambda n: h2.header_frames(n, UNKNOWN), stream=3)


async def test_unread_responses_apply_backpressure_to_their_handlers(member: Member) -> None:
    async with bounded(member, window=0) as raw:
        for stream in range(1, 201, 2):
            raw.send(h2.headers(stream, REFLECT), h2.data(stream, DESCRIBING, ends=False))
        await raw.until(lambda: sum(":status" in each for each in raw.fields.values()) == 100)


async def test_unauthenticated_calls_get_no_http2_window_update_for_unread_data(member: Member) -> None:
    streams = range(1, 401, 2)
    async with bounded(member) as raw:
        for stream in streams:
            raw.send(h2.headers(stream, WATCH), h2.data(stream, h2.message(b"") + bytes(60_000), ends=False))
        raw.send(h2.call(401, "/nobody/Serves"))
        await raw.status(401)
        await raw.until(lambda: all(raw.bodies[stream] for stream in streams))
        assert not any(raw.windows[stream] for stream in streams)


async def test_oversized_message_is_rejected_by_its_length_prefix(member: Member) -> None:
    async with bounded(member) as raw:
        raw.send(h2.headers(1, LOGIN), h2.data(1, b"\0\xff\xff\xff\xff", ends=False))
        assert await raw.status(1) == "8"


async def test_decompression_bombs_are_rejected_with_bounded_memory(member: Member) -> None:
    bomb, streams = h2.message(zlib.compress(bytes(60 * limits.MIB)), flag=1), range(1, 21, 2)
    async with bounded(member) as raw:
        for stream in streams:
            raw.send(h2.headers(stream, LOGIN, [("grpc-encoding", "deflate")]), h2.data(stream, bomb))
        assert {await raw.status(stream) for stream in streams} <= {"4", "8"}


async def test_oversized_header_closes_the_connection(member: Member) -> None:
    async with bounded(member) as raw:
        raw.send(h2.call(1, LOGIN, more=[("x", "y" * limits.MIB)]))
        await raw.until_closed()
