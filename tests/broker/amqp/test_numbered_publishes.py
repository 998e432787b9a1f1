"""The header with which any AMQP client can resend a message without storing a copy (T-15), and pings."""

from typing import Any

import pytest

from tests.support.amqp import HEARTBEAT, Amqp, Channel, serving_amqp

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


@pytest.mark.parametrize(
    "headers", [{HEADER: 7}, {HEADER: f"{'a' * 32}:{0:015}"}, {HEADER: f"{'a' * 32}:{1:015}", "z": 1}]
)
async def test_wrong_header_closes_the_channel(headers: dict[str, Any]) -> None:
    async with serving_amqp() as amqp:
        (channel := await open_channel(amqp)).publish("q", b"x", headers=headers)
        assert f"{HEADER} must be the last header" in (await channel.receive())["reply_text"]


@pytest.mark.parametrize("has_asked", [True, False])
async def test_member_answers_heartbeats_only_on_request(has_asked: bool) -> None:
    async with serving_amqp() as amqp:
        (client := await amqp.connect(properties={"sybline.ping": has_asked})).write(HEARTBEAT)
        await client.channel()
        assert client.heartbeats == has_asked
