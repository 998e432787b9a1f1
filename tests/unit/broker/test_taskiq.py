"""`sybline.taskiq` with taskiq's own receiver, on the in-process broker."""

import asyncio
import sys
import threading
from contextlib import asynccontextmanager
from typing import Annotated

import pytest
from taskiq import (
    Context,
    SimpleRetryMiddleware,
    SmartRetryMiddleware,
    TaskiqDepends,
    TaskiqMiddleware,
    async_shared_broker,
)
from taskiq.brokers.inmemory_broker import InmemoryResultBackend
from taskiq.depends.progress_tracker import ProgressTracker
from taskiq.exceptions import SendTaskError
from taskiq.kicker import AsyncKicker
from taskiq.receiver import Receiver

import sybline.testing
from sybline.taskiq import DuplicateJobError, JobCancelledError, JobReplacedError, SyblineBroker, WorkerLostError
from tests.support.waiting import HANG_S, wait_for, wait_until


@pytest.fixture
async def broker(monkeypatch):
    monkeypatch.setattr("sybline.jobs.orphans.POLL_S", 0.02)
    made = SyblineBroker(results="1h", history="1h", queues={"taskiq": {"max_attempts": 1, "rate_limit": "9999/s"}})
    made._connect = sybline.testing.broker
    async with made:
        yield made


@asynccontextmanager
async def working(broker, slots=100):
    """Run the receiver of `taskiq worker`, and stop it as SIGTERM does."""
    receiver, stop = Receiver(broker, max_async_tasks=slots, run_startup=False), asyncio.Event()
    listening = asyncio.create_task(receiver.listen(stop))
    try:
        yield stop
    finally:
        stop.set()
        await asyncio.wait_for(listening, HANG_S)


async def result_of(sent):
    return await sent.wait_result(check_interval=0.01, timeout=HANG_S)


async def list_jobs(broker, queue="taskiq"):
    return [job async for job in broker.client.jobs(queue)]


async def wait_for_jobs(broker, *states, queue="taskiq"):
    async def read():
        try:
            jobs = await list_jobs(broker, queue)
        except sybline.BrokerError:
            return None
        return [jobs] if [job.state for job in jobs] == list(states) else None

    return (await wait_until(read, what=f"{queue} has {states}", poll_s=0.01))[0]


async def wait_for_failed(broker):
    return (await wait_for_jobs(broker, "failed", queue="taskiq-dlq"))[0]


async def test_job_has_its_name_progress_and_result(broker):
    @broker.task("add")
    async def add(a: int, b: int, progress: Annotated[ProgressTracker, TaskiqDepends()]) -> int:
        await progress.set_progress("HALF", {"a": a})
        return a + b

    sent = await add.kiq(2, b=3)
    assert [(job.name, job.id) for job in await list_jobs(broker)] == [("add", sent.task_id)]
    assert not await sent.is_ready()
    async with working(broker):
        assert (await result_of(sent)).return_value == 5
    assert (await sent.get_progress()).meta == {"a": 2}
    await wait_for_jobs(broker)
    assert (await broker.client.queue_info("taskiq")).effective_options.rate_limit == 9999


@pytest.mark.parametrize("ack_type", ["when_saved", "when_executed", "manual"])
async def test_failed_job_is_kept_with_its_error(broker, ack_type):
    @broker.task(ack_type=ack_type)
    async def fail():
        raise KeyError("acme")

    async with working(broker):
        assert isinstance((await result_of(await fail.kiq())).error, KeyError)
        assert (await wait_for_failed(broker)).error == "KeyError: 'acme'"


@pytest.mark.parametrize("hook", ["pre_execute", "post_execute"])
async def test_job_whose_middleware_raises_is_kept(broker, hook):
    broker.add_middlewares(type("Broken", (TaskiqMiddleware,), {hook: lambda *_: 1 / 0})())
    async with working(broker):
        sent = await broker.task("job")(lambda: None).kiq()
        assert "ZeroDivisionError" in (await wait_for_failed(broker)).error
        assert isinstance((await result_of(sent)).error, ZeroDivisionError)


async def test_result_that_cannot_be_stored_fails_its_job(broker):
    async with working(broker):
        assert (await result_of(await broker.task("job")(lambda: object()).kiq())).is_err
        assert "serialize" in (await wait_for_failed(broker)).error


async def test_error_that_cannot_be_stored_is_cut(broker):
    class Small(InmemoryResultBackend):
        async def set_result(self, task_id, result):
            if len(str(result.error)) > 10_000:
                raise ValueError("too large")
            await super().set_result(task_id, result)

    async with working(broker.with_result_backend(Small())):
        sent = await broker.task("job")(lambda: {}["x" * 20_000]).kiq()
        assert str((await result_of(sent)).error).startswith("KeyError: 'xxx")


async def test_job_waits_for_a_result_backend_that_is_down(broker):
    class Flaky(InmemoryResultBackend):
        async def set_result(self, task_id, result):
            if outages:
                raise outages.pop()
            await super().set_result(task_id, result)

    outages = [ConnectionError()] * 3
    async with working(broker.with_result_backend(Flaky())):
        assert (await result_of(await broker.task("job")(lambda: 7).kiq())).return_value == 7


async def test_retry_waits_with_its_error_tenant_and_key(broker):
    broker.add_middlewares(SmartRetryMiddleware(default_delay=3_600))

    @broker.task("sync", tenant="account", unique=True, retry_on_error=True, max_retries=2)
    async def sync(account, context: Annotated[Context, TaskiqDepends()]):
        raise KeyError(account)

    async with working(broker):
        sent = await sync.kiq("acme")
        [retry] = await wait_for_jobs(broker, "retrying")
        assert (retry.id, retry.group, retry.error) == (sent.task_id, "acme", "KeyError: 'acme'")
        assert isinstance((await result_of(await sync.kiq(account="acme"))).error, DuplicateJobError)
        assert not await sent.is_ready()
        await broker.client.run_now("taskiq", job="sync")
        assert (await wait_for_failed(broker)).id == sent.task_id


async def test_requeued_unique_job_runs_again_and_its_follower_inherits_the_tenant(broker):
    follower = broker.task("follower", delay=3_600, queue_name="later")(lambda: None)

    @broker.task(unique=True)
    async def job(context: Annotated[Context, TaskiqDepends()]):
        if "X-Taskiq-requeue" not in context.message.labels:
            await context.requeue()
        await follower.kiq()

    async with working(broker):
        assert not (await result_of(await job.kicker().with_labels(tenant=42).kiq())).is_err
    assert [(job.state, job.group) for job in await list_jobs(broker, "later")] == [("scheduled", "42")]


async def test_debounced_call_replaces_the_waiting_one(broker):
    job = broker.task("job", debounce="1h")(lambda account: None)
    sent = [await job.kiq("acme") for _ in range(2)]
    assert [(each.id, each.state) for each in await list_jobs(broker)] == [(sent[1].task_id, "scheduled")]


async def test_replaced_call_gets_a_result_when_the_newer_one_starts(broker):
    started, release = [], asyncio.Event()

    @broker.task(debounce=0.001)
    async def job():
        started.append(None)
        await release.wait()

    replaced, running = await job.kiq(), await job.kiq()
    async with working(broker):
        assert isinstance((await result_of(replaced)).error, JobReplacedError)
        newer = await job.kiq()
        await wait_for(lambda: len(started) == 2, what="both run")
        assert not await running.is_ready()
        release.set()
        assert not any([(await result_of(each)).is_err for each in (running, newer)])


async def test_shared_task_has_its_options(broker, monkeypatch):
    monkeypatch.setattr(SyblineBroker, "global_task_registry", async_shared_broker.global_task_registry)
    job = async_shared_broker.task("shared", tenant="account", unique=True)(lambda account: None)
    try:
        for account in "aab":
            await job.kicker().with_broker(broker).kiq(account)
    finally:
        del broker.global_task_registry["shared"]
    assert [each.group for each in await list_jobs(broker)] == ["a", "b"]


async def test_label_that_is_none_is_not_given(broker):
    job = broker.task("job", tenant="account")(lambda account: None)
    await job.kicker().with_labels(tenant=None, queue_name=None, delay=None, priority=None).kiq("acme")
    await job.kicker().with_labels(tenant="None").kiq("acme")
    assert {(each.state, each.group) for each in await list_jobs(broker)} == {("waiting", "acme"), ("waiting", "None")}


async def test_wrong_options_are_named(broker):
    with pytest.raises(TypeError, match="'result'"):
        SyblineBroker(result="1d")
    with pytest.raises(ValueError, match="tenant names 'acount'"):
        broker.task(tenant="acount")(lambda account: None)
    for label, text in {"unique": "option of the task", "delay": "job: the label delay must be a number"}.items():
        with pytest.raises(SendTaskError) as raised:
            await broker.task("job")(lambda: None).kicker().with_labels(**{label: "soon"}).kiq()
        assert text in str(raised.value.__cause__)


@pytest.mark.parametrize("ack_type", ["when_saved", "when_received"])
async def test_worker_holds_only_what_it_may_run_and_finishes_that_when_it_stops(broker, ack_type):
    started, release = [], asyncio.Event()

    @broker.task(ack_type=ack_type)
    async def job(number):
        started.append(number)
        await release.wait()

    for number in range(8):
        await job.kiq(number)
    async with working(broker, slots=3) as stop:
        await wait_for(lambda: len(started) == 3, what="three jobs run")
        await wait_for_jobs(broker, *["running"] * (3 if ack_type == "when_saved" else 0), *["waiting"] * 5)
        await broker.client.store_result("taskiq", "barrier", b"")  # A further lease would be applied by then.
        assert (await broker.client.queue_info("taskiq")).ready == 5
        stop.set()
        await wait_for(lambda: broker.middlewares[0]._consumer.subscription.is_stopped, what="it takes no more")
        release.set()
    await wait_for_jobs(broker, *["waiting"] * 5)
    assert started == [0, 1, 2]


async def test_worker_holds_only_as_many_plain_functions_as_it_has_threads(broker, monkeypatch):
    monkeypatch.setattr(sys, "argv", ["worker", "shop:broker", "--max-threadpool-threads=2"])
    broker.is_worker_process, started, release = True, [], threading.Event()

    @broker.task
    async def on_loop():
        started.append(None)
        while not release.is_set():
            await asyncio.sleep(0.01)

    plain = broker.task("plain")(lambda: started.append(None) or release.wait(HANG_S))
    sent = [await each.kiq() for each in [on_loop] * 5 + [plain] * 5]
    async with working(broker):
        try:
            await wait_for(lambda: len(started) >= 7, what="seven jobs run")
            await broker.client.store_result("taskiq", "barrier", b"")  # A further lease would be applied by then.
            assert (await broker.client.queue_info("taskiq")).ready == 3
        finally:
            release.set()
        assert not any([(await result_of(each)).is_err for each in sent])


async def test_cancelled_job_is_stopped_and_not_retried(broker):
    broker.add_middlewares(SimpleRetryMiddleware(default_retry_label=True))
    starts = []

    @broker.task
    async def hang():
        starts.append(1)
        await asyncio.Event().wait()

    async with working(broker):
        sent = await hang.kiq()
        await wait_for(lambda: starts, what="it runs")
        assert (await broker.client.cancel_jobs(sent.task_id, terminate=True)).stopped == 1
        assert isinstance((await result_of(sent)).error, JobCancelledError)
    await wait_for_jobs(broker)
    assert starts == [1]
    assert isinstance((await sent.get_result()).error, JobCancelledError)


async def test_worker_with_a_plain_function_does_not_promise_to_stop_it(broker):
    started, release = threading.Event(), threading.Event()
    job = broker.task("job")(lambda: started.set() or release.wait(HANG_S))
    async with working(broker):
        sent = await job.kiq()
        await wait_for(started.is_set, what="it runs")  # A job that is only leased can still be stopped.
        assert "async def" in (await broker.client.cancel_jobs(sent.task_id, terminate=True)).not_stopped[0]
        release.set()


async def test_another_result_backend_learns_of_a_cancellation(broker):
    job = broker.with_result_backend(InmemoryResultBackend()).task("job", delay=3_600)(lambda: None)
    await broker.client.cancel_jobs((sent := await job.kiq()).task_id)
    async with working(broker):
        assert isinstance((await result_of(sent)).error, JobCancelledError)


async def test_job_whose_lease_ends_at_its_last_attempt_gets_a_result(broker):
    sent = await broker.task("job")(lambda: None).kiq()
    await broker.prepare_queue()
    async with broker.client.consume("taskiq", prefetch=1, consumer_timeout=1) as lost:
        await lost.receive()
        await wait_for_failed(broker)
    async with working(broker):
        assert isinstance((await result_of(sent)).error, WorkerLostError)


async def test_unknown_job_waits_for_a_worker_that_knows_it(broker):
    async with working(broker):
        sent = await AsyncKicker("newer", broker, {"tenant": "acme"}).kiq()

        async def has_copy():
            return any("no task newer" in job.error and job.group == "acme" for job in await list_jobs(broker))

        await wait_until(has_copy, what="its copy waits", poll_s=0.01)
        broker.task("newer")(lambda: 7)
        assert (await result_of(sent)).return_value == 7


async def test_message_that_is_no_job_is_kept(broker):
    await broker.prepare_queue()
    await broker.client.publish("taskiq", b"?")
    async with working(broker):
        assert "JSONDecodeError" in (await wait_for_failed(broker)).error
