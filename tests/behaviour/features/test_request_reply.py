"""The rules of docs/request-reply.md."""

import asyncio

import pytest

from sybline import Broker, RequestTimeoutError
from tests.support.examples import take


async def test_each_request_gets_its_own_reply(broker: Broker) -> None:
    await broker.create_queue("q")
    requests = asyncio.gather(*(broker.request("q", body) for body in (b"a", b"b")))
    for message in reversed(await take(broker, "q", 2)):
        await message.reply(message.body.upper())
    assert [reply.body for reply in await requests] == [b"A", b"B"]


async def test_a_request_names_its_reply_queue_and_correlation_id_in_headers(broker: Broker) -> None:
    await broker.create_queue("q")
    request = asyncio.create_task(broker.request("q", b"?"))
    [message] = await take(broker, "q")
    await broker.publish(str(message.headers["reply-to"]), b"!", {"correlation-id": message.headers["correlation-id"]})
    assert (await request).body == b"!"


async def test_a_request_that_times_out_expires_in_its_queue(broker: Broker) -> None:
    await broker.create_queue("q", max_attempts=3, dead_letters=True)
    with pytest.raises(RequestTimeoutError):
        await broker.request("q", b"?", timeout=1)
    assert [each.body for each in await take(broker, "q-dlq")] == [b"?"]
