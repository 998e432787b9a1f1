"""The rules of docs/streams.md."""

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from sybline import Broker, BrokerError, Consumer, Message
from tests.support.waiting import wait_until


async def fill(broker: Broker, messages: int, **options: Any) -> None:
    await broker.create_queue("s", queue_type="stream", **options)
    for number in range(messages):
        await broker.publish("s", b"%d" % number)


async def read(consumer: Consumer, messages: int) -> list[Message]:
    return [await anext(consumer) for _ in range(messages)]


@pytest.mark.parametrize(
    ("start", "first"),
    [
        ("first", 0),
        ("last", 2),
        (1, 1),
        (0, 0),
        ("1h", 0),
        (timedelta(days=1), 0),
        (datetime(2001, 1, 1, tzinfo=UTC), 0),
    ],
)
async def test_every_reader_gets_all_messages_from_its_start_offset(broker: Broker, start: Any, first: int) -> None:
    await fill(broker, 3)
    for _ in range(2):
        async with broker.consume("s", start=start, prefetch=1) as consumer:
            for offset in range(first, 3):
                async with await anext(consumer) as message:
                    assert (message.offset, message.body) == (offset, b"%d" % offset)
    info = await broker.queue_info("s")
    assert (info.offsets, info.ready) == (range(3), 0)


async def test_a_reader_that_starts_at_a_future_time_gets_the_next_message(broker: Broker) -> None:
    await fill(broker, 1)
    async with broker.consume("s", start=datetime(2200, 1, 1, tzinfo=UTC)) as consumer:
        await broker.publish("s", b"next")
        assert (await anext(consumer)).body == b"next"


async def test_delayed_messages_and_dead_letters_get_their_offsets_when_they_arrive(broker: Broker) -> None:
    await fill(broker, 0)
    await broker.create_queue("q", dead_letter_routing_key="s")
    await broker.publish("q", b"dead")
    await broker.publish("s", b"much later", delay=3600)
    await broker.publish("s", b"later", delay=0.01)
    async with broker.consume("s", start="first") as reader, broker.consume("q") as worker:
        assert (await anext(reader)).body == b"later"
        await (await anext(worker)).reject()
        message = await anext(reader)
    assert message.dead_letter is not None
    assert (message.offset, message.body, message.dead_letter.queue) == (1, b"dead", "q")


async def test_named_stream_consumer_resumes_after_its_last_contiguous_ack(broker: Broker) -> None:
    await fill(broker, 4)
    async with broker.consume("s", start="first", reader="r", prefetch=4) as consumer:
        messages = await read(consumer, 4)
        messages[0].ack()
        messages[1].reject()
        await messages[3].ack()
    async with broker.consume("s", start="first", reader="r", prefetch=4) as consumer:
        assert [each.offset for each in await read(consumer, 2)] == [2, 3]


async def test_nacked_message_is_redelivered_to_a_named_stream_consumer(broker: Broker) -> None:
    await fill(broker, 1)
    async with broker.consume("s", start="first", reader="r") as consumer:
        (await anext(consumer)).nack(delay=0.01)
        again = await anext(consumer)
    assert (again.offset, again.failures) == (0, 1)


async def test_stream_consumer_is_on_standby_while_a_newer_consumer_with_the_same_name_is_open(broker: Broker) -> None:
    await fill(broker, 2)
    async with broker.consume("s", start="first", reader="r", prefetch=1) as old:
        stale = await anext(old)
        async with broker.consume("s", reader="r") as new:
            first = await anext(new)
            with pytest.raises(BrokerError):
                await stale.ack()
            await first.ack()
            assert (first.offset, await old.receive(0)) == (0, None)
        assert (await anext(old)).offset == 1


@pytest.mark.parametrize(("unfiltered", "offsets"), [(False, [1, 4]), (True, [1, 2, 4])])
async def test_stream_filter_delivers_only_matches_and_the_stored_offset_advances_past_skipped_messages(
    broker: Broker, unfiltered: bool, offsets: list[int]
) -> None:
    await fill(broker, 0)
    for value in ("us", "eu", "", "us", "eu"):
        await broker.publish("s", b"x", {"x-stream-filter-value": value} if value else {})
    async with broker.consume(
        "s", start=0, reader="r", filters="eu", match_unfiltered=unfiltered, prefetch=1
    ) as reader:
        for offset in offsets:
            async with await anext(reader) as message:
                assert message.offset == offset
    await broker.publish("s", b"x")
    async with broker.consume("s", reader="r") as reader:
        assert (await anext(reader)).offset == 5


async def test_consumer_starting_at_offset_next_gets_only_messages_published_after_it_opens(broker: Broker) -> None:
    await fill(broker, 1)
    async with broker.consume("s", start="next") as reader:
        await broker.publish("s", b"new")
        assert (await anext(reader)).offset == 1


async def test_max_bytes_below_twice_the_retention_bytes_is_rejected(broker: Broker) -> None:
    with pytest.raises(BrokerError, match="twice retention_bytes"):
        await fill(broker, 0, retention_bytes=1000, max_bytes=1000)


async def test_a_full_stream_rejects_publishes_and_deletes_nothing(broker: Broker) -> None:
    await fill(broker, 2, max_bytes=2)
    with pytest.raises(BrokerError, match="full"):
        await broker.publish("s", b"x", timeout=0)
    assert (await broker.queue_info("s")).offsets == range(2)


@pytest.mark.parametrize("option", [{"message_ttl_ms": 100}, {"max_attempts": 3}, {"max_messages": 100_000_001}])
async def test_option_unsupported_by_streams_is_rejected(broker: Broker, option: dict[str, Any]) -> None:
    with pytest.raises(BrokerError, match=next(iter(option))):
        await fill(broker, 0, **option)
    await fill(broker, 0)
    with pytest.raises(BrokerError, match=next(iter(option))):
        await broker.update_queue("s", **option)


async def test_an_ordinary_queue_has_neither_retention_nor_offsets(broker: Broker) -> None:
    await broker.create_queue("s")
    with pytest.raises(BrokerError, match="retention_ms"):
        await broker.update_queue("s", retention_ms="1h")
    with pytest.raises(BrokerError, match="not a stream"):
        await anext(broker.consume("s", start="first"))
    with pytest.raises(BrokerError, match="x-queue-type"):
        await fill(broker, 0)


@pytest.mark.slow
async def test_retention_by_bytes_counts_the_headers_of_dead_letters(broker: Broker) -> None:
    await broker.create_queue("s", queue_type="stream", retention_bytes=500)
    await broker.create_queue("q", dead_letter_routing_key="s")
    async with broker.consume("q") as worker, broker.consume("s", start="first") as reader:
        for _ in range(3):
            await broker.publish("q", b"", headers={"h": "x" * 300})
            await (await anext(worker)).reject()
            await anext(reader)

    async def is_trimmed() -> bool:
        return (await broker.queue_info("s")).offsets == range(1, 3)

    await wait_until(is_trimmed, what="retention deletes the first dead letter")
