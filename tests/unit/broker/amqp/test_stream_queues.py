"""Streams over AMQP. The reply codes are those of RabbitMQ 4.2."""

from typing import Any

import pytest

from tests.support.amqp import Amqp, Channel

STREAM = {"x-queue-type": "stream"}
OFFSET = "x-stream-offset"


async def open_stream(amqp: Amqp, *properties: dict[str, Any]) -> Channel:
    channel = await amqp.channel()
    await channel.call("queue.declare", queue="s", durable=True, arguments=STREAM)
    await channel.call("confirm.select")
    for each in properties:
        channel.publish("s", b"body", **each)
        assert (await channel.receive()).name == "basic.ack"
    await channel.call("basic.qos", prefetch_count=10)
    return channel


async def test_stream_delivery_carries_its_offset_and_its_original_properties(amqp: Amqp) -> None:
    published: list[dict[str, Any]] = [
        {},
        {"content_type": "a", "content_encoding": "b", "message_id": "c"},
        {"content_type": "a", "headers": {"k": "v"}, "priority": 3},
        {"headers": {OFFSET: 99}},
    ]
    channel = await open_stream(amqp, *published)
    assert (await channel.call("queue.declare", queue="s", passive=True))["message_count"] == 4
    await channel.call("basic.consume", queue="s", arguments={OFFSET: "first"})
    for offset, own in enumerate(published):
        assert (await channel.receive()).properties == own | {"headers": own.get("headers", {}) | {OFFSET: offset}}


async def test_readers_of_the_same_message_get_it_with_their_own_channels_and_tags(amqp: Amqp) -> None:
    publisher, readers = await open_stream(amqp, {}), []
    for tag, start in (("a", "next"), ("longer", "first"), ("c", "next"), ("d", "next")):
        channel = await readers[0][0].client.channel() if tag == "c" else await amqp.channel()
        await channel.call("basic.qos", prefetch_count=10)
        await channel.call("basic.consume", queue="s", consumer_tag=tag, arguments={OFFSET: start})
        if start == "first":
            await channel.receive()
        readers.append((channel, tag, int(start == "first")))
    for offset, body in enumerate((b"one", b"", b"three"), 1):
        publisher.publish("s", body)
        for channel, tag, earlier in readers:
            got = await channel.receive()
            assert (got["consumer_tag"], got["delivery_tag"]) == (tag, earlier + offset)
            assert (got.body, got.properties["headers"]) == (body, {OFFSET: offset})
            channel.send("basic.ack", delivery_tag=got["delivery_tag"])


@pytest.mark.parametrize("arguments", [{}, {OFFSET: "next"}, {OFFSET: 1000}])
async def test_consumer_at_the_end_of_a_stream_gets_only_new_messages_and_is_cancelled_on_queue_delete(
    amqp: Amqp, arguments: dict[str, Any]
) -> None:
    channel = await open_stream(amqp, {})
    await channel.call("basic.consume", queue="s", arguments=arguments)
    other = await open_stream(amqp, {})
    assert (await channel.receive()).properties["headers"] == {OFFSET: 1}
    await other.call("queue.delete", queue="s")
    assert (await channel.receive()).name == "basic.cancel"


async def test_consumer_reusing_a_reader_name_resumes_at_the_stored_offset_and_the_previous_consumer_is_paused(
    amqp: Amqp,
) -> None:
    arguments, channels = {OFFSET: "first", "x-stream-reader": "r"}, []
    for offset in (0, 1, 1):
        channels.append(channel := await open_stream(amqp, *[{}] * (len(channels) < 2)))
        await channel.call("basic.consume", queue="s", arguments=arguments)
        assert (await channel.receive()).properties["headers"] == {OFFSET: offset}
        if not offset:
            channel.send("basic.ack", delivery_tag=1)
            await channel.close()
    _, old, new = channels
    old.send("basic.ack", delivery_tag=1)
    await open_stream(amqp, {})
    assert (await new.receive()).properties["headers"] == {OFFSET: 2}
    await old.call("basic.qos", prefetch_count=10)
    assert not old.inbox
    new.send("basic.ack", delivery_tag=1)
    await new.close()
    assert (await old.receive()).properties["headers"] == {OFFSET: 2}


@pytest.mark.parametrize(
    ("method", "fields", "code"),
    [
        ("queue.declare", {"queue": "t", "arguments": STREAM}, 406),
        ("queue.declare", {"queue": "", "durable": True, "arguments": STREAM}, 406),
        ("queue.declare", {"queue": "t", "durable": True, "auto_delete": True, "arguments": STREAM}, 406),
        ("queue.declare", {"queue": "t", "durable": True, "arguments": STREAM | {"x-max-age": "1d"}}, 406),
        ("queue.declare", {"queue": "t", "durable": True, "arguments": STREAM | {"x-max-length": 1}}, 406),
        ("queue.declare", {"durable": True, "arguments": STREAM | {"x-max-age": "1D"}}, 406),
        ("basic.consume", {"arguments": {OFFSET: "5"}}, 406),
        ("basic.consume", {"arguments": {"x-priority": 1}}, 406),
        ("basic.consume", {"no_ack": True}, 540),
        ("basic.get", {}, 540),
        ("queue.purge", {}, 540),
    ],
)
async def test_unsupported_stream_operations_are_rejected(
    amqp: Amqp, method: str, fields: dict[str, Any], code: int
) -> None:
    channel = await open_stream(amqp)
    assert (await channel.ask(method, **{"queue": "s"} | fields))["reply_code"] == code
