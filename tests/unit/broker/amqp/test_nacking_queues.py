"""A queue that nacks its publishers never looks healthy: in the console, the commands or the alerts' metrics."""

import pytest

from sybline.console.troubles import REJECTED_WITHIN_S, QueueProblemKind, count_rejected, find_queue_problems
from sybline.state_machine.commands import DeclareQueue
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.telemetry.queue_metrics import QueueMetrics, _fill_ratio_samples
from tests.support.amqp import Amqp
from tests.support.api_server import serving_api
from tests.support.refusals import refused
from tests.support.tenants import add_vhost, call, confirming, publish, put_policy


@pytest.mark.parametrize(
    ("arguments", "policy", "reason"),
    [
        ({"x-max-length": 1, "x-overflow": "reject-publish"}, {}, "queue_full"),
        ({"x-max-length-bytes": 1, "x-overflow": "reject-publish"}, {}, "queue_bytes_full"),
        ({"x-queue-type": "quorum"}, {"max-length": 1, "overflow": "reject-publish"}, "queue_full"),
    ],
)
async def test_full_reject_publish_queue_is_reported_as_rejecting(amqp: Amqp, arguments, policy, reason: str) -> None:
    if policy:
        put_policy(amqp.api, policy)
    channel = await confirming(amqp)
    await channel.call("queue.declare", queue="q", durable=True, arguments=arguments)
    assert await publish(channel, "q", b"1", b"2", b"3") == "basic.nack"
    async with amqp.api.client() as client:
        queue = (await call(client, "", "GetQueue", name="q")).queue
    assert queue.totals.refused == {reason: 2}
    assert {QueueProblemKind.FULL, QueueProblemKind.REJECTING} <= {each.kind for each in find_queue_problems(queue)}
    samples = _fill_ratio_samples("", amqp.api.log.machine.queue_stats())
    assert [ratio for labels, ratio in samples if ratio >= 1 and "overflow" not in labels] == [1]


async def test_full_queue_with_overflow_skip_is_reported_as_rejecting_only_after_an_amqp_publish_is_nacked(
    amqp: Amqp,
) -> None:
    amqp.api.log.apply(DeclareQueue(amqp.api.admin, "q", "q", 1, -1, False, features=QueueFeatures(overflow="skip")))
    async with amqp.api.client() as client:
        for _ in range(2):
            await call(client, "", "PublishMessage", routing_key="q", body=b"1")
        assert count_rejected((await call(client, "", "GetQueue", name="q")).queue) == 0
        assert await publish(await confirming(amqp), "q") == "basic.nack"
        queue = (await call(client, "", "GetQueue", name="q")).queue
    assert QueueProblemKind.REJECTING in {each.kind for each in find_queue_problems(queue)}


@pytest.mark.parametrize("protocol", ["amqp", "original"])
async def test_queue_is_reported_as_rejecting_when_its_vhost_is_full(amqp: Amqp, protocol: str) -> None:
    add_vhost(amqp.api, "", max_bytes=10)
    channel = await confirming(amqp, "q", "other")
    async with amqp.api.client() as client:
        if protocol == "amqp":
            assert await publish(channel, "q", b"x" * 11) == "basic.nack"
        else:
            with refused("RESOURCE_EXHAUSTED", "virtual host is full"):
                await client.publish("q", b"x" * 11)
        queue, other = [(await call(client, "", "GetQueue", name=name)).queue for name in ("q", "other")]
        [trouble] = find_queue_problems(queue)
        assert (trouble.kind, "virtual host was full" in trouble.text) == (QueueProblemKind.REJECTING, True)
        assert (count_rejected(queue), find_queue_problems(other)) == (1, [])
        amqp.api.log.advance(REJECTED_WITHIN_S + 1)
        assert find_queue_problems((await call(client, "", "GetQueue", name="q")).queue) == []


async def test_vhost_quota_rejections_are_counted() -> None:
    async with serving_api() as api, api.client() as client:
        add_vhost(api, "", max_bytes=10)
        await client.create_queue("q")
        with refused("RESOURCE_EXHAUSTED", "virtual host is full"):
            await client.publish("q", b"x" * 11)
        machine = api.log.machine
        text = QueueMetrics().render(
            list(machine.queue_stats()), now_ms=0, age_ms=lambda _: 0, deleted={}, vhosts=machine.vhost_names()
        )
    assert 'sybline_publish_refused_total{queue="q",reason="vhost_full"} 1\n' in text
