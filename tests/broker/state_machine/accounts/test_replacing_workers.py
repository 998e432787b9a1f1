"""Who may replace a job without the permission to purge its queue (F-23)."""

import pytest

from sybline.state_machine import commands as c
from tests.support.amqp import serving_amqp
from tests.support.tenants import add_tenant, confirming, publish

WORKER = ("CreateQueue", "GetMessages", "BatchAck")
REPLACING = {"x-deduplication-header": "k", "x-unique-until": "delivery", "x-unique-replace": True}


@pytest.mark.parametrize("denied", ["DeleteQueue", "PurgeQueue", *WORKER])
async def test_replacement_needs_all_permissions_of_a_worker_and_no_deny_of_purges(denied: str) -> None:
    async with serving_amqp() as amqp:
        await confirming(amqp, "q")
        allowed = [c.Permission(each, ("q",), ()) for each in ("SubmitBatchedMessages", *WORKER) if each != denied]
        amqp.api.log.apply(c.CreateRole(amqp.api.admin, "app", "{}", (*allowed, c.Permission(denied, (), ("q",)))))
        await add_tenant(amqp.api, "ann", amqp.api.admin, "app")
        reply = await publish(await confirming(amqp, user="ann"), "q", headers=REPLACING)
        assert reply == ("basic.ack" if denied == "DeleteQueue" else "channel.close")


@pytest.mark.parametrize(
    ("queue", "reply"), [("q.DQ", "channel.close"), ("q.XQ", "channel.close"), ("r.DQ", "basic.ack")]
)
async def test_deny_of_purges_also_keeps_a_worker_from_replacing_delayed_and_failed_jobs(
    queue: str, reply: str
) -> None:
    async with serving_amqp() as amqp:
        await confirming(amqp, queue)
        allowed = [c.Permission(each, ("*",), ()) for each in ("SubmitBatchedMessages", *WORKER)]
        denied = c.Permission("PurgeQueue", (), ("q",))
        amqp.api.log.apply(c.CreateRole(amqp.api.admin, "app", "{}", (*allowed, denied)))
        await add_tenant(amqp.api, "ann", amqp.api.admin, "app")
        assert await publish(await confirming(amqp, user="ann"), queue, headers=REPLACING) == reply
