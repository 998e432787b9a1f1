"""One stream of sybline.v1.Streams to a member, and the requests and answers on it."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import Any

import grpc
import pytest

from sybline.v1 import streams_pb2 as pb
from tests.support.client import Client

READ_S = 60.0
PRODUCER = b"p" * 16


class Stream:
    """One stream, with a deadline for each answer."""

    def __init__(self, call: Any) -> None:
        self.call = call

    async def write(self, request: Any) -> None:
        await self.call.write(request)

    async def read(self) -> Any:
        async with asyncio.timeout(READ_S):
            return await self.call.read()

    async def read_all(self) -> None:
        while await self.read() is not grpc.aio.EOF:
            pass

    async def fails_with(self) -> tuple[grpc.StatusCode, str]:
        with pytest.raises(grpc.aio.AioRpcError) as error:
            await self.read_all()
        return error.value.code(), error.value.details() or ""


@asynccontextmanager
async def stream(client: Client, method: str) -> AsyncIterator[Stream]:
    request, response = getattr(pb, f"{method}Request"), getattr(pb, f"{method}Response")
    opened = client.channel.stream_stream(
        f"/sybline.v1.Streams/{method}",
        request_serializer=request.SerializeToString,
        response_deserializer=response.FromString,
    )(metadata=client.metadata)
    try:
        yield Stream(opened)
    finally:
        opened.cancel()


def frame(sequence: int, *bodies: bytes, key: str = "q", **more: Any) -> pb.PublishRequest:
    return pb.PublishRequest(
        producer=PRODUCER,
        sequence=sequence,
        routing_keys=[key],
        sizes=map(len, bodies),
        bodies=b"".join(bodies),
        **more,
    )


def routed_frame(sequence: int, *bodies: bytes, to: Sequence[tuple[str, str]] = (("", "q"),), **more: Any) -> Any:
    """Return a frame with destinations, each given as exchange and routing key."""
    request = frame(sequence, *bodies, **more)
    request.ClearField("routing_keys")
    request.destinations.extend(pb.Destination(exchange=exchange, routing_key=key) for exchange, key in to)
    return request


async def publish_frame(client: Client, request: pb.PublishRequest) -> pb.PublishResponse:
    """Publish one frame on a stream of its own, and return the response."""
    async with stream(client, "Publish") as publish:
        await publish.write(request)
        response: pb.PublishResponse = await publish.read()
        return response


def bodies_of(response: pb.ConsumeResponse) -> list[bytes]:
    found, at = [], 0
    for count, size in zip(response.counts, response.sizes, strict=True):
        for _ in range(count):
            found.append(response.bodies[at : at + size])
            at += size
    return found


async def receive(consume: Stream, messages: int) -> tuple[list[int], list[bytes]]:
    """Return the ids and bodies of so many messages."""
    ids: list[int] = []
    bodies: list[bytes] = []
    while len(ids) < messages:
        response = await consume.read()
        ids += [
            n for first, count in zip(response.ids, response.counts, strict=True) for n in range(first, first + count)
        ]
        bodies += bodies_of(response)
    return ids, bodies
