"""Random sequences of AMQP requests on streams. A step is a method of `Player` with its arguments."""

import random
from datetime import UTC, datetime
from typing import Any

STREAMS = ("$s", "$t")
QUEUE, EXCHANGE = "$q", "$x"  # The queue dead-letters to the first stream.
KEYS = ("k.eu", "k.us", "other")
FILTER_VALUES = ("eu", "us")
Step = tuple[Any, ...]

_RETENTIONS = ({}, {"x-max-age": "1800s"}, {"x-max-age": "1D"}, {"x-max-length-bytes": 20_000_000_000})
# These have no effect in Sybline, so a redeclaration may differ in them (streams.md).
_HINTS = (
    {},
    {"x-stream-max-segment-size-bytes": 100_000_000},
    {"x-initial-cluster-size": 1},
    {"x-stream-filter-size-bytes": 32},
    {"x-queue-leader-locator": "balanced"},
)
# RabbitMQ checks these only for a new stream. Ages without a number are left out, because they crash its channel.
_INVALID = (
    *({"x-max-age": each} for each in ("1d", 60)),
    *({name: 1_000} for name in ("x-message-ttl", "x-expires", "x-max-length", "x-delivery-limit")),
    {"x-max-length-bytes": -1},
    {"x-overflow": "reject-publish"},
    {"x-dead-letter-exchange": ""},
    {"x-max-priority": 3},
    {"x-single-active-consumer": True},
)
_FLAGS = ({"durable": False}, {"exclusive": True}, {"auto_delete": True})
_TIMES = (datetime(2020, 1, 1, tzinfo=UTC), datetime(2100, 1, 1, tzinfo=UTC))
_OFFSETS = ("first", "first", "last", "last", "next", 0, 1, 2, 4, "1h", "7D", "1Y", *_TIMES, "3", "1d")
_PROPERTIES = {
    "content_type": "text/plain",
    "message_id": "id-1",
    "correlation_id": "c-1",
    "reply_to": "replies",
    "priority": 4,
    "expiration": "600000",
}


def generate(seed: int, number: int) -> list[Step]:
    """Return a sequence. The same seed and number give the same one."""
    rng = random.Random(f"{seed}/{number}")
    hint = rng.choice(_HINTS)
    usual = {name: hint | rng.choice(_RETENTIONS) for name in STREAMS}
    steps: list[Step] = [("declare", STREAMS[0], usual[STREAMS[0]], {})]
    for _ in range(rng.randint(10, 25)):
        stream = rng.choices(STREAMS, (5, 1))[0]
        binding = {"queue": stream, "exchange": EXCHANGE, "routing_key": rng.choice(("#", "k.*", "*.eu"))}
        weighted: list[tuple[int, Step]] = [
            (4, ("declare", stream, usual[stream], {})),
            (2, ("declare", stream, hint | rng.choice(_RETENTIONS), {})),
            (2, ("declare", "$new", rng.choice(_INVALID), {})),
            (1, ("declare", stream, usual[stream], rng.choice(_FLAGS))),
            (6, ("call", "queue.bind", binding)),
            (1, ("call", "queue.unbind", binding)),
            (2, ("call", rng.choice(("queue.purge", "basic.get")), {"queue": stream})),
            (1, ("call", "queue.declare", {"queue": stream, "passive": True})),
            (10, ("publish", "", stream, *_draw_message(rng))),
            (8, ("publish", EXCHANGE, rng.choice(KEYS), *_draw_message(rng))),
            (2, ("dead_letter",)),
            (14, ("consume", stream, *_draw_consumer(rng))),
            (1, ("call", "basic.consume", {"queue": QUEUE, "arguments": {"x-stream-offset": "first"}})),
            (2, ("cancel",)),
            (1, ("delete", stream)),
        ]
        steps += rng.choices([step for _, step in weighted], [weight for weight, _ in weighted])
    return steps


def _draw_message(rng: random.Random) -> tuple[int, dict[str, Any]]:
    properties = {name: value for name, value in _PROPERTIES.items() if rng.random() < 0.2}
    headers = {"x-stream-filter-value": rng.choice(FILTER_VALUES), "trace": "t-1"}
    if chosen := {name: value for name, value in headers.items() if rng.random() < 0.5}:
        properties["headers"] = chosen
    return rng.choice((0, 8, 8, 8, 300, 140_000)), properties


def _draw_consumer(rng: random.Random) -> tuple[dict[str, Any], dict[str, Any], str]:
    """Return the fields of basic.qos and of basic.consume, and the method that answers each delivery."""
    qos = {"prefetch_count": rng.choices((0, 1, 3, 100), (1, 6, 6, 6))[0], "global_": rng.random() < 0.04}
    arguments: dict[str, Any] = {"x-stream-offset": rng.choice(_OFFSETS)} if rng.random() < 0.9 else {}
    if rng.random() < 0.3:
        arguments["x-stream-filter"] = rng.choice((*FILTER_VALUES, list(FILTER_VALUES), ["eu", "asia"]))
        if rng.random() < 0.5:
            arguments["x-stream-match-unfiltered"] = rng.random() < 0.7
    if rng.random() < 0.03:
        arguments["x-priority"] = 1
    answer = rng.choice(("basic.ack", "basic.ack", "basic.nack", "basic.reject"))
    return qos, {"arguments": arguments, "no_ack": rng.random() < 0.04}, answer
