"""The rules of docs/routing.md."""

import asyncio

import pytest

from sybline import Broker, PublishError
from tests.support.examples import count_ready, drain


@pytest.mark.parametrize(
    ("pattern", "key", "copies"),
    [("a.*", "a.b", 1), ("a.*", "a", 0), ("a.*", "a.b.c", 0), ("a.#", "a", 1), ("a.#", "a.b.c", 1), ("a*", "ab", 0)],
)
async def test_topic_wildcard_star_matches_one_word_and_hash_matches_any_number(
    broker: Broker, pattern: str, key: str, copies: int
) -> None:
    await broker.create_exchange("x", "topic")
    await broker.create_queue("q")
    await broker.bind("q", pattern, exchange="x")
    await broker.publish(key, b"1", exchange="x", mandatory=False)
    assert await count_ready(broker, "q") == copies


async def test_a_queue_gets_one_copy_however_many_bindings_match(broker: Broker) -> None:
    await broker.create_exchange("x", "topic")
    await broker.create_queue("q")
    for pattern in ("a.*", "#"):
        await broker.bind("q", pattern, exchange="x")
    await broker.publish("a.b", b"1", exchange="x")
    assert await drain(broker, "q") == [b"1"]


@pytest.mark.parametrize(
    ("exchange", "reason"), [("x", "UNROUTABLE"), ("", "KEY_NOT_FOUND"), ("missing", "EXCHANGE_NOT_FOUND")]
)
async def test_a_publish_that_reaches_no_queue_fails(broker: Broker, exchange: str, reason: str) -> None:
    await broker.create_exchange("x", "direct")
    with pytest.raises(PublishError) as raised:
        await broker.publish("k", b"1", exchange=exchange)
    assert raised.value.reason == reason


async def test_the_alternate_exchange_gets_only_what_matches_no_binding(broker: Broker) -> None:
    await broker.create_exchange("rest", "fanout")
    await broker.create_exchange("x", "direct", alternate="rest")
    for queue, exchange in (("q", "x"), ("lost", "rest")):
        await broker.create_queue(queue)
        await broker.bind(queue, "k", exchange=exchange)
    await broker.publish("k", b"matched", exchange="x")
    await broker.publish("typo", b"unmatched", exchange="x")
    assert await drain(broker, "lost") == [b"unmatched"]


async def test_a_cycle_of_exchanges_delivers_once(broker: Broker) -> None:
    await broker.create_queue("q")
    for exchange in "xy":
        await broker.create_exchange(exchange, "direct")
    await broker.bind_exchange("y", "k", exchange="x")
    await broker.bind_exchange("x", "k", exchange="y")
    await broker.bind("q", "k", exchange="y")
    await broker.publish("k", b"1", exchange="x")
    assert await drain(broker, "q") == [b"1"]


@pytest.mark.parametrize(("mode", "bodies"), [("all", [b"both"]), ("any", [b"both", b"one"])])
async def test_a_headers_binding_needs_all_or_any_of_its_arguments(
    broker: Broker, mode: str, bodies: list[bytes]
) -> None:
    await broker.create_exchange("x", "headers")
    await broker.create_queue("q")
    await broker.bind("q", exchange="x", arguments={"x-match": mode, "a": "1", "b": "2"})
    for body, headers in ((b"both", {"a": "1", "b": "2"}), (b"one", {"a": "1"}), (b"none", {"a": "2"})):
        await broker.publish("k", body, headers, exchange="x", mandatory=False)
    assert await drain(broker, "q") == bodies


async def test_new_consistent_hash_binding_moves_no_key_between_existing_queues(broker: Broker) -> None:
    keys = [b"%d" % number for number in range(20)]
    await broker.create_exchange("x", "consistent_hash")
    shares = []
    for added in ("ab", "c"):
        for queue in added:
            await broker.create_queue(queue)
            await broker.bind(queue, "1", exchange="x")
        await asyncio.gather(*(broker.publish(key.decode(), key, exchange="x") for key in keys))
        shares.append([set(await drain(broker, queue)) for queue in "ab"])
    (a, b), (later_a, later_b) = shares
    assert a ^ b == set(keys)
    assert later_a < a
    assert later_b < b
