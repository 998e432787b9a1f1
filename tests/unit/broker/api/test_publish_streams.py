"""The Publish RPC on a real gRPC server: confirms, rejections and shutdown."""

import asyncio
import tracemalloc
from contextlib import AsyncExitStack, suppress
from types import SimpleNamespace

import grpc
import pytest

from sybline import limits
from sybline.api.messaging.publish import PublishStream
from sybline.conventions.identities import IN_ORDER_KEY
from sybline.replication.pressure import Resource, ResourceAlarm
from sybline.service.missing_frames import LOST_AFTER_S
from sybline.state_machine.commands import EnqueueFrame
from sybline.v1 import streams_pb2 as pb
from tests.support.api_server import Api
from tests.support.client import Client
from tests.support.cluster import ADMIN
from tests.support.streams import PRODUCER, READ_S, Stream, frame, publish_frame, stream
from tests.support.waiting import wait_for

pytestmark = pytest.mark.usefixtures("queue")


async def test_publisher_confirms_are_cumulative_and_messages_are_stored_in_order(client: Client) -> None:
    async with stream(client, "Publish") as publish:
        await publish.write(frame(1, b"one", b"two"))
        await publish.write(frame(3, b"three"))
        confirmed = 0
        while confirmed < 3:
            confirmed = (await publish.read()).confirmed
        await publish.call.done_writing()
        assert await publish.read() is grpc.aio.EOF
        assert await publish.call.code() is grpc.StatusCode.OK
    assert [body for _, body in await client.fetch("q")] == [b"one", b"two", b"three"]


async def begin_call_with(client: Client, sequence: int) -> grpc.StatusCode:
    async with stream(client, "Publish") as publish:
        await publish.write(frame(sequence, b"early"))
        return (await publish.fails_with())[0]


@pytest.mark.parametrize("stored", [0, 1])
async def test_frame_that_overtakes_another_call_is_resent_under_the_same_producer(
    api: Api, client: Client, stored: int
) -> None:
    if stored:
        await publish_frame(client, frame(1, b"one"))
    for late in (stored + 1, stored + 2):
        assert [await begin_call_with(client, late + 1) for _ in range(2)] == [grpc.StatusCode.UNAVAILABLE] * 2
        await publish_frame(client, frame(late, b"late"))
        api.log.advance(LOST_AFTER_S)


async def test_publisher_starts_over_if_its_resends_do_not_bring_the_missing_frame(api: Api, client: Client) -> None:
    assert await begin_call_with(client, 3) is grpc.StatusCode.UNAVAILABLE
    api.log.advance(LOST_AFTER_S)
    assert await begin_call_with(client, 3) is grpc.StatusCode.ABORTED


async def test_publisher_whose_calls_never_overtake_starts_over_at_once(client: Client) -> None:
    client.metadata = (*client.metadata, (IN_ORDER_KEY, "true"))
    assert await begin_call_with(client, 3) is grpc.StatusCode.ABORTED


async def test_frames_without_a_producer_id_stay_in_order_when_the_first_proposal_is_delayed(
    api: Api, client: Client
) -> None:
    propose, delays_s = api.log.propose, [0.1]

    async def delay_first(command, *, deadline_s):
        await asyncio.sleep(delays_s.pop() if delays_s else 0)
        return await propose(command, deadline_s=deadline_s)

    async with stream(client, "Publish") as publish:
        api.log.propose = delay_first
        for body in (b"1", b"2"):
            await publish.write(pb.PublishRequest(routing_keys=["q"], sizes=[1], bodies=body))
            await wait_for(lambda: not delays_s, what="the first frame is proposed")
        while (await publish.read()).confirmed < 2:
            pass
    assert [body for _, body in await client.fetch("q")] == [b"1", b"2"]


async def test_rejected_message_does_not_fail_the_other_messages(client: Client) -> None:
    async with stream(client, "Publish") as publish:
        request = pb.PublishRequest(
            producer=PRODUCER,
            sequence=1,
            routing_keys=["q", "nowhere"],
            key_numbers=[0, 1, 0, 0],
            headers=[pb.Headers(), pb.Headers(texts={"": "unnamed"})],
            header_numbers=[0, 0, 1, 0],
            sizes=[1, 1, 1, 1],
            bodies=b"abcd",
        )
        await publish.write(request)
        response = await publish.read()
        assert response.confirmed == 4
        assert [(r.sequence, r.count, r.code, r.reason) for r in response.refusals] == [
            (2, 1, "NOT_FOUND", "KEY_NOT_FOUND"),
            (3, 1, "INVALID_ARGUMENT", "INVALID_ARGUMENT"),
        ]
    assert [body for _, body in await client.fetch("q")] == [b"a", b"d"]


async def test_resent_frame_is_stored_once(client: Client) -> None:
    for _ in range(2):
        async with stream(client, "Publish") as publish:
            await publish.write(frame(1, b"one"))
            assert (await publish.read()).confirmed == 1
    assert len(await client.fetch("q")) == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    ("request_", "text"),
    [
        (
            frame(2, b"x", counts=[1, 1]),
            "sizes, key_numbers and counts must have the same non-zero length, not 1, 1 and 2",
        ),
        (frame(1, b"x", key_numbers=[1]), "routing key index 1 is out of range"),
        (frame(1, b"x", counts=[2]), "bodies have 1 bytes, but the sizes add up to 2"),
        (frame(1, b"x", counts=[0]), "each entry of counts must be at least 1"),
        (frame(1), "sizes, key_numbers and counts must have the same non-zero length, not 0, 0 and 0"),
        (frame(1, b"x", header_numbers=[1]), "header set index 1 is out of range"),
        (
            frame(1, b"x", headers=[pb.Headers()], header_numbers=[0, 0]),
            "sizes and header_numbers must have the same length, not 1 and 2",
        ),
        (pb.PublishRequest(producer=b"p" * 65), "producer id of 65 bytes exceeds the limit of 64"),
        (frame(2**64 - 1, b"x", b"y"), f"producer sequence number {2**64} exceeds the limit of {2**63 - 1}"),
        (frame(1, b"x", key="k" * 256), "routing key of 256 characters exceeds the limit of 255 bytes"),
        (
            pb.PublishRequest(sequence=1, routing_keys=map(str, range(1_001)), sizes=[1], bodies=b"x"),
            "publish frame has 1001 routing keys; the limit is 1000",
        ),
    ],
)
async def test_malformed_frame_fails_the_publish_rpc_with_the_cause(
    client: Client, request_: pb.PublishRequest, text: str
) -> None:
    async with stream(client, "Publish") as publish:
        await publish.write(request_)
        assert await publish.fails_with() == (grpc.StatusCode.INVALID_ARGUMENT, text)
    assert await client.fetch("q") == []


async def test_disk_alarm_fails_the_publish_rpc_with_the_alarm_reason(api: Api, client: Client) -> None:
    api.log.short = ResourceAlarm(2, Resource.DISK)
    async with stream(client, "Publish") as publish:
        await publish.write(frame(1, b"x"))
        assert await publish.fails_with() == (grpc.StatusCode.RESOURCE_EXHAUSTED, "disk is almost full on member 2")


async def test_streaming_rpc_without_a_session_is_rejected(client: Client) -> None:
    client.metadata = ()
    async with stream(client, "Publish") as publish:
        assert await publish.fails_with() == (grpc.StatusCode.UNAUTHENTICATED, "no valid auth token provided")


async def test_open_streaming_rpcs_are_limited_per_user(
    api: Api, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "LONG_CALLS_PER_USER_MAX", 1)
    async with stream(client, "Publish") as publish:
        await publish.write(frame(1, b"x"))
        await publish.read()
        async with stream(client, "Publish") as further:
            code, text = await further.fails_with()
            assert code is grpc.StatusCode.RESOURCE_EXHAUSTED
            assert (
                text
                == f"limit reached: 1 open streaming RPCs and waiting calls on this member, 1 of them of user '{ADMIN}'"
            )
        await publish.call.done_writing()
        await publish.read_all()
    async with stream(client, "Publish") as publish:
        await publish.write(frame(2, b"y"))
        assert (await publish.read()).confirmed == 2


async def test_publisher_of_large_messages_gets_backpressure(api: Api, client: Client) -> None:
    large = b"x" * 4_000_000
    frames = 10
    async with stream(client, "Publish") as publish:
        api.log.released.clear()
        writing = asyncio.create_task(write_all(publish, [frame(1 + n, large) for n in range(frames)]))
        await wait_for(lambda: len(taken_frames(api)) == 3, what="frames are taken", deadline_s=READ_S)
        for _ in range(20):  # enough time to read another frame
            with pytest.raises(grpc.aio.AioRpcError, match="cannot be empty"):
                await client.create_queue("")
        assert len(taken_frames(api)) == 3
        api.log.released.set()
        while (await publish.read()).confirmed < frames:
            pass
        await writing


@pytest.mark.slow
async def test_unread_data_of_a_streaming_rpc_is_bounded(api: Api, client: Client) -> None:
    body, sent = b"x" * 500_000, 0
    async with stream(client, "Publish") as publish:
        for number in range(1, 100):  # gRPC learns how much the connection carries
            await publish.write(frame(number, body))
            while (await publish.read()).confirmed < number:
                pass
        api.log.released.clear()
        with suppress(TimeoutError):
            while True:
                async with asyncio.timeout(0.5):
                    await publish.write(frame(100 + sent, body))
                sent += 1
        api.log.released.set()
    assert sent * len(body) < limits.FRAMES_IN_HAND_BYTES_MAX + 2 * limits.UNREAD_BYTES + len(body)


async def write_all(publish: Stream, frames: list[pb.PublishRequest]) -> None:
    for each in frames:
        await publish.write(each)


def taken_frames(api: Api) -> list[EnqueueFrame]:
    return [command for command in api.log.proposed if isinstance(command, EnqueueFrame)]


async def test_idle_publish_rpc_does_not_keep_its_last_frame_in_memory(client: Client) -> None:
    unnamed = pb.Headers(texts={"": "x"})  # so the message does not come into the log, which would keep it
    async with AsyncExitStack() as stack:
        tracemalloc.start()
        stack.callback(tracemalloc.stop)
        for _ in range(10):
            publish = await stack.enter_async_context(stream(client, "Publish"))
            await publish.write(frame(1, b"x" * 1_000_000, headers=[unnamed]))
            assert (await publish.read()).refusals
        assert tracemalloc.get_traced_memory()[0] < 5_000_000


async def test_frame_arriving_after_its_rpc_ended_is_read_and_discarded(api: Api) -> None:
    """Otherwise gRPC would never free it."""
    is_reading, arrives, is_read = asyncio.Event(), asyncio.Event(), asyncio.Event()

    async def read() -> bytes:
        is_reading.set()
        await arrives.wait()
        is_read.set()
        return frame(1, b"x").SerializeToString()

    call = SimpleNamespace(context=SimpleNamespace(read=read), caller=None)
    publish = PublishStream(api.server.services, call)
    serving = asyncio.create_task(publish.serve())
    await is_reading.wait()
    publish.end()
    await serving
    before = len(api.log.proposed)
    arrives.set()
    async with asyncio.timeout(READ_S):
        await is_read.wait()
    await asyncio.sleep(0)
    assert len(api.log.proposed) == before
