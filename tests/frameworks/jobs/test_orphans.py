"""A job whose whole worker dies at its last attempt is a dead letter, and the next worker stores its result (N-13)."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from tests.support.amqp import serving_amqp
from tests.support.celery_apps import url_of
from tests.support.job_apps import JobApp
from tests.support.redis_server import RedisServer

pytestmark = [pytest.mark.integration, pytest.mark.slow]
WORKER = ("celery", "-A", "celery_orphans:app", "worker", "-c", "1", "--without-mingle", "--without-gossip")
FAILING_CHORD = """
from celery import chord
result = chord([work.si("poison").on_error(on_error.s()), work.si("other")], work.si("body")).delay()
print(*(type(each.get(propagate=False)).__name__ for each in (result, result.parent[0])))
"""
COUNTED_CHORD = """
from celery import chord
print(chord([work.si("worker"), work.si("process")], work.si("body")).delay().get())
"""
FAILING_ACTOR = """
try:
    poison.send().get_result(block=True, timeout=600_000)
except dramatiq.results.ResultFailure as error:
    print(error.orig_exc_type)
"""


@pytest.fixture(autouse=True)
def _results(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    server = RedisServer(tmp_path)
    monkeypatch.setenv("RESULTS_URL", f"redis://127.0.0.1:{server.start().port}")
    yield
    server.stop()


@asynccontextmanager
async def leaving_one_dead_letter(directory: Path, module: str, letters: str) -> AsyncIterator[JobApp]:
    async with serving_amqp() as amqp:
        with JobApp(directory, module, url_of(amqp)) as app:
            yield app
            [letter] = (machine := amqp.api.log.machine).peek(letters, 0)
            assert (letter.dead_letter_info.reason, letter.dead_letter_info.failures) == ("delivery_limit", 1)
            await app.wait(lambda: not machine.has_orphan("jobs", letter.position), "the worker has ended its claim")


async def run_while_workers_restart(app: JobApp, program: str) -> str:
    caller = asyncio.create_task(app.run(program))
    await app.wait(caller.done, "the caller has its result")
    return caller.result()


@pytest.mark.parametrize("pool", ["gevent", "prefork"])
async def test_task_that_kills_its_worker_fails_with_its_chord(tmp_path: Path, pool: str) -> None:
    async with leaving_one_dead_letter(tmp_path, "celery_orphans", "jobs-dlq") as app:
        app.start_worker(*WORKER, "-P", pool)
        assert await run_while_workers_restart(app, FAILING_CHORD) == "ChordError WorkerLostError"
    assert (app.notes("ran"), app.notes("errback")) == ([("poison",), ("other",)], [("WorkerLostError",)])


async def test_parts_that_are_killed_after_their_success_still_start_the_body(tmp_path: Path) -> None:
    async with leaving_one_dead_letter(tmp_path, "celery_orphans", "jobs-dlq") as app:
        app.start_worker(*WORKER)
        assert await run_while_workers_restart(app, COUNTED_CHORD) == "body"


async def test_actor_that_kills_its_worker_has_a_failed_result(tmp_path: Path) -> None:
    async with leaving_one_dead_letter(tmp_path, "dramatiq_orphans", "jobs.XQ") as app:
        app.start_worker("dramatiq", "dramatiq_orphans", "--processes", "1", "--threads", "1")
        assert await run_while_workers_restart(app, FAILING_ACTOR) == "WorkerLostError"
