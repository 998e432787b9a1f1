"""A named reader's stored offset passes a message only if it was acked, filtered out or deleted by retention."""

import pytest

from sybline.delivery import bodies
from tests.support.api_server import serving_api
from tests.support.python_client import connect
from tests.support.waiting import wait_for

pytestmark = pytest.mark.slow


def stored_offset(api):
    return api.log.machine.stream(api.log.machine.queue_number("s")).reader("r").offset


@pytest.mark.parametrize("size", [1, bodies.LARGE_BYTES], ids=["read at once", "read with reserved memory"])
async def test_offset_passes_filtered_messages_but_not_an_unacked_one_between_them(size):
    async with serving_api() as api, connect(api) as broker:
        await broker.create_queue("s", queue_type="stream")
        for value in ("us", "eu", "us", "eu", "us"):
            await broker.publish("s", bytes(size), {"x-stream-filter-value": value})
        async with broker.consume("s", start="first", reader="r", filters=["eu"]) as reader:
            first, second = await anext(reader), await anext(reader)
            assert (first.offset, second.offset) == (1, 3)
            await first.ack()
            await wait_for(lambda: stored_offset(api) >= 3, what="the offset of the unacked message")
            assert stored_offset(api) == 3
            await second.ack()
            await wait_for(lambda: stored_offset(api) == 5, what="the end of the stream")


async def test_nacked_message_that_retention_deletes_counts_as_missed_and_holds_nothing_back():
    async with serving_api() as api, connect(api) as broker:
        await broker.create_queue("s", queue_type="stream", retention_ms="1m")
        await broker.publish("s", b"old")
        async with broker.consume("s", start="first", reader="r") as reader:
            old = await anext(reader)
            api.log.advance(120)
            old.nack()
            await wait_for(lambda: stored_offset(api) == 1, what="the offset behind the deleted message")
            await broker.publish("s", b"new")
            assert ((await anext(reader)).body, reader.missed) == (b"new", 1)
