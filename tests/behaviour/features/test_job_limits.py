"""The limits in an application's code (Q-21), as docs/limits.md has them."""

import asyncio

import dramatiq
import pytest
from celery import Celery

from sybline.celery import setup
from sybline.dramatiq import SyblineBroker
from sybline.v1 import queues_pb2 as pb
from tests.support.amqp import serving_amqp
from tests.support.celery_apps import url_of
from tests.support.cluster import ADMIN
from tests.support.definitions import apply, log_in
from tests.support.tenants import put_policy
from tests.support.waiting import wait_for

RATE = ("rate_limit", "rate_period_ms", "rate_burst")


async def deploy(amqp, *, reconnects: bool = False, **limits):
    arguments = {"x-sybline-job-defaults": True, "x-sybline-job-limits": limits, "x-sybline-keep-limits": reconnects}
    channel = await amqp.channel()
    await channel.call("queue.declare", queue="q", durable=True, arguments={"x-queue-type": "quorum"})
    return await channel.ask("queue.declare", queue="q", passive=True, arguments=arguments)


async def configure(amqp, **fields):
    return await log_in(amqp.api, ADMIN).call("Queues.ConfigureQueue", pb.ConfigureQueueRequest(name="q", **fields))


async def effective(amqp, *names: str) -> list[int]:
    queue = (await log_in(amqp.api, ADMIN).call("Queues.GetQueue", pb.GetQueueRequest(name="q"))).queue
    return [getattr(queue.effective_options, name) for name in names]


async def test_deployment_sets_changes_and_removes_limits_and_a_reconnect_undoes_nothing(amqp) -> None:
    first = {"max_unacked": 1, "max_attempts": 2, "group_max_unacked": 3, "consumer_timeout_ms": "4s"}
    await deploy(amqp, reconnects=True, **first)  # As after the queue was deleted.
    assert await effective(amqp, *first) == [1, 2, 3, 4_000]
    for later, expected in (({"max_unacked": 7, "max_attempts": 0}, [7, 0, 10_000, 0]), ({}, [0, 5, 10_000, 0])):
        await deploy(amqp, **later)
        await deploy(amqp, reconnects=True, **first)
        assert await effective(amqp, *first) == expected


async def test_rate_that_is_set_on_call_wins_whole_and_survives_a_deployment(amqp) -> None:
    await deploy(amqp, rate_limit="10/m", rate_burst=3)
    await configure(amqp, options={"rate_limit": 500, "rate_period_ms": 0})
    await deploy(amqp, rate_limit="20/m", rate_burst=3)
    assert await effective(amqp, *RATE) == [500, 0, 0]
    response = await configure(amqp, options={"rate_limit": 0})
    assert "rate_limit of the application's code applies now" in response.warnings[-1]
    assert await effective(amqp, *RATE) == [20, 60_000, 3]
    await configure(amqp, options={"rate_limit": 5})  # A plain number keeps the period.
    assert await effective(amqp, *RATE) == [5, 60_000, 0]


async def test_policy_overrides_limits_but_an_operator_policy_only_caps_them(amqp) -> None:
    limits = {"rate_limit": 10, "max_unacked": 10, "max_attempts": 10}
    await deploy(amqp, **limits)
    put_policy(amqp.api, {"rate-limit": 99, "max-unacked": 2, "delivery-limit": 2}, "^q$", is_operator=True)
    assert await effective(amqp, *limits) == [10, 2, 3]
    put_policy(amqp.api, {"rate-limit": 50}, "^q$")
    assert await effective(amqp, *limits) == [50, 2, 3]


async def test_file_and_request_that_name_no_limits_keep_them(amqp) -> None:
    await deploy(amqp, max_unacked=3)
    await apply(
        log_in(amqp.api, ADMIN), "queues: {q: {type: quorum, arguments: {x-queue-type: quorum}, max_messages: 7}}"
    )
    await configure(amqp, job_defaults=True, default_job_history_ms=60_000)
    assert await effective(amqp, "max_unacked", "max_messages") == [3, 7]
    for is_on in (False, True):
        await configure(amqp, job_defaults=is_on)
    assert await effective(amqp, "max_unacked") == [0]


@pytest.mark.slow
async def test_dramatiq_does_not_consume_a_queue_whose_limits_it_cannot_apply(caplog, monkeypatch) -> None:
    rejected = {"x-sybline-job-defaults": True, "x-sybline-job-limits": {"unknown_to_the_member": 1}}
    monkeypatch.setattr("sybline.jobs.support.job_defaults_arguments", lambda *_: rejected)
    async with serving_amqp() as amqp:
        broker = SyblineBroker(url=url_of(amqp), queues={"default": {"max_unacked": 1}, "mial": {}})
        broker.declare_queue("default")
        worker = dramatiq.Worker(broker, worker_timeout=50, worker_threads=1)
        worker.start()
        try:
            await wait_for(lambda: "does not consume the queue default" in caplog.text, what="the worker says why")
            assert worker.consumers["default"].consumer is None
        finally:
            await asyncio.to_thread(worker.stop)
            await asyncio.to_thread(broker.close)
    assert "the queue mial, but no actor" in caplog.text


@pytest.mark.parametrize(
    ("limits", "text"),
    [
        ({"rate_limt": 1}, "not 'rate_limt'"),
        ({"paused": True}, "not 'paused'"),
        ({"rate_limit": "fast"}, "rate_limit must be"),
        ({"max_unacked": True}, "max_unacked must be"),
        ({"max_unacked": [1]}, "max_unacked must be"),
        ({"group_rate_burst": 1}, "needs group_rate_limit"),
    ],
)
async def test_wrong_limit_fails_at_the_call_and_in_the_broker(amqp, limits, text: str) -> None:
    with pytest.raises(ValueError, match=f"'mail'.*{text}"):
        setup(Celery(set_as_current=False), queues={"mail": limits})
    with pytest.raises(ValueError, match=text):
        SyblineBroker(queues={"mail": limits})
    assert text in (await deploy(amqp, **limits))["reply_text"]


@pytest.mark.parametrize(
    "options", [{"queues": ["a"]}, {"queues": {"a": "1/s"}}, {"queue_order": "a,b"}, {"queue_order": ["a", "a"]}]
)
def test_malformed_option_fails_at_the_call(options) -> None:
    with pytest.raises(ValueError, match=next(iter(options))):
        setup(Celery(set_as_current=False), **options)
