"""Who may replace a job without the permission to purge its queue (F-23)."""

import pytest

from sybline.conventions.user_grants import expand_grants
from sybline.state_machine import commands as c
from tests.support.amqp import serving_amqp
from tests.support.tenants import add_tenant, confirming, publish

WORKER = ("CreateQueue", "GetMessages", "BatchAck")
REPLACING = {"x-deduplication-header": "k", "x-unique-until": "delivery", "x-unique-replace": True}


@pytest.mark.parametrize("denied", ["DeleteQueue", "PurgeQueue", *WORKER])
async def test_replacement_needs_all_permissions_of_a_worker_and_no_deny_of_purges(denied: str) -> None:
    async with serving_amqp() as amqp:
        await confirming(amqp, "q")
        allowed = dict.fromkeys(("SubmitBatchedMessages", "DeleteQueue", *WORKER), "q") | {"PurgeQueue": "<replace>q"}
        role = tuple(c.Permission(each, (name,), ("q",) if each == denied else ()) for each, name in allowed.items())
        amqp.api.log.apply(c.CreateRole(amqp.api.admin, "app", "{}", role))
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
        denied = c.Permission("PurgeQueue", ("<replace>*",), ("q",))
        amqp.api.log.apply(c.CreateRole(amqp.api.admin, "app", "{}", (*allowed, denied), has_patterns=True))
        await add_tenant(amqp.api, "ann", amqp.api.admin, "app")
        assert await publish(await confirming(amqp, user="ann"), queue, headers=REPLACING) == reply


@pytest.mark.parametrize("grant", ["celery", "dramatiq"])
async def test_only_the_queues_of_an_application_grant_allow_a_replacement_without_purges(grant: str) -> None:
    async with serving_amqp() as amqp:
        await confirming(amqp, "own", "other")
        grants = {grant: ["own"]} | {each: ["other"] for each in ("publish", "consume", "configure")}
        allowed = tuple(c.Permission(action, tuple(names), ()) for action, names in expand_grants(grants).items())
        amqp.api.log.apply(c.CreateRole(amqp.api.admin, "app", "{}", allowed))
        await add_tenant(amqp.api, "ann", amqp.api.admin, "app")
        channel = await confirming(amqp, user="ann")
        assert await publish(channel, "own", headers=REPLACING) == "basic.ack"
        assert await publish(channel, "other") == "basic.ack"
        assert await publish(channel, "other", headers=REPLACING) == "channel.close"
