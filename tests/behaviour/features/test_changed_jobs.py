"""Replace, cancel and run-now, as in docs/unique-jobs.md. tests/frameworks/flow_control compares them with a model."""

import grpc
import pytest

from sybline import Broker, BrokerError, PublishError, UnavailableError, limits
from tests.support.examples import receive, take
from tests.support.python_client import connect
from tests.support.tenants import confirming, drain, publish


async def test_only_the_last_replacement_runs_and_at_its_own_time(broker: Broker) -> None:
    await broker.create_queue("q")
    await broker.publish_many("q", [b"1", b"2"], delay="700d", unique_key="k", replace=True)
    assert (await broker.queue_info("q")).scheduled == 1
    assert await broker.publish("q", b"3", unique_key="k", replace=True, idempotency_key="once") is None
    assert [each.body for each in await take(broker, "q", 1)] == [b"3"]
    assert (await broker.queue_info("q")).scheduled == 0


async def test_burst_of_replacements_is_split_into_entries_within_the_budget(amqp, monkeypatch) -> None:
    monkeypatch.setattr(limits, "REPLACEMENT_RUNS", 2_000)
    channel, headers = await confirming(amqp, "q"), {"x-deduplication-header": "amqp", "x-unique-replace": True}
    bodies = [b"x" * size for size in range(1, 50)]
    await publish(channel, "q", *bodies, headers=headers)
    async with connect(amqp.api) as broker:
        await broker.publish_many("q", bodies, unique_key="grpc", replace=True)
    assert await drain(channel, "q") == [bodies[-1]] * 2


async def test_update_is_stored_while_its_predecessor_runs(broker: Broker) -> None:
    await broker.create_queue("q", unique_until="ack", unique_for_ms="1h")
    await broker.publish("q", b"old", unique_key="k")
    async with broker.consume("q", prefetch=1) as consumer:
        running = await receive(consumer)
        assert await broker.cancel("q", unique_key="k") == 0
        assert await broker.publish("q", b"new", unique_key="k", replace=True) is None
        await running.ack()
        assert (await receive(consumer)).body == b"new"


@pytest.mark.parametrize("overflow", ["reject", "skip", "drop_oldest"])
async def test_old_message_goes_only_if_the_new_one_fits_in_its_place(amqp, overflow: str) -> None:
    channel, headers = await confirming(amqp), {"x-deduplication-header": "k", "x-unique-replace": True}
    async with connect(amqp.api) as broker:
        await broker.create_queue("q", max_messages=2, max_bytes=10, overflow=overflow)
    await publish(channel, "q", b"other")
    replies = [await publish(channel, "q", body, headers=headers) for body in (b"old", b"newer", b"far too large")]
    assert replies == ["basic.ack", "basic.ack", "basic.nack"]
    assert await drain(channel, "q") == [b"other", b"newer"]


async def test_old_message_stays_if_another_queue_of_the_route_rejects_the_new_one(broker: Broker) -> None:
    await broker.create_queue("q", key="jobs")
    await broker.publish("jobs", b"old", unique_key="k", replace=True)
    await broker.create_queue("small", key="jobs", max_bytes=1)
    with pytest.raises(PublishError, match="small"):
        await broker.publish("jobs", b"new", unique_key="k", replace=True)
    assert [each.body for each in await take(broker, "q", 1)] == [b"old"]


async def test_cancel_deletes_every_waiting_message_with_the_key(broker: Broker, monkeypatch) -> None:
    monkeypatch.setattr(limits, "KEY_HOLDERS_PER_COMMAND_MAX", 2)
    await broker.create_queue("q", unique_until="ack", unique_for_ms="1h")
    for key in ("k", "other"):
        await broker.publish("q", b"job", unique_key=key)
    await broker.publish_many("q", [b"retry"] * 4, unique_key="k", unique_retry=True, delay=60)
    assert await broker.cancel("q", unique_key="k") == 5
    assert [bool(await broker.publish("q", b"job", unique_key=key)) for key in ("k", "other")] == [False, True]
    with pytest.raises(BrokerError, match="unique_key must not be empty"):
        await broker.cancel("q", unique_key="")


@pytest.mark.parametrize("method", ["cancel", "free_key"])
async def test_lost_response_is_not_taken_for_a_key_that_was_free(broker: Broker, monkeypatch, method: str) -> None:
    await broker.create_queue("q", unique_until="ack")
    await broker.publish("q", b"job", unique_key="k")
    ask = broker._connection.ask

    async def lose_response(*values, **options):
        monkeypatch.setattr(broker._connection, "ask", ask)
        await ask(*values, **options)
        nothing = grpc.aio.Metadata()
        raise grpc.aio.AioRpcError(grpc.StatusCode.UNAVAILABLE, nothing, nothing, details="Socket closed")

    monkeypatch.setattr(broker._connection, "ask", lose_response)
    with pytest.raises(UnavailableError, match="the outcome is unknown") as raised:
        await getattr(broker, method)("q", unique_key="k")
    assert (raised.value.outcome_unknown, raised.value.retryable) == (True, False)


async def test_run_now_ends_the_delays_and_backoffs_that_match(broker: Broker) -> None:
    await broker.create_queue("q")
    await broker.publish("q", b"failed")
    for key in "ab":
        await broker.publish("q", key.encode(), delay="1d", unique_key=key)
    async with broker.consume("q") as consumer:
        await (await receive(consumer)).nack(delay=3_600, error="OSError")
        for conditions, body in (({"unique_key": "b"}, b"b"), ({"error": "OSError"}, b"failed")):
            assert await broker.run_now("q", **conditions) == 1
            message = await receive(consumer)
            assert message.body == body
            await message.ack()
    with pytest.raises(BrokerError, match="give a filter"):
        await broker.run_now("q")
    with pytest.raises(ValueError, match="job must be a string"):
        await broker.run_now("q", job=None, states=["scheduled"])
    await broker.publish_many("q", [b"job"] * 1_200, delay="1d")
    assert await broker.run_now("q", states=["scheduled"]) == 1_201
