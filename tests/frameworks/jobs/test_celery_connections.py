"""A worker on any pool keeps its tasks and its remote control, with no flag and no false warning."""

import asyncio
from pathlib import Path

import pytest

from tests.support.certificates import Authority
from tests.support.job_apps import JobApp, serving_jobs

pytestmark = [pytest.mark.integration, pytest.mark.slow]
WORKER = "celery -A celery_connections:app worker -n one@here -l INFO -c 3 --without-mingle -P"
PING = "print(app.control.ping(limit=1) or '')"


async def start(app: JobApp, pool: str) -> None:
    app.start_worker(*WORKER.split(), pool)
    await app.run("held.delay('long')")
    await app.wait(lambda: app.notes("start"), "a task runs")


@pytest.mark.parametrize("pool", ["gevent", "eventlet"])
async def test_green_worker_gets_each_lost_connection_back(tmp_path: Path, pool: str) -> None:
    async with serving_jobs(tmp_path, "celery_connections") as (app, broker, _):
        await start(app, pool)
        for count, which in enumerate(("control", "events", "tasks"), 1):
            await app.wait(lambda: app.run(PING), "the worker answers commands")
            await app.run(f"cut.delay({which!r})")
            await app.wait(lambda count=count: app.log.count("Connection to broker lost") >= count, "it reconnects")
        await app.wait(lambda: app.run(PING), "the worker answers commands")
        await app.run("held.apply_async(['revoked'], countdown=3).revoke()")
        (tmp_path / "long").touch()
        (tmp_path / "revoked").touch()
        await app.wait_until_empty(broker)
        await app.stop_worker()
        assert app.notes("start") == [("long",)]
        assert [each for each in ("process mailbox", "no remote control", "too late") if each in app.log] == []


@pytest.mark.parametrize("pool", ["prefork", "gevent", "eventlet"])
async def test_blocked_loop_keeps_its_tasks(tmp_path: Path, monkeypatch, pool: str) -> None:
    monkeypatch.setenv("HEARTBEAT_S", "2")
    monkeypatch.setenv("SYB_CA", (authority := Authority()).pem.decode())
    async with serving_jobs(tmp_path, "celery_connections", authority=authority) as (app, broker, _):
        await start(app, pool)
        await app.run("held.delay('blocking')")
        await app.wait(lambda: app.notes("blocked"), "the loop is blocked")
        await asyncio.sleep(7)  # The broker waits for two heartbeats.
        assert (await broker.queue_info("jobs")).leased == 2
        for name in ("unblocked", "blocking", "long"):
            (tmp_path / name).touch()
        await app.wait_until_empty(broker)
        assert "Connection to broker lost" not in app.log


async def test_deleted_queue_is_no_late_reconnect(tmp_path: Path) -> None:
    async with serving_jobs(tmp_path, "celery_connections") as (app, broker, _):
        await start(app, "threads")
        await app.run("held.delay('swallowing')")
        await app.wait(lambda: app.notes("reading"), "something else than the loop reads the connection")
        await broker.delete_queue("jobs")
        await app.wait(lambda: app.log.count("Connected to") == 2, "the worker has reconnected")
        for name in ("long", "swallowing"):
            (tmp_path / name).touch()
        await app.stop_worker()
        assert "too late" not in app.log


async def test_queue_is_not_consumed_until_it_can_keep_failures(tmp_path: Path) -> None:
    async with serving_jobs(tmp_path, "celery_connections") as (app, broker, _):
        await broker.create_queue("jobs-dlq")
        await app.run("held.delay('long')")
        app.start_worker(*WORKER.split(), "threads")
        await app.wait(lambda: app.notes("ready"), "the worker is ready")
        assert "does not consume the queue jobs" in app.log
        assert (await broker.queue_info("jobs")).ready == 1
        await broker.update_queue("jobs", dead_letter_routing_key="jobs-dlq")  # As the error suggests.
        await app.wait(lambda: app.notes("start"), "the task runs")
