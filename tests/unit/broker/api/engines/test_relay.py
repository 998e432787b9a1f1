"""The relay between a client and grpcio's server (ADR-0076). The frames are those of RFC 9113."""

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing

import grpc
import pytest
from sybline.api.engines.private_address import PrivateAddress
from sybline.api.engines.relay import Relay

from sybline import limits
from sybline.api.engines import private_address
from sybline.api.engines.client_connection import Port
from tests.support import raw_http2 as h2
from tests.support.api_server import Api, serving_api
from tests.support.waiting import HANG_S, wait_for

IS_LEADER = "/MQ.MQEndpoints/IsLeaderNode"
HEADERS, GOAWAY, CONTINUATION, END_STREAM, END_HEADERS = 1, 7, 9, 1, 4
Ends = tuple[asyncio.StreamReader, asyncio.StreamWriter]


def goaway(last_stream: int) -> bytes:
    return h2.frame(GOAWAY, 0, 0, last_stream.to_bytes(4) + bytes(4))


FAREWELL = goaway(h2.LAST_STREAM) + h2.ping(b"goodbye!")


@asynccontextmanager
async def relaying(api: Api) -> AsyncIterator[tuple[Relay, Ends, Ends]]:
    """Yield a relay, and the sockets of its client and its server, both of which the test plays."""
    accepted = asyncio.Queue[Ends]()
    with closing(PrivateAddress()) as address, socket.create_server(("127.0.0.1", 0)) as listening:
        path = address.target.replace("unix-abstract:", "\0").removeprefix("unix:")
        relay = Relay(Port(api.server.build_listener()), address, {})
        async with asyncio.timeout(HANG_S), await asyncio.start_unix_server(lambda *ends: accepted.put(ends), path):
            client = await asyncio.open_connection(*listening.getsockname())
            await asyncio.get_running_loop().connect_accepted_socket(lambda: relay.wire, listening.accept()[0])
            server = await accepted.get()
            try:
                yield relay, client, server
            finally:
                for each in (relay.wire, client[1].transport, server[1].transport):
                    each.abort()


async def pass_on(data: bytes, sender: Ends, receiver: Ends) -> None:
    sender[1].write(data)
    assert await receiver[0].readexactly(len(data)) == data


@pytest.mark.parametrize(
    ("before", "frames"),
    [
        (b"", h2.settings()),
        (h2.settings(), h2.data(1, b"a response", ends=False)),
        (h2.settings(), h2.frame(HEADERS, 0, 1, b"one") + h2.frame(CONTINUATION, END_HEADERS, 1, b"block")),
    ],
    ids=["preface", "frame", "header block"],
)
async def test_goaway_interrupts_nothing_that_the_server_has_begun(api: Api, before: bytes, frames: bytes) -> None:
    async with relaying(api) as (relay, client, server):
        await pass_on(before + frames[: bool(before)], server, client)
        relay.go_away(HANG_S)
        for byte in frames[bool(before) :]:
            await pass_on(bytes((byte,)), server, client)
        assert await client[0].readexactly(len(FAREWELL)) == FAREWELL


@pytest.mark.parametrize("acks", [True, False])
async def test_connection_closes_once_each_call_is_answered_or_reset(api: Api, acks: bool) -> None:
    async with relaying(api) as (relay, client, server):
        await pass_on(h2.settings(), server, client)
        for byte in h2.PREFACE + b"".join(h2.headers(stream, IS_LEADER) for stream in (1, 3, 5, 6)):
            await pass_on(bytes((byte,)), client, server)
        relay.go_away(HANG_S if acks else 0.0)
        assert await client[0].readexactly(len(FAREWELL)) == FAREWELL
        await pass_on(h2.headers(7, IS_LEADER) + (h2.ping(b"goodbye!", is_ack=True) if acks else b""), client, server)
        await pass_on(h2.reset(1), client, server)
        await pass_on(h2.reset(3), server, client)
        for stream in (7, 5):
            await pass_on(h2.frame(HEADERS, END_STREAM | END_HEADERS, stream, b"trailers"), server, client)
        assert await client[0].read() == goaway(7)
        assert await server[0].read() == b""


@pytest.mark.slow
@pytest.mark.parametrize("from_client", [True, False])
async def test_side_that_does_not_read_holds_back_the_other_and_loses_nothing(api: Api, from_client: bool) -> None:
    chunk, sent = h2.frame(0, 0, 1, bytes(range(256)) * 1024), 0
    async with relaying(api) as (_, client, server):
        await pass_on(h2.PREFACE, client, server)
        (_, writer), (reader, _) = (client, server) if from_client else (server, client)
        while True:
            writer.write(chunk)
            sent += 1
            assert sent * len(chunk) < 64 * limits.MIB, "more than the sockets can hold"
            try:
                await asyncio.wait_for(writer.drain(), 0.2)
            except TimeoutError:
                break
        assert await reader.readexactly(sent * len(chunk)) == chunk * sent


@pytest.mark.parametrize("is_abstract", {private_address._HAS_ABSTRACT_NAMES, False})
async def test_only_relayed_calls_are_served(monkeypatch: pytest.MonkeyPatch, is_abstract: bool) -> None:
    """Any other call would have bypassed TLS."""
    monkeypatch.setattr(private_address, "_HAS_ABSTRACT_NAMES", is_abstract)
    async with serving_api(engine="grpcio") as api:
        engine = api.server.engine
        async with api.client() as client, grpc.aio.insecure_channel(engine._address.target) as direct:
            assert await client.is_leader()
            with pytest.raises(grpc.aio.AioRpcError, match="the connection is closed"):
                await direct.unary_unary(IS_LEADER)(b"", timeout=HANG_S)
        await wait_for(lambda: not (engine._relays or engine._shared.connections), what="the end of the relay")
