"""`SyblineBroker` with a worker in the test's own process. tests/frameworks/jobs has a real one."""

import asyncio
import os
import subprocess
import threading
from contextlib import closing
from functools import partial
from typing import Any
from unittest.mock import Mock

import dramatiq
import pytest
from dramatiq.brokers.rabbitmq import RabbitmqBroker
from dramatiq.brokers.stub import StubBroker
from dramatiq.errors import QueueJoinTimeout
from dramatiq.middleware import AgeLimit
from dramatiq.results import Results
from dramatiq.results.backends import StubBackend

from sybline.dramatiq import JobMiddleware, SyblineBroker, UnsupportedBrokerError
from sybline.jobs import unknown_jobs
from sybline.v1.accounts_pb2 import ListSessionsRequest
from tests.support.admin_cli import ask
from tests.support.amqp import serving_amqp
from tests.support.celery_apps import url_of
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, SYBLINE
from tests.support.dramatiq_apps import peek, queue, serving, work_until, working
from tests.support.python_client import connect
from tests.support.waiting import HANG_S, wait_for
from tests.unit.broker.amqp.steps import pass_time

pytestmark = pytest.mark.slow


def fail(account, version=0):
    raise LookupError("secret")


@pytest.mark.parametrize("sends_exceptions", [True, False])
async def test_failed_job_has_its_error_only_if_exceptions_are_sent(sends_exceptions: bool) -> None:
    async with serving(send_exceptions=sends_exceptions) as (amqp, broker):
        await asyncio.to_thread(dramatiq.actor(fail, broker=broker, max_retries=0).send, "acme")
        await work_until(broker, lambda: queue(amqp, "default.XQ").ready)
        [dead] = await peek(amqp, "default.XQ")
        assert ("secret" in dead.error, "in fail" in str(dead.frames)) == (sends_exceptions,) * 2


async def test_python_client_finds_failed_jobs_by_the_name_of_their_own_queue() -> None:
    async with serving() as (amqp, broker), connect(amqp.api) as admin:
        for account in ("acme", "globex"):
            await asyncio.to_thread(broker.enqueue, dramatiq.Message("default", "fail", (account,), {}, {}))
        dramatiq.actor(fail, broker=broker, max_retries=0)
        await work_until(broker, lambda: queue(amqp, "default.XQ").ready == 2)
        assert await admin.count_jobs("default", job_state="failed") == 2
        assert (await admin.redrive_jobs("default", contains="acme")).changed == 1
        assert (await admin.delete_jobs("default", job_state="failed")).changed == 1
        assert [each.call for each in await peek(amqp)] == ["fail('acme')"]


async def test_command_line_redrives_only_the_queue_that_it_is_given(monkeypatch) -> None:
    monkeypatch.setenv("SYB_PASSWORD", ADMIN_PASSWORD)
    async with serving() as (amqp, broker):
        await asyncio.to_thread(broker.enqueue, dramatiq.Message("default", "fail", ("acme",), {}, {}))
        dramatiq.actor(fail, broker=broker, max_retries=0)
        await work_until(broker, lambda: queue(amqp, "default.XQ").ready == 1)
        command = [SYBLINE, "queues", "redrive", "--server", amqp.api.address, "--user", ADMIN]
        run = partial(asyncio.to_thread, subprocess.run, check=True, timeout=60, capture_output=True, text=True)
        assert "sends its dead letters to the routing key default.XQ" in (await run([*command, "default"])).stderr
        assert await peek(amqp) == []
        await run([*command, "default.XQ"])
        assert [each.call for each in await peek(amqp)] == ["fail('acme')"]


@pytest.mark.parametrize(("days", "left"), [(7, 1), (1, 0)])
async def test_failed_job_outlasts_the_default_week_but_no_chosen_limit(days: int, left: int, monkeypatch) -> None:
    monkeypatch.setattr("dramatiq.brokers.rabbitmq.DEAD_MESSAGE_TTL", days * 86_400_000)
    async with serving() as (amqp, broker):
        await asyncio.to_thread(dramatiq.actor(fail, broker=broker, max_retries=0).send, "acme")
        await work_until(broker, lambda: queue(amqp, "default.XQ").ready)
        amqp.api.log.advance(8 * 86_400)
        assert len(await peek(amqp, "default.XQ")) == left


async def test_old_worker_retries_a_message_with_a_new_argument() -> None:
    async with serving() as (amqp, broker):
        await asyncio.to_thread(broker.enqueue, dramatiq.Message("default", "fail", ("acme",), {"full": True}, {}))
        dramatiq.actor(fail, broker=broker, unique=True, tenant="account")
        await work_until(broker, lambda: queue(amqp).scheduled)


async def test_message_that_arrived_without_its_key_is_not_dropped_when_it_sends_itself() -> None:
    def send_next(account, page):
        for actor in (paging, other):
            for each in ("acme", "zenith"):
                actor.send_with_options(args=(each, page + 1), delay=600_000)

    async with serving() as (amqp, broker):
        await asyncio.to_thread(broker.enqueue, dramatiq.Message("default", "paging", ("acme", 2), {}, {}))
        paging, other = (
            dramatiq.actor(send_next, actor_name=name, broker=broker, unique="account") for name in ("paging", "other")
        )
        await asyncio.to_thread(send_next, "acme", 0)  # These four hold the keys.
        await work_until(broker, lambda: not (queue(amqp).ready or queue(amqp).leased))
        waiting = [dramatiq.Message.decode(each.body) for each in await peek(amqp)]
        assert [(each.actor_name, *each.args) for each in waiting if each.args[1] == 3] == [("paging", "acme", 3)]


@pytest.mark.parametrize(("until", "pages"), [("ack", [2]), ("delivery", [])])
async def test_next_run_that_a_plain_worker_has_delayed_leaves_the_delay_queue(until: str, pages: list[int]) -> None:
    def send_pages() -> None:
        actor.send_with_options(args=("acme", 1), delay=600_000)  # It holds the key.
        with closing(RabbitmqBroker(url=url_of(amqp), confirm_delivery=True, middleware=[])) as plain:
            plain.enqueue(actor.message("acme", 2), delay=1)

    def is_idle() -> bool:
        return not any(queue(amqp, name).ready or queue(amqp, name).leased for name in ("default.DQ", "default"))

    ran: list[int] = []
    async with serving() as (amqp, broker):
        options = {"actor_name": "paging", "unique": "account", "unique_until": until}
        actor = dramatiq.actor(lambda account, page: ran.append(page), broker=broker, **options)
        await asyncio.to_thread(send_pages)
        await work_until(broker, is_idle)
        assert ran == pages


@pytest.mark.parametrize("sends_exceptions", [True, False])
async def test_newer_call_replaces_the_retry_of_a_debounced_job(sends_exceptions: bool) -> None:
    async with serving(send_exceptions=sends_exceptions) as (amqp, broker):
        actor = dramatiq.actor(fail, broker=broker, unique="account", debounce=600)
        await asyncio.to_thread(actor.send_with_options, args=("acme", 1), delay=0)
        await work_until(broker, lambda: queue(amqp).scheduled and not queue(amqp).leased)
        assert ["secret" in str(each) for each in await peek(amqp)] == [sends_exceptions]
        await asyncio.to_thread(actor.send, "acme", 2)
        assert [dramatiq.Message.decode(each.body).args for each in await peek(amqp)] == [("acme", 2)]


@pytest.mark.parametrize("place", ["middleware", "actor", "message"])
async def test_unique_message_frees_its_key_at_its_age_limit_without_a_worker(place: str) -> None:
    limit = {"middleware": {}, "actor": {}, "message": {}, place: {"max_age": 600_000}}
    async with serving(AgeLimit(**limit["middleware"])) as (amqp, broker):
        actor = dramatiq.actor(fail, broker=broker, unique=True, **limit["actor"])
        await work_until(broker, lambda: queue(amqp).has_job_defaults)
        ids = []
        for passed_s in (0, 400, 201, 601):
            amqp.api.log.advance(passed_s)
            ids.append(
                (await asyncio.to_thread(actor.send_with_options, args=("acme",), **limit["message"])).message_id
            )
        assert [each.job_id for each in await peek(amqp)] == ids[3:]
        assert [each.job_id for each in await peek(amqp, "default.XQ")] == [ids[0], ids[2]]


async def test_retry_that_will_be_too_old_drops_no_new_call() -> None:
    async with serving(AgeLimit()) as (amqp, broker):
        actor = dramatiq.actor(fail, broker=broker, unique=True, max_age=200_000)
        await asyncio.to_thread(actor.send, "acme")
        await work_until(broker, lambda: queue(amqp).scheduled and not queue(amqp).leased)
        await asyncio.to_thread(actor.send, "acme")
        assert queue(amqp).ready == 1


async def test_unknown_actor_returns_with_its_error_until_its_time_is_over(monkeypatch) -> None:
    monkeypatch.setattr(unknown_jobs, "DELAY_MS_MIN", 60_000)
    monkeypatch.setattr(unknown_jobs, "WAIT_MS", 60_000)
    async with serving() as (amqp, broker), connect(amqp.api) as admin:
        await asyncio.to_thread(broker.enqueue, dramatiq.Message("default", "new", (), {}, {"tenant": "acme"}))
        await work_until(broker, lambda: queue(amqp).scheduled and not queue(amqp).leased)
        [waiting] = await peek(amqp)
        assert (waiting.group, "ActorNotFound: new" in str(waiting)) == ("acme", True)
        await admin.run_now("default", job="new")
        await work_until(broker, lambda: queue(amqp, "default.XQ").ready)


async def test_old_and_unknown_messages_leave_their_token_to_a_live_one(monkeypatch) -> None:
    monkeypatch.setattr(unknown_jobs, "DELAY_MS_MIN", 60_000)
    async with serving(AgeLimit(), queues={"default": {"rate_limit": "1/h", "rate_burst": 1}}) as (amqp, broker):
        actor = dramatiq.actor((ran := list[str]()).append, actor_name="job", broker=broker)
        old, unknown = actor.message_with_options(args=("old",), max_age=1), actor.message().copy(actor_name="new")
        for message in (old, unknown, actor.message("first"), actor.message("second")):
            await asyncio.to_thread(broker.enqueue, message)
        await work_until(broker, lambda: ran and not queue(amqp).leased)
        assert (ran, queue(amqp).ready) == (["first"], 1)


async def test_second_worker_of_a_process_has_its_own_prefetch() -> None:
    released, started = threading.Event(), list[int]()

    def hold(number: int) -> None:
        started.append(number)
        released.wait()

    async with serving() as (_, broker):
        actor = dramatiq.actor(hold, broker=broker)
        for number in range(2):
            await asyncio.to_thread(actor.send, number)
        workers = [dramatiq.Worker(broker, worker_threads=1, worker_timeout=50) for _ in range(2)]
        try:
            workers[0].start()
            await wait_for(lambda: started, what="the first worker is full")
            workers[1].start()
            await wait_for(lambda: len(started) == 2, what="the second worker runs a job")
        finally:
            released.set()
            for each in workers:
                await asyncio.to_thread(each.stop)


async def test_hooks_and_join_know_delays_and_duplicates() -> None:
    hooks = {"__module__": "django_dramatiq.middleware", "after_enqueue": Mock(), "after_skip_message": Mock()}
    admin: Any = type("AdminMiddleware", (dramatiq.Middleware,), hooks)()
    tenants = iter("aba")
    async with serving(admin) as (_, broker):
        actor = dramatiq.actor(fail, broker=broker, unique=True, tenant=lambda account: next(tenants))
        sent = [await asyncio.to_thread(actor.send_with_options, args=(1,), delay=600_000) for _ in range(3)]
        assert [each.args[2] for each in admin.after_enqueue.mock_calls] == [600_000] * 3
        assert [each.args[1].message_id for each in admin.after_skip_message.mock_calls] == [sent[2].message_id]
        assert await asyncio.to_thread(broker.get_queue_message_counts, "default") == (0, 2, 0)
        with pytest.raises(QueueJoinTimeout):
            await asyncio.to_thread(broker.join, "default", min_successes=1, timeout=200)


async def test_named_worker_frees_the_key_before_it_stores_the_result() -> None:
    workers = []

    async def call_again() -> None:
        workers.append(str(await ask(amqp.api.address, "Accounts.ListSessions", ListSessionsRequest())))
        await loop.run_in_executor(None, lambda: actor.send_with_options(delay=600_000))

    loop, backend = asyncio.get_running_loop(), StubBackend()
    backend.store_result = lambda *_: asyncio.run_coroutine_threadsafe(call_again(), loop).result()
    async with serving(Results(backend=backend, store_results=True)) as (amqp, broker):
        actor = dramatiq.actor(lambda: 1, actor_name="sync", broker=broker, unique=True)
        await asyncio.to_thread(actor.send)
        await work_until(broker, lambda: workers and not queue(amqp).leased)
        assert queue(amqp).scheduled == 1
        assert f"dramatiq-{os.getpid()}@" in workers[0]


async def test_sender_keeps_no_connection_to_an_old_member() -> None:
    async with serving_amqp() as amqp:
        broker = SyblineBroker(url=url_of(amqp))

        def send() -> None:
            del broker.connection._impl.server_properties["capabilities"]["sybline.resume"]
            dramatiq.actor(fail, broker=broker).send("acme")

        with pytest.raises(UnsupportedBrokerError, match=r"0\.11\.0 or later"):
            await asyncio.to_thread(send)
        assert not broker.connections


def test_stub_broker_rejects_what_production_rejects() -> None:
    actor = dramatiq.actor(fail, broker=StubBroker(middleware=[JobMiddleware()]), tenant="account")
    actor.send("acme")
    with pytest.raises(TypeError, match="a tenant must be"):
        actor.send({"id": 7})


async def test_job_that_hangs_starts_again_after_its_consumer_timeout(monkeypatch) -> None:
    monkeypatch.setattr("dramatiq.worker.CONSUMER_RESTART_DELAY_SECS", 0.05)
    monkeypatch.setattr("sybline.amqp.connection._TICK_S_MAX", 0.05)
    starts, has_ended = [], threading.Event()

    def hang_once():
        starts.append(None)
        if len(starts) == 1:
            has_ended.wait(HANG_S)

    async with serving() as (amqp, broker), connect(amqp.api) as admin:
        await admin.update_queue("default", consumer_timeout_ms="5s")
        await asyncio.to_thread(dramatiq.actor(hang_once, broker=broker).send)
        (worker := dramatiq.Worker(broker, worker_threads=2, worker_timeout=50)).start()
        try:
            async with asyncio.timeout(HANG_S / 4):
                while len(starts) < 2:
                    await pass_time(amqp, 1)
                    await asyncio.sleep(0.1)
        finally:
            has_ended.set()
            await asyncio.to_thread(worker.stop)


async def test_paused_worker_gives_up_its_waiting_jobs_and_runs_each_once(monkeypatch) -> None:
    monkeypatch.setattr("dramatiq.worker.CONSUMER_RESTART_DELAY_SECS", 0.05)
    starts, may_end = [], threading.Event()

    def work(name):
        starts.append(name)
        may_end.wait(HANG_S)

    async with serving() as (amqp, broker):
        actor = dramatiq.actor(work, broker=broker)
        for name in ("running", "waiting"):
            await asyncio.to_thread(actor.send, name)
        worker = dramatiq.Worker(broker, worker_threads=1, worker_timeout=50)
        worker.queue_prefetch = 3
        worker.start()
        try:
            await wait_for(lambda: starts and worker.work_queue.qsize(), what="the prefetch")
            pausing = asyncio.create_task(asyncio.to_thread(worker.pause))
            await wait_for(lambda: (queue(amqp).ready, queue(amqp).leased) == (1, 1), what="the requeue")
            may_end.set()
            await pausing
            worker.resume()
            await wait_for(lambda: not (queue(amqp).ready or queue(amqp).leased), what="the acks")
            await asyncio.to_thread(worker.join)
            assert starts == ["running", "waiting"]
        finally:
            may_end.set()
            await asyncio.to_thread(worker.stop)


async def test_worker_takes_one_job_for_each_thread() -> None:
    starts, may_end = [], threading.Semaphore(0)
    async with serving() as (amqp, broker), connect(amqp.api) as admin:
        actor = dramatiq.actor(
            lambda: starts.append(None) or may_end.acquire(timeout=HANG_S), actor_name="job", broker=broker
        )
        for _ in range(4):
            await asyncio.to_thread(actor.send)
        async with working(broker, threads=2):
            await wait_for(lambda: len(starts) == 2, what="both threads are busy")
            await admin.update_queue("default", paused=True)
            may_end.release(4)
            await wait_for(lambda: not queue(amqp).leased, what="the acks")
        assert (len(starts), queue(amqp).ready) == (2, 2)


@pytest.mark.parametrize("group", ["", "acme"])
async def test_job_that_waits_behind_another_queue_is_requeued_at_a_pause(group: str) -> None:
    starts, may_end = [], threading.Event()

    def work(account):
        starts.append(account)
        may_end.wait(HANG_S)

    async with serving() as (amqp, broker), connect(amqp.api) as admin:
        busy = dramatiq.actor(work, actor_name="busy", queue_name="other", broker=broker)
        actor = dramatiq.actor(work, broker=broker, tenant="account")
        async with working(broker, threads=2) as worker:
            for _ in range(2):
                await asyncio.to_thread(busy.send, "busy")
            await wait_for(lambda: len(starts) == 2, what="both threads are busy")
            for account in ("acme", "globex"):
                await asyncio.to_thread(actor.send, account)
            await wait_for(lambda: worker.work_queue.qsize() == 2, what="the prefetch")
            await (
                admin.update_group("default", group, paused=True)
                if group
                else admin.update_queue("default", paused=True)
            )
            await wait_for(lambda: queue(amqp).leased == worker.work_queue.qsize() == bool(group), what="the requeue")
            may_end.set()
            await wait_for(lambda: starts[2:] == ["globex"] * bool(group) and not queue(amqp).leased, what="the acks")
        assert [each.failures for each in await peek(amqp)] == [0] * (1 if group else 2)


async def test_worker_declares_its_deleted_queue_again(caplog, monkeypatch) -> None:
    monkeypatch.setattr("dramatiq.worker.CONSUMER_RESTART_DELAY_SECS", 0.05)
    starts, may_end = [], threading.Event()
    async with serving() as (amqp, broker), connect(amqp.api) as admin:
        actor = dramatiq.actor(lambda: starts.append(None) or may_end.wait(HANG_S), actor_name="job", broker=broker)
        await asyncio.to_thread(actor.send)
        async with working(broker, threads=2):
            await wait_for(lambda: starts, what="the job runs")
            await admin.delete_queue("default")
            await wait_for(lambda: getattr(queue(amqp), "has_job_defaults", False), what="the worker has declared it")
            await asyncio.to_thread(actor.send)
            await wait_for(lambda: len(starts) == 2, what="the next job runs")
            may_end.set()
    assert "too late" not in caplog.text
