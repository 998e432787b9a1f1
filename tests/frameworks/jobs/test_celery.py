"""A Celery application on a cluster: the one of docs/celery.md, with real workers."""

import asyncio
import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest
from sybline.celery.transport.results import is_result_queue

import sybline
from tests.support.api_server import Api, serving_api
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.filter_model import call_as
from tests.support.releases import installed
from tests.support.repository import ROOT
from tests.support.waiting import HANG_S, wait_for

pytestmark = pytest.mark.integration

READY_S = DONE_S = END_S = HANG_S
TASKS = 60
FURTHER_TASKS = """
import os, signal, time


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


@app.task
def crash():
    os.killpg(0, signal.SIGKILL)  # the worker and its children
"""


class Application:
    """The application in a directory, its workers, and what their tasks did."""

    def __init__(self, directory: Path, addresses: Sequence[str]) -> None:
        self.directory = directory
        self.workers: list[subprocess.Popen[bytes]] = []
        self.environment = {"PATH": os.environ["PATH"], "SYB_PASSWORD": ADMIN_PASSWORD, "PYTHONPATH": str(directory)}
        page = (ROOT / "docs/celery.md").read_text(encoding="utf-8")
        program = re.search(r"```python\n(.*?)```", page, flags=re.DOTALL)
        assert program is not None
        text = program[1].replace("localhost:2221", ",".join(addresses)).replace("//sybline@", f"//{ADMIN}@")
        (directory / "shop.py").write_text(text + FURTHER_TASKS)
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
def application(cluster: Cluster, tmp_path: Path) -> Iterator[Application]:
    application = Application(tmp_path, cluster.addresses)
    yield application
    application.close()


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    async with serving_api() as serving:
        yield serving


@pytest.fixture
async def local(api: Api, tmp_path: Path) -> AsyncIterator[Application]:
    """The application on a member in this process, whose clock and queues a test can reach."""
    application = Application(tmp_path, [api.address])
    yield application
    for worker in application.workers:
        if worker.poll() is None:
            os.killpg(worker.pid, signal.SIGKILL)
    await asyncio.to_thread(application.close)


def connect(api: Api) -> Any:
    return sybline.connect(api.address, username=ADMIN, password=ADMIN_PASSWORD)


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
    # Celery says that it stops before it does, so it may have taken one of these, and has to give it back.
    await application.did({f"work {n}" for n in range(4)})
    assert len([effect for effect in application.effects() if effect.startswith("held")]) == 1
    assert "hold ended" in application.effects()
    application.run("app.control.shutdown()")
    assert application.workers[1].wait(END_S) == 0
    application.run("for n in range(5): work.delay(n)")
    assert application.run("print(app.control.purge())") == "5\n"


async def test_new_worker_syncs_revoked_tasks_and_logs_no_password(local: Application, api: Api) -> None:
    url = f"sybline://{ADMIN}:{quote(ADMIN_PASSWORD)}@{api.address},{api.address}"
    local.configure(broker_url=f"{url};{url}")
    local.start_worker("old", "-P", "solo", "--without-mingle")
    await local.is_ready("old")
    await asyncio.to_thread(local.run, "app.control.revoke('cancelled', reply=True, limit=1, timeout=60)")
    # Mingle waits a second for replies, which a busy machine may exceed.
    for name in (f"new{number}" for number in range(10)):
        new = local.start_worker(name, "-P", "solo", "-Q", "orders")
        await local.is_ready(name)
        if "sync with 1 nodes" in local.log(name):
            break
        new.kill()
    shown = await asyncio.to_thread(
        local.run,
        "work.apply_async(['cancelled'], task_id='cancelled', queue='orders')\n"
        "work.apply_async(['other'], queue='orders')\n"
        f"asked = app.control.inspect(['celery@{name}'], timeout=60)\n"
        "print(asked.stats(), asked.conf(), asked.report())",
    )
    await local.did({"work other"})
    assert local.effects() == ["work other"]
    assert "'alternates': ['sybline://" in shown
    assert "horse" in ADMIN_PASSWORD
    assert "horse" not in shown + local.log(name)
    assert api.log.machine.vhost(0).queues_of("celeryev/worker.#"), "Gossip runs"


@pytest.mark.parametrize("old", ["worker", "producer"])
async def test_celery_transport_interoperates_with_the_last_release(local: Application, api: Api, old: str) -> None:
    python = {"worker": sys.executable, "producer": sys.executable, old: str(installed().python)}
    local.configure(result_backend="rpc://", task_queue_max_priority=9, worker_direct=True)
    local.start_worker("one", "-P", "solo", "--without-mingle", python=python["worker"])
    await local.is_ready("one")
    program = """
from celery.utils import worker_direct
work.apply_async(["urgent"], priority=5, expires=60).get(timeout=60)
work.apply_async(["direct"], queue=worker_direct("celery@one")).get(timeout=60)
print(len(app.control.ping(timeout=60, limit=1)))
"""
    assert await asyncio.to_thread(local.run, program, python["producer"]) == "1\n"
    assert local.effects() == ["work urgent", "work direct"]


async def test_an_application_works_with_a_member_of_the_last_release(tmp_path: Path) -> None:
    with Cluster(tmp_path / "cluster", members=1) as cluster:
        cluster[1].program = installed().program
        await cluster.start_and_wait()
        with closing(Application(tmp_path, cluster.addresses)) as application:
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


async def test_a_task_that_is_revoked_while_it_is_scheduled_does_not_run(local: Application, api: Api) -> None:
    local.configure(result_backend="rpc://")
    worker = local.start_worker("one", "-P", "solo", "--without-mingle")
    await local.is_ready("one")
    program = """
from sybline.celery.transport import countdowns
countdowns.HELD_S = 0
app.control.revoke(work.apply_async(["cancelled"], countdown=1).id, reply=True, limit=1, timeout=60)
work.apply_async(["other"], countdown=1)
print(f"temporary/{app.thread_oid}", end="")
"""
    assert await asyncio.to_thread(local.run, program) not in api.log.machine.vhost(0).queue_names(), (
        "its results are deleted"
    )
    assert (api.log.machine.queue("celery").scheduled, local.effects()) == (2, [])
    api.log.advance(2.0)
    await local.did({"work other"})
    assert local.effects() == ["work other"]
    worker.kill()

    def is_cleaned_up() -> bool:
        api.log.advance(1.0)
        # To look up a revoked task, the worker has declared a queue for results too, which only expires.
        names = [
            name for name in api.log.machine.vhost(0).queue_names() if not is_result_queue(name.rpartition("/")[2])
        ]
        return names == ["celery"]

    await wait_for(is_cleaned_up, what="the queues of the killed worker are deleted")


def envelope(body: object, **headers: object) -> bytes:
    fields = {"body": json.dumps(body), "content-type": "application/json", "content-encoding": "utf-8"}
    return json.dumps({**fields, "headers": headers, "properties": {}}).encode()


@pytest.mark.parametrize("pool", ["prefork", "threads"])
async def test_malformed_messages_become_dead_letters(local: Application, api: Api, pool: str) -> None:
    task, body = {"task": "shop.work", "id": "1"}, [["malformed"], {}, None]
    malformed = [
        b"text",
        b'{"type": "Feature", "properties": {"name": "depot"}}',
        envelope(body, task="shop.work"),
        envelope(body, task="unknown"),
        envelope({"task": "shop.work"}),
        *(envelope(wrong, **task) for wrong in (5, None, [], [[], {}, 5], {"args": [], "kwargs": 5}, {"a": 1})),
        *(
            envelope(body, **task | {field: wrong})
            for field, wrong in (
                *(("task", []), ("id", []), ("eta", 5), ("expires", "soon"), ("compression", "gzip")),
                *(("timelimit", 5), ("timelimit", ["a", "b"]), ("stamped_headers", 5), ("stamps", 5)),
            )
        ),
    ]
    async with connect(api) as broker:
        await broker.create_queue("celery", dead_letters=True)
        worker = local.start_worker("one", "-P", pool, "-c", "1", "--without-mingle")
        await local.is_ready("one")
        for key in ("celery.pidbox/", "celeryev/worker.#", "celery"):
            await broker.publish_many(key, malformed)
        await broker.publish("celery", envelope([["valid"], {}, None], **task))
    await local.did({"work valid"})
    await wait_for(lambda: counts(api, "celery-dlq") == (len(malformed), 0), what="all are dead letters")
    assert await asyncio.to_thread(local.run, "print(len(app.control.ping(timeout=60, limit=1)))") == "1\n"
    assert (worker.poll(), local.effects()) == (None, ["work valid"])
    assert "Rejecting a malformed message" in local.log("one")


@pytest.mark.parametrize("pool", ["prefork", "solo", "gevent"])
async def test_without_acks_late_a_task_starts_only_after_its_ack_is_stored(
    local: Application, api: Api, pool: str
) -> None:
    """The ack of one task fails, because another consumer got it meanwhile. The next one kills the worker at once."""
    # The jump in time would end the subscription of the control queue, and so make the worker reconnect.
    local.configure(task_acks_late=False, worker_prefetch_multiplier=1, worker_enable_remote_control=False)
    worker = local.start_worker("one", "-P", pool, "-c", "1", "--without-mingle", "--without-gossip")
    await asyncio.to_thread(local.run, "hold.delay(); work.delay('prefetched'); crash.delay()")
    await wait_for(lambda: local.effects() and counts(api) == (1, 1), what="one runs, one is prefetched")
    api.log.advance(60.0)  # the lease expires
    async with connect(api) as broker, broker.consume("celery", prefetch=1) as other:
        message = await anext(other)
        assert b"shop.work" in message.body
        other.set_prefetch(0)
        await message.ack()
    (local.directory / "released").touch()
    await wait_for(lambda: worker.poll() is not None, what="the worker crashes")
    assert counts(api) == (0, 0)
    assert "work prefetched" not in local.effects()
    assert "lost its lease" in local.log("one")


async def test_warm_shutdown_loses_no_task_while_pool_processes_are_recycled(local: Application, api: Api) -> None:
    local.configure(task_acks_late=False)
    worker = local.start_worker("one", "-c", "2", "--max-tasks-per-child", "1", "--without-mingle")
    await asyncio.to_thread(local.run, f"for n in range({TASKS}): work.delay(n)")
    await wait_for(lambda: len(local.effects()) >= 3, what="children were replaced")
    worker.terminate()
    await wait_for(lambda: worker.poll() is not None, what="the worker ends")
    assert len(local.effects()) + sum(counts(api)) >= TASKS


async def test_result_can_be_polled_after_a_blocking_get_and_tasks_can_be_sent_after_a_uwsgi_style_fork(
    local: Application,
) -> None:
    local.configure(result_backend="rpc://", task_queues={"celery": {"no_ack": True}})
    local.start_worker("one", "-P", "solo", "--without-mingle")
    await local.is_ready("one")
    local.prepend("import os; os.register_at_fork = lambda **hooks: None")  # uWSGI runs none
    program = """
work.delay("first").get(timeout=60)
result = work.delay("second")
while not result.ready():
    time.sleep(0.01)
child = os.fork()
if not child:
    work.apply_async(["child"], retry=False)
    os._exit(0)
assert os.waitpid(child, 0)[1] == 0
work.delay("parent").get(timeout=60)
"""
    await asyncio.to_thread(local.run, program)
    assert local.effects() == ["work first", "work second", "work child", "work parent"]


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


async def test_celery_publish_retries_do_not_multiply_the_transport_timeout(
    application: Application, cluster: Cluster
) -> None:
    timeout_s = 3
    application.configure(broker_url=f"sybline://{ADMIN}@{cluster[1].address}", task_default_queue="frozen")
    application.configure(broker_transport_options={"timeout": timeout_s})
    program = f"""
from kombu.exceptions import OperationalError
work.apply_async([1], retry_policy={{"max_retries": None}})
os.kill({cluster[1].process.pid}, signal.SIGSTOP)
began_s = time.monotonic()
try:
    work.delay(2)
except OperationalError:
    print(time.monotonic() - began_s, flush=True)
os._exit(0)
"""
    try:
        assert timeout_s <= float(application.run(program)) < 3 * timeout_s  # Celery makes four attempts
    finally:
        cluster[1].resume()


@pytest.mark.parametrize(("sends", "error"), [(True, "LookupError: no such account"), (False, "")])
async def test_failed_task_is_found_by_its_name_and_has_its_exception(
    api: Api, local: Application, sends: bool, error: str
) -> None:
    local.configure(task_acks_on_failure_or_timeout=False, broker_transport_options={"send_exceptions": sends})
    with (local.directory / "shop.py").open("a") as file:
        file.write("@app.task\ndef fail():\n    raise LookupError('no such account')\n")
    async with connect(api) as broker, api.client() as client:
        await broker.create_queue("celery", dead_letters=True)
        local.start_worker("failing", "-c", "1", "--without-mingle")
        await asyncio.to_thread(local.run, "fail.apply_async(task_id='7')")
        await wait_for(lambda: counts(api, "celery-dlq") == (1, 0), what="the task is a dead letter")
        found = await call_as(client, "FindMessages", name="celery-dlq", filter={"headers": {"task": "shop.fail"}})
    assert [(each.job, each.job_id, each.error) for each in found.messages] == [("shop.fail", "7", error)]
    assert found.messages[0].call == "fail()"
