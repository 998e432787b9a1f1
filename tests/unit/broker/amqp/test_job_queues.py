"""What a purge, a failure and a lost connection leave of jobs and results."""

import uuid

import pytest

from sybline import limits
from sybline.state_machine import commands as c
from tests.support.cluster import ADMIN
from tests.support.definitions import apply, log_in
from tests.support.python_client import connect
from tests.support.tenants import confirming, drain, publish
from tests.support.waiting import wait_for


@pytest.mark.parametrize(("kind", "purged"), [("celery", 5), ("dramatiq", 6), ("plain", 6)])
async def test_purge_spares_countdowns_only_where_plain_celery_does(amqp, monkeypatch, kind, purged):
    monkeypatch.setattr(limits, "MOVES_PER_COMMAND_MAX", 2)
    to_xq = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "q.XQ"} if kind == "dramatiq" else {}
    channel = await confirming(amqp)
    await channel.call("queue.declare", queue="q", durable=True, arguments=to_xq)
    amqp.api.log.apply(c.SetJobDefaults(amqp.api.admin, "q", kind != "plain"))
    await publish(channel, "q", b"1", b"2", b"3", headers={"x-sybline-group": "acme"})
    await publish(channel, "q", b"later", headers={"x-delay": 5_000})
    await publish(channel, "q", b"4", b"5")
    assert (await channel.call("queue.purge", queue="q"))["message_count"] == purged
    amqp.api.log.advance(5)
    assert await drain(channel, "q") == [b"later"] * (6 - purged)


async def test_dead_letter_queue_of_a_rejected_message_conflicts_with_no_declaration(amqp):
    async with connect(amqp.api) as broker:
        await broker.create_queue("q")
        await broker.publish("q", b"job")
        async with broker.consume("q") as consumer:
            await (await consumer.receive()).reject(error="Boom")
        await broker.create_queue("q")
        assert await apply(log_in(amqp.api, ADMIN), "queues: {q: {}}", delete=True) == []
        assert await broker.count_jobs("q", job_state="failed") == 1


async def test_result_queue_of_celery_waits_for_its_caller_to_reconnect(amqp):
    name = str(uuid.uuid3(uuid.NAMESPACE_OID, "caller"))
    caller, worker = await amqp.channel(), await confirming(amqp)
    await caller.call("queue.declare", queue=name, auto_delete=True)
    await caller.call("basic.consume", queue=name, no_ack=True)
    await caller.client.drop()
    await wait_for(lambda: is_lingering(amqp, name), what="the close")
    await publish(worker, name, b"result")
    assert await drain(worker, name) == [b"result"]


def is_lingering(amqp, name):
    queue = amqp.api.log.machine._state.queues.get(name)
    return queue is None or all(each.ends_ms for each in queue.subscribers.line.values())
