"""A stopping member lets the jobs of its AMQP consumers finish (C-6)."""

import asyncio

from tests.support.amqp import Amqp, Channel
from tests.support.python_client import total
from tests.support.waiting import HANG_S


async def start_job(amqp: Amqp) -> Channel:
    channel = await amqp.channel()
    await channel.call("queue.declare", queue="jobs", durable=True)
    await channel.call("basic.qos", prefetch_count=5)
    await channel.call("basic.consume", queue="jobs")
    channel.publish("jobs", b"first")
    assert (await channel.receive()).name == "basic.deliver"
    return channel


async def test_draining_stops_deliveries_and_closes_the_connection_after_its_last_ack(amqp: Amqp) -> None:
    busy, idle = await start_job(amqp), await amqp.connect()
    draining = asyncio.create_task(amqp.server.wait_for_acks(HANG_S))
    assert (await idle.wait_for_end())["reply_code"] == 320
    await busy.call("basic.consume", queue="jobs")
    await busy.call("confirm.select")
    busy.publish("jobs", b"second")
    assert (await busy.receive()).name == "basic.ack"
    assert (await busy.ask("basic.get", queue="jobs")).name == "basic.getempty"
    assert not busy.inbox
    assert not draining.done()
    busy.send("basic.ack", delivery_tag=1)
    assert (await busy.client.wait_for_end())["reply_code"] == 320
    await draining
    assert total(amqp.api, "jobs") == 1


async def test_draining_stops_waiting_for_acks_at_the_drain_timeout(amqp: Amqp) -> None:
    await start_job(amqp)
    await amqp.server.wait_for_acks(0.01)
    assert total(amqp.api, "jobs") == 1
