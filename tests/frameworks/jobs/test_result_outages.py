"""A worker outlives its result backend, and the results become final afterwards. Discarded tasks use up no rate."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.job_apps import serving_jobs
from tests.support.redis_server import RedisServer

pytestmark = [pytest.mark.integration, pytest.mark.slow]
WORKER = ("celery", "-A", "celery_outages:app", "worker", "-c", "1", "--without-mingle", "--without-gossip")
ENDINGS = """
for name in ("succeeding", "failing", "retried"):
    work.apply_async([name], task_id=name, link_error=on_error.s())
work.apply_async(["expired"], task_id="expired", expires=0)
app.send_task("unknown", task_id="unknown")
"""
RESULTS = """
retried = app.AsyncResult("retried")
results = [app.AsyncResult(each) for each in ("succeeding", "failing", "expired", "unknown")]
print(*(f"{type(each.get(propagate=False)).__name__} {each.state}" for each in results), retried.state)
print(results[0].result)
"""
DISCARDED = """
for _ in range(3):
    work.apply_async(["expired"], queue="limited", expires=0)
    work.apply_async(["revoked"], queue="limited").revoke()
    app.send_task("unknown", queue="limited")
for name in ("first", "second"):
    work.apply_async([name], queue="limited")
"""


@pytest.fixture
def redis(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[RedisServer]:
    server = RedisServer(tmp_path / "redis")
    monkeypatch.setenv("RESULTS_URL", f"redis://127.0.0.1:{server.start().port}")
    yield server
    server.stop()


@pytest.mark.parametrize("pool", ["solo", "prefork", "gevent"])
async def test_results_become_final_once_the_backend_is_back(tmp_path: Path, redis, pool: str) -> None:
    async with serving_jobs(tmp_path, "celery_outages") as (app, broker, _):
        await app.run(ENDINGS)
        app.start_worker(*WORKER, "-P", pool)
        await app.wait(lambda: app.notes("ran"), "the first task runs")
        redis.stop()
        (tmp_path / "released").touch()

        async def has_dead_letters() -> bool:
            return (await broker.queue_info("jobs-dlq")).ready == 4

        await app.wait(has_dead_letters, "all tasks have ended")
        await app.wait(lambda: "could not be read or counted" in app.log, "the worker has tried an orphan")
        redis.start()
        states, text = (await app.run(RESULTS)).splitlines()
        await app.wait(lambda: len(app.notes("errback")) == 2, "the error callbacks have run")
        await app.stop_worker()
    failed = "BackendStoreError FAILURE"
    assert states == f"{failed} {failed} TaskRevokedError REVOKED {failed} PENDING"
    assert text.startswith("the task has succeeded")
    assert sorted(app.notes("errback")) == [("failing", "BackendStoreError"), ("succeeding", "BackendStoreError")]


@pytest.mark.usefixtures("redis")
async def test_only_a_task_that_starts_takes_a_token(tmp_path: Path) -> None:
    async with serving_jobs(tmp_path, "celery_outages") as (app, broker, _):
        (tmp_path / "released").touch()
        await app.run(DISCARDED)
        app.start_worker(*WORKER, "-P", "threads", "-Q", "limited")
        await app.wait(lambda: app.notes("ran"), "a live task runs")
        await app.stop_worker()
        assert (app.notes("ran"), (await broker.queue_info("limited")).ready) == ([("first",)], 1)
