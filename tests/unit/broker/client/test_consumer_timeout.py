"""The consumer timeout of docs/consuming.md, for every protocol and every place that sets it."""

import time

import pytest

import sybline
import sybline.testing
from sybline import Broker, limits
from sybline.delivery import consumer as delivery
from sybline.delivery import consumers
from sybline.state_machine.commands import RenewAll
from tests.support.python_client import connect, renew
from tests.support.tenants import put_policy
from tests.support.waiting import wait_for
from tests.unit.broker.login.login_site import serving_logins

MINUTE_S, HOUR_S, DAY_S = 60, 3_600, 86_400


@pytest.fixture
async def broker(api):
    async with connect(api) as connected:
        yield connected


async def hold(api, seconds, step_s=10):
    """Let time pass while the member renews its consumers' leases."""
    for _ in range(seconds // step_s):
        before = api.log.machine.applied_index
        api.server.services.gate.consumers._renew_leases()
        if leased(api):
            await wait_for(lambda before=before: api.log.machine.applied_index > before, what="the renewal")
        api.log.advance(step_s)


def leased(api):
    return api.log.machine.queue("q").leased


@pytest.mark.parametrize(
    ("queue", "policy_ms", "own_s"),
    [
        ({"consumer_timeout_ms": "1m"}, None, None),
        ({"queue_type": "classic", "arguments": {"x-consumer-timeout": 60_000}}, None, None),
        (
            {"queue_type": "classic", "arguments": {"x-consumer-timeout": 20_000}, "consumer_timeout_ms": "1m"},
            None,
            None,
        ),
        ({}, 60_000, None),
        ({"consumer_timeout_ms": "1h"}, 60_000, None),
        ({"consumer_timeout_ms": "1m"}, 3_600_000, None),
        ({"consumer_timeout_ms": "20s"}, 20_000, 60),
    ],
)
async def test_message_is_requeued_at_the_timeout_of_its_consumer_queue_or_policy(api, broker, queue, policy_ms, own_s):
    await broker.create_queue("q", **queue)
    if policy_ms:
        put_policy(api, {"consumer-timeout": policy_ms})
    assert (await broker.queue_info("q")).effective_options.consumer_timeout_ms == (20_000 if own_s else 60_000)
    await broker.publish("q", b"x")
    async with broker.consume("q", prefetch=1, consumer_timeout=own_s) as consumer:
        await anext(consumer)
        await hold(api, 50)
        assert leased(api) == 1
        await hold(api, 20)
        assert leased(api) == 0


async def test_timeout_shorter_than_a_lease_applies_to_consumers_and_fetches(api, broker: Broker):
    await broker.create_queue("q", consumer_timeout_ms="2s")
    await broker.publish_many("q", [b"1", b"2"])
    async with broker.consume("q", prefetch=1) as consumer, api.client() as client:
        await anext(consumer)
        await client.fetch("q")
        api.log.advance(1)
        assert leased(api) == 2
        api.log.advance(2)
        assert leased(api) == 0


async def test_warning_comes_in_time_to_raise_the_timeout_of_a_running_job(api, broker: Broker):
    await broker.create_queue("q", consumer_timeout_ms="100s")
    await broker.publish("q", b"x")
    count_near = api.server.services.gate.consumers.count_near_timeout
    async with broker.consume("q", prefetch=1) as consumer:
        job = await anext(consumer)
        await hold(api, 70)
        assert not count_near()
        await hold(api, 10)
        assert count_near() == {"q": 1}
        await broker.update_queue("q", consumer_timeout_ms="1h")
        await hold(api, 60)
        assert (count_near(), leased(api)) == ({}, 1)
        await job.ack()


@pytest.mark.slow
@pytest.mark.parametrize(("timeout", "lasts_s"), [(None, HOUR_S), ("3d", 3 * DAY_S)])
async def test_job_lasts_an_hour_by_default_and_days_with_a_timeout(api, broker: Broker, monkeypatch, timeout, lasts_s):
    step_s = min(lasts_s // 3, 2 * HOUR_S)
    for module in (delivery, consumers):
        monkeypatch.setattr(module, "LEASE_MS", 1_000 * (step_s + MINUTE_S))
    await broker.create_queue("q", consumer_timeout_ms=timeout)
    await broker.publish("q", b"x")
    async with broker.consume("q", prefetch=1) as consumer:
        job = await anext(consumer)
        consumer.stop()
        for _ in range(lasts_s // step_s - 1):
            await renew(api, consumer)  # Only the resume extends the lease here.
            api.log.advance(step_s)
        await renew(api, consumer)
        api.log.advance(step_s - 1)
        assert (leased(api), job.is_lost) == (1, False)
        await hold(api, 10)
        assert leased(api) == 0


async def test_consumers_with_the_default_timeout_add_nothing_to_a_renewal(api, broker: Broker, monkeypatch):
    await broker.create_queue("q")
    await broker.publish_many("q", [b"1", b"2"])
    async with broker.consume("q", prefetch=1) as plain, broker.consume("q", prefetch=1, consumer_timeout=90) as own:
        await anext(plain)
        await anext(own)
        member, renewals = api.server.services.gate.consumers, list[RenewAll]()
        monkeypatch.setattr(member, "_submit_staggered_renewals", renewals.extend)
        member._renew_leases()
        assert [timeout_ms for each in renewals for _, timeout_ms in each.timeouts_ms] == [90_000]


async def test_only_the_latest_delivery_is_handed_out_and_none_of_an_acked_message(api, broker: Broker):
    await broker.create_queue("q", consumer_timeout_ms="5s")
    await broker.publish_many("q", [b"1", b"2"])
    async with broker.consume("q", prefetch=9) as consumer:
        running = await anext(consumer)
        api.log.advance(6)
        await wait_for(lambda: len(consumer.subscription.messages) == 3, what="the redeliveries")
        await running.ack()
        message = await anext(consumer)
        assert (message.body, message.deliveries) == (b"2", 2)
        await message.ack()
        assert not consumer.subscription.messages
    assert (await broker.queue_info("q")).ready == leased(api) == 0


@pytest.mark.parametrize("resumes", [False, True])
async def test_job_that_succeeds_after_the_timeout_of_its_last_attempt_is_no_dead_letter(api, broker: Broker, resumes):
    await broker.create_queue("q", consumer_timeout_ms="5s", max_attempts=1, dead_letters=True)
    await broker.publish("q", b"x")
    async with broker.consume("q", prefetch=1) as consumer:
        job = await anext(consumer)
        api.log.advance(6)
        assert api.log.machine.queue("q-dlq").ready == 1
        if resumes:
            await renew(api, consumer)
        await job.ack()
    assert api.log.machine.queue("q-dlq").ready == 0


@pytest.mark.slow
def test_blocking_consumer_skips_prefetched_messages_after_the_timeout():
    with sybline.testing.broker().blocking() as broker:
        broker.create_queue("q", consumer_timeout_ms="1s")
        broker.publish_many("q", [b"1", b"2"])
        with broker.consume("q", prefetch=2) as slow:
            slow.receive()
            with broker.consume("q", prefetch=2) as other:
                for _ in range(2):
                    other.receive().ack(wait=True)
            broker.publish("q", b"3")
            time.sleep(0.2)  # The client counts from the delivery, which follows the start of the lease.
            assert slow.receive().body == b"3"


@pytest.mark.slow
def test_blocking_consumer_that_polls_less_often_than_its_timeout_gets_its_message():
    with sybline.testing.broker().blocking() as broker:
        broker.create_queue("q", consumer_timeout_ms="1s")
        with broker.consume("q", prefetch=1) as rare:
            assert rare.receive(0.1) is None
            broker.publish("q", b"1")
            time.sleep(2)
            assert (message := rare.receive(0)) is not None
            assert message.deliveries == 1


async def test_invalid_timeouts_are_rejected(broker: Broker):
    with pytest.raises(ValueError, match="consumer_timeout must be at least 1 s"):
        broker.consume("q", consumer_timeout=0.5)
    await broker.create_queue("s", queue_type="stream")
    with pytest.raises(sybline.BrokerError, match="streams do not support a consumer timeout"):
        await anext(broker.consume("s", consumer_timeout=60))


@pytest.mark.slow
async def test_token_login_has_no_default_timeout(tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "LEASE_RENEWAL_MS_MAX", 40_000)
    async with serving_logins(tmp_path) as site:
        (path := tmp_path / "token").write_text(site.provider.token())
        async with connect(site.api) as admin, sybline.connect(site.api.address, token_file=path) as worker:
            await admin.create_queue("q")
            await admin.publish("q", b"x")
            async with worker.consume("q", prefetch=1) as consumer:
                await anext(consumer)
                await hold(site.api, 60)
                assert leased(site.api) == 1
                await admin.update_queue("q", consumer_timeout_ms=80_000)
                await hold(site.api, 30)
                assert leased(site.api) == 0


@pytest.mark.slow
async def test_consumer_without_a_timeout_keeps_each_message_until_the_first_renewal(tmp_path):
    async with serving_logins(tmp_path) as site:
        (path := tmp_path / "token").write_text(site.provider.token())
        async with connect(site.api) as admin, sybline.connect(site.api.address, token_file=path) as worker:
            await admin.create_queue("q")
            async with worker.consume("q", prefetch=2) as consumer:
                for body in (b"opens the consumer's session", b"is leased in that session"):
                    await admin.publish("q", body)
                    await anext(consumer)
                site.api.log.advance(consumers.RENEW_S)
                assert leased(site.api) == 2
