"""Neither an alarm, nor a full queue or table, nor a missing route fails or stalls a job that has succeeded."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from typing import Any

import pytest
from celery.contrib.testing.worker import start_worker
from kombu.exceptions import OperationalError

from sybline.delivery import publisher
from sybline.replication.pressure import Resource, ResourceAlarm
from sybline.state_machine import table_shares
from sybline.state_machine.queues.enqueue import overflow
from tests.support.amqp import serving_amqp
from tests.support.celery_apps import connected_app, url_of
from tests.support.python_client import connect
from tests.support.table_shares import limit_table
from tests.support.tenants import confirming, publish
from tests.support.waiting import HANG_S, wait_for

pytestmark = pytest.mark.slow
FOLLOW_UP = b"jobend".hex() + "0" * 20


@pytest.fixture
async def amqp(monkeypatch) -> AsyncIterator[Any]:
    # Celery's helper would change the logging and the default application of all later tests.
    monkeypatch.setattr("celery.app.log.Logging.setup", lambda *_, **__: None)
    monkeypatch.setattr("celery._state.default_app", None)
    async with serving_amqp() as served:
        yield served


class Shop:
    def __init__(self, amqp: Any, app: Any) -> None:
        self.amqp, self.app, self.ran = amqp, app, list[str]()

        def step(name: str, size: int = 1) -> str:
            self.ran.append(name)
            return "x" * size

        def flaky(task: Any) -> None:
            self.ran.append("flaky")
            if not task.request.retries:
                raise task.retry(countdown=0)

        self.step = app.task(step, name="step", shared=False)
        self.once = app.task(step, name="once", shared=False, unique=True, unique_for="1h")
        self.flaky = app.task(flaky, name="flaky", bind=True, shared=False, unique=True, unique_for="1h")

    def queue(self, name: str = "celery") -> Any:
        return self.amqp.api.log.machine.queue(name)

    @asynccontextmanager
    async def working(self) -> AsyncIterator[None]:
        worker = start_worker(self.app, perform_ping_check=False, shutdown_timeout=HANG_S, queues=["celery"])
        await asyncio.to_thread((stack := ExitStack()).enter_context, worker)
        try:
            yield
        finally:
            self.amqp.api.log.short = None
            await asyncio.to_thread(stack.close)

    async def drained(self) -> None:
        await wait_for(lambda: not (self.queue().ready or self.queue().leased), what="an empty queue")


@asynccontextmanager
async def open_shop(amqp: Any, backend: str = "cache+memory://") -> AsyncIterator[Shop]:
    stack = ExitStack()
    app = stack.enter_context(connected_app(url_of(amqp), backend=backend, worker_enable_remote_control=False))
    try:
        yield Shop(amqp, app)
    finally:
        await asyncio.to_thread(stack.close)


async def test_worker_drains_its_backlog_during_an_alarm(amqp, monkeypatch) -> None:
    monkeypatch.setattr("celery.backends.rpc.ResultConsumer.stop", lambda _: None)  # Nobody reads the results.
    async with open_shop(amqp, "rpc://") as shop:
        chain = shop.step.si("first") | shop.step.si("second", 500_000)
        for send in (chain.delay, shop.flaky.delay, shop.step.s("plain").delay):
            await asyncio.to_thread(send)
        amqp.api.log.short = ResourceAlarm(1, Resource.MEMORY)
        async with shop.working():
            await shop.drained()
        assert sorted(shop.ran) == ["first", "flaky", "flaky", "plain", "second"]


async def test_follow_ups_pass_an_alarm_only_in_place_of_what_was_acked(amqp, monkeypatch) -> None:
    monkeypatch.setattr(publisher, "FOLLOW_UP_WINDOW_BYTES", 1)
    channel, consumer = await confirming(amqp), await amqp.channel()
    await channel.call("queue.declare", queue="q")
    amqp.api.log.short = ResourceAlarm(1, Resource.DISK)
    gate = amqp.server._context.gate.publisher
    assert await publish(channel, "q", headers={"x-sybline-sequence": f"{FOLLOW_UP}:{1:015}"}) == "basic.ack"
    assert gate.find_block_reason(bytes.fromhex(FOLLOW_UP))
    await consumer.call("queue.purge", queue="q")
    assert (gate.find_block_reason(bytes.fromhex(FOLLOW_UP)), bool(gate.find_block_reason(bytes(16)))) == (None, True)


@pytest.mark.parametrize("arguments", [{}, {"x-overflow": "reject-publish"}])
async def test_follow_ups_exceed_the_limit_of_a_consumed_queue_within_a_bound(amqp, monkeypatch, arguments) -> None:
    async def follow(number: int) -> str:
        return await publish(channel, "q", headers={"x-sybline-sequence": f"{FOLLOW_UP}:{number:015}"})

    monkeypatch.setattr(overflow, "FOLLOW_UP_MESSAGES", 0)
    channel = await confirming(amqp)
    await channel.call("queue.declare", queue="q", arguments=arguments)
    async with connect(amqp.api) as admin:
        await admin.update_queue("q", max_messages=1, limits_exclude_unacked=False)
        assert [await follow(1), await follow(2)] == ["basic.ack", "basic.nack"]
        async with admin.consume("q", prefetch=1) as consumer:
            await consumer.receive()
            replies = [await publish(channel, "q"), await follow(3), await follow(4)]
    assert replies == ["basic.nack", "basic.ack", "basic.nack"]


async def test_link_waits_for_room_in_another_queue_and_passes_the_limit_of_its_own(amqp) -> None:
    async with open_shop(amqp) as shop, connect(amqp.api) as admin:
        await asyncio.to_thread(shop.step.apply_async, ["filler"], queue="full")
        links = [shop.step.si("own"), shop.step.si("other").set(queue="full")]
        parent = await asyncio.to_thread(shop.step.apply_async, ["charge"], link=links)
        for name in ("celery", "full"):
            await admin.update_queue(name, max_messages=1)
        async with shop.working():
            await wait_for(lambda: shop.queue("full").counters.refused.get("queue_full", 0) > 5, what="many nacks")
            await admin.update_queue("full", max_messages=2)
            await shop.drained()
        assert (parent.state, shop.ran, shop.queue("full").ready) == ("SUCCESS", ["charge", "own"], 2)


@pytest.mark.parametrize(("exchange", "others"), [("amq.topic", 0), ("amq.topic", 1), ("missing", 0), ("missing", 1)])
async def test_link_without_a_route_is_a_failed_job_of_its_own(amqp, exchange: str, others: int) -> None:
    async with open_shop(amqp) as shop, connect(amqp.api) as admin:
        link = shop.step.si("ship").set(exchange=exchange, routing_key="ship", task_id=f"{exchange}{others}")
        options = {"link": [link] + [shop.step.si("mail")] * others, "link_error": shop.step.si("refund")}
        parent = await asyncio.to_thread(shop.step.apply_async, ["charge"], **options)
        async with shop.working():
            await shop.drained()
            result = shop.app.AsyncResult(link.id)
            assert (parent.state, result.state, shop.queue("celery-dlq").ready) == ("SUCCESS", "FAILURE", 1)
            assert exchange in str(result.result)
            channel = await amqp.channel()
            if exchange == "missing":
                await channel.call("exchange.declare", exchange=exchange, exchange_type="topic")
            await channel.call("queue.bind", queue="celery", exchange=exchange, routing_key="ship")
            await admin.redrive_jobs("celery", job_state="failed")
            await wait_for(lambda: shop.app.AsyncResult(link.id).successful(), what="the link has run")
        assert shop.ran == ["charge", *["mail"] * others, "ship"]


async def test_full_table_of_keys_fails_a_call_with_its_cause_but_no_retry_or_link(amqp, monkeypatch) -> None:
    async with open_shop(amqp) as shop:
        limit_table(amqp.api.log, monkeypatch, table_shares.TIMED_UNIQUE_KEYS, 1)
        retried = await asyncio.to_thread(shop.flaky.delay)
        parent = await asyncio.to_thread(shop.step.apply_async, ["charge"], link=shop.once.si("link"))
        with pytest.raises(OperationalError, match="timed unique keys"):
            await asyncio.to_thread(shop.once.delay, "new")
        async with shop.working():
            await shop.drained()
        assert {retried.state, parent.state} == {"SUCCESS"}
        assert sorted(shop.ran) == ["charge", "flaky", "flaky", "link"]
