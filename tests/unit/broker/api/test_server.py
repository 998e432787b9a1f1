"""The client port: listener, health, reflection, drain (wire contract §1; C-6)."""

import asyncio
import errno
import gc
import socket
from collections.abc import AsyncIterator
from pathlib import Path

import grpc
import pytest
from grpc._cython import cygrpc
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection_pb2, reflection_pb2_grpc

from sybline import limits
from sybline.api.engines.grpcio import build_server_options
from sybline.state_machine.commands import Enqueue
from tests.support.api_server import Api, build_server, serving_api
from tests.support.client import Client
from tests.support.cluster import CHANNEL_OPTIONS
from tests.support.raw_grpc import raw_unary
from tests.support.waiting import HANG_S, wait_for

SERVING = health_pb2.HealthCheckResponse.SERVING
NOT_SERVING = health_pb2.HealthCheckResponse.NOT_SERVING
SERVICE_UNKNOWN = health_pb2.HealthCheckResponse.SERVICE_UNKNOWN
SLOW_S = 300.0  # for thousands of calls


@pytest.fixture
async def channel(api: Api) -> AsyncIterator[grpc.aio.Channel]:
    async with grpc.aio.insecure_channel(api.address, options=CHANNEL_OPTIONS) as opened:
        yield opened


async def check(channel: grpc.aio.Channel, service: str = "") -> int:
    request = health_pb2.HealthCheckRequest(service=service)
    answer = await health_pb2_grpc.HealthStub(channel).Check(request, timeout=60)
    return int(answer.status)


async def reflected(channel: grpc.aio.Channel) -> list[str]:
    """Return the names of the services that reflection lists."""
    call = reflection_pb2_grpc.ServerReflectionStub(channel).ServerReflectionInfo(
        iter([reflection_pb2.ServerReflectionRequest(list_services="")]), timeout=60
    )
    answers = [answer async for answer in call]
    return [service.name for service in answers[0].list_services_response.service]


# --- listening ---
@pytest.mark.parametrize("host", ["::1", "localhost", ""])
async def test_server_listens_only_on_the_configured_host(api: Api, host: str) -> None:
    server = build_server(api.api_context, host=host)
    await server.start()
    with socket.create_connection((host or "127.0.0.1", server.port), timeout=60):
        has_all_addresses = _is_in_use("127.0.0.2", server.port)
    await server.drain(0.0)
    gc.collect()
    await asyncio.sleep(0)
    assert has_all_addresses == (host == "")


def _is_in_use(host: str, port: int) -> bool:
    try:
        socket.create_server((host, port)).close()
    except OSError as error:
        return error.errno == errno.EADDRINUSE
    return False


async def test_all_server_options_are_valid_grpc_options(api: Api) -> None:
    """gRPC silently ignores unknown options."""
    library = Path(cygrpc.__file__).read_bytes()
    options = build_server_options(api.server.build_listener())
    unknown = [name for name in options if name.encode() + b"\0" not in library]
    assert unknown == []


async def test_non_utf8_path_is_unimplemented(api: Api, client: Client) -> None:
    """Such a call permanently stopped the server of grpcio 1.85.3."""
    answer = await raw_unary(api.address, "/\udcff/\udcfe", b"", [])
    assert not answer.data
    await client.create_queue("q")


# --- many calls ---
@pytest.mark.slow
@pytest.mark.parametrize("connections", [1, 5])
async def test_thousands_of_concurrent_calls_all_get_a_response(
    connections: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Legacy clients do not retry calls that gRPC itself rejects."""
    for shortest_or_longest in ("UNAUTHENTICATED_REQUEST_S_MIN", "UNAUTHENTICATED_REQUEST_S_MAX"):
        monkeypatch.setattr(limits, shortest_or_longest, SLOW_S)  # a slow machine reads the requests late …
    monkeypatch.setattr(limits, "CONNECTION_GRACE_S", SLOW_S)  # … and begins the calls late
    async with serving_api() as api:
        clients = [Client(api.address, timeout_s=SLOW_S) for _ in range(connections)]
        calls = [client.is_leader() for _ in range(2_000 // connections) for client in clients]
        assert all(await asyncio.gather(*calls))
        for client in clients:
            await client.close()


# --- health ---
async def test_health_check_reports_the_current_serving_status_and_rejects_unknown_services(
    api: Api, channel: grpc.aio.Channel
) -> None:
    for service in ("", "MQ.MQEndpoints", "sybline.v1.Admin"):
        api.server.set_serving(False)
        assert await check(channel, service) == NOT_SERVING
        api.server.set_serving(True)
        assert await check(channel, service) == SERVING
    with pytest.raises(grpc.aio.AioRpcError) as info:
        await check(channel, "another.Service")
    assert info.value.code() == grpc.StatusCode.NOT_FOUND


async def test_health_watch_reports_every_change_and_the_shutdown(api: Api, channel: grpc.aio.Channel) -> None:
    watch = health_pb2_grpc.HealthStub(channel).Watch(health_pb2.HealthCheckRequest(), timeout=60)
    heard = [(await watch.read()).status]
    api.server.set_serving(True)
    heard.append((await watch.read()).status)
    unknown = health_pb2_grpc.HealthStub(channel).Watch(
        health_pb2.HealthCheckRequest(service="another.Service"), timeout=60
    )
    assert (await unknown.read()).status == SERVICE_UNKNOWN
    await api.server.drain(HANG_S)
    while (answer := await watch.read()) is not grpc.aio.EOF:
        heard.append(answer.status)
    assert heard == [NOT_SERVING, SERVING, NOT_SERVING]
    assert await watch.code() == grpc.StatusCode.OK


# --- reflection ---
async def test_reflection_lists_the_services(channel: grpc.aio.Channel) -> None:
    assert sorted(await reflected(channel)) == [
        "MQ.MQEndpoints",
        "grpc.health.v1.Health",
        "grpc.reflection.v1alpha.ServerReflection",
        "sybline.v1.Accounts",
        "sybline.v1.Admin",
        "sybline.v1.Backups",
        "sybline.v1.Exchanges",
        "sybline.v1.Messaging",
        "sybline.v1.Queues",
        "sybline.v1.Streams",
        "sybline.v1.Vhosts",
    ]


async def test_reflection_can_be_switched_off() -> None:
    """The call is raw, because grpc.aio reports INTERNAL if a stream's status overtakes its first write."""
    async with serving_api(reflection=False) as api:
        answer = await raw_unary(api.address, "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", b"", [])
    assert answer.headers["grpc-status"] == "12"  # UNIMPLEMENTED


# --- the end ---
async def test_listener_failure_stops_the_member() -> None:
    """Otherwise the process would report itself healthy with its port closed."""
    async with serving_api(engine="grpcio") as api:
        await api.server.engine._server.stop(None)
        await wait_for(lambda: api.ended_because, what="the end")
        assert api.ended_because == ["client API ended"]


# --- drain ---
async def test_a_drain_lets_calls_in_flight_finish_and_takes_no_new_ones(api: Api, client: Client) -> None:
    await client.create_queue("q")
    api.log.released.clear()
    in_flight = asyncio.ensure_future(client.publish("q", b"a"))
    await wait_for(lambda: isinstance(api.log.proposed[-1], Enqueue), what="the call")
    draining = asyncio.ensure_future(api.server.drain(HANG_S))
    await wait_for(lambda: not _accepts(api), what="a closed listener")
    async with Client(api.address) as late:
        with pytest.raises(grpc.aio.AioRpcError) as info:
            await late.is_leader()
    assert info.value.code() == grpc.StatusCode.UNAVAILABLE
    assert not draining.done()
    api.log.released.set()
    await in_flight
    async with asyncio.timeout(60):
        await draining


async def test_a_server_that_never_started_drains_at_once(api: Api) -> None:
    server = build_server(api.api_context)
    async with asyncio.timeout(0):  # It fails at the first wait, however slow the machine is.
        await server.drain(10.0)


def _accepts(api: Api) -> bool:
    with socket.socket() as probe:
        probe.settimeout(0.2)
        return probe.connect_ex(("127.0.0.1", api.server.port)) != errno.ECONNREFUSED
