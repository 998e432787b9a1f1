"""What keeping a channel's order costs, and how it meets failures (O-6).

`tests/behaviour/promises` tries each queue option.
"""

import pytest

from sybline.amqp.pause import request_reconnect
from sybline.replication.pressure import Resource, ResourceAlarm
from sybline.state_machine.commands import Ack, EnqueueFrame
from tests.unit.broker.amqp.steps import counts, drain, ending, fill, proposed, until, with_queue

KEY = {"x-deduplication-header": "feed"}


async def start_job(member, until="ack"):
    channel = await with_queue(member, arguments={"x-unique-until": until})
    await fill(channel, "full", b"x", arguments={"x-max-length": 1, "x-overflow": "reject-publish"})
    channel.publish("q", b"first", headers=KEY)
    await channel.call("basic.get", queue="q")
    member.api.log.proposed.clear()
    return channel


@pytest.mark.parametrize(("unique_until", "target"), [("none", "q"), ("delivery", "q"), ("ack", "full")])
@pytest.mark.parametrize("order", [1, -1])
async def test_nothing_waits_if_the_target_cannot_see_the_order(member, unique_until, target, order):
    channel = await start_job(member, unique_until)
    member.api.log.released.clear()
    for step in [lambda: channel.send("basic.ack", delivery_tag=1), lambda: channel.publish(target, b"next")][::order]:
        step()
    await until(lambda: proposed(member, Ack) and proposed(member, EnqueueFrame))


async def test_ack_does_not_wait_for_a_publish_that_an_alarm_blocks(member):
    channel = await start_job(member)
    member.api.log.short = ResourceAlarm(1, Resource.MEMORY)
    channel.publish("q", b"next")
    channel.send("basic.ack", delivery_tag=1)
    await until(lambda: counts(member) == (0, 0))
    member.api.log.short = None


async def test_waiting_publish_is_stored_if_the_member_closes_the_connection(member):
    channel = await start_job(member)
    member.api.log.released.clear()
    channel.send("basic.ack", delivery_tag=1)
    channel.publish("q", b"next", headers=KEY)
    await until(lambda: member.connection_of(channel.client).channels[1].held_operation)
    request_reconnect(member.connection_of(channel.client))
    member.api.log.released.set()
    await channel.client.wait_for_end()
    assert await drain(await member.channel()) == [b"next"]


async def test_failed_transaction_keeps_the_job_whose_key_it_has_freed(member):
    channel = await start_job(member)
    await channel.call("tx.select")
    channel.send("basic.ack", delivery_tag=1)
    channel.publish("q", b"next", headers=KEY)
    channel.publish("full", b"result")
    assert ending(await channel.ask("tx.commit")) == ("channel", 406)
    assert await drain(await member.channel()) == [b"first", b"next"]
