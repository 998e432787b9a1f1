"""Messages between AMQP, the Python client and REST, and the example in the manual."""

import asyncio
import base64
import re
from datetime import UTC, datetime

import pytest

from sybline import limits
from sybline.addresses import format_amqp_url
from sybline.api.messaging import consume as consume_stream
from sybline.delivery.rows import RESPONSE_BYTES, Rows
from sybline.service.wall_time import ToWall
from sybline.v1 import messaging_pb2, messaging_pb2_grpc
from sybline.v1 import streams_pb2 as pb
from tests.support.amqp import Amqp
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, ROOT
from tests.support.python_client import connect
from tests.support.waiting import HANG_S
from tests.unit.broker.amqp.steps import counts, settle, until, with_queue
from tests.unit.broker.rest.rest_site import serving_rest_of

MOMENT = datetime(2026, 1, 2, tzinfo=UTC)
TEXT_PROPERTIES = ("content_type", "content_encoding", "correlation_id", "reply_to", "message_id", "app_id")
PROPERTIES = {**{name: f"my {name}" for name in TEXT_PROPERTIES}, "message_type": "order", "timestamp": MOMENT}
AS_HEADERS = {
    **{name.replace("_", "-"): f"my {name}" for name in TEXT_PROPERTIES},
    "type": "order",
    "timestamp": str(int(MOMENT.timestamp())),
}
TABLE = {"text": "größe", "binary": bytearray(b"\xff\0"), "number": 7, "nested": {"list": [1, True, None]}}
TABLE_AS_TEXTS = {"text": "größe", "number": "7", "nested": '{"list": [1, true, null]}'}


async def test_python_client_receives_amqp_properties_as_headers(amqp: Amqp) -> None:
    channel = await with_queue(amqp, arguments={"x-max-priority": 5})
    channel.publish("q", b"plain")
    channel.publish("q", b"urgent", headers=TABLE, user_id=ADMIN, priority=3, **PROPERTIES)
    await settle(channel)
    async with connect(amqp.api) as broker, broker.consume("q") as consumer:
        urgent, plain = await consumer.receive(HANG_S), await consumer.receive(HANG_S)
        assert (urgent.body, urgent.priority, plain.body, dict(plain.headers)) == (b"urgent", 3, b"plain", {})
        assert dict(urgent.headers) == {**AS_HEADERS, **TABLE_AS_TEXTS, "binary": b"\xff\0", "user-id": ADMIN}


async def test_consume_response_stays_within_size_limit_when_amqp_headers_expand_to_json(
    amqp: Amqp, monkeypatch: pytest.MonkeyPatch
) -> None:
    sizes, fill = [], consume_stream.fill_response

    def measure(rows: Rows, response: pb.ConsumeResponse, to_wall: ToWall) -> None:
        fill(rows, response, to_wall)
        sizes.append(response.ByteSize())

    monkeypatch.setattr(consume_stream, "fill_response", measure)
    channel = await with_queue(amqp)
    for number in range(4):
        channel.publish("q", b"1", headers={"number": number, "escaped": ["\1" * 60_000]})
    await settle(channel)
    async with connect(amqp.api) as broker, broker.consume("q", prefetch=4) as consumer:
        assert [(await consumer.receive(HANG_S)).headers["number"] for _ in range(4)] == list("0123")
    assert 6 * 60_000 < max(sizes) <= RESPONSE_BYTES


async def test_headers_of_the_python_client_become_properties_except_the_user_id(amqp: Amqp) -> None:
    channel = await with_queue(amqp, arguments={"x-max-priority": 5})
    async with connect(amqp.api) as broker:
        await broker.publish("q", b"1", {**AS_HEADERS, "user-id": "root", "binary": b"\xff\0"}, priority=3)
    message = await channel.call("basic.get", queue="q")
    headers = {"user-id": "root", "binary": b"\xff\0"}
    assert (message.body, message.properties) == (b"1", {**PROPERTIES, "priority": 3, "headers": headers})
    assert (message["exchange"], message["routing_key"]) == ("", "q")


async def test_header_invalid_as_an_amqp_property_is_delivered_in_the_headers_table(amqp: Amqp) -> None:
    channel, headers = await with_queue(amqp), {"message-id": "m" * 256, "timestamp": "yesterday"}
    async with connect(amqp.api) as broker:
        await broker.publish("q", b"1", headers)
    assert (await channel.call("basic.get", queue="q")).properties == {"headers": headers}


async def test_headers_survive_a_round_trip_between_amqp_and_rest(amqp: Amqp) -> None:
    channel = await with_queue(amqp)
    channel.publish("q", b"to REST", headers=TABLE, **PROPERTIES)
    await settle(channel)
    async with serving_rest_of(amqp.api) as site:
        [fetched] = (await site.ask("POST", "/Messaging/FetchMessages", {"queue": "q"})).data["messages"]
        assert base64.b64decode(fetched["body"]) == b"to REST"
        assert fetched["headers"] == {"texts": AS_HEADERS | TABLE_AS_TEXTS, "data": {"binary": "/wA="}}
        echo = {"routing_key": "q", "body": fetched["body"], "headers": fetched["headers"]}
        assert (await site.ask("POST", "/Messaging/PublishMessage", echo)).status == 200
    message = await channel.call("basic.get", queue="q")
    assert message.body == b"to REST"
    assert message.properties == {**PROPERTIES, "headers": {**TABLE_AS_TEXTS, "binary": b"\xff\0"}}


async def test_an_amqp_consumer_replies_to_a_request_of_the_python_client(amqp: Amqp) -> None:
    channel = await with_queue(amqp)
    await channel.call("basic.consume", queue="q", no_ack=True)
    async with connect(amqp.api) as broker:
        requesting = asyncio.create_task(broker.request("q", b"ping", timeout=HANG_S))
        asked = (await channel.receive()).properties
        channel.publish(asked["reply_to"], b"pong", correlation_id=asked["correlation_id"])
        assert (await requesting).body == b"pong"


@pytest.mark.parametrize("is_direct", [False, True], ids=["server-named", "direct reply-to"])
async def test_the_python_client_replies_to_an_amqp_request(amqp: Amqp, is_direct: bool) -> None:
    channel = await with_queue(amqp)
    queue = "amq.rabbitmq.reply-to" if is_direct else (await channel.call("queue.declare", exclusive=True))["queue"]
    await channel.call("basic.consume", queue=queue, no_ack=True)
    channel.publish("q", b"ping", reply_to=queue, correlation_id="7")
    async with connect(amqp.api) as broker, broker.consume("q") as consumer:
        await (await consumer.receive(HANG_S)).reply(b"pong")
    reply = await channel.receive()
    assert (reply.body, reply.properties["correlation_id"]) == (b"pong", "7")


@pytest.mark.slow
async def test_the_example_in_the_manual_runs(
    amqp: Amqp, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    [example] = re.findall(r"```python\n(.*?)```", (ROOT / "docs/amqp.md").read_text(encoding="utf-8"), flags=re.DOTALL)
    url = format_amqp_url(f"127.0.0.1:{amqp.server.port}", ADMIN, ADMIN_PASSWORD, has_tls=False)
    monkeypatch.setenv("AMQP_URL", url)
    await asyncio.to_thread(exec, example, {})
    assert (capsys.readouterr().out, counts(amqp, "orders")) == ("b'hello'\n", (0, 0))


async def test_fetch_leaves_messages_queued_if_their_headers_exceed_the_response_limit(amqp: Amqp) -> None:
    channel = await with_queue(amqp)
    for number in range(limits.FETCHED_MESSAGES_MAX):
        channel.publish("q", bytes([number]) * 20_000, headers={"trace": "x" * 120_000})
    await settle(channel)
    async with amqp.api.client() as client:
        fetched = await messaging_pb2_grpc.MessagingStub(client.channel).FetchMessages(
            messaging_pb2.FetchMessagesRequest(queue="q", max_messages=32), metadata=client.metadata, timeout=HANG_S
        )
        assert [each.body[0] for each in fetched.messages] == list(range(16))
        await until(lambda: counts(amqp) == (16, 16))
