"""The header with which any AMQP client can resend a message without storing a copy (T-15), and pings."""

import asyncio
from typing import Any

import pytest

from tests.support.amqp import HEARTBEAT, Amqp, Channel, body_frames, header_frame, serving_amqp
from tests.support.waiting import wait_for

HEADER = "x-sybline-sequence"


async def open_channel(amqp: Amqp) -> Channel:
    channel = await amqp.channel()
    limit = {"x-max-length": 4, "x-overflow": "reject-publish"}
    await channel.call("queue.declare", queue="q", durable=True, arguments=limit)
    await channel.call("confirm.select")
    return channel


async def send(amqp: Amqp, *numbers: int, producer: str = "a") -> list[str]:
    """Publish on a new connection, and return the answer to each message."""
    channel, answers = await open_channel(amqp), list[str]()
    for number in numbers:
        channel.publish("q", f"{producer}{number}".encode(), headers={"a": 1, HEADER: f"{producer * 32}:{number:015}"})
    while len(answers) < len(numbers):
        reply = await channel.receive()
        answers += [reply.name.split(".")[1]] * (reply.fields.get("delivery_tag", len(numbers)) - len(answers))
    return answers


async def take_all(amqp: Amqp) -> str:
    channel, bodies = await amqp.channel(), []
    while (message := await channel.call("basic.get", queue="q", no_ack=True)).body:
        assert message.properties["headers"] == {"a": 1}
        bodies.append(message.body.decode())
    await channel.close()
    return " ".join(bodies)


async def test_resend_in_other_batches_gets_the_first_answers() -> None:
    async with serving_amqp() as amqp:
        assert await send(amqp, 1, producer="b") == ["ack"]
        assert await send(amqp, 1, 2, 3, 4) == ["ack", "ack", "ack", "nack"]
        assert await take_all(amqp) == "b1 a1 a2 a3"
        assert await send(amqp, 3, 4, 5, 5, 6) == ["ack", "nack", "ack", "ack", "ack"]
        assert await take_all(amqp) == "a5 a6"


async def test_number_that_was_skipped_or_forgotten_is_never_confirmed() -> None:
    async with serving_amqp() as amqp:
        assert await send(amqp, 1, 3) == ["ack", "ack"]
        assert await send(amqp, 2) == ["close"]
        await send(amqp, *range(4, 301))
        assert (await send(amqp, 44), await send(amqp, 45)) == (["close"], ["nack"])


@pytest.mark.parametrize("headers", [{HEADER: 7}, {HEADER: f"{'a' * 32}:{0:015}"}, {HEADER: f"{'a' * 32}:1", "z": 1}])
async def test_wrong_header_closes_the_channel(headers: dict[str, Any]) -> None:
    async with serving_amqp() as amqp:
        (channel := await open_channel(amqp)).publish("q", b"x", headers=headers)
        assert f"{HEADER} must have 32 lowercase" in (await channel.receive())["reply_text"]


async def test_number_counts_in_any_position() -> None:
    async with serving_amqp() as amqp:
        (channel := await open_channel(amqp)).publish("q", b"a1", headers={HEADER: f"{'a' * 32}:{1:015}", "a": 1})
        assert (await channel.receive()).name == "basic.ack"
        assert await send(amqp, 1) == ["ack"]
        assert await take_all(amqp) == "a1"


@pytest.mark.parametrize("has_asked", [True, False])
async def test_member_answers_heartbeats_only_on_request(has_asked: bool) -> None:
    async with serving_amqp() as amqp:
        (client := await amqp.connect(properties={"sybline.ping": has_asked})).write(HEARTBEAT)
        await client.channel()
        assert client.heartbeats == has_asked


@pytest.mark.parametrize("has_asked", [True, False])
async def test_member_reports_a_slow_upload_only_on_request(has_asked: bool, monkeypatch) -> None:
    monkeypatch.setattr("sybline.amqp.connection._TICK_S_MAX", 0.01)
    properties = {"sybline.ping": True, "sybline.notices": has_asked, "capabilities": {"connection.blocked": True}}
    async with serving_amqp() as amqp:
        channel = await amqp.channel(properties=properties)
        channel.send("basic.publish", routing_key="q")
        channel.client.write(header_frame(channel.number, 100))
        for _ in range(9):
            await asyncio.sleep(0.02)
            channel.client.write(body_frames(channel.number, bytes(10)))
        await channel.client.channel()
        assert {each.name for each in channel.client.control.inbox} == (
            {"connection.unblocked"} if has_asked else set()
        )


async def test_long_batch_is_committed_16_at_a_time(monkeypatch) -> None:
    monkeypatch.setattr("sybline.amqp.linger._PAUSE_S", 3600)
    async with serving_amqp() as amqp:
        channel = await begin_long_batch(amqp)
        commits = len(amqp.api.log.proposed)
        await publish_one_by_one(amqp, channel, range(41, 56))
        publish_numbered(channel, 56)
        assert (await channel.receive())["delivery_tag"] == 56
        assert len(amqp.api.log.proposed) == commits + 1


async def test_pause_ends_a_long_batch_and_later_calls_do_not_linger(monkeypatch) -> None:
    async with serving_amqp() as amqp:
        channel = await begin_long_batch(amqp)
        for number in range(41, 81):
            publish_numbered(channel, number)
            assert (await channel.receive())["delivery_tag"] == number
            monkeypatch.setattr("sybline.amqp.linger._PAUSE_S", 3600)


def publish_numbered(channel: Channel, number: int) -> None:
    channel.publish("q", b"x", headers={HEADER: f"{'a' * 32}:{number:015}"})


async def begin_long_batch(amqp: Amqp) -> Channel:
    """Return a channel whose first 40 messages were sent without waiting, and are confirmed."""
    channel = await amqp.channel()
    await channel.call("queue.declare", queue="q", durable=True)
    await channel.call("confirm.select")
    amqp.api.log.released.clear()
    await publish_one_by_one(amqp, channel, range(1, 41))
    amqp.api.log.released.set()
    assert [(await channel.receive())["delivery_tag"] for _ in range(2)] == [1, 40]
    return channel


async def publish_one_by_one(amqp: Amqp, channel: Channel, numbers: range) -> None:
    """Send each message once the member has read the previous one, and expect it to store none yet."""
    publisher = amqp.connection_of(channel.client).publisher
    for count, number in enumerate(numbers, 1):
        publish_numbered(channel, number)
        await wait_for(lambda count=count: publisher.unstored == count, what="all of them wait", poll_s=0.001)
