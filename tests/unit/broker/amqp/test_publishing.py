"""Publishing: what a confirm, a nack and a return mean, also while the cluster fails."""

import pytest

from sybline import limits
from sybline.delivery.in_flight import LARGE_BYTES
from sybline.errors import DeadlinePassed, NoLeader, Overloaded
from sybline.replication.pressure import Resource, ResourceAlarm
from sybline.state_machine.commands import DeclareQueue, EnqueueFrame
from tests.support.amqp import Amqp, Channel
from tests.unit.broker.amqp.steps import (
    confirms,
    counts,
    drain,
    ending,
    fill,
    ping,
    proposed,
    settle,
    take,
    until,
    with_queue,
)

DISK_ALARM = ResourceAlarm(2, Resource.DISK)
SIZES = pytest.mark.parametrize("size", [1, 2 * LARGE_BYTES], ids=["small", "large"])


async def confirming(member: Amqp, **declared: object) -> Channel:
    channel = await with_queue(member, **declared)
    await channel.call("confirm.select")
    return channel


def create_small_queue(member: Amqp) -> None:
    """Create a queue for two messages as an administrator would, so that it rejects further ones."""
    member.api.log.apply(DeclareQueue(member.api.admin, "small", "small", 2, 0, dead_letter=False))


@SIZES
async def test_a_confirm_comes_only_after_the_commit(member: Amqp, size: int) -> None:
    channel = await confirming(member)
    member.api.log.released.clear()
    channel.publish("q", bytes(size))
    await until(lambda: proposed(member, EnqueueFrame))
    await ping(channel)
    assert (list(channel.inbox), counts(member)) == ([], (0, 0))
    member.api.log.released.set()
    assert (await confirms(channel, 1), counts(member)) == (["ack"], (1, 0))


async def test_publishes_during_a_commit_are_batched_into_the_next_commit_in_order(member: Amqp) -> None:
    first = await confirming(member)
    second = await first.client.channel()
    await second.call("confirm.select")
    member.api.log.released.clear()
    first.publish("q", b"0")
    await until(lambda: proposed(member, EnqueueFrame))
    for number in range(1, 7):
        (first, second)[number % 2].publish("q", b"%d" % number)
        await ping(first)
    member.api.log.released.set()
    assert (await confirms(first, 4), await confirms(second, 3)) == (["ack"] * 4, ["ack"] * 3)
    assert len(proposed(member, EnqueueFrame)) == 2
    assert await drain(first) == [b"%d" % number for number in range(7)]


async def test_more_publishes_than_fit_in_one_batch_are_all_confirmed(member: Amqp) -> None:
    channel, count = await confirming(member, arguments={"x-max-priority": 3}), limits.MARKED_ROWS_MAX + 5
    member.api.log.released.clear()
    for number in range(count):
        channel.publish("q", priority=number % 2)
    await until(lambda: proposed(member, EnqueueFrame))
    member.api.log.released.set()
    assert (await confirms(channel, count), counts(member)) == (["ack"] * count, (count, 0))


@SIZES
async def test_publish_with_unknown_outcome_closes_the_connection_without_a_nack(member: Amqp, size: int) -> None:
    channel = await confirming(member)
    member.api.log.released.clear()
    member.api.log.lost_reply = DeadlinePassed("not applied in time")
    channel.publish("q", bytes(size))
    await until(lambda: proposed(member, EnqueueFrame))
    channel.publish("q", b"later")
    await ping(channel)
    member.api.log.released.set()
    assert ending(await channel.receive()) == ("connection", 320)
    assert (counts(member), len(proposed(member, EnqueueFrame))) == ((1, 0), 1)


@SIZES
async def test_publish_batch_rejected_by_overload_is_retried_ahead_of_later_messages(member: Amqp, size: int) -> None:
    channel = await confirming(member)
    member.api.log.error = Overloaded("pending proposals")
    channel.publish("q", bytes(size))
    await until(lambda: proposed(member, EnqueueFrame))
    channel.publish("q", b"later")
    await until(lambda: len(proposed(member, EnqueueFrame)) > 3)
    member.api.log.error = None
    assert await confirms(channel, 2) == ["ack", "ack"]
    assert await drain(channel) == [bytes(size), b"later"]


async def test_publish_without_a_leader_is_retried_until_its_deadline_and_then_closes_the_connection(
    member: Amqp,
) -> None:
    channel = await confirming(member)
    member.api.log.error = NoLeader()
    channel.publish("q", b"1")
    await until(lambda: len(proposed(member, EnqueueFrame)) > 1)
    member.api.clock.now_s += limits.CALL_DEADLINE_S_DEFAULT
    assert ending(await channel.receive()) == ("connection", 320)
    assert counts(member) == (0, 0)


@SIZES
async def test_resource_alarm_blocks_publishers_but_not_consumers(member: Amqp, size: int) -> None:
    worker, channel = await with_queue(member, b"earlier"), await confirming(member)
    member.api.log.short = DISK_ALARM
    channel.publish("q", bytes(size))
    blocked = await channel.client.control.receive()
    assert (blocked.name, blocked["reason"]) == ("connection.blocked", "disk is almost full on member 2")
    assert await drain(worker) == [b"earlier"]
    member.api.log.short = None
    assert (await channel.client.control.receive()).name == "connection.unblocked"
    assert (await confirms(channel, 1), await drain(worker)) == (["ack"], [bytes(size)])


async def test_client_without_the_blocked_capability_gets_no_notification(member: Amqp) -> None:
    channel = await member.channel(properties={"capabilities": {}})
    await fill(channel, "q")
    member.api.log.short = DISK_ALARM
    channel.publish("q", b"1")
    await ping(channel)
    assert counts(member) == (0, 0)
    member.api.log.short = None
    await settle(channel)
    assert (counts(member), list(channel.client.control.inbox)) == ((1, 0), [])


async def test_each_message_of_a_partly_rejected_batch_gets_its_own_ack_or_nack(member: Amqp) -> None:
    create_small_queue(member)
    channel = await confirming(member)
    await fill(channel, "one", arguments={"x-max-length": 1, "x-overflow": "reject-publish"})
    keys = ["small", "one", "q", "nowhere", "small", "one", "small", "q", "small"]
    for number, key in enumerate(keys):
        channel.publish(key, b"%d" % number)
    assert await confirms(channel, 9) == ["ack", "ack", "ack", "ack", "ack", "nack", "nack", "ack", "nack"]
    assert len(proposed(member, EnqueueFrame)) == 1
    assert [await drain(channel, each) for each in ("small", "one", "q")] == [[b"0", b"4"], [b"1"], [b"2", b"7"]]


async def test_byte_limited_queue_stores_exactly_the_confirmed_publishes(member: Amqp) -> None:
    channel = await confirming(member, arguments={"x-max-length-bytes": 10, "x-overflow": "reject-publish"})
    bodies = [b"aaaa", b"bbbbbbbb", b"c", b"", b"dd"]
    for body in bodies:
        channel.publish("q", body)
    outcomes = await confirms(channel, len(bodies))
    assert outcomes[:2] == ["ack", "nack"]
    assert await drain(channel) == [body for body, outcome in zip(bodies, outcomes, strict=True) if outcome == "ack"]


async def test_publish_to_a_missing_exchange_closes_its_channel_without_a_confirm(member: Amqp) -> None:
    channel = await confirming(member)
    other = await channel.client.channel()
    await other.call("confirm.select")
    channel.publish("q", b"1")
    channel.publish("q", b"2", exchange="missing")
    channel.publish("q", b"3")
    other.publish("q", b"4")
    confirm, close = await take(channel, 2)
    assert (confirm.name, confirm["delivery_tag"], ending(close)) == ("basic.ack", 1, ("channel", 404))
    assert (await confirms(other, 1), list(channel.inbox)) == (["ack"], [])


async def test_messages_before_an_invalid_one_are_confirmed_before_the_close(member: Amqp) -> None:
    channel = await confirming(member)
    channel.publish("q", b"1")
    channel.publish("q", b"2", expiration="soon")
    channel.publish("q", b"3")
    assert await confirms(channel, 1) == ["ack"]
    assert (ending(await channel.receive()), counts(member)) == (("channel", 406), (1, 0))


async def test_without_confirms_a_full_queue_closes_the_channel(member: Amqp) -> None:
    create_small_queue(member)
    channel = await member.channel()
    for _ in range(3):
        channel.publish("small", b"x")
    close = await channel.receive()
    assert (ending(close), counts(member, "small")) == (("channel", 406), (2, 0))
    assert "small" in close["reply_text"]


@pytest.mark.parametrize(("overflow", "kept"), [("reject-publish", [b"1", b"2"]), ("drop-head", [b"2", b"3"])])
async def test_full_queue_with_x_overflow_drops_silently_without_publisher_confirms(
    member: Amqp, overflow: str, kept: list[bytes]
) -> None:
    channel = await with_queue(member, b"1", b"2", b"3", arguments={"x-max-length": 2, "x-overflow": overflow})
    assert await drain(channel) == kept


async def test_an_unroutable_mandatory_message_is_returned_before_its_confirm(member: Amqp) -> None:
    channel = await confirming(member)
    channel.publish("nowhere", b"dropped")
    channel.publish("nowhere", b"back", mandatory=True, message_id="7")
    first, returned, second = await take(channel, 3)
    assert (first["delivery_tag"], second["delivery_tag"]) == (1, 2)
    assert (returned["reply_code"], returned.body, returned.properties) == (312, b"back", {"message_id": "7"})


@pytest.mark.parametrize("exchange", ["", "sybline", "amq.topic"])
async def test_invalid_routing_keys_are_treated_as_unroutable(member: Amqp, exchange: str) -> None:
    channel, keys = await confirming(member), ["", "*", " a", "a,b", "a\0b", "a/b", "." * 255]
    for key in keys:
        channel.publish(key, b"x", exchange=exchange, priority=255)
    assert await confirms(channel, len(keys)) == ["ack"] * len(keys)
    assert (member.server.count().unroutable, member.api.log.machine.internal_errors) == (len(keys), 0)


async def test_publishes_are_all_confirmed_even_if_their_combined_topic_routing_exceeds_the_work_limit(
    member: Amqp, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "FRAME_ROUTE_STEPS_MAX", 50)
    channel, keys = await confirming(member), ["a." * 120 + end for end in "1234"]
    await channel.call("queue.bind", queue="q", exchange="amq.topic", routing_key="#")
    for key in keys:
        channel.publish(key, b"x", exchange="amq.topic")
    assert await confirms(channel, len(keys)) == ["ack"] * len(keys)
    assert counts(member) == (len(keys), 0)


async def test_queue_declare_waits_for_earlier_publishes_and_blocks_only_its_own_channel(member: Amqp) -> None:
    channel = await with_queue(member)
    member.api.log.released.clear()
    channel.publish("q", b"1")
    channel.send("queue.declare", queue="q", passive=True)
    channel.publish("q", b"2")
    await ping(channel)
    assert list(channel.inbox) == []
    member.api.log.released.set()
    assert (await channel.receive())["message_count"] == 1
    assert await drain(channel) == [b"1", b"2"]


async def test_headers_are_limited_only_by_the_frame_size(member: Amqp) -> None:
    channel = await confirming(member)
    headers = {f"{number:03}": "v" * 1_000 for number in range(129)}  # 130,161 of a frame's 131,072 bytes.
    channel.publish("q", b"", headers=headers)
    await confirms(channel, 1)
    assert (await channel.call("basic.get", queue="q", no_ack=True)).properties["headers"] == headers
    channel.publish("q", b"", headers=headers | {"more": "v" * 1_000})
    assert (await channel.client.wait_for_end())["reply_code"] == 501
