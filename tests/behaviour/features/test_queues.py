"""The rules of docs/queues.md."""

import pytest

from sybline import Broker, BrokerError
from tests.support.examples import drain


async def test_creating_the_same_queue_again_keeps_its_messages(broker: Broker) -> None:
    await broker.create_queue("q", max_messages=5)
    await broker.publish("q", b"1")
    await broker.create_queue("q", max_messages=5)
    assert await drain(broker, "q") == [b"1"]


async def test_redeclaring_a_queue_with_a_different_option_value_fails(broker: Broker) -> None:
    await broker.create_queue("q", max_messages=5)
    with pytest.raises(BrokerError, match="6"):
        await broker.create_queue("q", max_messages=6)


async def test_redeclaring_a_queue_without_an_option_keeps_its_value(broker: Broker) -> None:
    await broker.create_queue("q", max_messages=5)
    await broker.create_queue("q")
    assert (await broker.queue_info("q")).max_messages == 5


async def test_every_queue_bound_to_a_routing_key_gets_the_message(broker: Broker) -> None:
    for queue in "ab":
        await broker.create_queue(queue, key="k")
    await broker.publish("k", b"1")
    assert [await drain(broker, queue) for queue in "ab"] == [[b"1"], [b"1"]]


async def test_last_binding_of_a_queue_cannot_be_removed(broker: Broker) -> None:
    await broker.create_queue("q")
    with pytest.raises(BrokerError):
        await broker.unbind("q", "q")
    await broker.publish("q", b"1")
    assert await drain(broker, "q") == [b"1"]


async def test_lowering_a_limit_keeps_existing_messages(broker: Broker) -> None:
    await broker.create_queue("q")
    await broker.publish_many("q", [b"1", b"2"])
    await broker.update_queue("q", max_messages=1)
    assert await drain(broker, "q") == [b"1", b"2"]


async def test_redeclaring_with_the_original_options_succeeds_and_keeps_the_updated_ones(broker: Broker) -> None:
    await broker.create_queue("q", max_messages=5)
    await broker.update_queue("q", max_messages=9)
    await broker.create_queue("q", max_messages=5)
    assert (await broker.queue_info("q")).max_messages == 9
