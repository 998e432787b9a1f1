"""docs/dead-letters.md, "Redrive": a queue that holds dead letters from an exchange."""

from collections.abc import AsyncIterator

import pytest

import sybline
from tests.support.admin_cli import Typed
from tests.support.api_server import Api
from tests.support.python_client import connect, dead_letter_through_an_exchange, total


@pytest.fixture
async def broker(api: Api) -> AsyncIterator[sybline.Broker]:
    async with connect(api) as connected:
        yield connected


async def take(broker: sybline.Broker, queue: str, count: int) -> list[bytes]:
    bodies = []
    async with broker.consume(queue) as messages:
        for _ in range(count):
            message = await messages.receive()
            bodies.append(message.body)
            message.ack()
    return bodies


@pytest.mark.parametrize("group", ["", "one group"])
async def test_redrive_returns_dead_letters_to_their_source_queues_in_order(
    broker: sybline.Broker, typed: Typed, group: str
) -> None:
    await dead_letter_through_an_exchange(broker, group=group, orders=2, emails=1)
    assert await typed("queues redrive failures") == (0, "3 messages moved out of failures")
    assert await take(broker, "orders", 2) == [b"orders 0", b"orders 1"]
    assert await take(broker, "emails", 1) == [b"emails 0"]


async def test_redrive_skips_messages_that_are_not_dead_letters(api: Api, broker: sybline.Broker, typed: Typed) -> None:
    await dead_letter_through_an_exchange(broker, orders=1)
    await broker.publish("failures", b"ordinary")
    _, ordinary = api.log.machine.peek("failures", 0)
    assert (await typed(f"queues redrive failures --id {ordinary.position} --to orders"))[1].startswith("0 messages")
    assert (await typed("queues redrive failures --to orders"))[1].startswith("1 message")
    assert await take(broker, "failures", 1) == [b"ordinary"]


async def test_redrive_keeps_dead_letters_whose_source_queue_is_full_or_deleted(
    api: Api, broker: sybline.Broker, typed: Typed
) -> None:
    await dead_letter_through_an_exchange(broker, gone=1, small=2, orders=1)
    await broker.delete_queue("gone")
    await broker.update_queue("small", max_messages=1, overflow="drop_oldest")
    assert await typed("queues redrive failures") == (0, "2 messages moved out of failures")
    assert await take(broker, "failures", 2) == [b"gone 0", b"small 1"]
    assert (total(api, "small"), total(api, "orders")) == (1, 1)


async def test_redrive_of_a_queue_without_dead_letters_fails(broker: sybline.Broker, typed: Typed) -> None:
    await broker.create_queue("orders")
    await broker.publish("orders", b"ordinary")
    status, text = await typed("queues redrive orders")
    assert status == 1
    assert "NOT_DEAD_LETTER" in text


@pytest.mark.parametrize(
    ("option", "target"),
    [
        ("--dead-letter-routing-key failures", "the routing key failures"),
        ("--dead-letter-exchange dlx", "the exchange dlx"),
    ],
)
async def test_redrive_of_a_source_queue_names_its_dead_letter_target(
    broker: sybline.Broker, typed: Typed, option: str, target: str
) -> None:
    await dead_letter_through_an_exchange(broker)
    await broker.create_queue("orders")
    assert (await typed(f"queues update orders {option}"))[0] == 0
    status, text = await typed("queues redrive orders")
    assert (status, "0 messages moved out of orders" in text) == (0, True)
    assert f"note: queue orders sends its dead letters to {target}; redrive the queue that holds them" in text
