"""What follows a dramatiq job comes before its ack, and a failing result backend changes no outcome."""

import asyncio
import threading
from typing import Any
from unittest.mock import Mock

import dramatiq
import pytest
from dramatiq.middleware import Callbacks, GroupCallbacks, ShutdownNotifications, TimeLimit
from dramatiq.rate_limits.backends import StubBackend as StubLimiter
from dramatiq.results import ResultFailure, Results
from dramatiq.results.backends import StubBackend
from pika.exceptions import StreamLostError

from sybline.dramatiq import publishing
from sybline.replication.pressure import Resource, ResourceAlarm
from sybline.state_machine import table_shares
from tests.support.dramatiq_apps import peek, queue, serving, work_until, working
from tests.support.python_client import connect
from tests.support.table_shares import limit_table
from tests.support.waiting import HANG_S, wait_for

pytestmark = pytest.mark.slow


class FailingBackend(StubBackend):
    def __init__(self) -> None:
        super().__init__()
        self.is_up, self.refusals = threading.Event(), 0

    def _store(self, *values: Any) -> None:
        if not self.is_up.is_set():
            self.refusals += 1
            raise ConnectionRefusedError
        super()._store(*values)


def job(*_, fails=False):
    if fails:
        raise LookupError("no such order")
    return "charged"


@pytest.mark.parametrize("fails", [False, True])
async def test_job_keeps_its_outcome_until_the_backend_is_back(fails: bool) -> None:
    limit, notices, backend = TimeLimit(), ShutdownNotifications(notify_shutdown=True), FailingBackend()
    async with serving(limit, notices, Results(backend=backend)) as (amqp, broker):
        actor = dramatiq.actor(job, broker=broker, store_results=True, max_retries=0)
        other = dramatiq.actor((ran := list[int]()).append, actor_name="other", broker=broker)
        message = await asyncio.to_thread(actor.send, fails=fails)
        async with working(broker, threads=2):
            await wait_for(lambda: backend.refusals > 1, what="the worker tries again")
            assert (any(limit.manager.deadlines.values()), notices.manager.notifications) == (False, set())
            await asyncio.to_thread(other.send, 1)
            await wait_for(lambda: ran and queue(amqp).leased == 1, what="the other thread goes on")
            backend.is_up.set()
            await wait_for(lambda: not queue(amqp).leased, what="the ack or the reject")
        assert queue(amqp, "default.XQ").ready == fails
        if fails:
            with pytest.raises(ResultFailure, match="no such order"):
                backend.get_result(message)
        else:
            assert backend.get_result(message) == "charged"


async def test_value_that_no_backend_can_store_holds_no_thread() -> None:
    async with serving(Results(backend=StubBackend(), store_results=True)) as (amqp, broker):
        await asyncio.to_thread(dramatiq.actor(lambda: {1}, actor_name="job", broker=broker).send)
        await work_until(broker, lambda: not (queue(amqp).ready or queue(amqp).leased))
        assert not queue(amqp, "default.XQ").ready


async def test_callback_of_a_group_waits_for_its_backend() -> None:
    limiter = StubLimiter()
    async with serving(GroupCallbacks(limiter)) as (_, broker):
        group = dramatiq.group([dramatiq.actor(job, broker=broker).message()], broker=broker)
        group.add_completion_callback(dramatiq.actor((ran := list[int]()).append, broker=broker).message(1))
        await asyncio.to_thread(group.run)
        limiter.decr = Mock(side_effect=[ConnectionRefusedError(), False])
        await work_until(broker, lambda: ran)


HOOKS = ("after_process_message", "before_ack", "after_ack")


@pytest.mark.parametrize("sender", ["on_success", "on_failure", "on_retry_exhausted", "pipe_target", *HOOKS])
async def test_follower_waits_for_room_and_passes_an_alarm(sender: str) -> None:
    fails, backend = sender in ("on_failure", "on_retry_exhausted"), StubBackend()
    own = type("Own", (dramatiq.Middleware,), {sender: lambda *_, **__: follower.send()})()
    async with (
        serving(Callbacks(), own, Results(backend=backend, store_results=True)) as (amqp, broker),
        connect(amqp.api) as admin,
    ):
        follower = dramatiq.actor(job, actor_name="follower", queue_name="full", broker=broker)
        await asyncio.to_thread(follower.send)
        await admin.update_queue("full", max_messages=1)
        options = {} if sender in HOOKS else {sender: follower.message().asdict() if "pipe" in sender else "follower"}
        send = dramatiq.actor(job, broker=broker, max_retries=0).send_with_options
        await asyncio.to_thread(send, kwargs={"fails": fails}, **options)
        amqp.api.log.short = ResourceAlarm(1, Resource.DISK)
        async with working(broker, queues={"default"}):
            await wait_for(lambda: queue(amqp, "full").counters.refused.get("queue_full", 0) > 1, what="nacks")
            await admin.update_queue("full", max_messages=2)
            await wait_for(lambda: not (queue(amqp).ready or queue(amqp).leased), what="the job has ended")
        assert (queue(amqp, "full").ready, queue(amqp, "default.XQ").ready) == (2, fails)


@pytest.mark.parametrize("cause", ["unknown", "rejected"])
async def test_callback_that_cannot_be_sent_is_a_failed_job_of_its_own(cause: str) -> None:
    async with serving(Callbacks()) as (amqp, broker), connect(amqp.api) as admin:
        charge = dramatiq.actor((ran := list[int]()).append, actor_name="charge", broker=broker, on_success="ship")
        if cause == "rejected":  # The queue is declared with other arguments.
            await (await amqp.channel()).call("queue.declare", queue="later", durable=True)
            dramatiq.actor(job, actor_name="ship", queue_name="later", broker=broker)
        await asyncio.to_thread(charge.send, 1)
        async with working(broker, queues={"default"}):
            await wait_for(lambda: queue(amqp, "default.XQ").ready, what="the failed job")
            [dead] = await peek(amqp, "default.XQ")
            assert ("ship" if cause == "unknown" else "later") in dead.error
            if cause == "unknown":
                dramatiq.actor(job, actor_name="ship", queue_name="later", broker=broker)
            else:
                await admin.delete_queue("later")
            await admin.redrive_jobs("default", job_state="failed")
            await wait_for(lambda: queue(amqp, "later") and queue(amqp, "later").ready, what="the callback")
        assert ran == [1]


async def test_full_table_of_keys_fails_a_call_with_its_cause_and_lets_a_callback_wait(monkeypatch, caplog) -> None:
    async with serving(Callbacks()) as (amqp, broker):
        limit_table(amqp.api.log, monkeypatch, table_shares.TIMED_UNIQUE_KEYS, 1)
        dramatiq.actor(job, actor_name="ship", broker=broker, unique=True, unique_for="1h")
        charge = dramatiq.actor(job, broker=broker, unique=True, unique_for="1h", on_success="ship")
        await asyncio.to_thread(charge.send, 1)
        with pytest.raises(dramatiq.ConnectionClosed, match="timed unique keys"):
            await asyncio.to_thread(charge.send, 2)
        async with working(broker):
            await wait_for(lambda: "until the broker has room" in caplog.text, what="the wait")
            limit_table(amqp.api.log, monkeypatch, table_shares.TIMED_UNIQUE_KEYS, 2)
            await wait_for(lambda: queue(amqp).counters.settled == 2, what="both jobs")


async def test_callback_outlasts_the_send_timeout_and_any_number_of_lost_connections(monkeypatch) -> None:
    def lose_connections(*values: Any, **call: Any) -> None:
        if losses:
            raise losses.pop()
        publish(*values, **call)

    losses, publish = list[Exception](), publishing._publish
    monkeypatch.setattr(publishing, "_publish", lose_connections)
    async with serving(Callbacks(), send_timeout=HANG_S) as (amqp, broker):
        dramatiq.actor(job, actor_name="follower", queue_name="later", broker=broker)
        await asyncio.to_thread(dramatiq.actor(job, broker=broker, on_success="follower").send)
        losses += [StreamLostError()] * 7
        broker._send_timeout_s = 1e-9
        async with working(broker, queues={"default"}):
            await wait_for(lambda: not (queue(amqp).ready or queue(amqp).leased), what="the ack")
        assert (queue(amqp, "later").ready, queue(amqp, "default.XQ").ready) == (1, 0)
