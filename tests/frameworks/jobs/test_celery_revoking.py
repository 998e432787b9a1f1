"""`revoke` cancels a task in the broker, and a worker ends it once, whatever its state."""

import asyncio
import os
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

import sybline
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.job_apps import JobApp, serving_jobs
from tests.support.redis_server import RedisServer
from tests.support.releases import installed
from tests.support.waiting import HANG_S, wait_until

pytestmark = [pytest.mark.integration, pytest.mark.slow]
WORKER = ("celery", "-A", "celery_revoking:app", "worker", "--without-mingle", "--without-gossip")
SEND = """
job("killed", "wait").delay(), job("retrying", "retry").delay()
chord([job("terminated", "wait"), job("waiting", countdown=3600)], job("body")).on_error(on_error.s()).delay()
(job("first", "send") | job("link")).delay()
chord([job("part", countdown=3600)], job("unsent-body")).delay()
stamped = job("stamped", countdown=3600)
stamped.stamp(run=1)
stamped.delay()
job("held").delay()
job("heard", countdown=3600).delay()
"""
AWAIT_CONTROL = "while not app.control.ping(limit=1, timeout=5): pass"
REVOKE = """
app.control.revoke(["retrying", "waiting", "link", "unsent-body", "held", "sent-by-a-task"], destination=["a@b"])
app.control.revoke_by_stamped_headers({"run": [0, 1]})
[reply] = app.control.revoke("terminated", terminate=True, signal="SIGTERM", reply=True, limit=1, timeout=100)
print(*reply.values())
plain.control.revoke("heard")
"""
SEND_AGAIN = """
again = work.si("again").set(task_id="stamped")
again.stamp(run=1)
again.delay(), work.apply_async(["again"], task_id="waiting")
"""


@pytest.fixture
def backend(request, tmp_path: Path, monkeypatch) -> Iterator[None]:
    with ExitStack() as stack:
        if request.param == "redis":
            stack.callback((redis := RedisServer(tmp_path / "redis")).stop)
            monkeypatch.setenv("RESULTS_URL", f"redis://127.0.0.1:{redis.start().port}")
        yield


@pytest.mark.parametrize(("pool", "backend"), [("prefork", "cluster"), ("gevent", "redis")], indirect=["backend"])
async def test_revoked_task_ends_once_in_each_state(tmp_path: Path, pool: str, backend: None) -> None:
    ended = "killed retrying terminated waiting link unsent-body stamped held heard"
    async with serving_jobs(tmp_path, "celery_revoking") as (app, broker, _):
        await app.run(SEND)
        app.start_worker(*WORKER, "-P", pool, "-c", "4", "--prefetch-multiplier", "2" if pool == "prefork" else "1")
        await app.wait(lambda: len(app.notes("ran")) == 4, "the tasks run")
        assert await app.run(AWAIT_CONTROL + REVOKE) == "{'ok': 'terminate: terminated'}"
        assert (await broker.cancel_jobs("killed", terminate=True)).stopped == 1
        await app.wait(lambda: ("killed", "9") in app.notes("revoked"), "the task is stopped")
        (tmp_path / "go-on").touch()
        await broker.run_now("jobs", job_id="part")
        await app.wait(lambda: len(app.notes("revoked")) >= 9 and app.notes("errback"), "all have ended")
        await_body = f"app.AsyncResult('body').get({HANG_S}, propagate=False)"  # Its error callback comes first.
        assert (await app.run(f"{await_body}; print_states('{ended} body')")).split() == ["REVOKED"] * 9 + ["FAILURE"]
        await app.run(SEND_AGAIN)
        await app.wait_until_empty(broker)
        await app.stop_worker()
        assert await app.run("print_states('stamped waiting sent-by-a-task')") == "SUCCESS SUCCESS SUCCESS"
    ran = ["again", "again", "first", "killed", "part", "retrying", "sent-again", "terminated"]
    assert sorted(name for (name,) in app.notes("ran")) == ran
    signals = {"killed": ("9",), "terminated": ("15",)}
    assert sorted(app.notes("revoked")) == sorted((each, *signals.get(each, ())) for each in ended.split())
    assert app.notes("errback") == [("body",)]


SEND_WITH_LINKS = """
(job("a", "send-canvas") | job("link") | job("later")).delay()
(job("b", "wait") | group(job("one"), job("two"))).delay()
(job("c", "wait") | chord([job("part"), job("other-part")], job("body"))).delay()
job("d", "wait", link=[job("callback") | job("its-link"), job("other-callback")]).delay()
job("e", "fail", link_error=job("errback")).delay()
job("f", "replace").delay()
chord([job("g", "wait") | job("last-link"), job("sibling")], job("failed-body")).delay()
(job("kept", "wait") | group(job("kept-link"), job("revoked-link") | job("after-it"))).delay()
"""


@pytest.mark.parametrize(("pool", "backend"), [("threads", "cluster"), ("prefork", "redis")], indirect=["backend"])
async def test_nothing_follows_a_revoked_task_that_runs_on(tmp_path: Path, pool: str, backend: None) -> None:
    async with serving_jobs(tmp_path, "celery_revoking") as (app, broker, _):
        await app.run(SEND_WITH_LINKS)
        app.start_worker(*WORKER, "-P", pool, "-c", "9")
        await app.wait(lambda: len(app.notes("ran")) == 9, "the tasks run")
        # The worker reads its notices before the command.
        await app.run(f"app.control.revoke([*'abcdefg', 'revoked-link'], reply=True, limit=1, timeout={HANG_S})")
        (tmp_path / "go-on").touch()
        ends = "(*'abcdefg', 'failed-body', 'kept-link', 'new-4')"
        await app.run(f"[app.AsyncResult(each).get({HANG_S}, propagate=False) for each in {ends}]")
        await app.wait_until_empty(broker)
        await app.stop_worker()  # The revoked tasks have left their queue, but may still have been running.
        assert await app.run("print_states('a e link failed-body')") == "REVOKED REVOKED PENDING FAILURE"
        assert (await broker.queue_info("jobs")).ready == 0
    ran = [*"abcdefg", "kept", "kept-link", "new-1", "new-2", "new-3", "new-4", "sibling"]
    assert sorted(name for (name,) in app.notes("ran")) == ran


SEND_WITH_GATES = """
job("a", "report", "a").delay()
(job("b", "wait", "b") | job("link")).delay()
job("c", "fail", "c", link_error=on_error.s()).delay()
chord([job("d", "wait", "d")], job("body")).delay()
job("kept", "report", "d").delay()
"""


@pytest.mark.parametrize("backend", ["redis"], indirect=True)
@pytest.mark.parametrize(("pool", "variant"), [("solo", "USUAL"), ("prefork", "SPAWN"), ("threads", "NO_RESUMING")])
async def test_cancelled_task_that_no_notice_reaches_stores_no_outcome(tmp_path, monkeypatch, pool, variant, backend):
    monkeypatch.setenv(variant, "1")
    async with serving_jobs(tmp_path, "celery_revoking") as (app, broker, _):
        await app.run(SEND_WITH_GATES)
        app.start_worker(*WORKER, "-P", pool, "-c", "1")
        for name in "abcd":
            await app.wait(lambda name=name: (name,) in app.notes("ran"), f"{name} runs")
            assert (await broker.cancel_jobs(name)).running == 1
            if name == "a" and pool != "solo":  # Its progress must not replace what its orphan has stored.
                await app.run(f"app.AsyncResult('a').get({HANG_S}, propagate=False)")
            (tmp_path / name).touch()
        await app.run(f"[app.AsyncResult(each).get({HANG_S}, propagate=False) for each in (*'abcd', 'body', 'kept')]")
        states = await app.run("print_states('a b c d link body kept')")
    assert states.split() == ["REVOKED"] * 4 + ["PENDING", "FAILURE", "SUCCESS"]
    assert (len(app.notes("ran")), app.notes("errback")) == (5, [])


async def test_revocation_holds_through_a_failover_and_during_an_alarm(tmp_path: Path) -> None:
    (config := tmp_path / "member.yaml").write_text("limits: {memory_high_mark_bytes: 8GiB}")
    with Cluster(tmp_path / "cluster", amqp=True, settings={"SYBLINE_CONFIG": str(config)}) as cluster:
        leader = await cluster.start_and_wait()
        others = sorted(set(cluster.members) - {leader})

        async def has_alarm() -> bool:
            return all([(await cluster.metrics(each))["sybline_publishes_blocked"] for each in others])

        with JobApp(tmp_path, "celery_revoking", ";".join(map(cluster.amqp_url, (leader, *others)))) as app:
            app.start_worker(*WORKER, "-P", "threads", "-c", "2")
            await app.run("job('running', 'retry').delay(), job('other', 'retry').delay()")
            await app.run("[job(each).delay() for each in ('before', 'failover', 'alarm', 'kept')]")
            await app.wait(lambda: len(app.notes("ran")) == 2, "the slots are taken")
            kill = f"os.kill({cluster[leader].process.pid}, 9)"
            await app.run(f"app.control.revoke(['before', 'other']); {kill}; app.control.revoke('failover')")
            await app.wait(lambda: "Connection to broker lost" in app.log, "the worker has left its member")
            await app.run(AWAIT_CONTROL)
            config.write_text("limits: {memory_high_mark_bytes: 64MiB}")
            await wait_until(has_alarm, what="an alarm")
            await app.run("app.control.revoke('alarm'); os._exit(0)")
            addresses = [cluster[each].address for each in others]
            async with sybline.connect(*addresses, username=ADMIN, password=ADMIN_PASSWORD) as broker:
                [why] = (await broker.cancel_jobs("running", terminate=True)).not_stopped
                assert why == "Job running may run on: its pool thread cannot interrupt a task."
                config.write_text("limits: {memory_high_mark_bytes: 8GiB}")
                (tmp_path / "go-on").touch()
                await app.wait(lambda: len(app.notes("revoked")) == 5, "all have ended")
                await app.wait_until_empty(broker)
            assert "too late" not in app.log
            assert sorted(app.notes("ran")) == [("kept",), ("other",), ("running",)]
            assert (await app.run("print_states('before failover alarm running other')")).split() == ["REVOKED"] * 5


OF_THE_RELEASE = """
from celery_revoking import *
stamped = job("stamped")
stamped.stamp(run=1)
job("id").delay(), stamped.delay(), (job("first") | job("link")).delay()
plain.send_task(work.name, ["plain"], task_id="plain")
app.control.revoke(["id", "link", "plain"])
app.control.revoke_by_stamped_headers({"run": 1})
import time; time.sleep(1)  # Its records have whole seconds.
"""


async def test_revocations_that_the_last_release_has_stored_hold_only_for_earlier_tasks(tmp_path, monkeypatch) -> None:
    monkeypatch.setenv("RESULTS_URL", "file://results")
    python = (await asyncio.to_thread(installed)).python
    async with serving_jobs(tmp_path, "celery_revoking") as (app, broker, _):
        environment = os.environ | {"BROKER_URL": app.url, "PYTHONPATH": str(Path(__file__).with_name("programs"))}
        sender = await asyncio.create_subprocess_exec(python, "-c", OF_THE_RELEASE, cwd=tmp_path, env=environment)
        assert await asyncio.wait_for(sender.wait(), HANG_S) == 0
        await app.run("work.apply_async(['again'], task_id='id')")
        app.start_worker(*WORKER, "-P", "solo")
        await app.wait(lambda: len(app.notes("revoked")) == 4, "the tasks are discarded")
        await app.wait_until_empty(broker)
    assert sorted(app.notes("revoked")) == [("id",), ("link",), ("plain",), ("stamped",)]
    assert sorted(app.notes("ran")) == [("again",), ("first",)]
