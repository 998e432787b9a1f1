"""The rules of docs/flow-control.md. tests/frameworks/flow_control compares their details with a model."""

import asyncio
import time

import pytest

from sybline import Broker, BrokerError
from sybline.queue_options import QueueOptions
from sybline.state_machine.commands import Redrive
from tests.support.examples import receive, take
from tests.support.python_client import connect
from tests.support.tenants import confirming, drain, publish, put_policy


async def test_paused_queue_accepts_publishes_and_acks_but_delivers_only_after_resume(broker: Broker) -> None:
    await broker.create_queue("q")
    await broker.publish("q", b"1")
    async with broker.consume("q", prefetch=10) as consumer:
        first = await receive(consumer)
        await broker.update_queue("q", paused=True)
        await broker.publish("q", b"2")
        await first.ack()
        await broker.create_queue("q")
        assert await consumer.receive(timeout=0.05) is None
        assert (await broker.queue_info("q")).held_by == "paused"
        await broker.update_queue("q", paused=False)
        assert (await receive(consumer)).body == b"2"


async def test_rate_limit_is_shared_by_all_consumers(broker: Broker) -> None:
    await broker.create_queue("q", rate_limit="40/s", rate_burst=2)
    await broker.publish_many("q", [b"job"] * 20)
    began_s = time.monotonic()
    await asyncio.gather(*(take(broker, "q", 4) for _ in range(2)))
    assert time.monotonic() - began_s >= (8 - 2) / 40


async def test_raised_rate_limit_applies_immediately_to_a_waiting_consumer(broker: Broker) -> None:
    await broker.create_queue("q", rate_limit="1/h", rate_burst=1)
    await broker.publish_many("q", [b"1", b"2"])
    async with broker.consume("q", prefetch=10) as consumer:
        await receive(consumer)
        assert (await broker.queue_info("q")).held_by == "rate_limit"
        await broker.update_queue("q", rate_limit="20/s")
        assert (await receive(consumer)).body == b"2"


async def test_at_max_unacked_the_next_delivery_waits_for_an_ack(broker: Broker) -> None:
    await broker.create_queue("q", max_unacked=1)
    await broker.publish_many("q", [b"1", b"2"])
    async with broker.consume("q", prefetch=10) as consumer:
        first = await receive(consumer)
        assert await consumer.receive(timeout=0.05) is None
        first.ack()
        assert (await receive(consumer)).body == b"2"


async def test_small_message_group_is_not_starved_by_a_large_one(broker: Broker) -> None:
    await broker.create_queue("q", group_max_unacked=5)
    await broker.publish_many("q", [b"job"] * 100, group="large")
    await broker.publish("q", b"job", group="small")
    assert [each.group for each in await take(broker, "q", 3)] == ["large", "small", "large"]


async def test_stream_rejects_flow_control_options(broker: Broker) -> None:
    with pytest.raises(BrokerError, match="max_unacked cannot be set on a stream"):
        await broker.create_queue("s", queue_type="stream", max_unacked=1)
    with pytest.raises(BrokerError, match="'x-paused': a stream has no flow control"):
        await broker.create_queue("s", queue_type="stream", arguments={"x-paused": True})


async def test_consuming_from_a_paused_queue_appends_no_raft_log_entries(amqp) -> None:
    channel = await confirming(amqp, "q")
    put_policy(amqp.api, {"paused": True})
    await channel.call("basic.consume", queue="q")
    index = amqp.api.log.machine.applied_index
    await publish(channel, "q", b"job")
    assert await drain(channel, "q") == []
    assert amqp.api.log.machine.applied_index == index + 1


@pytest.mark.parametrize(("header", "group"), [("ann", "ann"), (bytearray(b"ann"), "ann"), (42, "42")])
async def test_message_group_set_by_an_amqp_header_survives_dead_lettering_and_redrive(amqp, header, group) -> None:
    async with connect(amqp.api) as broker:
        await broker.create_queue("q", dead_letters=True, max_attempts=1)
        channel = await confirming(amqp)
        for _ in range(2):
            channel.publish("q", b"job", headers={"x-sybline-group": header})
            await channel.receive()
        async with broker.consume("q") as consumer:
            for _ in range(2):
                await (await receive(consumer)).reject()
        amqp.api.log.apply(Redrive(amqp.api.admin, "q-dlq", 2))
        assert (await broker.queue_info("q")).blocked == 1
        assert [each.group for each in await take(broker, "q", 2)] == [group, group]


async def test_an_amqp_consumer_sees_the_group_of_a_grpc_publish(amqp) -> None:
    channel = await confirming(amqp, "q")
    async with connect(amqp.api) as broker:
        await broker.publish("q", b"job", group="ann")
    assert (await channel.call("basic.get", queue="q")).properties["headers"] == {"x-sybline-group": "ann"}


@pytest.mark.parametrize(
    "header", [True, 1.5, ["a"], "x" * 256, bytearray(b"\xff")], ids=lambda each: type(each).__name__
)
async def test_invalid_message_group_header_is_named_in_the_error(amqp, header) -> None:
    channel = await confirming(amqp, "q")
    channel.publish("q", b"job", headers={"x-sybline-group": header})
    assert "invalid header x-sybline-group" in (await channel.receive())["reply_text"]


@pytest.mark.parametrize(
    ("name", "value"),
    [("x-paused", 1), ("x-rate-limit", "0/s"), ("x-rate-limit", "5/week"), ("x-rate-burst", 3), ("x-max-unacked", -1)],
)
async def test_invalid_argument_is_named_in_the_error(amqp, name, value) -> None:
    reply = await (await amqp.channel()).ask("queue.declare", queue="q", arguments={name: value})
    assert f"invalid arg '{name}'" in reply["reply_text"]


async def test_redeclaration_may_omit_flow_control_arguments_but_not_change_them(amqp) -> None:
    channel = await amqp.channel()
    for arguments in ({"x-rate-limit": "5/s", "x-paused": True}, {}, {"x-rate-limit": 5}):
        await channel.call("queue.declare", queue="q", arguments=arguments)
    assert amqp.api.log.machine.queue_options("q").paused
    reply = await channel.ask("queue.declare", queue="q", arguments={"x-rate-limit": "6/s"})
    assert "inequivalent arg 'x-rate-limit'" in reply["reply_text"]


async def test_redeclaring_an_equal_rate_with_another_period_fails_with_the_reason(amqp) -> None:
    channel = await amqp.channel()
    for arguments in ({"x-rate-limit": "1/s"}, {"x-rate-limit": 1, "x-rate-period": 1000}):
        await channel.call("queue.declare", queue="q", arguments=arguments)
    reply = await channel.ask("queue.declare", queue="q", arguments={"x-rate-limit": "60/m"})
    assert "received '60/m' but current is '1/s'; the rates are equal, but the period" in reply["reply_text"]


async def test_conflicting_rate_limits_are_reported_with_their_periods(broker: Broker) -> None:
    await broker.create_queue("q", rate_limit="1/s")
    await broker.create_queue("q", rate_limit=1, rate_period_ms=1000)
    for rate, is_equally_fast in (("60/m", True), ("1/m", False)):
        with pytest.raises(BrokerError, match=f"1/s.*you asked for .?{rate}") as raised:
            await broker.create_queue("q", rate_limit=rate)
        assert ("the rates are equal" in str(raised.value)) == is_equally_fast


async def test_the_strictest_limits_of_the_queue_and_its_policies_apply(amqp) -> None:
    own = {"x-rate-limit": 10, "x-rate-burst": 3, "x-max-unacked": 4}
    await (await amqp.channel()).call("queue.declare", queue="q", arguments=own)
    put_policy(amqp.api, {"rate-limit": "100/m", "rate-burst": 50, "max-unacked": 9, "paused": True})
    put_policy(amqp.api, {"rate-limit": 20, "group-max-unacked": 2, "paused": False}, is_operator=True)
    options = amqp.api.log.machine.queue_options("q")
    assert (options.rate, options.max_unacked, options.group_max_unacked, options.paused) == (
        (100, 60_000, 3),
        4,
        2,
        True,
    )


async def test_client_warns_if_a_resumed_queue_is_still_paused_by_a_policy(amqp, caplog) -> None:
    put_policy(amqp.api, {"paused": True})
    async with connect(amqp.api) as broker:
        await broker.create_queue("q")
        await broker.update_queue("q", paused=False)
    assert "queue q is still paused by its policy" in caplog.text


async def test_stream_applies_policy_retention_and_ignores_flow_control_keys(amqp) -> None:
    await (await amqp.channel()).call("queue.declare", queue="s", durable=True, arguments={"x-queue-type": "stream"})
    put_policy(amqp.api, {"max-length-bytes": 100_000, "rate-limit": 5})
    put_policy(amqp.api, {"paused": True}, name="higher", priority=1)
    options = amqp.api.log.machine.queue_options("s")
    assert (options.retention_bytes, options.has_flow_control) == (100_000, False)


@pytest.mark.parametrize(("text", "rate"), [("20/s", (20, 0)), ("5000/h", (5000, 3_600_000)), ("0.5/s", (1, 2_000))])
def test_rate_limit_string_is_parsed_into_count_and_period(text: str, rate: tuple[int, int]) -> None:
    options = QueueOptions.read({"rate_limit": text})
    assert (options.rate_limit, options.rate_period_ms) == rate
