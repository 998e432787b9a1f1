"""The options of a publish: their checks, their frames, and what happens on members that do not know them."""

import asyncio
import math
from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

import sybline
import sybline.testing
from sybline import limits
from sybline.api.messaging import publish as publish_stream
from sybline.client.publishing.frame import Frame
from sybline.client.publishing.publish_options import DEFAULT_OPTIONS, PublishOptions, read_options
from sybline.v1 import streams_pb2 as pb
from tests.support.waiting import HANG_S


@pytest.fixture
async def broker() -> AsyncIterator[sybline.Broker]:
    async with asyncio.timeout(HANG_S), sybline.testing.broker(timeout=HANG_S) as broker:
        await broker.create_queue("q")
        yield broker


class Frames(list[pb.PublishRequest]):
    """The frames that the member has read. It ends the stream with `error` at each one that has destinations."""

    error: Exception | None = None


@pytest.fixture
def frames(monkeypatch: pytest.MonkeyPatch) -> Frames:
    seen, read_frame = Frames(), publish_stream.read_frame

    def record(request: pb.PublishRequest, *arguments: Any, **options: Any) -> Any:
        seen.append(request)
        if request.destinations and seen.error is not None:
            raise seen.error
        return read_frame(request, *arguments, **options)

    monkeypatch.setattr(publish_stream, "read_frame", record)
    return seen


@pytest.mark.parametrize(
    ("options", "error", "text"),
    [
        ({"delay": -1}, ValueError, r"delay must be from 0 to 63158400 seconds \(731 days\), not -1"),
        ({"delay": timedelta(days=732)}, ValueError, "delay must be from 0 to 63158400"),
        ({"delay": math.nan}, ValueError, "delay must be from 0"),
        ({"delay": "5"}, TypeError, "delay must be a number of seconds or a timedelta, or have a unit"),
        ({"ttl": 0}, ValueError, "ttl must be more than 0 and at most 315360000"),
        ({"ttl": math.inf}, ValueError, "ttl must be more than 0"),
        ({"deliver_at": datetime.fromisoformat("2030-01-01")}, ValueError, "deliver_at must have a time zone"),
        ({"deliver_at": datetime.max.replace(tzinfo=UTC)}, ValueError, "deliver_at must be at most 731 days from now"),
        ({"deliver_at": 5}, TypeError, "deliver_at must be a datetime"),
        ({"deliver_at": datetime.fromtimestamp(1, UTC), "delay": 1}, ValueError, "either delay or deliver_at"),
        ({"priority": 256}, ValueError, "priority must be from 0 to 255, not 256"),
        ({"priority": True}, TypeError, "priority must be an integer"),
        ({"group": "ä" * 128}, ValueError, "group must have at most 255 bytes, not 256"),
        ({"group": 7}, TypeError, "group must be a string"),
        ({"exchange": "\ud800"}, ValueError, "exchange must be valid Unicode"),
        ({"mandatory": "no"}, TypeError, "mandatory must be True or False"),
        ({"tll": 1}, TypeError, "unexpected keyword argument 'tll'"),
    ],
)
def test_a_bad_option_is_reported_with_its_range(options: Any, error: type[Exception], text: str) -> None:
    with pytest.raises(error, match=text):
        read_options(options)


def test_times_are_rounded_up_to_milliseconds() -> None:
    assert read_options({"delay": 4.03, "ttl": 1e-9}) == PublishOptions(delay_ms=4_030, ttl_ms=1)
    at = datetime.fromisoformat("1970-01-01T02:00:01.0001+02:00")
    assert read_options({"deliver_at": at}) == PublishOptions(deliver_at_ms=1_001)
    assert read_options({"delay": 0, "deliver_at": None, "group": ""}) is None


def test_every_blocking_publish_method_validates_and_forwards_message_options() -> None:
    with sybline.testing.broker().blocking() as broker, broker.publisher() as publisher:
        broker.create_queue("q")
        calls: Any = ((broker.publish, b""), (broker.publish_many, [b""]), (publisher.send, b""))
        for call, body in calls:
            with pytest.raises(ValueError, match="priority"):
                call("q", body, priority=-1)
            call("q", body, priority=3)
        consumer = broker.consume("q")
        assert [(message.body, message.priority) for message in map(next, [consumer] * 3)] == [(b"", 3)] * 3


async def test_a_message_with_an_idempotency_key_keeps_its_headers_and_options(broker: sybline.Broker) -> None:
    await broker.create_exchange("events", "fanout")
    await broker.bind("q", exchange="events")
    for _ in range(2):
        await broker.publish("", b"", {"a": b"b"}, idempotency_key="a", exchange="events", priority=3, group="g")
        await broker.publish("q", b"later", idempotency_key="b", delay=60)
    with pytest.raises(sybline.PublishError) as raised:
        await broker.publish("q", b"later", idempotency_key="b", delay=61)
    assert raised.value.reason == "IDEMPOTENCY_CONFLICT"
    info = await broker.queue_info("q")
    assert (info.ready, info.scheduled) == (1, 1)
    async with broker.consume("q") as consumer:
        got = await anext(consumer)
    assert (got.body, got.headers, got.exchange, got.priority, got.group) == (b"", {"a": b"b"}, "events", 3, "g")


async def test_publish_with_an_idempotency_key_reports_skipped_full_queues_and_honours_mandatory_false(
    broker: sybline.Broker,
) -> None:
    await broker.create_queue("one", max_messages=1, overflow="skip")
    assert [await broker.publish("one", b"x", idempotency_key=key, ttl=60) for key in "ab"] == [None, ("one",)]
    for body in (b"x", b""):
        await broker.publish("nowhere", body, idempotency_key="c", mandatory=False)


async def test_unroutable_message_is_accepted_only_if_not_mandatory(broker: sybline.Broker) -> None:
    await broker.create_exchange("events", "topic")
    await broker.create_queue("full", max_messages=1)
    await broker.publish("full", b"x")
    routes = (("", "nowhere"), ("events", ""), ("missing", "q"), ("", "full"))
    outcomes = await asyncio.gather(
        *(
            broker.publish(key, b"x", exchange=exchange, mandatory=mandatory)
            for exchange, key in routes
            for mandatory in (False, True)
        ),
        return_exceptions=True,
    )
    assert [getattr(outcome, "reason", None) for outcome in outcomes] == [
        *(None, "KEY_NOT_FOUND", None, "UNROUTABLE"),
        *["EXCHANGE_NOT_FOUND"] * 2,
        *["QUEUE_FULL"] * 2,
    ]


async def test_every_publish_method_reports_skipped_full_queues(broker: sybline.Broker) -> None:
    await broker.create_queue("small", key="q", max_messages=1, overflow="skip")
    assert await broker.publish_many("q", [b"1", b"2", b"3"]) == {1: ("small",), 2: ("small",)}
    assert await broker.publish("q", b"4") == ("small",)
    async with broker.publisher() as publisher:
        await publisher.send("q", b"5")
        await publisher.send("q", b"6")
        assert await publisher.publish("q", b"7") == ("small",)
    assert publisher.skipped == {"small": 2}
    assert (await broker.queue_info("q")).ready == 7


async def test_publish_batch_with_options_has_a_message_count_limit_and_a_plain_publish_uses_the_old_format(
    broker: sybline.Broker, frames: Frames
) -> None:
    await broker.publish("q", b"x", mandatory=False)
    assert (frames[0].routing_keys, frames[0].destinations) == (["q"], [])
    await broker.publish("q", b"x", priority=1)
    count = limits.MARKED_ROWS_MAX + 200
    async with broker.publisher() as publisher:
        await publisher.publish("q", b"x", ttl=60)  # From now on its frames may mix both kinds of messages.
        for number in range(2 * count):  # The sizes differ, so each message is a row.
            await publisher.send("q", b"x" * (1 + number % 2), priority=int(number in (count, count + 2)))
    assert max(len(frame.sizes) for frame in frames if frame.destinations) == limits.MARKED_ROWS_MAX
    assert [frame.priorities[:4] for frame in frames[3:] if frame.priorities] == [[1, 0, 1, 0]]
    assert (await broker.queue_info("q")).ready == 3 + 2 * count


def test_removing_a_message_from_a_frame_keeps_the_options_of_the_others_aligned() -> None:
    frame = Frame()
    frame.add("a", b"1", None, PublishOptions(priority=1))
    frame.add("b", b"2", None, PublishOptions(exchange="e", group="g"))
    frame.add("b", b"3", None, DEFAULT_OPTIONS)
    frame._remove({0})
    request = pb.PublishRequest.FromString(frame.request(b"p"))
    assert [(each.exchange, each.routing_key) for each in request.destinations] == [("e", "b"), ("", "b")]
    assert (request.bodies, request.groups, request.priorities) == (b"23", ["g", ""], [])
