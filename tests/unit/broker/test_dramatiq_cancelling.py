"""A cancelled dramatiq job never starts again, wherever it waits, and nothing follows it."""

import asyncio
import sys
import threading
from functools import partial
from pathlib import Path
from typing import Any

import dramatiq
import pytest
from dramatiq.brokers.rabbitmq import RabbitmqBroker
from dramatiq.middleware import GroupCallbacks
from dramatiq.rate_limits import backends as rate_limits
from dramatiq.results import ResultFailure, Results
from dramatiq.results.backends import StubBackend

from sybline.dramatiq import JobCancelled, cancelling
from sybline.jobs import orphans
from sybline.jobs.cancelling import LINEAGE_HEADER
from tests.support.celery_apps import url_of
from tests.support.dramatiq_apps import count, peek, queue, result_of, serving, work_until, working
from tests.support.processes import Processes
from tests.support.waiting import HANG_S, wait_for

pytestmark = pytest.mark.slow


class Jobs:
    """An actor that notes its starts, and with `waits` runs until it is released."""

    def __init__(self, broker: Any) -> None:
        self.started, self.stopped, self.released = list[str](), list[str](), threading.Event()
        self.actor = dramatiq.actor(self._run, actor_name="job", broker=broker, pipe_ignore=True, min_backoff=1)
        self.send = partial(asyncio.to_thread, self.actor.send)
        self.cancel = partial(asyncio.to_thread, broker.cancel_jobs)

    def _run(self, name: str, waits: bool = False, fails: bool = False) -> str:
        try:
            self.started.append(name)
            for _ in range(int(HANG_S * 100) if waits else 0):
                if self.released.wait(0.01):
                    break
        except JobCancelled:
            self.stopped.append(name)
            raise
        if fails:
            raise LookupError(name)
        return name


async def expect_cancelled(broker: Any, message: Any) -> None:
    with pytest.raises(ResultFailure, match="JobCancelled: Cancelled by "):
        await result_of(broker, message)


@pytest.mark.parametrize("is_resumed", [False, True])
async def test_running_job_is_stopped_a_prefetched_one_is_skipped_and_their_ids_can_be_used_again(is_resumed) -> None:
    async with serving(results="1h") as (amqp, broker):
        jobs = Jobs(broker)
        dramatiq.actor(print, queue_name="other", broker=broker)
        running = await jobs.send("running", waits=True)
        async with working(broker) as worker:
            await wait_for(lambda: jobs.started, what="the start")
            held = await asyncio.to_thread(broker.enqueue, jobs.actor.message("held").copy(queue_name="other"))
            await wait_for(worker.work_queue.qsize, what="the prefetch")
            with pytest.raises(TypeError, match=r"in an argument of its own; not \["):
                await jobs.cancel([held.message_id])
            await jobs.cancel(held.message_id)
            await wait_for(lambda: cancelling.is_cancelled(worker.work_queue.queue[0].message), what="the notice")
            if is_resumed:
                consumer = worker.consumers["default"].consumer
                consumer.connection.add_callback_threadsafe(
                    partial(consumer.connection.sybline_watch.terminate, "test")
                )
                leases = broker._resumer.leases.list_open
                await wait_for(lambda: consumer._leased.is_lost and all(each.carriers for each in leases()), what="it")
            assert (await jobs.cancel(running.message_id, terminate=True)).stopped == 1
            await wait_for(lambda: jobs.stopped, what="the interrupt")
            for each in (running, held):
                await expect_cancelled(broker, each)
            again = await asyncio.to_thread(broker.enqueue, held.copy(args=["again"]))
            assert await result_of(broker, again) == "again"
        assert (jobs.started, count(amqp), count(amqp, "default.XQ")) == (["running", "again"], 0, 0)


GREEN_WORKER = """
from gevent import monkey
monkey.patch_all()
import pathlib, sys, time, dramatiq, sybline.dramatiq
broker = sybline.dramatiq.SyblineBroker(url=sys.argv[1], results="1h")

@dramatiq.actor(broker=broker)
def job(name, seconds):
    pathlib.Path(name).touch()
    time.sleep(seconds)
    return name

dramatiq.Worker(broker, worker_threads=1).start()
time.sleep(600)
"""


async def test_greenlet_is_stopped_while_it_sleeps_and_then_runs_the_next_job(tmp_path: Path) -> None:
    async with serving(results="1h") as (amqp, broker):
        jobs, processes = Jobs(broker), Processes()
        first, second = await jobs.send("first", 600), await jobs.send("second", 0)
        processes.start([sys.executable, "-c", GREEN_WORKER, url_of(amqp)], tmp_path / "log")
        try:
            await wait_for((tmp_path / "first").exists, what="the start")
            await jobs.cancel(first.message_id, terminate=True)
            assert await result_of(broker, second) == "second"
        finally:
            processes.stop()


@pytest.mark.parametrize("fails", [False, True])
async def test_nothing_follows_a_job_that_runs_on_although_its_notice_is_late(fails: bool, monkeypatch) -> None:
    monkeypatch.setattr(cancelling, "_cancel", lambda *_: None)
    async with serving(results="1h") as (amqp, broker):
        jobs = Jobs(broker)
        messages = [jobs.actor.message("first", waits=True, fails=fails), jobs.actor.message("next")]
        await asyncio.to_thread(dramatiq.pipeline(messages, broker=broker).run)
        async with working(broker):
            await wait_for(lambda: jobs.started, what="the start")
            await jobs.cancel(messages[0].message_id)
            jobs.released.set()
        await expect_cancelled(broker, messages[0])
        assert (jobs.started, count(amqp)) == (["first"], 0)


async def test_link_of_a_pipeline_is_cancelled_before_it_is_sent() -> None:
    async with serving(results="1h") as (amqp, broker):
        jobs = Jobs(broker)
        messages = list(map(jobs.actor.message, ("first", "second", "third")))
        await asyncio.to_thread(dramatiq.pipeline(messages, broker=broker).run)
        await jobs.cancel(messages[2].message_id)
        await work_until(broker, lambda: not count(amqp))
        await expect_cancelled(broker, messages[2])
        assert jobs.started == ["first", "second"]


async def test_message_in_the_delay_queue_is_dropped_or_passes_its_origin_on() -> None:
    async with serving() as (amqp, broker):
        jobs, plain = Jobs(broker), RabbitmqBroker(url=url_of(amqp))
        late = await asyncio.to_thread(plain.enqueue, jobs.actor.message("late"), delay=3_600_000)
        async with working(broker) as worker:
            await wait_for(lambda: queue(amqp, "default.DQ").leased, what="the delivery")
            await wait_for((held := worker.consumers["default.DQ"].delay_queue).qsize, what="the hold")
            await jobs.cancel(late.message_id)
            await wait_for(lambda: not held.unfinished_tasks, what="the drop")
            await asyncio.to_thread(plain.enqueue, jobs.actor.message("soon", waits=True), delay=1)
            await wait_for(lambda: jobs.started, what="the start")
            await wait_for(lambda: len(broker._resumer.leases.list_open()) == 1, what="the ack of the delayed copy")
            [lease] = broker._resumer.leases.list_open()
            message = lease.job.message
            jobs.released.set()
        await asyncio.to_thread(plain.close)
        assert int(message.sybline_headers[LINEAGE_HEADER]) < int(lease.receipt.split("-")[1], 16)
        assert LINEAGE_HEADER not in message.options


@pytest.mark.parametrize("has_other_backend", [False, True])
async def test_wait_for_what_follows_a_cancelled_job_ends(has_other_backend: bool, monkeypatch) -> None:
    monkeypatch.setattr(orphans, "POLL_S", 0.05)
    other = Results(backend=StubBackend(), store_results=True), GroupCallbacks(rate_limits.StubBackend())
    async with serving(*other) if has_other_backend else serving(results="1h") as (_, broker):
        jobs = Jobs(broker)
        elsewhere = jobs.actor.message("third").copy(actor_name="unknown")
        pipeline = dramatiq.pipeline([*map(jobs.actor.message, ("first", "second")), elsewhere], broker=broker)
        (group := dramatiq.group([pipeline], broker=broker)).add_completion_callback(done := jobs.actor.message("done"))
        await asyncio.to_thread(group.run)
        await jobs.cancel(pipeline.messages[0].message_id)
        async with working(broker):
            for each in (*pipeline.messages, done):
                await expect_cancelled(broker, each)
        assert jobs.started == []


async def test_other_backend_gets_the_result_of_a_cancelled_job(monkeypatch) -> None:
    monkeypatch.setattr(orphans, "POLL_S", 0.05)
    async with serving(Results(backend=StubBackend(), store_results=True)) as (amqp, broker):
        jobs = Jobs(broker)
        messages = [await jobs.send(name) for name in ("first", "second")]
        assert (await jobs.cancel(*(each.message_id for each in messages))).cancelled == 2
        async with working(broker):
            for each in messages:
                await expect_cancelled(broker, each)
        assert (jobs.started, await peek(amqp)) == ([], [])
