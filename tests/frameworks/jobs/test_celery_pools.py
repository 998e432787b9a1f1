"""The defaults of `setup` on each pool, and the tasks that cannot run. `make test SUITE=jobs` runs every variant."""

import asyncio
import os
import signal
from itertools import pairwise
from pathlib import Path
from statistics import median
from typing import Any

import pytest

from sybline.v1 import accounts_pb2, queues_pb2
from tests.support.admin_cli import ask
from tests.support.job_apps import JobApp, serving_jobs

pytestmark = [pytest.mark.integration, pytest.mark.slow]

IS_WHOLE = "JOBS_PYTHON" in os.environ
HEARTBEAT_S = 3


async def start(app: JobApp, flags: str) -> None:
    before = len(app.notes("ready"))
    app.start_worker(*f"celery -A pools_app worker -n one@here --without-mingle --without-gossip {flags}".split())
    await app.wait(lambda: len(app.notes("ready")) > before, "the worker is ready")


async def peek(app: JobApp, address: str, queue: str, count: int) -> Any:
    """Wait until a queue has this many messages, and return them."""
    found: list[Any] = []

    async def has_all() -> bool:
        found[:] = (await ask(address, "Queues.PeekMessages", queues_pb2.PeekMessagesRequest(name=queue))).messages
        return len(found) == count

    await app.wait(has_all, f"{queue} has {count} messages")
    return found


async def reconnect(app: JobApp, address: str) -> None:
    await ask(address, "Accounts.EndSessions", accounts_pb2.EndSessionsRequest(username="sybline"))
    await app.wait(lambda: "Connection to broker lost" in app.log, "the worker has lost its connection")


@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent", "solo"] if IS_WHOLE else ["prefork"])
async def test_stopping_worker_that_has_reconnected_keeps_its_tasks(tmp_path: Path, monkeypatch, pool: str) -> None:
    heartbeat_s = 8 if pool == "gevent" else HEARTBEAT_S  # Its loop notices a stop only after 2 s without a frame.
    monkeypatch.setenv("HEARTBEAT_S", str(heartbeat_s))
    async with serving_jobs(tmp_path, "pools_app") as (app, broker, address):
        await start(app, f"-P {pool} --without-heartbeat " + ("--autoscale 2,1" if pool == "prefork" else "-c 2"))
        await reconnect(app, address)
        names = ["long"] if pool == "solo" else ["long", "brief"]
        await app.run(f"for name in {names}: held.delay(name)")
        await app.wait(lambda: len(app.notes("start")) == len(names), "all slots are busy")
        stopped = asyncio.create_task(app.stop_worker())
        await asyncio.sleep(3 * heartbeat_s)  # The broker waits for two.
        assert (await broker.queue_info("jobs")).leased == len(names)
        (tmp_path / "brief").touch()
        await peek(app, address, "jobs", 1)
        (tmp_path / "long").touch()
        await stopped
        info = await broker.queue_info("jobs")
        assert (info.ready, info.leased, len(app.notes("start"))) == (0, 0, len(names))


async def test_spawned_worker_keeps_what_it_cannot_finish(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setenv("SPAWN", "1")
    monkeypatch.setenv("UNKNOWN_MS", "2000")
    async with serving_jobs(tmp_path, "pools_app") as (app, broker, address):
        await start(app, "-c 1")
        await broker.update_queue("small", max_messages=1, overflow="reject", limits_exclude_unacked=False)
        program = """
slowly_acked.delay(1).get()
print(slowly_acked.delay(1).is_duplicate, slowly_acked.delay(1).is_duplicate)
Path("acks").touch()
retried.delay().get()
retried.apply_async(queue="small")
broken.apply_async(expires=4).get(propagate=False)
app.send_task("typo").get(propagate=False)
"""
        assert await app.run(program) == "False True"
        await app.wait(lambda: len(app.notes("retried")) == 2, "a retry has passed the limit of its own queue")
        failed, unknown = await peek(app, address, "jobs-dlq", 2)
        assert (failed.error, unknown.error) == ("LookupError: secret", "NotRegistered: 'typo'")
        assert "in broken" in failed.frames[0]

        await asyncio.sleep(1)  # With the 3 s of the unknown task, the failed one has expired.
        await ask(address, "Queues.RedriveMessages", queues_pb2.RedriveMessagesRequest(name="jobs-dlq"))
        assert any("redriven task expired" in each.error for each in await peek(app, address, "jobs-dlq", 2))

        await app.run("limited.delay(); limited.delay(); limited.delay(); short.delay()")
        await app.wait(lambda: app.notes("short"), "a task has passed those that wait for their rate limit")
        assert {each.running.worker for each in await peek(app, address, "jobs", 2)} == {"one@here"}


async def test_unknown_task_shows_its_error_until_a_new_worker_runs_it(tmp_path: Path) -> None:
    async with serving_jobs(tmp_path, "pools_app") as (app, broker, address):
        await start(app, "-P threads -c 1")
        await broker.update_queue("jobs", max_attempts=1)
        headers = {"x-sybline-group": "acme", "x-deduplication-header": "key", "x-unique-until": "ack"}
        await app.run(f"app.send_task('added', ['é'], headers={headers}, compression='gzip'); short.delay().get()")
        await app.wait(lambda: "returns in 2 s" in app.log, "the task has returned")
        assert (await peek(app, address, "jobs", 1))[0].error == "NotRegistered: 'added'"
        await broker.update_queue("jobs", max_attempts=5)
        await app.stop_worker()
        (tmp_path / "deployed").touch()
        await start(app, "-P solo")
        await app.wait_until_empty(broker)
        assert app.notes("added") == [("é", "0", "acme")]


class TestLongForms:
    __test__ = IS_WHOLE

    @pytest.mark.parametrize("pool", ["threads", "gevent"])
    async def test_slot_does_not_wait_for_the_loop_to_wake_up(self, tmp_path: Path, pool: str) -> None:
        async with serving_jobs(tmp_path, "pools_app") as (app, broker, _):
            await app.run("for _ in range(20): short.delay()")
            await start(app, f"-P {pool} -c 1 --without-heartbeat")
            await app.wait_until_empty(broker)
            assert median(float(b) - float(a) for (a,), (b,) in pairwise(app.notes("short"))) < 0.5  # It sleeps 1 s.

    @pytest.mark.parametrize("pool", ["solo", "gevent --without-heartbeat"])
    async def test_blocked_loop_keeps_its_connections(self, tmp_path: Path, monkeypatch, pool: str) -> None:
        monkeypatch.setenv("HEARTBEAT_S", str(HEARTBEAT_S))
        async with serving_jobs(tmp_path, "pools_app") as (app, broker, _):
            await start(app, f"-c 1 -P {pool}")
            await app.run("held.delay('long'); held.apply_async(['long'], queue='small')")
            await asyncio.sleep(4 * HEARTBEAT_S)
            (tmp_path / "long").touch()
            await app.run("short.delay().get()")
            await app.wait_until_empty(broker, "small")
            assert len(app.notes("start")) == 2
            assert "Connection to broker lost" not in app.log

    async def test_stopping_worker_acks_a_task_that_its_process_starts_late(self, tmp_path: Path) -> None:
        async with serving_jobs(tmp_path, "pools_app") as (app, broker, _):
            await start(app, "-c 1")
            child = int(await app.run("print(find_process.delay().get())"))
            await app.wait_until_empty(broker)
            os.kill(child, signal.SIGSTOP)
            await app.run("short.delay()")
            await app.wait(lambda: len(app.notes("received")) == 2, "the worker has the task")
            stopped = asyncio.create_task(app.stop_worker())
            await app.wait(lambda: app.notes("stopping"), "the worker stops")
            await app.run("app.control.ping(timeout=0.5)")  # This wakes its loop.
            os.kill(child, signal.SIGCONT)
            await stopped
            info = await broker.queue_info("jobs")
            assert info.ready + info.leased + len(app.notes("short")) == 1

    async def test_stopping_worker_passes_on_a_late_task(self, tmp_path: Path) -> None:
        async with serving_jobs(tmp_path, "pools_app") as (app, broker, _):
            await start(app, "-P threads -c 4")
            await app.run("held.delay('long')")
            await app.wait(lambda: app.notes("start"), "the task runs")
            (tmp_path / "hold-the-stop").touch()
            stopped = asyncio.create_task(app.stop_worker())
            await app.wait(lambda: app.notes("stopping"), "the worker stops")
            await app.run("for _ in range(3): short.delay()")
            (tmp_path / "hold-the-stop").unlink()

            async def holds_only_one() -> bool:
                return (await broker.queue_info("jobs")).leased == 1

            await app.wait(holds_only_one, "the other tasks have run or are requeued")
            (tmp_path / "long").touch()
            await stopped

    async def test_soft_shutdown_keeps_its_task(self, tmp_path: Path, monkeypatch) -> None:
        monkeypatch.setenv("HEARTBEAT_S", str(HEARTBEAT_S))
        monkeypatch.setenv("SOFT_SHUTDOWN_S", "600")
        async with serving_jobs(tmp_path, "pools_app") as (app, broker, _):
            await start(app, "-c 1 --pidfile pid")
            await app.run("held.delay('long')")
            await app.wait(lambda: app.notes("start"), "the task runs")
            os.kill(int((tmp_path / "pid").read_text()), signal.SIGQUIT)
            await asyncio.sleep(3 * HEARTBEAT_S)
            assert (await broker.queue_info("jobs")).leased == 1

    async def test_nothing_loops_and_errors_can_stay_private(self, tmp_path: Path, monkeypatch) -> None:
        monkeypatch.setenv("SECRETIVE", "1")
        async with serving_jobs(tmp_path, "pools_app") as (app, broker, address):
            await start(app, "-c 1")
            await broker.update_queue("small", max_messages=1, overflow="reject", limits_exclude_unacked=False)
            broadcast = "fatal.apply_async(queue='all', declare=[app.amqp.queues['all'].exchange])"
            await app.run(f"{broadcast}.get(propagate=False); broken.delay()")
            assert len(app.notes("fatal")) <= 2  # The pool repeats a task whose start it has not yet read.
            await app.run("app.send_task('typo', queue='small')")  # The queue has no room for its copy.
            for queue in ("jobs-dlq", "small-dlq"):
                assert (await peek(app, address, queue, 1))[0].error == ""
            assert app.log.count("this worker holds the task") >= 4
