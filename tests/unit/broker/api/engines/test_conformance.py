"""Both engines behave alike on the wire. Expected values are from gRPC's PROTOCOL-HTTP2.md and RFC 9113."""

import asyncio
import gc
import gzip
import ssl
import zlib
from collections.abc import AsyncIterator
from pathlib import Path

import grpc
import pytest

from sybline import limits
from sybline.api.engines import grpcio
from sybline.state_machine.commands import Enqueue
from sybline.tls.files import Pem
from sybline.tls.grpc_credentials import GrpcCredentials
from sybline.v1 import mq_pb2
from tests.support import raw_http2 as h2
from tests.support.api_server import Api, build_server, serving_api
from tests.support.certificates import Authority, client_context, server_credentials, write_material
from tests.support.client import Client
from tests.support.raw_http2 import raw_client
from tests.support.streams import frame
from tests.support.tenants import add_tenant, add_vhost, call
from tests.support.waiting import HANG_S, wait_for

pytestmark = pytest.mark.slow

IS_LEADER, SUBMIT = "/MQ.MQEndpoints/IsLeaderNode", "/MQ.MQEndpoints/SubmitMessage"
CHECK, WATCH = "/grpc.health.v1.Health/Check", "/grpc.health.v1.Health/Watch"
PUBLISH = "/sybline.v1.Streams/Publish"
OK, INVALID_ARGUMENT, RESOURCE_EXHAUSTED, UNIMPLEMENTED, UNAUTHENTICATED = "0", "3", "8", "12", "16"
MAX_CONCURRENT_STREAMS, INITIAL_WINDOW_SIZE, MAX_HEADER_LIST_SIZE = 3, 4, 6


@pytest.fixture
async def api(engine: str) -> AsyncIterator[Api]:
    async with serving_api(engine=engine) as serving:
        assert serving.server.engine.name == engine
        yield serving


def submit(body: bytes) -> bytes:
    return mq_pb2.MessageInfo(routingKey="q", data=body).SerializeToString()


def limit_connections(monkeypatch: pytest.MonkeyPatch, connections: int) -> None:
    monkeypatch.setattr("sybline.api.server.open_files_max", lambda: limits.OWN_OPEN_FILES_MAX + connections)


# --- calls ---
async def test_a_response_has_headers_a_message_and_trailers(api: Api) -> None:
    async with raw_client(api.server.port) as raw:
        assert raw.settings[MAX_CONCURRENT_STREAMS] == limits.CALLS_PER_CONNECTION_MAX
        assert raw.settings[MAX_HEADER_LIST_SIZE] == limits.REFUSED_METADATA_BYTES_MAX
        raw.send(h2.call(1, IS_LEADER, more=[("grpc-accept-encoding", "gzip")]))
        assert await raw.status(1) == OK
        assert raw.bodies[1] == h2.message(b"\x08\x01")
        assert (raw.fields[1][":status"], raw.fields[1]["content-type"]) == ("200", "application/grpc")


@pytest.mark.usefixtures("queue")
async def test_request_is_parsed_wherever_its_bytes_are_split(api: Api, client: Client) -> None:
    async with raw_client(api.server.port) as raw:
        raw.send(h2.headers(1, SUBMIT, client.metadata))
        for byte in h2.message(submit(b"split")):
            raw.send(h2.data(1, bytes((byte,)), ends=False))
            await asyncio.sleep(0)
        raw.send(h2.data(1, b""))
        assert await raw.status(1) == OK
    assert [body for _, body in await client.fetch("q")] == [b"split"]


@pytest.mark.parametrize(
    "field",
    [
        *((":authority", each) for each in ("", "a/b", "a b", "/run/broker.sock", "a:1,b:2", "bücher")),
        *(("host", ""), ("connection", "keep-alive"), ("content-length", "0"), ("transfer-encoding", "chunked")),
        *(("upgrade", "h2c"), ("note", " padded "), ("note", "two\nlines"), ("note", "\x7f")),
    ],
    ids=repr,
)
async def test_headers_that_http_forbids_but_grpc_allows_are_accepted(api: Api, field: tuple[str, str]) -> None:
    async with raw_client(api.server.port) as raw:
        raw.send(h2.call(1, IS_LEADER, more=[field]))
        assert await raw.status(1) == OK


async def test_a_rejected_call_gets_its_status_and_then_a_stream_reset(api: Api) -> None:
    async with raw_client(api.server.port) as raw:
        raw.send(h2.headers(1, SUBMIT))
        await raw.until(lambda: 1 in raw.resets)
        assert (raw.fields[1]["grpc-status"], raw.resets[1]) == (UNAUTHENTICATED, h2.NO_ERROR)


async def test_malformed_calls_fail_without_closing_their_connection(api: Api, client: Client) -> None:
    async with raw_client(api.server.port) as raw:
        raw.send(
            h2.call(1, "/nobody/Serves"),
            h2.call(3, CHECK, b"\x0a\xff"),
            h2.call(5, IS_LEADER, more=[("a", "x" * 40_000), ("b", "x" * 40_000)]),
            h2.call(7, IS_LEADER, more=[("grpc-encoding", "brotli")]),
            h2.call(9, IS_LEADER, more=[(":method", "GET")]),
            h2.headers(11, SUBMIT, client.metadata) + h2.data(11, h2.message(b"truncated")[:-1]),
            h2.call(13, IS_LEADER),
        )
        statuses = [await raw.status(stream) for stream in range(1, 15, 2)]
    assert statuses[:3] == [UNIMPLEMENTED, INVALID_ARGUMENT, RESOURCE_EXHAUSTED]
    assert OK not in statuses[3:6]
    assert statuses[6] == OK


async def test_oversized_request_gets_resource_exhausted(api: Api, client: Client) -> None:
    with pytest.raises(grpc.aio.AioRpcError) as error:
        await client.publish("q", bytes(api.api_context.read_bytes_max))
    assert error.value.code() == grpc.StatusCode.RESOURCE_EXHAUSTED


async def test_status_message_preserves_non_ascii_characters_and_percent_signs(client: Client) -> None:
    with pytest.raises(grpc.aio.AioRpcError) as error:
        await client.publish("größe%20", b"x")
    assert "größe%20" in (error.value.details() or "")


async def test_streaming_rpc_ends_at_its_deadline_even_if_the_client_does_not_cancel_it(api: Api) -> None:
    async with raw_client(api.server.port) as raw:
        raw.send(h2.call(1, WATCH, more=[("grpc-timeout", "200m")]), h2.call(3, WATCH, more=[("grpc-timeout", "1H")]))
        assert await raw.status(1) != OK
        raw.send(h2.call(5, IS_LEADER))
        assert await raw.status(5) == OK
        assert "grpc-status" not in raw.fields[3]


@pytest.mark.usefixtures("queue")
@pytest.mark.parametrize("by_reset", [True, False])
async def test_handler_is_cancelled_when_its_client_disconnects(api: Api, client: Client, by_reset: bool) -> None:
    api.log.released.clear()
    async with raw_client(api.server.port) as raw:
        raw.send(h2.call(1, SUBMIT, submit(b"x"), client.metadata))
        await wait_for(lambda: isinstance(api.log.proposed[-1], Enqueue), what="the proposal")
        raw.send(h2.reset(1)) if by_reset else raw.writer.close()
        await wait_for(lambda: api.metrics.handled[SUBMIT, "CANCELLED"], what="the cancellation")


async def test_calls_above_the_concurrency_limit_get_resource_exhausted(
    engine: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "CALLS_AT_ONCE_MAX", 2)
    async with serving_api(engine=engine) as api, raw_client(api.server.port) as raw:
        raw.send(h2.call(1, WATCH), h2.call(3, WATCH))
        await raw.until(lambda: raw.bodies[1] and raw.bodies[3])
        raw.send(h2.call(5, IS_LEADER))
        assert await raw.status(5) == RESOURCE_EXHAUSTED


# --- compression ---
@pytest.mark.usefixtures("queue")
@pytest.mark.parametrize("compression", [grpc.Compression.Gzip, grpc.Compression.Deflate])
async def test_compressed_requests_are_accepted(client: Client, compression: grpc.Compression) -> None:
    for body in (b"small" * 100, b"".join(b"%d" % each for each in range(300_000))):
        call = client.channel.unary_unary(SUBMIT)
        await call(submit(body), metadata=client.metadata, compression=compression, timeout=HANG_S)
        assert [each for _, each in await client.fetch("q")] == [body]


@pytest.mark.usefixtures("queue")
async def test_corrupt_or_oversized_compressed_request_is_rejected(api: Api, client: Client) -> None:
    bomb = zlib.compress(submit(bytes(api.api_context.read_bytes_max)))
    async with raw_client(api.server.port) as raw:
        for stream, encoding, request in ((1, "deflate", bomb), (3, "gzip", gzip.compress(submit(b"x"))[:-9])):
            raw.send(h2.headers(stream, SUBMIT, [*client.metadata, ("grpc-encoding", encoding)]))
            raw.send(h2.data(stream, h2.message(request, flag=1)))
            assert await raw.status(stream) != OK
    assert await client.fetch("q") == []


# --- backpressure ---
@pytest.mark.usefixtures("queue")
async def test_unread_stream_gets_backpressure_without_blocking_other_streams(api: Api, client: Client) -> None:
    frames = b"".join(h2.message(frame(n, bytes(10_000)).SerializeToString()) for n in range(1, 500))
    api.log.released.clear()
    async with raw_client(api.server.port) as raw:
        raw.send(h2.headers(1, PUBLISH, client.metadata))
        window, sent, other, quiet = raw.settings.get(INITIAL_WINDOW_SIZE, h2.WINDOW_BYTES), 0, 1, 0
        while quiet < 5:
            size = min(window + raw.windows[1], h2.WINDOW_BYTES + raw.windows[0] - 3 * other - 99, len(frames)) - sent
            size = min(size, 32 * limits.KIB)  # The handler keeps up until it stops, so that the result is steady.
            quiet = 0 if size > 0 else quiet + 1
            if size > 0:
                raw.send(h2.data(1, frames[sent : sent + size], ends=False))
                sent += size
            other += 2
            raw.send(h2.call(other, CHECK))
            assert await raw.status(other) == OK
        # grpcio grants a further window beyond what it has buffered when the handler last read.
        assert sent <= 2 * limits.UNREAD_BYTES + (limits.FRAMES_IN_HAND_MAX + 4) * 10_100
        credit = raw.windows[1]
        api.log.released.set()
        await raw.until(lambda: raw.bodies[1] and (raw.windows[1] > credit or sent < window + credit))


async def test_response_waits_for_the_flow_control_window_of_its_stream(api: Api) -> None:
    async with raw_client(api.server.port, window=3) as raw:
        raw.send(h2.call(1, IS_LEADER), h2.call(3, IS_LEADER), h2.window_update(3, 100))
        assert await raw.status(3) == OK
        await raw.until(lambda: raw.bodies[1])
        assert (len(raw.bodies[1]), "grpc-status" in raw.fields[1]) == (3, False)
        raw.send(h2.window_update(1, 100))
        assert await raw.status(1) == OK
        assert raw.bodies[1] == raw.bodies[3]


# --- connections ---
async def test_a_client_that_pings_too_often_gets_a_goaway(api: Api) -> None:
    async with raw_client(api.server.port) as raw:
        for number in range(6):  # Pings are free while responses flow.
            raw.send(h2.call(2 * number + 1, CHECK))
            await raw.status(2 * number + 1)
            raw.send(h2.ping(number.to_bytes(8)))
        await raw.until(lambda: len(raw.ping_acks) == 6)
        assert (raw.ping_acks, raw.goaways) == ([number.to_bytes(8) for number in range(6)], [])
        raw.send(h2.ping() * 4)
        await raw.until_closed()
        assert (raw.goaways[0].error_code, raw.goaways[0].additional_data) == (h2.ENHANCE_YOUR_CALM, b"too_many_pings")


async def test_idle_client_stays_connected_while_it_acks_keepalive_pings(
    engine: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "GRPC_KEEPALIVE_S", 0.05)
    async with serving_api(engine=engine) as api, raw_client(api.server.port) as raw:
        for _ in range(2):
            await raw.until(lambda: raw.pings)
            raw.send(h2.ping(raw.pings.pop(), is_ack=True))


@pytest.mark.parametrize("greets", [True, False])
async def test_client_is_disconnected_at_the_handshake_or_keepalive_timeout(
    engine: str, monkeypatch: pytest.MonkeyPatch, greets: bool
) -> None:
    for name in ("GRPC_KEEPALIVE_S", "GRPC_PING_TIMEOUT_S") if greets else ("GRPC_HANDSHAKE_S",):
        monkeypatch.setattr(limits, name, 0.1)
    async with serving_api(engine=engine) as api, raw_client(api.server.port, greets=False) as raw:
        if greets:
            raw.send(h2.PREFACE, h2.settings())
        async with asyncio.timeout(25):  # Below the defaults.
            await raw.until_closed()


async def test_connections_above_the_limit_are_closed(engine: str, monkeypatch: pytest.MonkeyPatch) -> None:
    limit_connections(monkeypatch, 1)
    async with serving_api(engine=engine) as api, raw_client(api.server.port) as first:
        async with raw_client(api.server.port, greets=False) as second:
            await second.until_closed()
            assert not second.settings
        first.send(h2.call(1, IS_LEADER))
        assert await first.status(1) == OK


@pytest.mark.parametrize(
    ("engine", "by_age"), [("nghttp2", True), ("nghttp2", False), ("grpcio", False)], indirect=["engine"]
)
async def test_goaway_lets_calls_in_flight_finish(engine: str, by_age: bool) -> None:
    async with serving_api(engine=engine, connection_age_s=0.3 if by_age else 300) as api:
        async with raw_client(api.server.port) as raw:
            raw.send(h2.headers(1, IS_LEADER))
            await wait_for(lambda: api.metrics.started[IS_LEADER], what="the call")
            draining = asyncio.create_task(asyncio.sleep(0) if by_age else api.server.drain(HANG_S))
            await raw.until(lambda: raw.goaways and raw.pings)
            raw.send(h2.call(3, IS_LEADER) if by_age else b"", h2.ping(raw.pings[-1], is_ack=True))
            await raw.until(lambda: len(raw.goaways) == 2)
            raw.send(h2.data(1, h2.message(b"")))
            await raw.until_closed()
        await draining
    last = 3 if by_age else 1
    assert [(each.last_stream_id, each.error_code) for each in raw.goaways] == [(h2.LAST_STREAM, 0), (last, 0)]
    assert raw.fields[1]["grpc-status"] == raw.fields[last]["grpc-status"] == OK


async def test_grpcio_ages_no_connections() -> None:
    """The deadline of a call, which gRPC's own timers enforce, expires long after the maximum age."""
    async with serving_api(engine="grpcio", connection_age_s=0.01) as api, raw_client(api.server.port) as raw:
        raw.send(h2.call(1, WATCH, more=[("grpc-timeout", "500m")]))
        assert await raw.status(1) != OK
        raw.send(h2.call(3, IS_LEADER))
        assert (await raw.status(3), raw.goaways) == (OK, [])


@pytest.mark.parametrize("fails", [False, True])
async def test_no_call_is_cancelled_by_a_drain(api: Api, monkeypatch: pytest.MonkeyPatch, fails: bool) -> None:
    """Clients that call continuously get their responses or errors, and then fail with a call that was not served."""
    monkeypatch.setattr(grpcio, "_PORT_CLOSES_S_MAX", HANG_S)  # A slow machine closes it late,
    monkeypatch.setattr(grpcio, "_QUIET_INTERVAL_S", 0.1)  # and brings the clients' next calls late.

    async def count_served_calls() -> int:
        served = 0
        async with Client(api.address) as client:
            while (code := await call_once(client)) in (grpc.StatusCode.OK, grpc.StatusCode.UNAUTHENTICATED):
                served += 1
        assert code == grpc.StatusCode.UNAVAILABLE
        return served

    async def call_once(client: Client) -> grpc.StatusCode:
        try:
            await (client.publish("q", b"") if fails else client.is_leader())
        except grpc.aio.AioRpcError as error:
            return error.code()
        return grpc.StatusCode.OK

    callers = [asyncio.ensure_future(count_served_calls()) for _ in range(50)]
    await wait_for(lambda: api.metrics.handled.total() > 500, what="busy clients")
    await api.server.drain(HANG_S)
    assert sum(await asyncio.gather(*callers)) == api.metrics.started.total()


async def test_drain_ends_at_the_grace_period_despite_hanging_calls(api: Api) -> None:
    async with api.client() as client:
        await client.create_queue("q")
        api.log.released.clear()
        hanging = asyncio.ensure_future(client.publish("q", b"a"))
        await wait_for(lambda: isinstance(api.log.proposed[-1], Enqueue), what="the call")
        async with asyncio.timeout(60):
            await api.server.drain(0.2)
        with pytest.raises(grpc.aio.AioRpcError):
            await hanging


async def test_a_port_in_use_is_an_error_that_names_it(api: Api, engine: str) -> None:
    taken = build_server(api.api_context, port=api.server.port, engine=engine)
    with pytest.raises(OSError, match=f"127.0.0.1:{api.server.port}"):
        await taken.start()
    await taken.drain(0.0)
    gc.collect()
    await asyncio.sleep(0)


# --- TLS ---
async def test_only_nghttp2_admits_connections_by_memory(api: Api, engine: str) -> None:
    api.memory = 250 * limits.MIB, 256 * limits.MIB
    async with raw_client(api.server.port, greets=False) as raw:
        raw.send(h2.PREFACE, h2.settings(), h2.call(1, IS_LEADER))
        await raw.until(lambda: raw.is_closed or "grpc-status" in raw.fields[1])
        assert raw.is_closed == (engine == "nghttp2")


async def test_only_nghttp2_counts_connections_toward_a_share(engine: str, monkeypatch: pytest.MonkeyPatch) -> None:
    limit_connections(monkeypatch, 20)
    async with serving_api(engine=engine) as api:
        await add_tenant(api, "shop", add_vhost(api, "shop", max_share=5))
        async with api.client("shop") as client, raw_client(api.server.port) as raw:
            await call(client, "shop", "ListQueues")
            raw.send(h2.call(1, "/sybline.v1.Queues/ListQueues", b"", [*client.metadata, ("syb-vhost", "shop")]))
            assert await raw.status(1) == (RESOURCE_EXHAUSTED if engine == "nghttp2" else OK)


async def is_served(port: int, context: ssl.SSLContext, protocols: tuple[str, ...] = ("http/1.1", "h2")) -> bool:
    context.set_alpn_protocols(protocols)
    try:
        async with raw_client(port, tls=context, greets=False) as raw:
            raw.send(h2.PREFACE, h2.settings(), h2.call(1, IS_LEADER))
            await raw.until(lambda: raw.is_closed or "grpc-status" in raw.fields[1])
            return raw.fields[1].get("grpc-status") == OK
    except ssl.SSLError, ConnectionError:
        return False


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
async def test_mutual_tls_needs_a_trusted_certificate_and_h2(
    engine: str, tmp_path: Path, version: ssl.TLSVersion
) -> None:
    ca = Authority()
    async with serving_api(engine=engine, credentials=server_credentials(ca.issue(), ca, is_mutual=True)) as api:
        port, own = api.server.port, ca.issue(identity="")
        assert await is_served(port, client_context(tmp_path, ca, pair=own, version=version))
        assert not await is_served(port, client_context(tmp_path, ca, version=version))
        assert not await is_served(port, client_context(tmp_path, ca, pair=Authority().issue(), version=version))
        assert not await is_served(port, client_context(tmp_path, ca, pair=own, version=version), ("http/1.1",))
        assert not await is_served(port, client_context(tmp_path, ca, pair=own, version=version), ())


async def test_only_grpcio_accepts_a_client_key_of_1024_bits(engine: str, tmp_path: Path) -> None:
    ca = Authority()
    files, context = write_material(tmp_path, ca.issue(rsa_bits=1024), ca), client_context(tmp_path, ca)
    context.set_ciphers("ALL:@SECLEVEL=1")
    context.load_cert_chain(files.certificate, files.key)
    async with serving_api(engine=engine, credentials=server_credentials(ca.issue(), ca, is_mutual=True)) as api:
        assert await is_served(api.server.port, context) == (engine != "nghttp2")


async def test_certificate_reload_applies_to_new_connections_and_keeps_open_ones(engine: str, tmp_path: Path) -> None:
    old, new = Authority(), Authority()
    pems = [Pem((pair := ca.issue()).certificate, pair.key, ca.pem, ca.pem) for ca in (old, new)]
    credentials = GrpcCredentials(lambda: pems[0], require_client_certificate=True)
    earlier = client_context(tmp_path, old, new, pair=old.issue())
    earlier.set_alpn_protocols(["h2"])
    async with (
        serving_api(engine=engine, credentials=credentials) as api,
        raw_client(api.server.port, tls=earlier) as raw,
    ):
        del pems[0]
        assert await is_served(api.server.port, client_context(tmp_path, new, pair=new.issue()))
        assert not await is_served(api.server.port, earlier)
        raw.send(h2.call(1, IS_LEADER))
        assert await raw.status(1) == OK
