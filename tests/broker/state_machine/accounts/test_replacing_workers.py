"""Who may replace a job without the permission to purge its queue (F-23)."""

import pytest

from sybline.state_machine import commands as c
from tests.support.amqp import serving_amqp
from tests.support.tenants import add_tenant, confirming, publish

WORKER = ("CreateQueue", "GetMessages", "BatchAck")


@pytest.mark.parametrize("denied", ["DeleteQueue", "PurgeQueue", *WORKER])
async def test_replacement_needs_all_permissions_of_a_worker_and_no_deny_of_purges(denied: str) -> None:
    async with serving_amqp() as amqp:
        await confirming(amqp, "q")
        allowed = [c.Permission(each, ("q",), ()) for each in ("SubmitBatchedMessages", *WORKER) if each != denied]
        amqp.api.log.apply(c.CreateRole(amqp.api.admin, "app", "{}", (*allowed, c.Permission(denied, (), ("q",)))))
        await add_tenant(amqp.api, "ann", amqp.api.admin, "app")
        headers = {"x-deduplication-header": "k", "x-unique-until": "delivery", "x-unique-replace": True}
        reply = await publish(await confirming(amqp, user="ann"), "q", headers=headers)
        assert reply == ("basic.ack" if denied == "DeleteQueue" else "channel.close")
