"""A Celery application with `setup` on a cluster, with real workers."""

import asyncio
import json
import os
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.amqp import Amqp, serving_amqp
from tests.support.api_server import Api
from tests.support.celery_apps import url_of
from tests.support.cluster import Cluster
from tests.support.filter_model import call_as
from tests.support.releases import installed
from tests.support.waiting import HANG_S, wait_for

pytestmark = pytest.mark.integration

READY_S = DONE_S = END_S = HANG_S
TASKS = 60
APPLICATION = """
import os, time, celery, sybline.celery

app = celery.Celery("shop", broker=os.environ["BROKER_URL"])
sybline.celery.setup(app)


def note(effect):
    with open("effects", "a") as file:
        file.write(f"{effect}\\n")


@app.task
def work(number):
    time.sleep(0.05)
    note(f"work {number}")


@app.task(bind=True)
def fail_once(self, number):
    if not self.request.retries:
        raise self.retry(countdown=0.5)
    note(f"retried {number}")


@app.task
def hold():
    note(f"held by {os.getppid()}")
    while not os.path.exists("released"):
        time.sleep(0.05)
    note("hold ended")
"""


class Application:
    """The application in a directory, its workers, and what their tasks did."""

    def __init__(self, directory: Path, url: str) -> None:
        self.directory = directory
        self.workers: list[subprocess.Popen[bytes]] = []
        self.environment = {"PATH": os.environ["PATH"], "BROKER_URL": url, "PYTHONPATH": str(directory)}
        (directory / "shop.py").write_text(APPLICATION)
        (directory / "effects").touch()

    def configure(self, **settings: object) -> None:
        with (self.directory / "shop.py").open("a") as file:
            file.write(f"app.conf.update({settings!r})\n")

    def prepend(self, line: str) -> None:
        shop = self.directory / "shop.py"
        shop.write_text(f"{line}\n{shop.read_text()}")

    def start_worker(self, name: str, *options: str, python: str = sys.executable) -> "subprocess.Popen[bytes]":
        with (self.directory / f"{name}.log").open("wb") as log:
            worker = subprocess.Popen(
                [python, "-m", "celery", "-A", "shop", "worker", "-n", name, "-l", "INFO", *options],
                cwd=self.directory,
                env=self.environment,
                stdout=log,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )
        self.workers.append(worker)
        return worker

    async def is_ready(self, *names: str) -> None:
        for name in names:
            await wait_for(lambda name=name: " ready." in self.log(name), what=f"{name} is ready", deadline_s=READY_S)

    def log(self, name: str) -> str:
        return (self.directory / f"{name}.log").read_text()

    def run(self, program: str, python: str = sys.executable) -> str:
        """Run a program with the application, as a web server would. Python warns of its forks."""
        return subprocess.run(
            [
                python,
                "-W",
                "error",
                "-W",
                "ignore:This process:DeprecationWarning",
                "-c",
                f"from shop import *\n{program}",
            ],
            cwd=self.directory,
            env=self.environment,
            stdout=subprocess.PIPE,
            text=True,
            timeout=END_S,
            check=True,
        ).stdout

    def effects(self) -> list[str]:
        return (self.directory / "effects").read_text().splitlines()

    async def did(self, wanted: set[str]) -> None:
        await wait_for(lambda: wanted <= set(self.effects()), what=f"all of {len(wanted)} effects", deadline_s=DONE_S)

    def close(self) -> None:
        for worker in self.workers:
            worker.terminate()
        for worker in self.workers:
            try:
                worker.wait(END_S)
            except subprocess.TimeoutExpired:
                worker.kill()
                worker.wait()
        for log in self.directory.glob("*.log"):
            print(f"--- {log.name}\n{log.read_text()[-4000:]}")


@pytest.fixture
async def cluster(own_cluster: Callable[..., Cluster]) -> Cluster:
    await (cluster := own_cluster(amqp=True)).start_and_wait()
    return cluster


@pytest.fixture
def application(cluster: Cluster, tmp_path: Path) -> Iterator[Application]:
    with closing(Application(tmp_path, ";".join(map(cluster.amqp_url, cluster.members)))) as application:
        yield application


@pytest.fixture
async def amqp() -> AsyncIterator[Amqp]:
    async with serving_amqp() as serving:
        yield serving


@pytest.fixture
def api(amqp: Amqp) -> Api:
    return amqp.api


@pytest.fixture
async def local(amqp: Amqp, tmp_path: Path) -> AsyncIterator[Application]:
    """The application on a member in this process, whose queues a test can reach."""
    application = Application(tmp_path, url_of(amqp))
    yield application
    for worker in application.workers:
        if worker.poll() is None:
            os.killpg(worker.pid, signal.SIGKILL)
    await asyncio.to_thread(application.close)


def counts(api: Api, queue: str = "celery") -> tuple[int, int]:
    stats = api.log.machine.queue(queue)
    assert stats is not None
    return stats.ready, stats.leased


async def test_no_task_is_lost_when_a_worker_is_killed(application: Application) -> None:
    # Children that are replaced are forked while their worker is connected, and publish the retries.
    options = ("-c", "2", "-Q", "celery,mail", "--max-tasks-per-child", "5")
    killed = application.start_worker("killed", *options)
    application.start_worker("other", *options)
    await application.is_ready("killed", "other")
    application.run(
        f"for n in range({TASKS}): work.apply_async((n,), queue=('celery', 'mail')[n % 2])\n"
        "for n in range(10): fail_once.delay(n)\n"
        "work.apply_async(('late',), countdown=3)"
    )
    await wait_for(lambda: len(application.effects()) >= TASKS // 4, what="some are done", deadline_s=DONE_S)
    killed.kill()
    await application.did({f"work {n}" for n in range(TASKS)} | {f"retried {n}" for n in range(10)} | {"work late"})


async def test_worker_keeps_running_tasks_after_the_leader_is_killed(
    application: Application, cluster: Cluster
) -> None:
    application.start_worker("alone", "-c", "2")
    await application.is_ready("alone")
    application.run("for n in range(10): work.delay(n)")
    await application.did({f"work {n}" for n in range(10)})
    leader = await cluster.wait_leader()
    cluster.members[leader].kill()
    application.run("for n in range(10, 20): work.delay(n)")
    await application.did({f"work {n}" for n in range(20)})


async def test_worker_obeys_control_commands_and_shuts_down_without_redelivery(application: Application) -> None:
    worker = application.start_worker("one", "-c", "1")
    await application.is_ready("one")
    application.run("hold.delay()")
    await wait_for(lambda: "held" in " ".join(application.effects()), what="the task is in work", deadline_s=DONE_S)
    assert application.run("print(app.control.ping(timeout=60, limit=1))") == "[{'celery@one': {'ok': 'pong'}}]\n"
    application.start_worker("two", "-c", "1")
    await application.is_ready("two")
    worker.terminate()  # a warm shutdown: it waits for its task, and takes no other
    await wait_for(lambda: "Warm shutdown" in application.log("one"), what="it stops", deadline_s=DONE_S)
    application.run("for n in range(4): work.delay(n)")
    (application.directory / "released").touch()
    assert worker.wait(END_S) == 0
    # Celery says that it stops before it does, so it may have taken one of these, and has to requeue it.
    await application.did({f"work {n}" for n in range(4)})
    assert len([effect for effect in application.effects() if effect.startswith("held")]) == 1
    assert "hold ended" in application.effects()
    application.run("app.control.shutdown()")
    assert application.workers[1].wait(END_S) == 0
    application.run("for n in range(5): work.delay(n)")
    assert application.run("print(app.control.purge())") == "5\n"


@pytest.mark.parametrize("old", ["worker", "producer"])
async def test_workers_and_senders_interoperate_with_those_of_the_last_release(local: Application, old: str) -> None:
    python = {"worker": sys.executable, "producer": sys.executable, old: str(installed().python)}
    local.configure(result_backend="rpc://", task_queue_max_priority=9, worker_direct=True)
    local.start_worker("one", "-P", "solo", "--without-mingle", python=python["worker"])
    await local.is_ready("one")
    program = """
work.apply_async(["urgent"], priority=5, expires=60).get(timeout=60)
work.apply_async(["direct"], exchange="C.dq2", routing_key="celery@one").get(timeout=60)
print(len(app.control.ping(timeout=60, limit=1)))
"""
    assert await asyncio.to_thread(local.run, program, python["producer"]) == "1\n"
    assert local.effects() == ["work urgent", "work direct"]


async def test_an_application_works_with_a_member_of_the_last_release(tmp_path: Path) -> None:
    with Cluster(tmp_path / "cluster", members=1, amqp=True) as cluster:
        cluster[1].program = installed().program
        await cluster.start_and_wait()
        with closing(Application(tmp_path, cluster.amqp_url(1))) as application:
            application.configure(result_backend="rpc://", task_queue_max_priority=9, worker_send_task_events=True)
            application.start_worker("one", "-P", "solo", "--without-mingle")
            await application.is_ready("one")
            application.run(
                "work.apply_async(['later'], countdown=3_600)\n"
                "work.apply_async(['urgent'], priority=5, expires=60).get(timeout=60)\n"
                "assert app.control.ping(timeout=60, limit=1)"
            )
            assert application.effects() == ["work urgent"]
            assert "Traceback" not in application.log("one")


@pytest.mark.parametrize("pool", ["prefork", "threads"])
async def test_malformed_messages_become_dead_letters(local: Application, amqp: Amqp, api: Api, pool: str) -> None:
    task, body = {"task": "shop.work", "id": "1"}, [["malformed"], {}, None]
    malformed = [
        (body, {}),
        (body, {"task": "shop.work"}),
        *((wrong, task) for wrong in (5, None, [], [[], {}, 5], {"args": [], "kwargs": 5}, {"a": 1})),
        *(
            (body, task | {field: wrong})
            for field, wrong in (
                *(("task", []), ("id", []), ("eta", 5), ("expires", "soon"), ("compression", "gzip")),
                *(("timelimit", 5), ("timelimit", [1, 2, 3]), ("stamped_headers", 5), ("stamps", 5)),
            )
        ),
    ]
    text_limits = task | {"timelimit": ["a", "b"]}  # Only a pool that enforces them fails.
    malformed += [(body, text_limits)] if pool == "prefork" else []
    valid = [["valid"], {}, None], task if pool == "prefork" else text_limits
    worker = local.start_worker("one", "-P", pool, "-c", "1", "--without-mingle")
    await local.is_ready("one")
    channel = await amqp.channel()
    for content, headers in [*malformed, valid]:
        encoded = json.dumps(content).encode()
        channel.publish("celery", encoded, headers=headers, content_type="application/json", content_encoding="utf-8")
    await local.did({"work valid"})
    await wait_for(lambda: counts(api, "celery-dlq") == (len(malformed), 0), what="all are dead letters")
    assert await asyncio.to_thread(local.run, "print(len(app.control.ping(timeout=60, limit=1)))") == "1\n"
    assert (worker.poll(), local.effects()) == (None, ["work valid"])


async def test_warm_shutdown_loses_no_task_while_pool_processes_are_recycled(local: Application, api: Api) -> None:
    local.configure(task_acks_late=False)
    worker = local.start_worker("one", "-c", "2", "--max-tasks-per-child", "1", "--without-mingle")
    await asyncio.to_thread(local.run, f"for n in range({TASKS}): work.delay(n)")
    await wait_for(lambda: len(local.effects()) >= 3, what="children were replaced")
    worker.terminate()
    await wait_for(lambda: worker.poll() is not None, what="the worker ends")
    assert len(local.effects()) + sum(counts(api)) >= TASKS


async def test_under_gevent_sending_a_task_leaves_no_event_loop_behind(local: Application, api: Api) -> None:
    """Django rejects queries in a thread that runs an event loop."""
    local.prepend("from gevent import monkey; monkey.patch_all()")
    program = """
import gevent
from django.utils.asyncio import async_unsafe
gevent.joinall([gevent.spawn(work.delay, number) for number in range(20)], raise_error=True)
gevent.spawn(async_unsafe(print), "OK").get()
"""
    assert await asyncio.to_thread(local.run, program) == "OK\n"
    assert counts(api) == (20, 0)


@pytest.mark.parametrize(("sends", "error"), [(True, "LookupError: no such account"), (False, "")])
async def test_failed_task_is_found_by_its_name_and_has_its_exception(
    api: Api, local: Application, sends: bool, error: str
) -> None:
    local.configure(broker_transport_options={"send_exceptions": sends})
    with (local.directory / "shop.py").open("a") as file:
        file.write("@app.task\ndef fail():\n    raise LookupError('no such account')\n")
    async with api.client() as client:
        local.start_worker("failing", "-c", "1", "--without-mingle")
        await local.is_ready("failing")
        await asyncio.to_thread(local.run, "fail.apply_async(task_id='7')")
        await wait_for(lambda: counts(api, "celery-dlq") == (1, 0), what="the task is a dead letter")
        found = await call_as(client, "FindMessages", name="celery-dlq", filter={"headers": {"task": "shop.fail"}})
    assert [(each.job, each.job_id, each.error) for each in found.messages] == [("shop.fail", "7", error)]
    assert found.messages[0].call == "fail()"
