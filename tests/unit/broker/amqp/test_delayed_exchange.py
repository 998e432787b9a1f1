"""An exchange of the type x-delayed-message routes a message when it is due (R-14)."""

import asyncio

import pytest

import sybline
from sybline import limits
from tests.support.python_client import connect
from tests.support.schedules import occurrence
from tests.support.tenants import confirming, publish
from tests.unit.broker.amqp.steps import confirms, counts, drain, pass_time

HELD = "amq.delayed.later"
KEY = {"x-deduplication-header": "order-7"}
REPLACE = KEY | {"x-unique-replace": True}


async def declare(channel, name="later", **more):
    arguments = {"x-delayed-type": "direct"}
    await channel.call(
        "exchange.declare", exchange=name, exchange_type="x-delayed-message", arguments=arguments, **more
    )


async def bind(channel, queue="q", exchange="later", **arguments):
    await channel.call("queue.declare", queue=queue, arguments=arguments)
    await channel.call("queue.bind", queue=queue, exchange=exchange, routing_key=queue)


@pytest.fixture
async def channel(amqp):
    await declare(made := await confirming(amqp))
    yield made
    amqp.api.log.machine.check_invariants()


async def send(channel, key="q", exchange="later", delay=5_000, headers=None, **properties):
    return await publish(channel, key, exchange=exchange, headers={"x-delay": delay, **(headers or {})}, **properties)


@pytest.mark.parametrize("delay", [5_000, bytearray(b"5000")])
async def test_queue_that_is_bound_later_gets_an_ordinary_message_whose_ttl_starts_then(amqp, channel, delay):
    for _ in range(2):
        await send(channel, delay=delay, expiration="3000")
    await bind(channel)
    await pass_time(amqp, 4)
    assert counts(amqp) == (0, 0)
    await pass_time(amqp, 2)
    got = await channel.call("basic.get", queue="q", no_ack=True)
    assert (got["exchange"], got["routing_key"], got["message_count"]) == ("later", "q", 1)
    assert got.properties == {"headers": {"x-delay": -5_000}, "expiration": "3000"}
    await pass_time(amqp, 4)
    assert await drain(channel) == []


async def test_unroutable_message_does_not_take_the_delayed_ones_of_its_batch_along(amqp, channel):
    for delay in (0, 0, 5_000, 0, 5_000):
        channel.publish("q", b"amqp", exchange="later", headers={"x-delay": delay})
    assert await confirms(channel, 5) == ["ack"] * 5
    async with connect(amqp.api) as broker:
        await asyncio.gather(
            *(broker.publish("q", b"grpc", exchange="later", delay=each, mandatory=False) for each in (0, 0, 5, 0, 5))
        )
    await bind(channel)
    await pass_time(amqp, 6)
    assert await drain(channel) == [b"amqp", b"amqp"]  # Over gRPC, a delayed message needs its route at once.


async def test_full_queue_loses_nothing_and_holds_back_no_other(amqp, channel):
    await bind(channel, **{"x-max-length": 1, "x-overflow": "reject-publish"})
    await bind(channel, "other")
    for key in ("q", "q", "q", "other"):
        await send(channel, key)
    await pass_time(amqp, 6)
    assert (counts(amqp), counts(amqp, "other"), amqp.api.log.machine.queue(HELD).parked) == ((1, 0), (1, 0), 2)
    arrived = []
    for _ in range(3):
        arrived += await drain(channel)
        await pass_time(amqp, 1)
    assert len(arrived) == 3


async def test_message_that_comes_through_another_exchange_waits_too(amqp, channel):
    await channel.call("exchange.bind", source="amq.fanout", destination="later")
    await bind(channel, "direct", "amq.fanout")
    await send(channel, exchange="amq.fanout")
    assert amqp.api.log.machine.queue("direct").scheduled == 1
    await bind(channel)
    await pass_time(amqp, 6)
    assert (counts(amqp), counts(amqp, "direct")) == ((1, 0), (1, 0))


async def test_messages_outlive_their_exchange_and_its_empty_queue_does_not(amqp, channel):
    name = "ä" * 127
    await declare(channel, name)
    await send(channel, exchange=name)
    await channel.call("exchange.delete", exchange=name)
    await declare(channel, name)
    await bind(channel, exchange=name)
    await pass_time(amqp, 6)
    await channel.call("exchange.delete", exchange=name)
    assert (counts(amqp), amqp.api.log.machine.vhost(0).queue_names()) == ((1, 0), ["q"])


async def test_target_drops_the_duplicates_among_due_messages(amqp, channel):
    for key in "aab":
        await send(channel, headers={"x-deduplication-header": key})
    await bind(channel, **{"x-unique-until": "ack"})
    await pass_time(amqp, 6)
    assert counts(amqp) == (2, 0)


@pytest.mark.parametrize("rule", [{"x-unique-until": "ack"}, {"x-unique-for": 60_000}, REPLACE])
@pytest.mark.parametrize("kind", ["direct", "headers"])
async def test_jobs_for_two_queues_do_not_share_a_key(amqp, channel, kind, rule):
    arguments = {"x-delayed-type": kind}
    await channel.call("exchange.declare", exchange=kind, exchange_type="x-delayed-message", arguments=arguments)
    for queue in ("mail", "sms"):
        key = queue if kind == "direct" else ""
        await channel.call("queue.declare", queue=queue)
        await channel.call("queue.bind", queue=queue, exchange=kind, routing_key=key, arguments={"to": queue})
        for delay in (4_000, 5_000):
            await send(channel, key, kind, delay, KEY | rule | {"to": queue})
    assert amqp.api.log.machine.queue(f"amq.delayed.{kind}").scheduled == (4 if "x-unique-for" in rule else 2)
    if kind == "direct":  # The other kind waits for the leader to read its headers.
        await pass_time(amqp, 6)
        assert (counts(amqp, "mail"), counts(amqp, "sms")) == ((1, 0), (1, 0))


@pytest.mark.parametrize(("has_plain_target", "held"), [(False, 1), (True, 3)])
async def test_burst_for_unique_queues_is_one_job_that_can_be_cancelled(amqp, channel, has_plain_target, held):
    await bind(channel, **{"x-unique-until": "delivery"})
    if has_plain_target:
        await channel.call("queue.declare", queue="plain")
        await channel.call("queue.bind", queue="plain", exchange="later", routing_key="q")
    for _ in range(3):
        await send(channel, headers=KEY)
    assert amqp.api.log.machine.queue(HELD).scheduled == held
    async with connect(amqp.api) as broker:
        assert await broker.cancel(HELD, unique_key="order-7") == (3 if has_plain_target else 1)


@pytest.mark.parametrize("delays", [(5, 0), (0, 5), (1, 5)])
async def test_replacement_finds_its_job_before_and_behind_the_exchange(amqp, channel, delays):
    await bind(channel)
    async with connect(amqp.api) as broker:
        for body, delay in zip((b"old", b"new"), delays, strict=True):
            await broker.publish("q", body, exchange="later", delay=delay, unique_key="a", replace=True)
            await pass_time(amqp, 2)
    await pass_time(amqp, 6)
    assert await drain(channel) == [b"new"]


async def test_replacement_that_a_full_queue_rejects_keeps_the_held_job(amqp, channel):
    await bind(channel, **{"x-max-length": 1, "x-overflow": "reject-publish"})
    for headers in ({}, REPLACE | {"x-delay": 5_000}, REPLACE):
        channel.publish("q", b"job", exchange="later", headers=headers)
    assert await confirms(channel, 3) == ["ack", "ack", "nack"]
    assert amqp.api.log.machine.queue(HELD).scheduled == 1


async def test_waiting_messages_are_bounded_and_can_be_replaced_cancelled_and_run_now(amqp, channel, monkeypatch):
    monkeypatch.setattr(limits, "HOLDING_QUEUE_MESSAGES_DEFAULT", 2)
    await bind(channel)
    async with connect(amqp.api) as broker:
        for key, body in (("a", b"old"), ("a", b"new"), ("b", b"cancelled")):
            await broker.publish("q", body, exchange="later", delay=500, unique_key=key, replace=True)
        with pytest.raises(sybline.PublishError, match=HELD):
            await broker.publish("q", b"more", exchange="later", delay=500)
        await broker.update_queue(HELD, max_messages=3)
        await broker.publish("q", b"more", exchange="later", delay=500)
        assert await broker.cancel(HELD, unique_key="b")
        assert await broker.run_now(HELD, states=["scheduled"]) == 2
    await pass_time(amqp, 1)
    assert await drain(channel) == [b"new", b"more"]


async def test_nothing_else_can_use_the_holding_queue(amqp, channel):
    await send(channel)
    await send(channel, HELD, "")
    async with connect(amqp.api) as broker:
        for attempt in (
            broker.bind(HELD, exchange="amq.fanout"),
            broker.bind(HELD, "key"),
            broker.update_queue(HELD, paused=True),
            broker.update_queue(HELD, dead_letter_exchange="amq.fanout"),
        ):
            with pytest.raises(sybline.BrokerError, match=r"only holds|cannot"):
                await attempt
        assert await broker.purge(HELD) == 1


async def test_two_routes_do_not_share_a_schedule(amqp, channel):
    now_ms = amqp.api.clock.wall_ms()
    for key in ("mail", "sms") * 2:
        await send(channel, key, headers=occurrence(now_ms, now_ms + 60_000))
    assert amqp.api.log.machine.queue(HELD).scheduled == 2


async def test_python_client_raises_for_a_delayed_message_without_a_route(amqp, channel):
    async with connect(amqp.api) as broker:
        with pytest.raises(sybline.PublishError, match="later"):
            await broker.publish("q", b"job", exchange="later", delay=5)
        assert amqp.api.log.machine.queue(HELD) is None
        await bind(channel)
        await broker.publish("q", b"job", exchange="later", delay=5)
        assert amqp.api.log.machine.queue(HELD).scheduled == 1
