"""What a member responds to a worker that asks for orphans (N-13)."""

from sybline.state_machine import commands as c
from tests.support.amqp import serving_amqp
from tests.support.refusals import refused
from tests.support.tenants import add_vhost, call, confirming, publish
from tests.support.waiting import wait_until

ORPHANS = "amq.sybline.orphans"


async def test_orphan_of_a_virtual_host_reaches_only_a_consumer_of_its_queue(amqp) -> None:
    api, admin = amqp.api, add_vhost(amqp.api, "shop")
    dying, other = await confirming(amqp, "q", virtual_host="shop"), await amqp.channel(virtual_host="shop")
    api.log.apply(c.SetJobDefaults(admin, "q", enabled=True, limits=(("max_attempts", 1),)))
    await publish(dying, "q", b"poison")
    await dying.call("basic.consume", queue="q")
    await dying.receive()
    await dying.client.drop()

    async def is_dead_letter() -> int:
        return (await other.call("queue.declare", queue="q-dlq", passive=True))["message_count"]

    await wait_until(is_dead_letter, what="the job is a dead letter")
    await api.add_user("ann")
    api.log.apply(c.AssignRole(admin, "ann", "PRODUCER"))
    async with api.client("ann") as producer:
        with refused("PERMISSION_DENIED"):
            await call(producer, "shop", "ClaimOrphan", name="q")
    await other.call("basic.consume", queue="q")
    await other.call("queue.declare", queue=ORPHANS)
    orphan = await other.receive()
    assert (orphan.name, orphan["routing_key"], orphan.body) == ("basic.return", "q", b"poison")


async def test_poll_without_an_orphan_costs_no_commit() -> None:
    async with serving_amqp() as amqp, amqp.api.client() as client:
        channel, log = await confirming(amqp, "q"), amqp.api.log
        await channel.call("basic.consume", queue="q")
        before = log.machine.applied_index
        for _ in range(20):
            await channel.call("queue.declare", queue=ORPHANS, arguments={"queue": "q", "done": 7})
            assert (await call(client, "/", "ClaimOrphan", name="q")).id == 0
        assert log.machine.applied_index - before < 20  # Timers commit too.
        invalid = await channel.ask("queue.declare", queue=ORPHANS, arguments={"queue": "q", "done": "7"})
        assert invalid["reply_code"] == 406
