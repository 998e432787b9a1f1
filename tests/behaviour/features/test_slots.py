"""The slots that a worker's queues share (T-14), over plain AMQP and gRPC."""

import pytest

from sybline.v1.streams_pb2 import ConsumeRequest, Slots
from tests.support.python_client import connect
from tests.support.streams import receive, stream
from tests.support.tenants import confirming, publish, put_policy

SLOTS = "amq.sybline.slots"


async def set_slots(channel, slots: int, order: str = "") -> None:
    await channel.call("queue.declare", queue=SLOTS, arguments={"slots": slots, "order": list(order)})


async def start_worker(amqp, backlog: str, slots: int = 1, order: str = ""):
    """Return a channel that consumes the queues a, b and c. Each letter of `backlog` is a message of that queue."""
    channel = await confirming(amqp, *"abc")
    for queue in backlog:
        await publish(channel, queue, queue.encode())
    await set_slots(channel, 0)
    for queue in "abc":
        await channel.call("basic.consume", queue=queue)
    await set_slots(channel, slots, order)
    return channel


async def work(channel, messages: int) -> str:
    done = ""
    for _ in range(messages):
        delivery = await channel.receive()
        done += delivery.body.decode()
        channel.send("basic.ack", delivery_tag=delivery["delivery_tag"])
    return done


async def count_ready(channel) -> int:
    return sum([(await channel.call("queue.declare", queue=each, passive=True))["message_count"] for each in "abc"])


async def test_channel_holds_one_message_for_each_slot_whatever_its_qos(amqp) -> None:
    channel = await start_worker(amqp, "aabbcc", slots=0)
    await channel.call("basic.qos", prefetch_count=5)
    assert await count_ready(channel) == 6
    await set_slots(channel, 3)
    for _ in range(3):
        await channel.receive()
    assert await count_ready(channel) == 3


@pytest.mark.parametrize(("order", "expected"), [("", "abcabc"), ("cba", "ccbbaa"), ("c", "ccabab"), ("xb", "bbacac")])
async def test_named_queues_go_first_and_the_others_take_turns(amqp, order: str, expected: str) -> None:
    assert await work(await start_worker(amqp, "aabbcc", order=order), 6) == expected


@pytest.mark.parametrize(
    ("policy", "expected"),
    [({"paused": True}, "aa"), ({"rate-limit": "1/h", "rate-burst": 1}, "caa"), ({"max-unacked": 1}, "cccaa")],
)
async def test_urgent_queue_gets_a_slot_exactly_when_its_limits_allow(amqp, policy, expected: str) -> None:
    put_policy(amqp.api, policy, "^c$")
    assert await work(await start_worker(amqp, "aaccc", order="cba"), len(expected)) == expected


async def test_slot_goes_to_a_later_queue_once_another_worker_has_the_urgent_message(amqp) -> None:
    worker = await start_worker(amqp, "ac", slots=0)
    other = await worker.client.channel()
    await set_slots(other, 0)
    await other.call("basic.consume", queue="c", arguments={"x-priority": 1})
    for channel in (worker, other):
        channel.send("queue.declare", queue=SLOTS, nowait=True, arguments={"slots": 1, "order": ["c"]})
    assert (await work(worker, 1), await work(other, 1)) == ("a", "c")


@pytest.mark.parametrize(
    "arguments",
    [
        *({}, {"slots": -1}, {"slots": 1, "waiting": 1}, {"slots": 1, "waiting": [[1]]}),
        *({"slots": 1, "order": "a"}, {"slots": 1, "order": [1]}, {"slots": 1, "order": ["a"] * 101}),
    ],
)
async def test_invalid_slots_close_the_channel(amqp, arguments) -> None:
    reply = await (await amqp.channel()).ask("queue.declare", queue=SLOTS, arguments=arguments)
    assert reply["reply_code"] == 406


def shared(revision: int, count: int, order: str = "ba", *, withheld: bool = False) -> Slots:
    return Slots(name="worker", revision=revision, count=count, order=list(order), withheld=withheld)


async def test_grpc_consumers_share_a_slot_in_the_order_of_their_queues_unless_one_is_withheld(amqp) -> None:
    async with (
        connect(amqp.api) as broker,
        amqp.api.client() as client,
        stream(client, "Consume") as a,
        stream(client, "Consume") as b,
    ):
        for queue, call in (("a", a), ("b", b)):
            await broker.create_queue(queue)
            await broker.publish_many(queue, [queue.encode()] * 2)
            await call.write(ConsumeRequest(queue=queue, credit=2, slots=shared(1, 0), keepalive=True))
            await call.read()
        await a.write(ConsumeRequest(slots=shared(2, 1)))
        ids, bodies = await receive(b, 1)
        assert (bodies, (await broker.queue_info("a")).leased) == ([b"b"], 0)
        await b.write(ConsumeRequest(slots=shared(3, 1, withheld=True)))
        await b.write(ConsumeRequest(done={"ids": ids, "counts": [1]}))
        assert (await receive(a, 1))[1] == [b"a"]
        assert (await broker.queue_info("b")).ready == 1


async def test_grpc_slots_with_too_many_queues_are_rejected(amqp) -> None:
    async with connect(amqp.api) as broker, amqp.api.client() as client, stream(client, "Consume") as call:
        await broker.create_queue("a")
        await call.write(ConsumeRequest(queue="a", credit=1, slots=shared(1, 1, "a" * 101)))
        assert "order lists 101 queues" in (await call.fails_with())[1]
