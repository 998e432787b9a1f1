"""A task's outcome outlasts an outage of its result backend. Discarded tasks use up no rate."""

import asyncio
import os
import signal
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest
from redis import Redis

from tests.support.job_apps import serving_jobs
from tests.support.redis_server import RedisServer

pytestmark = [pytest.mark.integration, pytest.mark.slow]
WORKER = ("celery", "-A", "celery_outages:app", "worker", "--without-mingle", "--without-gossip")
TIME_LIMIT_S = 4
ENDINGS = """
from celery import chord
for name in ("succeeding", "failing", "retried", "unserializable"):
    work.apply_async([name], task_id=name, link_error=on_error.s())
chord([work.si("part") | work.si("link")], work.si("body").set(task_id="body")).on_error(on_error.s()).delay()
"""
LATECOMERS = """
app.backend.on_task_call = lambda *_: None  # It would subscribe to the result.
for number in range(3):
    work.apply_async(["expired"], task_id=f"expired-{number}", expires=0)
app.send_task("unknown", task_id="unknown")
app.control.revoke("revoked")
work.apply_async(["quiet"], ignore_result=True)
import os; os._exit(0)  # A result unsubscribes when it is collected.
"""
RESULTS = """
for name in ("succeeding", "failing", "retried", "unserializable", "body", "expired-2", "unknown", "revoked"):
    value = app.AsyncResult(name).get(propagate=False)
    print(value if isinstance(value, str) else type(value).__name__)
"""
DISCARDED = """
for _ in range(3):
    work.apply_async(["expired"], queue="limited", expires=0)
    app.send_task("unknown", queue="limited")
for name in ("first", "second"):
    work.apply_async([name], queue="limited")
"""


@pytest.fixture
def redis(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[RedisServer]:
    monkeypatch.setenv("TIME_LIMIT_S", str(TIME_LIMIT_S))
    server = RedisServer(tmp_path / "redis")
    monkeypatch.setenv("RESULTS_URL", f"redis://127.0.0.1:{server.start().port}")
    yield server
    server.stop()


@pytest.mark.parametrize(("pool", "outage"), [("prefork", "hang"), ("gevent", "hang"), ("threads", "refusal")])
async def test_outcomes_do_not_depend_on_the_backend(tmp_path: Path, redis, pool: str, outage: str) -> None:
    async with serving_jobs(tmp_path, "celery_outages") as (app, broker, _):
        await app.run(ENDINGS)
        app.start_worker(*WORKER, "-P", pool, "-c", "8")
        await app.wait(lambda: len(app.notes("ran")) == 5, "the tasks run")
        if outage == "hang":
            os.kill(redis.pid, signal.SIGSTOP)
        else:
            with Redis(port=redis.port) as client:
                client.save()
            redis.stop()
        (tmp_path / "released").touch()
        limits_passed = asyncio.create_task(asyncio.sleep(TIME_LIMIT_S + 1))
        await app.run(LATECOMERS)
        await app.wait(lambda: ("quiet",) in app.notes("ran"), "a free slot runs a task")
        await limits_passed
        os.kill(redis.pid, signal.SIGCONT) if outage == "hang" else redis.start()
        results = (await app.run(RESULTS)).split()
        await app.wait_until_empty(broker)
        await app.stop_worker()
        assert (await broker.queue_info("jobs-dlq")).ready == 3
    assert results == [
        *("succeeding", "LookupError", "retried", "EncodeError", "body"),
        *("TaskRevokedError", "NotRegistered", "TaskRevokedError"),
    ]
    assert sorted(app.notes("errback")) == [("failing", "LookupError"), ("unserializable", "EncodeError")]
    assert [name for name, runs in Counter(app.notes("ran")).items() if runs > 1] == [("retried",)]


@pytest.mark.parametrize("pool", ["solo", "prefork"])
async def test_warm_shutdown_waits_for_the_backend(tmp_path: Path, redis, pool: str) -> None:
    async with serving_jobs(tmp_path, "celery_outages") as (app, broker, _):
        await app.run('work.apply_async(["succeeding"], task_id="succeeding")')
        app.start_worker(*WORKER, "-P", pool, "-c", "1")
        await app.wait(lambda: app.notes("ran"), "the task runs")
        redis.stop()
        (tmp_path / "released").touch()
        await app.wait(lambda: "waits for its result backend" in app.log, "the task has ended")
        stopped = asyncio.create_task(app.stop_worker())
        await asyncio.sleep(TIME_LIMIT_S + 1 if pool == "prefork" else 0.5)
        redis.start()
        await stopped
        info = await broker.queue_info("jobs")
        assert (info.ready, info.leased, await app.run('print(app.AsyncResult("succeeding").state)')) == (
            0,
            0,
            "SUCCESS",
        )


@pytest.mark.parametrize("pool", ["threads", "gevent", "solo", "prefork"])
async def test_cold_shutdown_leaves_a_waiting_task_in_its_queue(tmp_path: Path, redis, pool: str) -> None:
    async with serving_jobs(tmp_path, "celery_outages") as (app, broker, _):
        await app.run('work.apply_async(["succeeding"], link_error=on_error.s())')
        app.start_worker(*WORKER, "-P", pool, "-c", "1")
        await app.wait(lambda: app.notes("ran"), "the task runs")
        redis.stop()
        (tmp_path / "released").touch()
        await app.wait(lambda: "waits for its result backend" in app.log, "the task has ended")
        app.signal_worker(signal.SIGQUIT)
        await app.wait_for_exit()
        info = await broker.queue_info("jobs")
        assert (info.ready + info.leased, app.notes("errback")) == (1, [])
        assert "in _announce_cancelled" not in app.log  # That would keep the other tasks from being cancelled.


@pytest.mark.parametrize("pool", ["prefork", "gevent"])
async def test_time_limit_counts_on_after_a_wait_for_the_backend(tmp_path: Path, redis, pool: str) -> None:
    async with serving_jobs(tmp_path, "celery_outages") as (app, *_):
        redis.stop()
        await app.run('app.backend.on_task_call = lambda *_: None; endless.apply_async(task_id="endless")')
        app.start_worker(*WORKER, "-P", pool, "-c", "1")
        await app.wait(lambda: "waits for its result backend" in app.log, "the task reports its progress")
        await asyncio.sleep(2)
        redis.start()
        error = await app.run('print(repr(app.AsyncResult("endless").get(propagate=False)))')
        assert (error.startswith("TimeLimitExceeded(1"), app.notes("ran")) == (True, [("on",)])


@pytest.mark.usefixtures("redis")
async def test_only_a_task_that_starts_takes_a_token(tmp_path: Path) -> None:
    async with serving_jobs(tmp_path, "celery_outages") as (app, broker, _):
        (tmp_path / "released").touch()
        await app.run(DISCARDED)
        app.start_worker(*WORKER, "-P", "threads", "-c", "1", "-Q", "limited")
        await app.wait(lambda: app.notes("ran"), "a live task runs")
        await app.stop_worker()
        assert (app.notes("ran"), (await broker.queue_info("limited")).ready) == ([("first",)], 1)
