"""The rules of docs/publishing.md."""

import pytest

from sybline import BatchPublishError, Broker, BrokerError, PublishError
from tests.support.examples import drain, take


async def test_a_body_may_be_empty_and_headers_are_text_or_bytes(broker: Broker) -> None:
    await broker.create_queue("q")
    await broker.publish("q", b"", {"text": "a", "data": b"\xff"})
    [message] = await take(broker, "q")
    assert (message.body, message.headers) == (b"", {"text": "a", "data": b"\xff"})


async def test_publish_many_stores_the_other_messages_when_one_fails(broker: Broker) -> None:
    await broker.create_queue("q", max_bytes=10)
    with pytest.raises(BatchPublishError) as raised:
        await broker.publish_many("q", [b"1", b"x" * 11])
    assert list(raised.value.errors) == [1]
    assert await drain(broker, "q") == [b"1"]


async def test_an_idempotency_key_stores_a_retried_publish_once(broker: Broker) -> None:
    await broker.create_queue("q")
    for _ in range(2):
        await broker.publish("q", b"1", idempotency_key="k")
    assert await drain(broker, "q") == [b"1"]


async def test_reusing_an_idempotency_key_with_other_content_is_an_error(broker: Broker) -> None:
    await broker.create_queue("q")
    await broker.publish("q", b"1", idempotency_key="k")
    with pytest.raises(BrokerError, match="idempotency"):
        await broker.publish("q", b"2", idempotency_key="k")


async def test_a_publish_to_a_full_queue_is_retryable(broker: Broker) -> None:
    await broker.create_queue("q", max_messages=1)
    await broker.publish("q", b"1")
    with pytest.raises(PublishError) as raised:
        await broker.publish("q", b"2")
    assert (raised.value.reason, raised.value.retryable) == ("QUEUE_FULL", True)
