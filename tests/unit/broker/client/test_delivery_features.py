"""What a consumer sees of the delivery features, and how it keeps or loses its queue."""

import asyncio
import pickle
import time
from collections.abc import AsyncIterator
from typing import Any

import pytest

import sybline
import sybline.testing
from sybline.client.connections.access import Access
from sybline.testing.member import USER, MemoryCall, MemoryMember
from sybline.v1 import streams_pb2 as pb
from tests.support.waiting import HANG_S, wait_for


class RecordingMember(MemoryMember):
    """Remembers its consume streams and their requests."""

    def __init__(self) -> None:
        super().__init__()
        self.streams: list[MemoryCall] = []
        self.requests: list[pb.ConsumeRequest] = []

    def open_call(self, path: str, serialize: Any, *rest: Any) -> MemoryCall:
        if not path.endswith("/Consume"):
            return super().open_call(path, serialize, *rest)

        def record(request: pb.ConsumeRequest) -> Any:
            self.requests.append(request)
            return serialize(request)

        self.streams.append(super().open_call(path, record, *rest))
        return self.streams[-1]


@pytest.fixture
async def member() -> RecordingMember:
    return RecordingMember()


@pytest.fixture
async def broker(member: RecordingMember) -> AsyncIterator[sybline.Broker]:
    broker = sybline.Broker(Access(("memory:0",), USER, "", token=USER), open_channel=lambda *_: member)
    async with asyncio.timeout(HANG_S), broker:
        yield broker


async def test_message_exposes_its_publish_options(broker: sybline.Broker) -> None:
    await broker.create_queue("q")
    await broker.create_exchange("events", "topic")
    await broker.bind("q", "order.*", exchange="events")
    await broker.publish("q", b"plain")
    await broker.publish("order.paid", b"", exchange="events", priority=200, group="g")
    await broker.publish("order.sent", b"x", exchange="events")
    async with broker.consume("q", prefetch=3) as consumer:
        messages = [await anext(consumer) for _ in range(3)]
    assert [(each.body, each.exchange, each.routing_key, each.priority, each.group) for each in messages] == [
        (b"plain", "", "q", 0, ""),
        (b"", "events", "order.paid", 200, "g"),
        (b"x", "events", "order.sent", 0, ""),
    ]


async def test_two_dead_letters_of_one_message_have_their_own_ids_and_histories(broker: sybline.Broker) -> None:
    await broker.create_queue("dead")
    for queue in ("a", "b"):
        await broker.create_queue(queue, key="both", dead_letter_routing_key="dead")
    await broker.publish("both", b"x")
    for queue in ("a", "b"):
        async with broker.consume(queue) as consumer:
            await (await anext(consumer)).reject()
    async with broker.consume("dead", prefetch=2) as consumer:
        for queue, copy_bit in (("a", 0), ("b", 1)):
            message = await anext(consumer)
            letter = pickle.loads(pickle.dumps(message.dead_letter))
            assert (message.body, message.id >> 62) == (b"x", copy_bit)
            assert [death[:3] for death in letter.deaths] == [(queue, "discarded", 1)]
            assert len(letter) == 5  # Programs may unpack it.
            await message.ack()
    assert (await broker.queue_info("dead")).ready == 0


async def test_client_requests_immediate_ack_confirmation_only_for_messages_in_a_message_group(
    broker: sybline.Broker, member: RecordingMember
) -> None:
    for queue, group in (("plain", ""), ("grouped", "g")):
        await broker.create_queue(queue)
        await broker.publish(queue, b"x", group=group)
        async with broker.consume(queue) as consumer:
            (await anext(consumer)).ack()
    assert [request.awaits_answer for request in member.requests if request.done.ids] == [False, True]


async def test_consumer_keeps_its_exclusive_queue_when_its_consume_rpc_fails(
    broker: sybline.Broker, member: RecordingMember
) -> None:
    await broker.create_queue("mine", exclusive=True)
    await broker.publish("mine", b"1")
    async with broker.consume("mine") as consumer:
        await (await anext(consumer)).ack()
        member.streams[0].serving.cancel()
        await wait_for(lambda: len(member.streams) == 2, what="the next stream")
        await broker.publish("mine", b"2")
        assert (await anext(consumer)).body == b"2"
        with pytest.raises(sybline.BrokerError, match="mine") as raised:
            await anext(broker.consume("mine"))
        assert raised.value.reason == "QUEUE_LOCKED"


@pytest.mark.parametrize("options", [{}, {"single_active_consumer": True}, {"exclusive": True}], ids=str)
async def test_deleting_a_queue_ends_its_consumer_with_an_error(broker: sybline.Broker, options: Any) -> None:
    await broker.create_queue("q", **options)
    await broker.publish("q", b"x")
    async with broker.consume("q") as consumer:
        await (await anext(consumer)).ack()
        await broker.delete_queue("q")
        with pytest.raises(sybline.BrokerError, match="queue does not exist") as raised:
            await anext(consumer)
    assert raised.value.reason == "QUEUE_NOT_FOUND"


def test_consumer_run_uses_the_retry_backoff_of_the_queue_instead_of_its_own_nack_delay() -> None:
    with sybline.testing.broker().blocking() as broker:
        broker.create_queue("q", retry_delay_ms=1, max_attempts=3, dead_letters=True)
        broker.publish("q", b"x")
        for _ in range(2):
            with pytest.raises(ZeroDivisionError):
                broker.consume("q").run(lambda _: 1 / 0)
        assert broker.consume("q").receive(timeout=4) is not None  # The client's own backoff takes 5 s.


async def test_in_memory_broker_applies_message_delay_and_ttl_without_further_client_calls() -> None:
    async with asyncio.timeout(HANG_S), sybline.testing.broker() as broker:
        await broker.create_queue("q", dead_letters=True)
        began_s = time.monotonic()
        await broker.publish("q", b"x", delay=0.05, ttl=0.05)
        async with broker.consume("q-dlq") as consumer:
            letter = (await anext(consumer)).dead_letter
        assert letter is not None
        assert letter.reason == "expired"
        assert time.monotonic() - began_s >= 0.098  # Log time has whole milliseconds.


async def test_dead_letter_queue_without_max_attempts_logs_a_warning(
    broker: sybline.Broker, caplog: pytest.LogCaptureFixture
) -> None:
    await broker.create_queue("chosen", dead_letters=True, max_attempts=1)
    await broker.create_queue("patient", dead_letters=True, max_attempts=5)
    await broker.create_queue("patient", dead_letters=True)
    await broker.create_queue("by-default", dead_letters=True)
    assert caplog.messages == [
        "queue by-default: the first failed attempt dead-letters a message; set max_attempts to choose"
    ]
