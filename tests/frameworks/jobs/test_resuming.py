"""Real workers start each job once, whatever becomes of their connections (docs/long-jobs.md)."""

import asyncio
import contextlib
from collections import Counter
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote, urlsplit

import pytest

import sybline
from sybline.cli.member_client import CallFailed
from sybline.v1 import queues_pb2, vhosts_pb2
from tests.support import releases
from tests.support.admin_cli import ask
from tests.support.balancer import Balancer
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.job_apps import JobApp

pytestmark = [pytest.mark.integration, pytest.mark.slow]

CELERY = "celery -A celery_resuming:app worker -n one@here -l INFO"
WORKERS = {
    "prefork": f"{CELERY} -c 3",
    "threads": f"{CELERY} -P threads -c 3",
    "gevent": f"{CELERY} -P gevent -c 3",
    "solo": f"{CELERY} -P solo -c 1",
    "dramatiq": "dramatiq dramatiq_resuming --processes 1 --threads 3",
}


class FaultyPath(Balancer):
    """A proxy that prefers one member. Its open connections can go silent, or be reset."""

    def __init__(self, addresses: list[str]) -> None:
        self.member, self.is_down = 1, False
        super().__init__(addresses, is_ready=lambda at: not self.is_down and at + 1 == self.member)
        self._open: set[asyncio.StreamWriter] = set()
        self._silent: set[asyncio.StreamWriter] = set()

    def silence(self) -> None:
        self._silent |= self._open

    def reset(self) -> None:
        for each in self._open:
            each.transport.abort()

    async def _pass_on(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._open.add(writer)
        with contextlib.suppress(OSError):
            while (data := await reader.read(1 << 16)) and writer not in self._silent:
                writer.write(data)
        if writer in self._silent:
            await asyncio.Future()


@dataclass
class Scene:
    app: JobApp
    broker: sybline.Broker
    cluster: Cluster
    path: FaultyPath
    command: list[str]

    async def start_worker(self) -> None:
        before = len(self.app.notes("ready"))
        self.app.start_worker(*self.command)
        await self.app.wait(lambda: len(self.app.notes("ready")) > before, "the worker is ready")

    async def start_jobs(self, *names: str) -> None:
        await self.app.run(f"for name in {names}: send(name)")
        await self.app.wait(lambda: set(names) <= self.starts.keys(), f"{names} have started")

    async def end_jobs(self, *names: str) -> None:
        for name in names:
            (self.app.directory / name).touch()
        await self.app.wait(lambda: set(names) <= {name for (name,) in self.app.notes("end")}, f"{names} have ended")

    async def run_any_job(self, name: str) -> None:
        """Send more jobs than the silent connections have slots, and wait until one has run."""
        await self.app.run(f"for _ in range(7): send({name!r})")
        await self.end_jobs(name)

    async def wait_for_resumes(self) -> None:
        async def has_resumed() -> bool:
            return (await self.cluster.metrics(self.path.member))["sybline_consumer_resumes_total"] > 0

        await self.app.wait(has_resumed, "the worker has resumed")

    async def has_consumer(self) -> bool:
        request = queues_pb2.GetQueueRequest(name="jobs", with_consumers=True)
        try:
            found = await ask(self.cluster[self.path.member].address, "Queues.GetQueue", request)
        except CallFailed as error:
            if error.reason != "QUEUE_NOT_FOUND":
                raise
            return False  # dramatiq reports that it is ready before its consumers declare their queues.
        return any(each.prefetch and each.member == f"member-{self.path.member}" for each in found.queue.consumers)

    @property
    def letters(self) -> str:
        return "jobs.XQ" if self.command[0] == "dramatiq" else "jobs-dlq"

    @property
    def starts(self) -> Counter[str]:
        return Counter(name for (name,) in self.app.notes("start"))


@contextlib.asynccontextmanager
async def working(
    directory: Path, kind: str, members: int = 1, release: str = "", flags: str = ""
) -> AsyncIterator[Scene]:
    with Cluster(directory / "cluster", members=members, amqp=True) as cluster:
        if release:
            cluster[1].program = (await asyncio.to_thread(releases.installed, release)).program
        await cluster.start_and_wait()
        login = f"{ADMIN}:{quote(ADMIN_PASSWORD)}"
        ports = [urlsplit(cluster.amqp_url(each + 1)).port for each in range(members)]
        async with (
            FaultyPath([f"127.0.0.1:{each}" for each in ports]) as path,
            sybline.connect(f"sybline://{login}@{cluster.addresses[-1]}") as broker,
        ):
            module = "dramatiq_resuming" if kind == "dramatiq" else "celery_resuming"
            with JobApp(directory, module, f"amqp://{login}@{path.address}") as app:
                scene = Scene(app, broker, cluster, path, f"{WORKERS[kind]} {flags}".split())
                await scene.start_worker()
                yield scene


@pytest.mark.parametrize("kind", WORKERS)
async def test_jobs_start_once_through_a_stop_a_crash_and_a_silent_path(tmp_path: Path, kind: str) -> None:
    names = ("failing",) if kind == "solo" else ("failing", "long")
    async with working(tmp_path, kind, members=3) as scene:
        app, broker, cluster, path = scene.app, scene.broker, scene.cluster, scene.path
        await scene.start_jobs(*names)
        path.member = 2
        await asyncio.to_thread(cluster[1].stop)
        assert "amqp_drain_timed_out" not in cluster[1].log_text()
        await scene.wait_for_resumes()
        await cluster.restart(1)
        path.member = 3
        cluster[2].kill()
        await scene.wait_for_resumes()
        path.silence()
        await scene.end_jobs(*names)  # Their verdicts are lost.
        await app.wait_until_empty(broker)

        async def list_runs() -> list[sybline.JobRun]:
            runs = list((await broker.job_history("jobs")).runs)
            return runs if len(runs) >= len(names) else []

        await app.wait(list_runs, "each job has a record")
        await scene.start_jobs("next")
        assert scene.starts == dict.fromkeys([*names, "next"], 1)
        assert "too late" not in app.log
        [letter] = [each async for each in broker.jobs(scene.letters)]
        assert letter.error == "LookupError: no such order"
        runs = await list_runs()
        assert sorted((each.outcome, each.attempt) for each in runs) == [("done", 1), ("failed", 1)][-len(names) :]
        assert all((each.ended_at - each.started_at).total_seconds() > 3 for each in runs)


@pytest.mark.parametrize("kind", WORKERS)
async def test_stopping_worker_resumes_and_delivers_its_last_ack(tmp_path: Path, kind: str) -> None:
    async with working(tmp_path, kind) as scene:
        await scene.start_jobs("long")
        stopped = asyncio.create_task(scene.app.stop_worker())
        await scene.app.wait(
            lambda: kind == "solo" or "hut" in scene.app.log or "Stopping" in scene.app.log, "it stops"
        )
        scene.path.silence()
        await scene.wait_for_resumes()
        scene.path.silence()
        (tmp_path / "long").touch()
        await stopped
        info = await scene.broker.queue_info("jobs")
        assert (info.ready, info.leased, scene.starts) == (0, 0, {"long": 1})


@pytest.mark.parametrize("kind", ["prefork", "threads", "dramatiq"])
async def test_prefetched_jobs_start_once_without_a_failed_attempt(tmp_path: Path, kind: str, monkeypatch) -> None:
    monkeypatch.setenv("dramatiq_queue_prefetch", "6")
    async with working(tmp_path, kind, flags="" if kind == "dramatiq" else "--prefetch-multiplier 2") as scene:
        await scene.start_jobs("a", "b", "c")
        await scene.app.run("for name in 'def': send(name)")

        async def has_all() -> bool:
            return (await scene.broker.queue_info("jobs")).leased == 6

        await scene.app.wait(has_all, "the worker has prefetched three jobs")
        scene.path.silence()
        await scene.wait_for_resumes()
        await scene.end_jobs(*"abcdef")
        await scene.app.wait_until_empty(scene.broker)
        assert (scene.starts, await scene.broker.count_jobs(scene.letters)) == (dict.fromkeys("abcdef", 1), 0)


async def test_jobs_start_once_while_the_pool_replaces_its_processes(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setenv("GRACE", "1m")
    flags, names = "--max-tasks-per-child 1 --prefetch-multiplier 4 --without-mingle", [f"job{at}" for at in range(150)]
    async with working(tmp_path, "prefork", flags=flags) as scene:
        for name in names:
            (tmp_path / name).touch()
        await scene.broker.update_queue("jobs", paused=True)
        await scene.app.run(f"for name in {names}: send(name)")
        await scene.broker.update_queue("jobs", paused=False)
        for count in range(10, 150, 20):
            await scene.app.wait(lambda count=count: len(scene.starts) >= count, f"{count} jobs have started")
            scene.path.reset()
        await scene.app.wait_until_empty(scene.broker)
        assert scene.starts == dict.fromkeys(names, 1)


@pytest.mark.parametrize("kind", ["prefork", "dramatiq"])
async def test_reset_starts_no_second_copy_in_the_same_worker(tmp_path: Path, kind: str, monkeypatch) -> None:
    monkeypatch.setenv("ATTEMPTS", "5")
    monkeypatch.setenv("GRACE", "0s")
    async with working(tmp_path, kind) as scene:
        await scene.start_jobs("long", "brief")
        scene.path.is_down = True
        scene.path.reset()
        await scene.end_jobs("brief")
        scene.path.is_down = False
        await scene.app.wait(lambda: "too late" in scene.app.log, "the worker has logged the loss")

        async def has_one() -> bool:
            info = await scene.broker.queue_info("jobs")
            return (info.ready, info.leased) == (0, 1)

        await scene.app.wait(has_one, "the running job is delivered again, and the ended one is acked")
        await scene.end_jobs("long")
        await scene.app.wait_until_empty(scene.broker)
        assert scene.starts == {"long": 1, "brief": 1}


@pytest.mark.parametrize("kind", ["prefork", "dramatiq"])
async def test_worker_that_is_too_late_fails_no_orphan_and_deletes_its_dead_letter(
    tmp_path: Path, kind: str, monkeypatch
) -> None:
    monkeypatch.setenv("GRACE", "0s")
    async with working(tmp_path, kind) as scene:
        await scene.start_jobs("long")
        scene.path.reset()
        await scene.app.wait(lambda: scene.broker.count_jobs(scene.letters), "the job is a dead letter")
        await scene.start_jobs("next")
        await asyncio.sleep(1)  # The worker polls for orphans five times.
        assert (scene.app.notes("errback"), scene.starts["long"]) == ([], 1)
        await scene.end_jobs("long")

        async def is_deleted() -> bool:
            return not await scene.broker.count_jobs(scene.letters)

        await scene.app.wait(is_deleted, "the job's success has deleted its dead letter")


@pytest.mark.parametrize("kind", WORKERS)
async def test_default_grace_lets_a_job_outlast_a_reset(tmp_path: Path, kind: str) -> None:
    async with working(tmp_path, kind) as scene:
        await scene.start_jobs("long")
        scene.path.reset()
        await scene.wait_for_resumes()
        await scene.end_jobs("long")
        await scene.app.wait_until_empty(scene.broker)
        assert (scene.starts, await scene.broker.count_jobs(scene.letters)) == ({"long": 1}, 0)


async def test_task_is_still_cancelled_on_request(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setenv("CANCEL", "1")
    monkeypatch.setenv("ATTEMPTS", "5")
    async with working(tmp_path, "prefork") as scene:
        await scene.start_jobs("long")
        scene.path.reset()
        await scene.app.wait(lambda: scene.starts["long"] == 2, "the task has started again")
        await scene.end_jobs("long")
        await scene.app.wait_until_empty(scene.broker)
        assert scene.app.notes("end") == [("long",)]


@pytest.mark.parametrize("release", ["", releases.LATEST])
async def test_worker_outlives_a_silent_path_and_restarts_under_its_name(tmp_path: Path, release: str) -> None:
    async with working(tmp_path, "prefork", release=release) as scene:
        scene.path.silence()
        await scene.app.wait(lambda: "Connection to broker lost" in scene.app.log, "the worker has left")
        await scene.run_any_job("after-the-reconnect")
        scene.path.silence()
        await scene.start_worker()
        await scene.run_any_job("after-the-restart")
        scene.path._silent.clear()
        for task in scene.path._tasks:  # The member notices the lost connections.
            task.cancel()
        await scene.app.wait(lambda: scene.app.run("print(app.control.ping(limit=1) or '')"), "it answers commands")


@pytest.mark.parametrize("kind", ["prefork", "solo", "dramatiq"])
async def test_stopping_member_waits_for_a_worker_that_reaches_no_other(tmp_path: Path, kind: str) -> None:
    async with working(tmp_path, kind, members=3) as scene:
        await scene.start_jobs("long")
        stopped = asyncio.create_task(asyncio.to_thread(scene.cluster[1].stop))
        await scene.app.wait(lambda: "amqp_port_reopened" in scene.cluster[1].log_text(), "the port is open again")
        await asyncio.sleep(6)  # By then a member has given up on a worker that does not return.
        assert not stopped.done()
        await scene.end_jobs("long")
        await stopped
        left = await scene.broker.queue_info("jobs")
        assert (left.ready, left.leased, (await scene.broker.queue_info(scene.letters)).ready) == (0, 0, 0)


@pytest.mark.parametrize("kind", ["prefork", "dramatiq"])
async def test_resuming_connection_leaves_the_last_one_of_a_virtual_host_to_the_worker(
    tmp_path: Path, kind: str
) -> None:
    flags = "" if kind == "dramatiq" else "--without-heartbeat --without-gossip --without-mingle"
    async with working(tmp_path, kind, flags=flags) as scene:
        await scene.app.wait(scene.has_consumer, "the worker consumes")
        address, needed = scene.cluster[1].address, 1 if kind == "prefork" else 3
        limit = vhosts_pb2.PutVhostRequest(name="/", limits=vhosts_pb2.VhostLimits(max_connections=needed))
        await ask(address, "Vhosts.PutVhost", limit)
        scene.path.is_down = True
        scene.path.reset()

        async def has_left() -> bool:
            return not await scene.has_consumer()

        await scene.app.wait(has_left, "the connection has ended")
        scene.path.is_down = False
        await scene.app.wait(scene.has_consumer, "the worker has reconnected")
