"""Unauthenticated clients cannot degrade the service for authenticated ones."""

import asyncio
from collections.abc import AsyncIterator

import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc

from sybline import limits
from sybline.api.preauth import PendingRequests, UnauthenticatedCalls
from sybline.service.errors import CallError
from tests.support.api_server import Api, serving_api
from tests.support.client import Client
from tests.support.raw_grpc import unfinished_calls
from tests.support.refusals import refused
from tests.support.waiting import HANG_S, wait_until

CALLS_MAX = 30
UNAUTHENTICATED_MAX = 10
AWAITED_MAX = 5
METHODS = (
    "/MQ.MQEndpoints/SubmitMessage",
    "/MQ.MQEndpoints/Login",
    "/MQ.MQEndpoints/IsLeaderNode",
    "/sybline.v1.Admin/MemberStatus",
    "/grpc.health.v1.Health/Check",
    "/grpc.health.v1.Health/Watch",
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
    "/nobody/Serves",
)


@pytest.fixture
async def api(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Api]:
    """A member with a low limit on concurrent calls."""
    monkeypatch.setattr(limits, "CALLS_AT_ONCE_MAX", CALLS_MAX)
    monkeypatch.setattr(limits, "UNAUTHENTICATED_AWAITED_MAX", AWAITED_MAX)
    monkeypatch.setattr(limits, "UNAUTHENTICATED_CALLS_MAX", UNAUTHENTICATED_MAX)
    monkeypatch.setattr(limits, "UNAUTHENTICATED_REQUEST_S_MIN", 0.0)  # calls here are few, but at once
    async with serving_api() as serving:
        yield serving


@pytest.mark.slow
@pytest.mark.parametrize("method", METHODS)
async def test_calls_that_never_send_a_request_block_no_other_client(api: Api, client: Client, method: str) -> None:
    async with unfinished_calls(api.address, method, 2 * CALLS_MAX):
        await client.create_queue("q")
        async with api.client() as newcomer:
            await newcomer.publish("q", b"a")
    assert [body for _, body in await client.fetch("q")] == [b"a"]


@pytest.mark.slow
@pytest.mark.parametrize("method", METHODS)
async def test_calls_that_never_read_their_response_block_no_other_client(
    api: Api, client: Client, method: str
) -> None:
    async with unfinished_calls(api.address, method, 2 * CALLS_MAX, request=b""):
        await client.create_queue("q")
        async with api.client() as newcomer:
            await newcomer.publish("q", b"a")
    assert [body for _, body in await client.fetch("q")] == [b"a"]


async def test_evicting_an_unauthenticated_call_that_just_timed_out_still_raises_the_timeout_error(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "UNAUTHENTICATED_AWAITED_MAX", 1)
    calls = UnauthenticatedCalls(PendingRequests(limits.MESSAGE_BYTES_MAX))
    late = asyncio.create_task(calls.read_request(_Context(), deadline_s=0.0))
    for _ in range(2):  # turns of the loop: its time is up, and it has not noticed
        await asyncio.sleep(0)
    with pytest.raises(CallError, match="timed out waiting for the request body"):
        await calls.read_request(_Context(), deadline_s=0.01)
    with pytest.raises(CallError, match="timed out waiting for the request body"):
        await late


async def test_oldest_unauthenticated_call_awaiting_its_request_is_evicted_at_a_limit_shared_by_all_rpcs(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Each pending request can have the maximum size, so the limit applies across all methods."""
    monkeypatch.setattr(limits, "UNAUTHENTICATED_AWAITED_MAX", 2)
    monkeypatch.setattr(limits, "UNAUTHENTICATED_REQUEST_S_MIN", 0.0)
    awaited = PendingRequests(limits.MESSAGE_BYTES_MAX)
    methods = [UnauthenticatedCalls(awaited) for _ in range(3)]
    calls = [asyncio.create_task(method.read_request(_Context(), deadline_s=60.0)) for method in methods]
    async with asyncio.timeout(60):
        with pytest.raises(CallError, match="timed out waiting for the request body"):
            await calls[0]
    assert [call.done() for call in calls] == [True, False, False]
    for call in calls[1:]:
        call.cancel()
    await asyncio.wait(calls)


async def test_unauthenticated_calls_awaiting_a_request_are_not_evicted_during_their_grace_period(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """On a busy machine, thousands of calls may arrive before the first request reaches the event loop."""
    monkeypatch.setattr(limits, "UNAUTHENTICATED_AWAITED_MAX", 1)
    for shortest_or_longest in ("UNAUTHENTICATED_REQUEST_S_MIN", "UNAUTHENTICATED_REQUEST_S_MAX"):
        monkeypatch.setattr(limits, shortest_or_longest, HANG_S)
    awaited = PendingRequests(limits.MESSAGE_BYTES_MAX)
    contexts = [_Context() for _ in range(100)]
    calls = [asyncio.create_task(awaited.read_next(context, deadline_s=60.0)) for context in contexts]
    for _ in range(5):  # turns of the loop
        await asyncio.sleep(0)
    for context in contexts:
        context.request.set_result(b"request")
    assert await asyncio.gather(*calls) == [b"request"] * len(calls)


async def test_streaming_rpcs_count_toward_the_limit_of_unauthenticated_calls_awaiting_a_request(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "UNAUTHENTICATED_AWAITED_MAX", 1)
    monkeypatch.setattr(limits, "UNAUTHENTICATED_REQUEST_S_MIN", 0.0)
    awaited = PendingRequests(limits.MESSAGE_BYTES_MAX)
    requests = UnauthenticatedCalls(awaited).read_requests(_Context())
    stream = asyncio.ensure_future(anext(requests))
    await asyncio.sleep(0)
    other = asyncio.create_task(awaited.read_next(_Context(), deadline_s=60.0))
    async with asyncio.timeout(60):
        with pytest.raises(CallError, match="timed out waiting for the request body"):
            await stream
    other.cancel()
    await asyncio.wait([other])


@pytest.mark.parametrize("method", ["/MQ.MQEndpoints/Login", "/grpc.health.v1.Health/Watch"])
async def test_unauthenticated_requests_have_a_small_size_limit(client: Client, method: str) -> None:
    """An unauthenticated client controls how long the request stays in memory."""
    too_many = limits.UNAUTHENTICATED_REQUEST_BYTES_MAX
    request = health_pb2.HealthCheckRequest(service="x" * too_many).SerializeToString()
    with refused("INVALID_ARGUMENT", f"exceeds the limit of {too_many} bytes"):
        async for _ in client.channel.unary_stream(method)(request, timeout=60):
            pass


async def test_unauthenticated_call_that_sends_no_request_times_out_before_its_deadline(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "UNAUTHENTICATED_REQUEST_S_MAX", 0.0)
    async with asyncio.timeout(60):
        with pytest.raises(CallError, match="timed out waiting for the request body"):
            await UnauthenticatedCalls(PendingRequests(limits.MESSAGE_BYTES_MAX)).read_request(
                _Context(), deadline_s=60.0
            )


class _Context:
    """A call whose request comes when the test says so, or never."""

    def __init__(self) -> None:
        self.request: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()

    def add_done_callback(self, _: object) -> None: ...

    async def read(self) -> bytes:
        return await self.request


async def test_health_watchers_at_the_unauthenticated_call_limit_do_not_block_authenticated_calls(
    api: Api, client: Client
) -> None:
    request = health_pb2.HealthCheckRequest()
    async with Client(api.address) as unauthenticated:
        stub = health_pb2_grpc.HealthStub(unauthenticated.channel)
        watches = []
        for _ in range(
            UNAUTHENTICATED_MAX
        ):  # one by one, because only AWAITED_MAX may have their request still to come
            watches.append(stub.Watch(request, timeout=60))
            await watches[-1].read()
        with refused("RESOURCE_EXHAUSTED", "number of concurrent unauthenticated calls"):
            await stub.Check(request, timeout=60)
        await client.create_queue("q")
        watches.pop().cancel()
        await wait_until(lambda: _is_answered(stub), what="a place")


async def _is_answered(stub: health_pb2_grpc.HealthStub) -> bool:
    try:
        await stub.Check(health_pb2.HealthCheckRequest(), timeout=60)
    except grpc.aio.AioRpcError:
        return False
    return True


async def test_an_unauthenticated_client_is_rejected_before_its_request_arrives(api: Api) -> None:
    never_ending = asyncio.Event()

    async def requests() -> AsyncIterator[bytes]:
        await never_ending.wait()
        yield b""

    async with Client(api.address) as unauthenticated:
        with refused("UNAUTHENTICATED", "no valid auth token provided"):
            await unauthenticated.channel.stream_unary("/MQ.MQEndpoints/SubmitMessage")(requests(), timeout=60)


@pytest.mark.parametrize("method", ["DeleteQueue", "Login"])
async def test_a_call_that_ends_without_a_request_is_an_invalid_argument(client: Client, method: str) -> None:
    with refused("INVALID_ARGUMENT", "request is missing"):
        await client.channel.stream_unary(f"/MQ.MQEndpoints/{method}")(iter(()), metadata=client.metadata, timeout=60)


@pytest.mark.parametrize("method", ["DeleteQueue", "Login"])
async def test_call_whose_request_never_arrives_gets_deadline_exceeded(
    client: Client, monkeypatch: pytest.MonkeyPatch, method: str
) -> None:
    monkeypatch.setattr(limits, "CALL_DEADLINE_S_DEFAULT", 0.1)
    never_ending = asyncio.Event()

    async def requests() -> AsyncIterator[bytes]:
        await never_ending.wait()
        yield b""

    with refused("DEADLINE_EXCEEDED", "timed out waiting for the request body, nothing was done"):
        await client.channel.stream_unary(f"/MQ.MQEndpoints/{method}")(requests(), metadata=client.metadata)
