"""Every call times out, even on a frozen connection, and reports whether its outcome is known."""

import asyncio
import math
import time
from collections.abc import Awaitable
from typing import Any

import pytest

import sybline
from sybline.client.connections import timeouts
from sybline.client.publishing import publisher
from tests.support.api_server import Api
from tests.support.python_client import WAIT_S, connect, total
from tests.support.waiting import wait_for
from tests.unit.broker.client.relay import Relay

pytestmark = pytest.mark.slow

SHORT_S = 0.2
OTHER_LIMITS_S = 9.0  # attempts, pings and closing have longer limits of their own, which must not be what ends a call


async def times_out(call: Awaitable[Any]) -> Any:
    with pytest.raises((sybline.UnavailableError, sybline.BatchPublishError)) as raised:
        async with asyncio.timeout(OTHER_LIMITS_S):
            await call
    return raised.value


async def bodies(broker: sybline.Broker) -> list[bytes]:
    async with broker.consume("q") as consumer:
        return [(await anext(consumer)).body for _ in range((await broker.queue_info("q")).ready)]


async def test_calls_to_a_frozen_member_time_out_with_an_unknown_outcome(relay: Relay) -> None:
    async with relay.connect() as broker:
        await broker.publish("q", b"x")
        message = await anext(broker.consume("q"))
        relay.flows.clear()
        errors = await asyncio.gather(
            times_out(broker.publish("q", b"x", timeout=SHORT_S)),
            times_out(broker.publish_many("q", [b"x", b"y"], timeout=SHORT_S)),
            times_out(broker.publish("q", b"x", timeout=SHORT_S, idempotency_key="once")),
            times_out(broker.create_queue("r", timeout=SHORT_S)),
            times_out(message.ack(timeout=SHORT_S)),
        )
        assert [(error.outcome_unknown, error.retryable) for error in errors] == [
            (True, False),
            (True, False),
            (True, True),
            (True, True),
            (True, False),
        ]
        relay.flows.set()


async def test_call_keeps_its_own_timeout_while_waiting_for_another_calls_login(relay: Relay) -> None:
    relay.flows.clear()
    broker = relay.connect()
    patient = asyncio.create_task(broker.ping())
    await asyncio.sleep(0)
    for call in (broker.purge("q", timeout=SHORT_S), broker.publish("q", b"x", timeout=SHORT_S)):
        error = await times_out(call)
        assert (error.outcome_unknown, error.retryable) == (False, True)
    await times_out(relay.connect(timeout=SHORT_S).open())
    relay.flows.set()
    await patient
    await broker.close()


async def test_publish_that_times_out_before_being_sent_is_not_stored_and_other_publishes_succeed(relay: Relay) -> None:
    async with relay.connect() as broker:
        await broker.publish("q", b"1")
        relay.flows.clear()
        sent = asyncio.create_task(broker.publish("q", b"2"))
        await wait_for(lambda: broker._publisher._sent, what="it is sent")
        before = asyncio.create_task(broker.publish("q", b"3", {"a": "b"}))
        hasty = asyncio.create_task(broker.publish("q", b"withdrawn", timeout=SHORT_S))
        after = asyncio.create_task(broker.publish("q", b"4"))
        error = await times_out(hasty)
        assert (error.outcome_unknown, error.retryable) == (False, True)
        relay.flows.set()
        await asyncio.gather(sent, before, after)
        assert await bodies(broker) == [b"1", b"2", b"3", b"4"]


async def test_call_timeout_may_exceed_the_default_timeout(api: Api, relay: Relay) -> None:
    async with await relay.connect(timeout=SHORT_S).open(timeout=WAIT_S) as broker:
        await broker.publish("q", b"1", timeout=WAIT_S)
        relay.flows.clear()
        patient = asyncio.create_task(broker.publish("q", b"2", timeout=math.inf))
        await wait_for(lambda: broker._publisher._sent, what="it is sent")
        await times_out(broker.publish("q", b"3"))
        relay.flows.set()
        await patient
    assert total(api) == 2


async def test_after_a_timeout_the_next_message_goes_to_another_member(api: Api, relay: Relay) -> None:
    async with relay.connect(api.address) as broker:
        await broker.publish("q", b"1")
        relay.flows.clear()
        await times_out(broker.publish("q", b"lost", timeout=SHORT_S))
        await broker.publish("q", b"2", timeout=OTHER_LIMITS_S)
        assert await bodies(broker) == [b"1", b"2"]


async def test_timeout_on_an_unreachable_cluster_is_retryable_with_a_known_outcome(api: Api, relay: Relay) -> None:
    async with relay.connect() as broker:
        await relay.stop()
        while "failed to connect" not in str(await times_out(broker.ping(timeout=0))):
            pass  # the client has not noticed yet that its connection is closed
        for call in (broker.publish("q", b"x", timeout=SHORT_S), broker.create_queue("r", timeout=0)):
            error = await times_out(call)
            assert (error.outcome_unknown, error.retryable) == (False, True)
            assert "failed to connect" in str(error)


async def test_batch_publish_flush_and_close_time_out_on_an_unresponsive_connection(
    relay: Relay, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(publisher, "FRAME_BYTES", 1)
    monkeypatch.setattr(publisher, "BUFFERED_BYTES_MAX", 40)
    broker = await relay.connect(timeout=SHORT_S).open(timeout=WAIT_S)
    await broker.publish("q", b"x", timeout=WAIT_S)
    await anext(consumer := broker.consume("q"))
    relay.flows.clear()
    error = await times_out(broker.publish_many("q", [b"x"] * 10))
    assert len(error.errors) == 10
    assert not error.errors[9].outcome_unknown  # it found no room in the buffer
    sending = broker.publisher()
    await sending.send("q", b"x")
    await times_out(sending.flush())
    await sending.send("q", b"x")
    await times_out(broker.close())
    assert [message async for message in consumer] == []


async def test_blocked_event_loop_does_not_time_out_publishes(
    api: Api, broker: sybline.Broker, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(timeouts, "_LATE_S", 0.1)
    monkeypatch.setattr(timeouts, "_CATCH_UP_S", WAIT_S)
    async with await connect(api, timeout=0.1).open(timeout=WAIT_S) as hasty, hasty.publisher() as sending:
        await sending.send("q", b"x")
        time.sleep(0.3)
    assert total(api) == 1


async def test_a_call_that_times_out_while_the_loop_is_blocked_has_an_unknown_outcome(relay: Relay) -> None:
    async with relay.connect() as broker:
        relay.flows.clear()
        call = asyncio.create_task(broker.create_queue("r", timeout=SHORT_S))
        for _ in range(10):
            await asyncio.sleep(0)
        time.sleep(2 * SHORT_S)
        assert (await times_out(call)).outcome_unknown
        relay.flows.set()


@pytest.mark.parametrize(("timeout", "error"), [(-1, ValueError), (math.nan, ValueError), ("5", TypeError)])
async def test_invalid_timeout_is_rejected(broker: sybline.Broker, timeout: Any, error: type[Exception]) -> None:
    with pytest.raises(error, match="timeout must be"):
        sybline.connect("a", password="x", timeout=timeout)
    for call in (broker.ping(timeout=timeout), broker.publish("q", b"x", timeout=timeout)):
        with pytest.raises(error, match="timeout must be"):
            await call
