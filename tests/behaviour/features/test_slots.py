"""The slots that a worker's queues share (T-14), over plain AMQP and in the Python client."""

import asyncio

import pytest

from sybline.client.consuming import slots as client_slots
from sybline.client.consuming.slots import SharedSlots
from sybline.client.errors import BrokerError
from tests.support.python_client import connect, renew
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
    [{}, {"slots": -1}, {"slots": 1, "order": "a"}, {"slots": 1, "order": [1]}, {"slots": 1, "order": ["a"] * 101}],
)
async def test_invalid_slots_close_the_channel(amqp, arguments) -> None:
    reply = await (await amqp.channel()).ask("queue.declare", queue=SLOTS, arguments=arguments)
    assert reply["reply_code"] == 406


async def share_one_slot(broker, order: str):
    """Return the slots, and a consumer for each of the queues a and b, which have two messages each."""
    slots, consumers = SharedSlots(), []
    for queue in "ab":
        await broker.create_queue(queue)
        for _ in range(2):
            await broker.publish(queue, queue.encode())
        consumers.append(broker.consume(queue, prefetch=2))
        consumers[-1].subscription.share_slots(slots)
    slots.change(1, list(order))
    return slots, *consumers


async def test_grpc_consumers_wait_for_each_other_and_keep_their_slot_when_they_resume(amqp) -> None:
    async with connect(amqp.api) as broker:
        _, a, b = await share_one_slot(broker, "ba")
        assert await a.receive(0.1) is None
        running = await b.receive()
        await renew(amqp.api, b)
        assert await a.receive(0.1) is None
        b.set_prefetch(0)  # It has credit left.
        await running.ack()
        assert (await a.receive()).body == b"a"
        assert (await broker.queue_info("b")).ready == 1


async def test_grpc_consumer_that_does_not_open_holds_the_others_only_briefly(amqp, monkeypatch) -> None:
    monkeypatch.setattr(client_slots, "_JOIN_S", 0.01)
    async with connect(amqp.api) as broker:
        _, a, _b = await share_one_slot(broker, "ba")
        assert await a.receive()


async def test_grpc_consumers_follow_each_other_to_another_connection(amqp) -> None:
    async with connect(amqp.api) as broker:
        slots, a, b = await share_one_slot(broker, "ba")
        while slots._calls[a.subscription] is None:
            await a.receive(0.01)
        members = a.subscription._connection.members
        members.retire_channel(members.get().channel)
        assert await b.receive()
        assert {each.channel for each in slots._calls.values()} == {members.get().channel}


async def test_grpc_slots_with_too_many_queues_are_rejected(amqp) -> None:
    async with connect(amqp.api) as broker:
        _, a, _b = await share_one_slot(broker, "a" * 101)
        with pytest.raises(BrokerError, match="order lists 101 queues"):
            await asyncio.wait_for(a.receive(), 10)
