"""The metadata of delivered and peeked messages: destination, priority, group, history and timestamps."""

from typing import Any

import grpc
import pytest

from sybline import limits
from sybline.api import fetching
from sybline.state_machine.commands import AddBinding, DeclareExchange, DeclareQueue, SetClock
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.queues.structures.moves import COPY
from sybline.state_machine.replies import Done
from sybline.v1 import mq_pb2, mq_pb2_grpc, queues_pb2, queues_pb2_grpc
from sybline.v1 import streams_pb2 as pb
from tests.support.api_server import Api
from tests.support.client import Client
from tests.support.streams import READ_S, bodies_of, frame, publish_frame, receive, routed_frame, stream
from tests.support.waiting import HANG_S, wait_for

pytestmark = pytest.mark.usefixtures("queue")


def declare(api: Api, name: str, key: str = "", *, dead_letters: bool = False, **features: Any) -> None:
    command = DeclareQueue(api.admin, name, key or name, 100_000, -1, dead_letters, features=QueueFeatures(**features))
    assert api.log.apply(command) == Done()


def bind_to_events(api: Api) -> None:
    assert api.log.apply(DeclareExchange(api.admin, "events", "topic")) == Done()
    assert api.log.apply(AddBinding(api.admin, "events", "#", "q")) == Done()


async def first_response(client: Client, queue: str, credit: int = 100) -> pb.ConsumeResponse:
    async with stream(client, "Consume") as consume:
        await consume.write(pb.ConsumeRequest(queue=queue, credit=credit))
        response: pb.ConsumeResponse = await consume.read()
        await consume.call.done_writing()
        await consume.read_all()
        return response


async def call(client: Client, method: str, **fields: Any) -> Any:
    request = getattr(queues_pb2, f"{method}Request")(**fields)
    stub = queues_pb2_grpc.QueuesStub(client.channel)
    return await getattr(stub, method)(request, metadata=client.metadata, timeout=READ_S)


async def test_message_metadata_and_empty_bodies_survive_compaction(api: Api, client: Client) -> None:
    bind_to_events(api)
    request = routed_frame(
        1,
        *(b"x" * 1_000, b"", b"", b"a", b"bb"),
        to=[("", "q"), ("events", "q"), ("events", "")],
        key_numbers=[0, 0, 1, 2, 0],
        priorities=[0, 1, 200, 0, 0],
        groups=["", "gone", "", "g", ""],
        headers=[pb.Headers(), pb.Headers(texts={"h": "1"})],
        header_numbers=[0, 0, 1, 0, 0],
    )
    assert not (await publish_frame(client, request)).refusals
    await client.batch_ack("q", [id_ for id_, _ in await client.fetch("q", 2)])
    assert api.log.compact() > 900
    api.server.services.bodies._cache.clear()

    response = await first_response(client, "q")
    assert bodies_of(response) == [b"", b"a", b"bb"]
    destinations = [response.destinations[number] for number in response.destination_numbers]
    assert [(each.exchange, each.routing_key) for each in destinations] == [("events", "q"), ("events", ""), ("", "q")]
    assert (response.priorities, response.groups) == ([200, 0, 0], ["", "g", ""])
    assert [dict(response.headers[number].texts) for number in response.header_numbers] == [{"h": "1"}, {}, {}]


async def test_delivery_omits_the_routing_key_only_if_it_equals_the_queue_name(api: Api, client: Client) -> None:
    declare(api, "other", "q")
    await client.publish("q", b"x")
    plain, other = await first_response(client, "q"), await first_response(client, "other")
    assert not any((plain.destinations, plain.destination_numbers, plain.priorities, plain.groups))
    assert (other.destinations, other.destination_numbers) == ([pb.Destination(routing_key="q")], [])


async def test_routing_keys_and_group_names_count_toward_the_consume_response_size_limit(
    api: Api, client: Client
) -> None:
    bind_to_events(api)
    rows, messages = limits.MARKED_ROWS_MAX, 3 * limits.MARKED_ROWS_MAX
    for first in range(0, messages, rows):
        names = [f"{number:255}".replace(" ", "n") for number in range(first, first + rows)]
        to = [("events", name) for name in names]
        await publish_frame(
            client, routed_frame(1 + first, *[b"x"] * rows, to=to, key_numbers=range(rows), groups=names)
        )
    assert 0 < len((await first_response(client, "q", messages)).ids) < messages


async def test_timestamps_use_the_cluster_wall_clock(api: Api, client: Client) -> None:
    declare(api, "short", dead_letters=True, message_ttl_ms=1_000)
    api.log.apply(SetClock(70_000))
    published_ms = api.log.now_ms() + 70_000
    await client.publish("short", b"x")
    api.log.advance(2)
    api.log.apply(SetClock(90_000))
    api.log.advance(1)
    response = await first_response(client, "short-dlq")
    assert response.published_ms == [published_ms]
    [dead_letter] = response.dead_letters
    assert [(each.queue, each.reason, each.count) for each in dead_letter.deaths] == [("short", "expired", 1)]
    assert dead_letter.deaths[0].at_ms == dead_letter.last_failed_ms >= published_ms + 1_000
    assert (await call(client, "RedriveMessages", name="short-dlq", reason="overflow")).moved == 0
    assert (await call(client, "RedriveMessages", name="short-dlq", reason="expired")).moved == 1


async def test_message_dead_lettered_from_several_queues_gets_a_distinct_id_per_copy(api: Api, client: Client) -> None:
    for name in ("one", "two", "three"):
        declare(api, name, "all", dead_letter_routing_key="q", message_ttl_ms=1_000)
    await publish_frame(client, frame(1, b"a", b"bb", key="all"))
    api.log.advance(2)
    expected = [b"a"] * 3 + [b"bb"] * 3
    peeked = (await call(client, "PeekMessages", name="q")).messages
    assert sorted(each.body for each in peeked) == expected
    assert sum(each.id >= COPY for each in peeked) == 4
    [found] = (await call(client, "PeekMessages", name="q", id=peeked[-1].id)).messages
    assert found.body == peeked[-1].body

    fetched = await client.fetch("q", 4)
    await client.batch_ack("q", [id_ for id_, _ in fetched])
    async with stream(client, "Consume") as consume:
        await consume.write(pb.ConsumeRequest(queue="q", credit=10))
        ids, bodies = await receive(consume, 2)
        await consume.write(pb.ConsumeRequest(done=pb.MessageRanges(ids=ids)))
        assert (await consume.read()).answered_too_late == 0
    assert [body for _, body in fetched] + bodies == [each.body for each in peeked]
    assert not (await call(client, "PeekMessages", name="q")).messages


async def test_peek_shows_message_options_and_the_ready_blocked_or_scheduled_state(api: Api, client: Client) -> None:
    now_ms = api.log.now_ms()
    options = {"groups": ["g", "g", ""], "ttls_ms": [9_000, 0, 0], "delays_ms": [0, 0, 5_000], "priorities": [0, 3, 0]}
    await publish_frame(client, routed_frame(1, b"first", b"second", b"", **options))
    peeked = (await call(client, "PeekMessages", name="q")).messages
    assert {each.destination.routing_key for each in peeked} == {"q"}
    assert {e.body: (e.state, e.group, e.priority, e.ready_at_ms, e.expires_at_ms) for e in peeked} == {
        b"first": (queues_pb2.MESSAGE_STATE_READY, "g", 0, 0, now_ms + 9_000),
        b"second": (queues_pb2.MESSAGE_STATE_BLOCKED, "g", 3, 0, 0),
        b"": (queues_pb2.MESSAGE_STATE_SCHEDULED, "", 0, now_ms + 5_000, 0),
    }


async def test_fetch_from_a_single_active_consumer_queue_is_rejected_even_if_it_is_empty(
    api: Api, client: Client
) -> None:
    declare(api, "single", single_active_consumer=True)
    with pytest.raises(grpc.aio.AioRpcError, match="single_active_consumer") as error:
        await client.fetch("single")
    assert error.value.code() is grpc.StatusCode.FAILED_PRECONDITION


async def test_empty_fetches_keep_a_queue_from_expiring(api: Api, client: Client) -> None:
    declare(api, "idle", expires_ms=10_000)
    for _ in range(4):
        api.log.advance(6)
        assert await client.fetch("idle") == []
    api.log.advance(20)
    assert api.log.machine.queue("idle") is None


@pytest.mark.slow
async def test_long_poll_keeps_a_queue_from_expiring(api: Api, client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fetching, "_POLL_REPORT_S", HANG_S)
    declare(api, "idle", expires_ms=1_000)
    request = mq_pb2.RequestMessageData(queueName="idle", amount=1)
    stub = mq_pb2_grpc.MQEndpointsStub(client.channel)
    polling = stub.GetMessages(request, metadata=(*client.metadata, ("syb-wait-ms", "20000")))
    await wait_for(lambda: api.waiting("idle"), what="the fetch waits")
    for _ in range(3):
        api.log.proposed.clear()
        api.log.advance(0.7)
        await wait_for(lambda: api.log.proposed, what="the fetch notes its use", deadline_s=15)
    await client.publish("idle", b"x")
    assert [each.data for each in (await polling).messages] == [b"x"]


async def test_exclusive_queue_accepts_a_second_consume_rpc_only_with_the_same_subscription_name(
    api: Api, client: Client
) -> None:
    declare(api, "mine", exclusive=True, overflow="skip")
    request = pb.ConsumeRequest(queue="mine", subscription="s", keepalive=True)
    async with stream(client, "Consume") as first, stream(client, "Consume") as second:
        await first.write(request)
        await first.read()
        await second.write(request)
        assert await second.read() == pb.ConsumeResponse()
        async with stream(client, "Consume") as other:
            await other.write(pb.ConsumeRequest(queue="mine", subscription="t"))
            assert (await other.fails_with())[0] is grpc.StatusCode.FAILED_PRECONDITION
