"""Framing: bytes in any portions, and bytes that are no frames."""

from tests.support.amqp import Amqp


async def test_a_message_of_several_frames_arrives_whole(amqp: Amqp) -> None:
    channel = await amqp.channel(frame_max=4096)
    await channel.call("queue.declare", queue="q")
    body = bytes(range(256)) * 100
    channel.publish("q", body, headers={"a": 1}, content_type="text/plain")
    await channel.call("basic.consume", queue="q")
    message = await channel.receive()
    assert (message.body, message.properties) == (body, {"headers": {"a": 1}, "content_type": "text/plain"})
    await channel.close()
    await channel.client.close()
