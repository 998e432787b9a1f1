"""The client's HTTP/2 transport against a real gRPC server, including forks and maximum connection age."""

import asyncio
import os
import sys
from asyncio.subprocess import PIPE

import grpc
import pytest
from h2.settings import SettingCodes

import sybline
from sybline.client.connections.access import Access
from sybline.client.connections.http2 import Http2Channel
from sybline.v1.accounts_pb2 import WhoAmIRequest
from tests.support.api_server import Api, build_server
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.python_client import WAIT_S, total
from tests.support.waiting import wait_for


def connect(*addresses: str, password: str = ADMIN_PASSWORD) -> sybline.Broker:
    access = Access(addresses, ADMIN, password)
    return sybline.Broker(access, timeout=WAIT_S, open_channel=Http2Channel)


async def test_messages_of_all_sizes_round_trip_and_errors_keep_their_reasons(api: Api) -> None:
    bodies = [b"x" * size for size in (4_000_000, 1, 16_384, 70_000)]
    async with asyncio.timeout(WAIT_S), connect("127.0.0.1:1", api.address) as broker:  # nothing listens on port 1
        await broker.create_queue("q")
        outcomes = await asyncio.gather(*(broker.publish("q", body) for body in bodies))
        assert outcomes == [None] * 4
        with pytest.raises(sybline.PublishError, match="'nowhere'"):
            await broker.publish("nowhere", b"x")
        async with broker.consume("q") as messages:
            came = []
            for _ in bodies:
                message = await anext(messages)
                message.ack()
                came.append(message.body)
    assert sorted(came) == sorted(bodies)
    assert total(api) == 0
    with pytest.raises(sybline.AccessError) as refused:
        async with connect(api.address, password="wrong"):
            pass
    assert refused.value.reason == "INVALID_LOGIN"


async def test_unacked_message_can_still_be_acked_after_the_connection_reaches_its_maximum_age(api: Api) -> None:
    aging = build_server(api.api_context, connection_age_s=0.3)
    await aging.start()
    async with asyncio.timeout(2 * WAIT_S), connect(f"127.0.0.1:{aging.port}") as broker:
        await broker.create_queue("q")
        await broker.publish("q", b"1")
        async with broker.consume("q") as messages:
            first = await anext(messages)
            before = messages.subscription._resumable
            await wait_for(lambda: messages.subscription._resumable not in (None, before), what="the next RPC")
            await broker.publish("q", b"2")
            second = await anext(messages)
            first.ack()
            second.ack()
        assert (second.body, second.failures, first.is_lost) == (b"2", 0, False)
    assert total(api) == 0
    await aging.drain(0.0)


async def test_closing_the_channel_while_connecting_closes_the_new_connection() -> None:
    is_ended = asyncio.Event()

    async def listen(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read()
        writer.close()
        is_ended.set()

    async with asyncio.timeout(WAIT_S), await asyncio.start_server(listen, "127.0.0.1", 0) as server:
        address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        channel = Http2Channel(address, Access((address,), ADMIN, ADMIN_PASSWORD))
        channel.stream_stream("/any")()
        await asyncio.sleep(0)  # the call begins to connect
        await channel.close()
        await is_ended.wait()


FORKS = """
import os, signal, sys, time
import sybline
from sybline.client.connections.access import Access
from sybline.client.connections.http2 import Http2Channel

def connect():
    access = Access((os.environ["ADDRESS"],), os.environ["ADMIN"], os.environ["SYB_PASSWORD"])
    return sybline.Broker(access, open_channel=Http2Channel).blocking()

with connect() as broker:
    messages = broker.consume("q")
    held = next(messages)
    if os.fork() == 0:
        broker.close()  # leaves the parent's alone
        with connect() as own:
            own.publish("q", b"from the child")
        print("published", flush=True)
        sys.stdin.read()
        os._exit(0)
    time.sleep(300)
"""


@pytest.mark.slow
async def test_forked_child_can_publish_and_does_not_block_redelivery_of_its_killed_parents_messages(api: Api) -> None:
    environment = {"PATH": os.environ["PATH"], "SYB_PASSWORD": ADMIN_PASSWORD, "ADDRESS": api.address, "ADMIN": ADMIN}
    async with asyncio.timeout(2 * WAIT_S), connect(api.address) as broker:
        await broker.create_queue("q")
        await broker.publish("q", b"held")
        parent = await asyncio.create_subprocess_exec(
            sys.executable, "-c", FORKS, env=environment, stdin=PIPE, stdout=PIPE
        )
        assert parent.stdout is not None
        assert await parent.stdout.readline() == b"published\n"
        parent.kill()  # and the child lives on
        async with broker.consume("q") as messages:
            came = set()
            while len(came) < 2:
                message = await anext(messages)
                message.ack()
                came.add(message.body)
        assert came == {b"held", b"from the child"}
        assert parent.stdin is not None
        parent.stdin.close()
        await parent.communicate()  # The child keeps the pipe open until it exits, and `wait` would leak it.


@pytest.mark.parametrize(
    ("status", "code"), [("403", "PERMISSION_DENIED"), ("413", "INVALID_ARGUMENT"), ("502", "UNAVAILABLE")]
)
async def test_the_http_status_of_a_proxy_is_reported(api: Api, status: str, code: str) -> None:
    channel = Http2Channel(api.address, Access((api.address,), ADMIN, ADMIN_PASSWORD))
    call = channel.open_call("/any", bytes, bytes, (), None)
    call.on_response_headers([(":status", status)])
    with pytest.raises(grpc.aio.AioRpcError, match=f"HTTP status {status}") as raised:
        await call.read()
    assert raised.value.code().name == code
    call.cancel()
    await channel.close()


async def test_calls_above_max_concurrent_streams_wait(api: Api) -> None:
    async with asyncio.timeout(WAIT_S), connect(api.address) as broker:
        (connection,) = broker._connection.members.get().channel._connections
        connection._h2.remote_settings[SettingCodes.MAX_CONCURRENT_STREAMS] = 2
        connection._h2.remote_settings.acknowledge()
        await asyncio.gather(*(broker._connection.ask("Accounts.WhoAmI", WhoAmIRequest()) for _ in range(10)))


async def test_any_received_data_prevents_a_keepalive_ping_timeout(api: Api) -> None:
    async with asyncio.timeout(WAIT_S), connect(api.address) as broker:
        (connection,) = broker._connection.members.get().channel._connections
        connection._heard = False
        await broker.ping()
        connection._check_pong()
        assert not connection._transport.is_closing()
        connection._heard = False
        connection._check_pong()
        assert connection._transport.is_closing()
