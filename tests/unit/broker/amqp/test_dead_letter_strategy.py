"""`x-dead-letter-strategy` decides whether a dead letter without a route is dropped or parked (D-8)."""

import pytest

from sybline.state_machine.commands import DeclareQueue
from sybline.state_machine.declared.stored_options import QueueFeatures
from tests.support.amqp import Amqp

STRATEGY = "x-dead-letter-strategy"
TARGET = {"x-dead-letter-exchange": "missing"}


@pytest.mark.parametrize(
    ("strategy", "is_parked"), [({}, False), ({STRATEGY: "at-most-once"}, False), ({STRATEGY: "at-least-once"}, True)]
)
async def test_only_strategy_at_least_once_retains_unroutable_dead_letters(
    amqp: Amqp, strategy: dict[str, str], is_parked: bool
) -> None:
    channel = await amqp.channel()
    await channel.call("queue.declare", queue="q", arguments=TARGET | strategy)
    channel.publish("q", b"body")
    await channel.call("basic.consume", queue="q")
    channel.send("basic.reject", delivery_tag=(await channel.receive())["delivery_tag"], requeue=False)
    await channel.close()
    queue = amqp.api.log.machine.queue("q")
    assert queue is not None
    assert (queue.parked, queue.counters.removed) == ((1, {}) if is_parked else (0, {"unroutable": 1}))


@pytest.mark.parametrize("value", ["exactly-once", "", 1])
async def test_an_unknown_strategy_is_rejected(amqp: Amqp, value: object) -> None:
    reply = await (await amqp.channel()).ask("queue.declare", queue="q", arguments={STRATEGY: value})
    assert reply["reply_code"] == 406
    assert f"invalid arg '{STRATEGY}'" in reply["reply_text"]


async def test_redeclaration_must_use_the_same_dead_letter_strategy(amqp: Amqp) -> None:
    channel = await amqp.channel()
    await channel.call("queue.declare", queue="q", arguments=TARGET | {STRATEGY: "at-least-once"})
    reply = await channel.ask("queue.declare", queue="q", arguments=TARGET)
    assert reply["reply_code"] == 406
    assert STRATEGY in reply["reply_text"]


async def test_declaration_without_a_strategy_matches_an_existing_at_least_once_queue(amqp: Amqp) -> None:
    features = QueueFeatures(dead_letter_exchange="missing")
    amqp.api.log.apply(DeclareQueue(amqp.api.admin, "q", "q", 100, -1, False, features=features))
    await (await amqp.channel()).call("queue.declare", queue="q", arguments=TARGET)
    queue = amqp.api.log.machine.queue("q")
    assert queue is not None
    assert queue.options == features
