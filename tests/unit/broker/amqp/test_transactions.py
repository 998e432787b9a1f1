"""AMQP transactions: nothing takes effect before the commit, and acks are stored only after the publishes."""

import pytest

from sybline.errors import DeadlinePassed
from sybline.state_machine.commands import Ack, EnqueueFrame, Subscribe
from tests.support.amqp import Amqp, Channel
from tests.unit.broker.amqp.steps import counts, drain, ending, fill, ping, proposed, settle, until, with_queue


async def forwarding(member: Amqp, **declared: object) -> Channel:
    """Return a channel whose open transaction acks the message of "q" and publishes two to "out"."""
    channel = await with_queue(member, b"in")
    await fill(channel, "out", **declared)
    await channel.call("tx.select")
    await channel.call("basic.get", queue="q")
    channel.send("basic.ack", delivery_tag=1)
    channel.publish("out", b"1")
    channel.publish("out", b"2")
    await settle(channel)
    member.api.log.proposed.clear()
    return channel


async def test_tx_commit_stores_publishes_then_acks_and_only_then_replies(member: Amqp) -> None:
    channel = await forwarding(member)
    assert (counts(member), counts(member, "out")) == ((0, 1), (0, 0))
    member.api.log.released.clear()
    channel.send("tx.commit")
    await until(lambda: proposed(member, EnqueueFrame))
    await ping(channel)
    assert (list(channel.inbox), proposed(member, Ack)) == ([], [])
    member.api.log.released.set()
    assert ((await channel.receive()).name, counts(member)) == ("tx.commitok", (0, 0))
    assert await drain(channel, "out") == [b"1", b"2"]


async def test_tx_rollback_discards_publishes_and_acks(member: Amqp) -> None:
    channel = await forwarding(member)
    await channel.call("tx.rollback")
    await channel.call("tx.commit")
    assert (counts(member), counts(member, "out")) == ((0, 1), (0, 0))
    channel.send("basic.ack", delivery_tag=1, multiple=True)
    await channel.call("tx.commit")
    assert counts(member) == (0, 0)


async def test_close_rolls_back_the_open_transaction(member: Amqp) -> None:
    await (await forwarding(member)).close()
    assert (counts(member), counts(member, "out")) == ((1, 0), (0, 0))


async def test_a_full_queue_fails_the_commit_and_nothing_is_acked(member: Amqp) -> None:
    channel = await forwarding(member, arguments={"x-max-length": 1, "x-overflow": "reject-publish"})
    assert (ending(await channel.ask("tx.commit")), counts(member)) == (("channel", 406), (1, 0))


async def test_a_commit_whose_messages_have_an_unknown_outcome_acks_nothing(member: Amqp) -> None:
    channel = await forwarding(member)
    member.api.log.lost_reply = DeadlinePassed("not applied in time")
    assert (ending(await channel.ask("tx.commit")), proposed(member, Ack)) == (("connection", 320), [])


async def test_a_commit_whose_acks_have_an_unknown_outcome_is_not_confirmed(member: Amqp) -> None:
    channel = await with_queue(member, b"in")
    await channel.call("tx.select")
    await channel.call("basic.get", queue="q")
    channel.send("basic.ack", delivery_tag=1)
    member.api.log.error = DeadlinePassed("not applied in time")
    assert ending(await channel.ask("tx.commit")) == ("connection", 320)


async def test_tx_commit_waits_for_the_acks_of_a_consumer_cancelled_by_an_exclusive_consumer(member: Amqp) -> None:
    channel, log = await with_queue(member, b"1"), member.api.log
    await channel.call("tx.select")
    await channel.call("basic.consume", queue="q")
    await channel.receive()
    log.apply(Subscribe(member.api.admin, "q", b"at another member", "", is_sole=True))
    await with_queue(member, b"2")
    assert (await channel.receive()).name == "basic.cancel"
    log.released.clear()
    channel.send("basic.ack", delivery_tag=1)
    channel.send("tx.commit")
    await until(lambda: proposed(member, Ack))
    await ping(channel)
    assert list(channel.inbox) == []
    log.released.set()
    assert ((await channel.receive()).name, counts(member)) == ("tx.commitok", (1, 0))


async def test_a_transaction_that_is_too_large_closes_the_connection(member: Amqp) -> None:
    channel = await with_queue(member)
    await channel.call("tx.select")
    for _ in range(3):
        channel.publish("q", bytes(member.context.api_context.body_bytes_max))
    assert (ending(await channel.ask("tx.commit")), counts(member)) == (("connection", 506), (0, 0))


@pytest.mark.parametrize(
    ("first", "second"),
    [("tx.select", "confirm.select"), ("confirm.select", "tx.select"), ("confirm.select", "tx.commit")],
)
async def test_confirms_and_transactions_exclude_each_other(member: Amqp, first: str, second: str) -> None:
    channel = await member.channel()
    await channel.call(first)
    assert ending(await channel.ask(second)) == ("channel", 406)
