"""AMQP framing: arbitrary read boundaries and malformed frames."""

import asyncio
import struct

import pytest

from sybline import limits
from sybline.amqp.wire import AmqpWire
from sybline.service.amqp_model.errors import AmqpError
from tests.interop.amqp_suites.differential.frames import BODY, METHOD, frame
from tests.support.amqp import HEARTBEAT, PROTOCOL_HEADER, Amqp, header_frame, method_frame
from tests.support.waiting import HANG_S


class Recorder:
    def __init__(self) -> None:
        self.heard: list[object] = []

    def on_protocol_header(self) -> None:
        self.heard.append("header")

    def on_frame(self, kind: int, channel: int, payload: bytes) -> None:
        self.heard.append((kind, channel, payload))

    def on_read_end(self) -> None:
        pass

    def on_framing_error(self, error: AmqpError) -> None:
        self.heard.append(error)

    def on_lost(self) -> None:
        self.heard.append("lost")


def test_frame_parsing_is_independent_of_read_boundaries() -> None:
    sent = [(METHOD, 1, b"abc"), (8, 0, b""), (BODY, 65_535, b"\xce" * 9)]
    data = PROTOCOL_HEADER + b"".join(frame(*each) for each in sent)
    for first in range(len(data)):
        for second in range(first, len(data)):
            wire = AmqpWire(recorder := Recorder())
            for part in filter(None, (data[:first], data[first:second], data[second:])):
                wire.data_received(part)
            assert recorder.heard == ["header", *sent], (first, second)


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


@pytest.mark.parametrize("greeting", [b"AMQP\0\1\0\0", b"AMQP\1\1\x08\0", b"GET / HTTP/1.1\r\n\r\n", b"\x16\3\1" * 99])
async def test_wrong_protocol_header_gets_the_supported_header_and_a_disconnect(amqp: Amqp, greeting: bytes) -> None:
    client = await amqp.dial()
    client.write(greeting)
    assert await asyncio.wait_for(client.reader.read(), HANG_S) == PROTOCOL_HEADER


PUBLISH = method_frame(1, "basic.publish", routing_key="q")
BROKEN = {
    "larger than agreed": (struct.pack(">BHI", METHOD, 1, 4097), 501, "exceeds the limit of 4096"),
    "no end mark": (HEARTBEAT[:-1] + b"\0", 501, "frame-end marker is missing"),
    "unknown frame type": (frame(9, 1, b""), 501, "type 9"),
    "unknown method": (frame(METHOD, 1, b"\0\x3c\0\xff"), 503, "unknown method 255 of class 60"),
    "no method": (frame(METHOD, 1, b""), 502, "extends beyond"),
    "short content header": (PUBLISH + frame(2, 1, b"\0\x3c"), 502, "2 bytes is too short"),
    "body longer than announced": (PUBLISH + header_frame(1, 1) + frame(BODY, 1, b"12"), 501, "header, 1 bytes"),
    "channel above the limit": (method_frame(limits.AMQP_CHANNELS_MAX + 1, "channel.open"), 530, "channel_max"),
}


@pytest.mark.parametrize(("data", "code", "text"), BROKEN.values(), ids=BROKEN)
async def test_a_broken_frame_closes_only_its_connection(amqp: Amqp, data: bytes, code: int, text: str) -> None:
    channel, other = await amqp.channel(frame_max=4096), await amqp.channel()
    channel.client.write(data)
    close = await channel.client.wait_for_end()
    assert close["reply_code"] == code
    assert text in close["reply_text"]
    await other.call("queue.declare", queue="q")
