"""The rules of docs/unique-jobs.md, through each protocol.

tests/frameworks/flow_control compares their details with a model.
"""

import asyncio

import pytest
from structlog.testing import capture_logs

from sybline import Broker, BrokerError, PublishError, limits
from tests.support.examples import receive, take
from tests.support.python_client import connect
from tests.support.tenants import confirming, drain, publish, put_policy

KEY = "x-deduplication-header"


async def test_duplicate_is_reported_and_the_other_queues_of_its_route_get_it(broker: Broker) -> None:
    await broker.create_queue("unique", key="jobs", unique_until="delivery")
    await broker.create_queue("audit", key="jobs")
    assert await broker.publish("jobs", b"1", unique_key="k") is None
    for options in ({}, {"idempotency_key": "once"}):
        skipped = await broker.publish("jobs", b"2", {"other": "header"}, unique_key="k", **options)
        assert (skipped, skipped.duplicate_in, skipped.full) == (("unique",), ("unique",), ())
    assert [(await broker.queue_info(name)).ready for name in ("unique", "audit")] == [1, 3]


async def test_conflicting_declaration_says_that_the_queue_lacks_the_option(broker: Broker) -> None:
    await broker.create_queue("q")
    with pytest.raises(BrokerError, match="has unique_until unset; you asked for delivery"):
        await broker.create_queue("q", unique_until="delivery")


@pytest.mark.parametrize(("until", "is_dropped"), [("delivery", False), ("ack", True)])
async def test_key_is_taken_until_the_chosen_point(broker: Broker, until: str, is_dropped: bool) -> None:
    await broker.create_queue("q", unique_until=until)
    await broker.publish("q", b"1", unique_key="k")
    async with broker.consume("q", prefetch=1) as consumer:
        running = await receive(consumer)
        assert bool(await broker.publish("q", b"2", unique_key="k")) == is_dropped
        await broker.purge("q")
        await running.ack()
    assert await broker.publish("q", b"3", unique_key="k") is None


async def test_each_duplicate_of_a_large_batch_is_attributed_to_its_own_message(broker: Broker) -> None:
    await broker.create_queue("q", unique_for_ms="1h", max_messages=10_000)
    keys = [str(number - 1 if number % 7 == 3 else number) for number in range(6_000)]
    outcomes = await asyncio.gather(*(broker.publish("q", b"job", unique_key=key) for key in keys))
    assert [at for at, each in enumerate(outcomes) if each] == list(range(3, 6_000, 7))
    async with broker.publisher() as sending:
        await sending.send("q", b"job", unique_key="0")
    assert (sending.duplicates, sending.skipped) == ({"q": 1}, {})
    assert set(await broker.publish_many("q", [b"job"] * 3, unique_key="new")) == {1, 2}


async def test_beyond_the_limit_a_new_key_is_rejected_and_a_duplicate_is_still_confirmed(amqp, monkeypatch) -> None:
    monkeypatch.setattr(limits, "UNIQUE_KEYS_MAX", 2)
    async with connect(amqp.api) as broker:
        await broker.create_queue("q", unique_until="ack")
        publishes = (broker.publish("q", b"job", unique_key=key) for key in "abc")
        *stored, rejected = await asyncio.gather(*publishes, return_exceptions=True)
        assert stored == [None, None]
        assert isinstance(rejected, PublishError)
        assert (rejected.reason, rejected.retryable) == ("UNIQUE_KEYS_FULL", True)
        channel = await confirming(amqp)
        replies = [await publish(channel, "q", headers={KEY: key}) for key in ("c", "a", "")]
        assert replies == ["basic.nack", "basic.ack", "basic.ack"]
        assert (await broker.queue_info("q")).ready == 3


@pytest.mark.parametrize("overflow", ["reject-publish", "drop-head"])
async def test_full_queue_confirms_a_duplicate_and_keeps_its_messages(amqp, overflow: str) -> None:
    channel = await confirming(amqp)
    arguments = {"x-message-deduplication": True, "x-max-length": 1, "x-overflow": overflow}
    await channel.call("queue.declare", queue="q", arguments=arguments)
    assert await publish(channel, "q", b"first", b"second", headers={KEY: "k"}) == "basic.ack"
    assert await drain(channel, "q") == [b"first"]


@pytest.mark.parametrize(("text", "meant"), [("true", True), ("True", True), ("false", False)])
async def test_deduplication_argument_may_be_a_text_and_is_stored_as_a_boolean(amqp, text: str, meant: bool) -> None:
    channel = await confirming(amqp)
    for value in (text, text, meant):
        await channel.call("queue.declare", queue="q", arguments={"x-message-deduplication": value})
    await publish(channel, "q", b"first", b"second", headers={KEY: "k"})
    assert await drain(channel, "q") == ([b"first"] if meant else [b"first", b"second"])
    stored = amqp.api.log.machine.queue_definition("q").decoded_arguments
    assert stored == {"x-message-deduplication": meant}


@pytest.mark.parametrize(("value", "warnings"), [(50, 1), (3600, 1), (50_000, 0), ("50ms", 0), (0, 0)])
async def test_unique_for_that_looks_like_seconds_is_logged(amqp, value: object, warnings: int) -> None:
    with capture_logs() as lines:
        await (await amqp.channel()).call("queue.declare", queue="q", arguments={"x-unique-for": value})
    assert [each["event"] for each in lines].count("duration_without_unit") == warnings


async def test_protocols_share_keys_and_only_a_top_level_header_is_one(amqp) -> None:
    channel = await confirming(amqp, "q")
    put_policy(amqp.api, {"x-message-deduplication": True})
    async with connect(amqp.api) as broker:
        await broker.publish("q", b"text", unique_key="42")
        await broker.publish("q", b"long", unique_key="k" * 300)
        assert await broker.publish("q", b"bytes", {KEY: b"42"})
        assert await broker.publish("q", b"in a value", {"note": KEY}) is None
    for body, value in ((b"number", 42), (b"array", bytearray(b"42")), (b"long too", "k" * 300), (b"void", None)):
        await publish(channel, "q", body, headers={KEY: value})
    await publish(channel, "q", b"nested", headers={"inner": {KEY: "42"}})
    assert await drain(channel, "q") == [b"text", b"long", b"in a value", b"void", b"nested"]


async def test_dead_letter_frees_its_key_and_is_no_duplicate_in_its_target(broker: Broker) -> None:
    await broker.create_queue("failed", unique_until="ack")
    await broker.create_queue("q", unique_until="ack", dead_letter_routing_key="failed")
    async with broker.consume("q") as consumer:
        for body in (b"1", b"2"):
            assert await broker.publish("q", body, unique_key="k") is None
            await (await receive(consumer)).reject()
    assert await broker.publish("failed", b"3", unique_key="k")
    assert [each.body for each in await take(broker, "failed", 2)] == [b"1", b"2"]


@pytest.mark.parametrize(
    "arguments",
    [
        {"x-unique-until": "start"},
        {"x-unique-for": -1},
        {"x-unique-for": "31d"},
        {"x-message-deduplication": "perhaps"},
        {"x-message-deduplication": True, "x-unique-until": "delivery"},
        {"x-message-deduplication": True, "x-queue-type": "stream"},
        {"x-unique-for": 5, "x-queue-type": "stream"},
    ],
    ids=str,
)
async def test_invalid_argument_is_named_in_the_error(amqp, arguments: dict) -> None:
    reply = await (await amqp.channel()).ask("queue.declare", queue="q", durable=True, arguments=arguments)
    assert f"invalid arg '{next(iter(arguments))}'" in reply["reply_text"]


async def test_stream_rejects_the_options_by_name(broker: Broker) -> None:
    with pytest.raises(BrokerError, match="unique_until cannot be set on a stream"):
        await broker.create_queue("s", queue_type="stream", unique_until="ack")


async def test_ack_and_the_longer_time_apply_if_a_queue_and_its_policy_differ(amqp) -> None:
    own = {"x-unique-until": "delivery", "x-unique-for": "1m"}
    await (await amqp.channel()).call("queue.declare", queue="q", arguments=own)
    put_policy(amqp.api, {"unique-until": "ack", "unique-for": 5_000})
    options = amqp.api.log.machine.queue_options("q")
    assert (options.unique_until, options.unique_for_ms) == ("ack", 60_000)


async def test_two_jobs_of_a_plain_queue_have_their_own_rules_and_a_retry_keeps_its_key(broker: Broker) -> None:
    await broker.create_queue("q")

    async def is_dropped(until: str, **options) -> bool:
        return bool(await broker.publish("q", b"job", unique_key=until, unique_until=until, **options))

    assert [await is_dropped(each) for each in ("ack", "delivery") * 2] == [False, False, True, True]
    async with broker.consume("q", prefetch=2) as consumer:
        running, _ = await receive(consumer), await receive(consumer)
        assert [await is_dropped(each) for each in ("ack", "delivery")] == [True, False]
        assert not await is_dropped("ack", unique_retry=True, delay=60)
        await running.ack()
        assert await is_dropped("ack")


async def test_freed_key_can_be_used_within_its_time(broker: Broker) -> None:
    await broker.create_queue("q")
    assert list(await broker.publish_many("q", [b"1", b"2"], unique_key="k", unique_for="1h")) == [1]
    assert [await broker.free_key("q", unique_key="k") for _ in range(2)] == [True, False]
    assert await broker.publish("q", b"3", unique_key="k", unique_for="1h") is None


@pytest.mark.parametrize("name", ["x-unique-until", "x-unique-for", "x-unique-retry", "x-unique-replace"])
async def test_invalid_rule_is_named_in_the_error(amqp, name: str) -> None:
    channel, headers = await confirming(amqp, "q"), {KEY: "k", name: "-1"}
    async with connect(amqp.api) as broker:
        with pytest.raises(PublishError, match=f"invalid header {name}: it must be"):
            await broker.publish("q", b"job", headers)
        with pytest.raises(ValueError, match="need a unique_key"):
            await broker.publish("q", b"job", replace=True)
    assert await publish(channel, "q", headers=headers) == "channel.close"
