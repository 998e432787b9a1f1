"""Awaited acks, receive timeouts and keepalives in the Python client."""

from typing import Any

import pytest

import sybline
import sybline.testing
from sybline import limits
from sybline.client.consuming import consume_stream, consumer
from sybline.delivery.consumer import LEASE_MS
from tests.support.api_server import Api
from tests.support.python_client import WAIT_S, total
from tests.support.waiting import wait_for
from tests.unit.broker.client.relay import Relay


async def test_an_awaited_ack_returns_only_once_it_is_stored(api: Api, broker: sybline.Broker) -> None:
    await broker.publish_many("q", [b"1", b"2", b"3"])
    async with broker.consume("q", prefetch=3) as messages:
        first, second, third = [await anext(messages) for _ in range(3)]
        await first.ack()
        assert total(api) == 2
        await second.nack(delay=60)
        assert (await broker.queue_info("q")).delayed == 1
        await third.reject()
        assert total(api) == 0
        await first.ack()  # a second time


async def test_ack_after_lease_expiry_raises_and_is_logged(
    api: Api, broker: sybline.Broker, caplog: pytest.LogCaptureFixture
) -> None:
    await broker.publish("q", b"x")
    async with broker.consume("q", prefetch=1) as messages, broker.consume("q", prefetch=1) as other:
        late = await anext(messages)
        api.log.advance(LEASE_MS / 1000 + 1)
        await anext(other)
        with pytest.raises(sybline.AckError, match="the message is delivered again") as raised:
            await late.ack()
    assert (raised.value.reason, raised.value.outcome_unknown) == ("LEASE_EXPIRED", False)
    assert caplog.messages == ["queue 'q': the lease of 1 messages expired before their ack or nack"]


@pytest.mark.parametrize("knows_first", [False, True])
async def test_ack_succeeds_after_the_queue_was_deleted_and_no_prefetched_job_starts(
    broker: sybline.Broker, caplog: pytest.LogCaptureFixture, knows_first: bool
) -> None:
    await broker.publish_many("q", [b"1", b"2"])
    async with broker.consume("q", prefetch=3) as messages:  # Only a consumer with room notices at once.
        job = await anext(messages)
        await wait_for(lambda: messages.subscription.messages, what="the second is prefetched")
        await broker.delete_queue("q")
        if knows_first:
            await wait_for(lambda: job.is_lost, what="the client learns of it")
        await job.ack()
        await wait_for(lambda: job._stream.is_over, what="the RPC has ended")
        with pytest.raises(sybline.BrokerError) as raised:
            await anext(messages)
    assert (raised.value.reason, caplog.messages) == ("QUEUE_NOT_FOUND", [])


async def test_ack_on_a_failed_consume_rpc_has_an_unknown_outcome_only_if_it_was_sent(
    api: Api, relay: Relay, caplog: pytest.LogCaptureFixture
) -> None:
    async with relay.connect() as broker, broker.consume("q", prefetch=2) as messages:
        await broker.publish_many("q", [b"1", b"2"])
        sent, unsent = await anext(messages), await anext(messages)
        relay.flows.clear()
        confirmation = sent.ack()
        await wait_for(lambda: not sent._stream.unsent, what="the ack is sent")
        await relay.stop()
        await wait_for(lambda: api.log.machine.queue("q").ready == 2, what="the member has requeued them")
        messages.stop()
        relay.flows.set()
        await relay.start()
        await wait_for(lambda: unsent.is_lost, what="the client learns of it")
        for ack, is_unknown in ((lambda: confirmation, True), (unsent.ack, False)):
            with pytest.raises(sybline.AckError) as raised:
                await ack()
            assert (raised.value.reason, raised.value.outcome_unknown) == ("STREAM_ENDED", is_unknown)
    assert "1 unacked messages and 1 unconfirmed acks" in caplog.text
    assert f"message {unsent.id} is delivered again" in caplog.text


def test_blocking_receive_drains_the_queue_and_then_returns_none_on_timeout() -> None:
    with sybline.testing.broker().blocking() as broker:
        broker.create_queue("q")
        broker.publish_many("q", [b"1", b"2"])
        with broker.consume("q") as messages:
            for body, left in ((b"1", 1), (b"2", 0)):
                message = messages.receive(WAIT_S)
                assert message is not None
                message.ack(wait=True)
                info = broker.queue_info("q")
                assert (message.body, info.ready + info.leased) == (body, left)
            assert messages.receive(timeout=0.05) is None
            assert messages.receive(timeout=0) is None
        with pytest.raises(sybline.ClosedError):
            messages.receive()


async def test_a_receive_that_timed_out_loses_no_later_message(broker: sybline.Broker) -> None:
    async with broker.consume("q") as messages:
        assert await messages.receive(timeout=0.05) is None
        await broker.publish("q", b"x")
        await wait_for(lambda: messages.subscription.messages, what="it is prefetched")
        message = await messages.receive(timeout=0)
        assert message is not None
        assert message.deliveries == 1
    with pytest.raises(sybline.ClosedError):
        await messages.receive()


async def test_an_unreachable_cluster_is_not_mistaken_for_an_empty_queue(relay: Relay) -> None:
    async with relay.connect() as broker, broker.consume("q") as messages:
        assert await messages.receive(timeout=0) is None
        await relay.stop()
        await wait_for(lambda: not broker.is_connected, what="the client notices")
        with pytest.raises(sybline.UnavailableError, match="no member is reachable"):
            await messages.receive(timeout=0.05)


async def test_acks_are_flushed_even_if_the_handler_never_awaits(
    broker: sybline.Broker, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(consumer, "_BUSY_S_MAX", 0.0)  # as if each message took long
    await broker.publish_many("q", [b"x"] * 10)
    async with broker.consume("q", prefetch=10) as messages:
        first = await anext(messages)
        await wait_for(lambda: len(messages.subscription.messages) == 9, what="all are prefetched")
        first.ack()
        await anext(messages)
        assert first._stream.unsent == 0


async def test_keepalives_continue_during_processing_and_detect_an_unresponsive_member(
    relay: Relay, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "STREAM_KEEPALIVE_S", 0.01)
    monkeypatch.setattr(consume_stream, "SILENT_KEEPALIVES_MAX", 10**9)
    async with relay.connect() as broker, broker.consume("q", prefetch=2) as messages:
        await broker.publish_many("q", [b"1", b"2"])
        first, _second = await anext(messages), await anext(messages)
        stream: Any = first._stream
        await wait_for(lambda: stream.requests > 5 and stream._responses > 3, what="keepalives both ways")
        await first.ack()
        relay.flows.clear()
        monkeypatch.setattr(consume_stream, "SILENT_KEEPALIVES_MAX", 3)
        await wait_for(lambda: stream.is_suspended, what="the stream is given up", deadline_s=9)  # before a ping would
        relay.flows.set()


async def test_consumer_skips_five_of_six_keepalives_only_while_it_holds_no_message(
    broker: sybline.Broker, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "STREAM_KEEPALIVE_S", 3_600)
    await broker.publish("q", b"x")
    message = await anext(consumer := broker.consume("q"))
    stream: Any = message._stream

    async def count_sent(due: int) -> int:
        requests, responses = stream.requests, stream._responses
        for _ in range(due):
            stream._keepalive.cancel()
            stream._keep_alive(None)
            await wait_for(lambda: not stream._silent_keepalives, what="the response", poll_s=0)
        assert stream._responses - responses == stream.requests - requests
        return stream.requests - requests

    assert await count_sent(8) == 8
    await message.ack()
    assert await count_sent(12) == 2
    await consumer.close()


async def test_consumer_skips_no_keepalive_after_a_proxy_has_closed_its_quiet_rpc(
    relay: Relay, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "STREAM_KEEPALIVE_S", 0.01)
    monkeypatch.setattr(consume_stream, "SKIPPED_KEEPALIVES_MAX", 10**9)
    monkeypatch.setattr(consume_stream, "SILENT_KEEPALIVES_MAX", 10**9)
    async with relay.connect() as broker, broker.consume("q") as messages:
        await broker.publish_many("q", [b"1"])
        await (message := await anext(messages)).ack()
        await wait_for(lambda: message._stream.has_skipped_keepalives, what="a quiet RPC")
        await relay.stop()
        await relay.start()
        await broker.publish_many("q", [b"2"])
        await (message := await anext(messages)).ack()
        requests = message._stream.requests
        await wait_for(lambda: message._stream.requests > requests + 5, what="keepalives")


async def test_message_redelivered_on_the_same_consume_rpc_may_be_acked_twice(api: Api, broker: sybline.Broker) -> None:
    await broker.publish("q", b"1")
    async with broker.consume("q", prefetch=2) as messages:
        first = await anext(messages)
        api.log.advance(LEASE_MS / 1000 + 1)
        again = await anext(messages)
        assert again.id == first.id
        first.ack()
        await again.ack()
        await broker.publish_many("q", [b"2", b"3"])
        assert [(await anext(messages)).body for _ in range(2)] == [b"2", b"3"]
