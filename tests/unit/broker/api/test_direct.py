"""The fast path of streaming RPCs, which runs in engine callbacks, and its fallback to a task."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from typing import Any, cast

import pytest

from sybline.api.messaging import consume as consume_stream
from sybline.api.messaging.consume import ConsumeStream
from sybline.api.messaging.publish import PublishStream
from sybline.delivery.multiplexer import Multiplexer
from sybline.service.call import Call, Context
from sybline.v1 import streams_pb2 as pb
from tests.support.api_server import Api
from tests.support.client import Client
from tests.support.streams import READ_S, bodies_of, frame
from tests.support.waiting import wait_for

pytestmark = pytest.mark.usefixtures("queue")


class DirectCall:
    """The context of a stream. It records each response, and whether a callback or a task has written it."""

    serving: "asyncio.Task[None]"

    def __init__(self, client: Client) -> None:
        self.invocation_metadata = lambda: client.metadata
        self.time_remaining = lambda: None
        self.peer = lambda: "ipv4:127.0.0.1:1"
        self.is_backed_up = False
        self._requests = asyncio.Queue[bytes]()
        self._responses = asyncio.Queue[tuple[str, bytes]]()

    def send(self, request: Any) -> None:
        self._requests.put_nowait(request.SerializeToString())

    async def receive(self, kind: Any) -> tuple[str, Any]:
        async with asyncio.timeout(READ_S):
            writer, response = await self._responses.get()
        return writer, kind.FromString(response)

    async def read(self) -> bytes:
        return await self._requests.get()

    async def read_each(self, take: Callable[[bytes], bool]) -> bool:
        while take(await self.read()):
            pass
        return True

    def try_write(self, response: bytes) -> bool:
        if not self.is_backed_up:
            is_own_task = "Stream." in repr(asyncio.current_task())  # The log in memory commits in a task too.
            self._responses.put_nowait(("task" if is_own_task else "callback", response))
        return not self.is_backed_up

    async def write(self, response: bytes) -> None:
        self._responses.put_nowait(("task", response))


@asynccontextmanager
async def opened(api: Api, client: Client, kind: type[PublishStream | ConsumeStream]) -> AsyncIterator[DirectCall]:
    context, services = DirectCall(client), api.server.services
    call = Call(cast("Context", context), api.clock, api.clock.monotonic_s())
    call.caller = await services.gate.find_caller(call)
    context.serving = asyncio.create_task(kind(services, call).serve())
    try:
        yield context
    finally:
        if context.serving.cancel():
            with suppress(asyncio.CancelledError):
                await context.serving


@asynccontextmanager
async def consuming(api: Api, client: Client) -> AsyncIterator[DirectCall]:
    async with opened(api, client, ConsumeStream) as consume:
        consume.send(pb.ConsumeRequest(queue="q", credit=1))
        await wait_for(lambda: api.waiting("q") == 1, what="the consumer waits")
        yield consume


@pytest.mark.parametrize(("is_backed_up", "expected"), [(False, "callback"), (True, "task")])
async def test_single_message_is_confirmed_and_delivered_inline_unless_the_rpc_has_write_backpressure(
    api: Api, client: Client, is_backed_up: bool, expected: str
) -> None:
    async with consuming(api, client) as consume, opened(api, client, PublishStream) as publish:
        consume.is_backed_up = publish.is_backed_up = is_backed_up
        publish.send(frame(1, b"one"))
        assert await publish.receive(pb.PublishResponse) == (expected, pb.PublishResponse(confirmed=1))
        writer, delivered = await consume.receive(pb.ConsumeResponse)
        assert (writer, bodies_of(delivered)) == (expected, [b"one"])


async def test_publish_confirm_lists_invalid_messages_and_is_cumulative_over_pipelined_frames(
    api: Api, client: Client
) -> None:
    async with opened(api, client, PublishStream) as publish:
        publish.send(frame(1, b"one", b""))
        _, response = await publish.receive(pb.PublishResponse)
        assert (response.confirmed, [each.sequence for each in response.refusals]) == (2, [2])
        publish.send(frame(3, b"three"))
        publish.send(frame(4, b"four"))
        assert (await publish.receive(pb.PublishResponse))[1].confirmed == 4


async def test_message_whose_body_needs_a_disk_read_is_delivered_by_the_rpc_task_instead_of_inline(
    api: Api, client: Client
) -> None:
    api.log.disk_answers.clear()
    async with consuming(api, client) as consume:
        await client.publish("q", b"cold")
        await wait_for(lambda: api.log.machine.queue("q").leased, what="the message is leased")
        api.log.disk_answers.set()
        writer, delivered = await consume.receive(pb.ConsumeResponse)
        assert (writer, bodies_of(delivered)) == ("task", [b"cold"])


async def test_exception_in_a_delivery_fails_only_its_consume_rpc(
    api: Api, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(consume_stream, "fill_response", lambda *_: 1 // 0)
    async with consuming(api, client) as consume:
        await client.publish("q", b"one")
        with pytest.raises(ZeroDivisionError):
            await asyncio.wait_for(consume.serving, READ_S)
    await wait_for(lambda: api.log.machine.queue("q").ready, what="the message is requeued")
    assert [body for _, body in await client.fetch("q")] == [b"one"]


async def test_busy_member_confirms_the_last_consumer_ack_even_if_no_delivery_follows(
    api: Api, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Multiplexer, "is_busy", True)
    async with consuming(api, client) as consume:
        for _ in range(3):
            await client.publish("q", b"one")
            delivered = pb.ConsumeResponse()
            while not delivered.ids:
                _, delivered = await consume.receive(pb.ConsumeResponse)
            consume.send(pb.ConsumeRequest(done=pb.MessageRanges(ids=delivered.ids), credit=1))
            await wait_for(lambda: not api.log.machine.queue("q").leased, what="the ack is committed")
        assert (await consume.receive(pb.ConsumeResponse))[1].answered == 4
