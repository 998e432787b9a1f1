"""The steps of docs/celery-from-redis.md, with a backlog in a real Redis. BACKLOG=n sets its size."""

import asyncio
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from tests.support.cluster import ROOT, SYBLINE
from tests.support.job_apps import JobApp, serving_jobs
from tests.support.redis_server import RedisServer
from tests.support.transcripts import read_blocks
from tests.support.waiting import HANG_S

pytestmark = [pytest.mark.integration, pytest.mark.slow]

BACKLOG: Final = int(os.environ.get("BACKLOG", "100"))
LIST_LEFT, MIGRATE, READ_BOTH = (block.text for block in read_blocks(ROOT / "docs/celery-from-redis.md"))
WORKER: Final = ("celery", "-A", "redis_app", "worker", "--concurrency=1", "--without-mingle", "--without-gossip")


@pytest.fixture
def redis_url(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    server = RedisServer(tmp_path / "redis").start()
    monkeypatch.setenv("REDIS_URL", url := f"redis://127.0.0.1:{server.port}")
    yield url
    server.stop()


async def type_in(command: str, amqp_url: str) -> list[str]:
    environment = {**os.environ, "PATH": f"{SYBLINE.parent}:{os.environ['PATH']}", "AMQP_URL": amqp_url}
    environment |= {"BROKER_URL": amqp_url, "PYTHONPATH": str(Path(__file__).with_name("programs"))}
    options = {"env": environment, "capture_output": True, "text": True, "timeout": HANG_S}
    ran = await asyncio.to_thread(subprocess.run, ["bash", "-c", command], **options)
    assert ran.stderr == ""
    return sorted(ran.stdout.splitlines())


async def test_backlog_drains_beside_new_workers_and_a_distant_countdown_moves(tmp_path: Path, redis_url: str) -> None:
    async def has_only_the_countdown() -> bool:
        return len(old.notes("ran")) == len(backlog) and await type_in(LIST_LEFT, new.url) == ["unacked"]

    backlog = [*(f"old-{number}" for number in range(BACKLOG)), "retried", "header-1", "header-2", "body"]
    (tmp_path / "old").mkdir()
    async with serving_jobs(tmp_path, "redis_app") as (new, broker, _):
        with JobApp(tmp_path / "old", "redis_app", redis_url) as old:
            await old.run(f"send_backlog({BACKLOG})")
            assert len(await type_in(LIST_LEFT, new.url)) == 4, "a list for each of Redis's priority steps"
            await new.run(
                "for name, priority in (('last', 9), ('soon', 3)): work.apply_async([name], priority=9 - priority)"
            )
            await new.run("work.apply_async(['plain'], task_id='new')")
            new.start_worker(*WORKER)
            old.start_worker(*WORKER)
            await old.wait(has_only_the_countdown, "the backlog has run")
            await new.wait(lambda: len(new.notes("ran")) == 3, "the new tasks have run")
            assert sorted(old.notes("ran")) == sorted((name,) for name in backlog)
            assert new.notes("ran") == [("plain",), ("soon",), ("last",)]
            for task_id, value in (("old-7", "old-7"), ("new", "plain")):
                assert await new.run(f"task_id = {task_id!r}\n{READ_BOTH}\nprint(result.get(timeout=60))") == value

            await old.stop_worker()
            assert await type_in(LIST_LEFT, new.url) == ["celery"]
            await type_in(MIGRATE.replace("shop", "redis_app"), new.url)
            assert await type_in(LIST_LEFT, new.url) == []

            async def holds_the_countdown() -> bool:
                return (await broker.queue_info("celery")).leased == 1

            await new.wait(holds_the_countdown, "a new worker holds the countdown")
