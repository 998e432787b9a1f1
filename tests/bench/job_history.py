"""`make bench ONLY=job-history`: what a job history costs the members under Celery, and how long a search takes."""

import argparse
import asyncio
import pstats
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from urllib.parse import quote

from celery import Celery

import sybline
import sybline.celery
from sybline.v1 import queues_pb2 as pb
from tests.bench import trickling_member
from tests.bench.peers import counted_member
from tests.bench.trickling_member import FIRST_ID, QUEUE
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, ROOT, STEADY, SYBLINE, Cluster
from tests.support.job_apps import JobApp
from tests.support.processes import cpu_s
from tests.support.releases import write_program
from tests.support.waiting import HANG_S, wait_for

WORKER = "celery --quiet -A idle_app worker -c 4 --without-mingle --without-gossip --without-heartbeat"
FLUSH_S = 2.2
COUNTED_TASKS = 200
COUNTED_PAUSE_S = 0.02  # Tasks that share no log entry take the same calls in each run.
HISTORY_FILES = ("job_recorder.py", "job_records.py", "job_history.py", "history_merging.py")
PER_BATCH = 3  # A million runs in a week are this many in each flush of 2 s.
FILL_S = 1_800.0
RunTasks = Callable[..., Awaitable[None]]


def members_cpu_s(cluster: Cluster) -> float:
    return sum(cpu_s(cluster[each].process.pid) for each in cluster.members)


def connect(cluster: Cluster) -> sybline.Broker:
    return sybline.connect(f"sybline://{ADMIN}:{quote(ADMIN_PASSWORD)}@{cluster.addresses[0]}")


def set_program(cluster: Cluster, arguments: str) -> None:
    cluster[1].program = cluster.directory / "program"
    write_program(cluster[1].program, ROOT, Path(sys.executable), arguments + " ")


@asynccontextmanager
async def running_celery(cluster: Cluster) -> AsyncIterator[tuple[sybline.Broker, RunTasks]]:
    """Start the members and a worker. The sender stays connected, because a login costs as much as many tasks."""
    await cluster.start_and_wait()
    with JobApp(cluster.directory, "idle_app", cluster.amqp_url(1)) as app, Celery(broker=app.url) as sender:
        sybline.celery.setup(sender)
        sender.conf.task_default_queue = "jobs"

        @sender.task(name="shop.tasks.send_invoice", tenant="account", shared=False)
        def send_invoice(account: str) -> None: ...

        async def run_tasks(count: int, pause_s: float = 0) -> None:
            for number in range(count):
                send_invoice.delay(str(number % 100))
                await asyncio.sleep(pause_s)
            await app.wait_until_empty(broker)

        app.start_worker(*WORKER.split())
        async with connect(cluster) as broker:
            await run_tasks(100)
            yield broker, run_tasks


async def measure_cpu(arguments: argparse.Namespace, directory: Path) -> None:
    """Send tasks to two clusters in turn, so that the machine's changing speed affects both. They swap the history."""
    used_s: dict[bool, list[float]] = {False: [], True: []}

    async def measure(cluster: Cluster, run_tasks: RunTasks, *, is_on: bool) -> None:
        before_s = members_cpu_s(cluster)
        await run_tasks(arguments.tasks)
        await asyncio.sleep(FLUSH_S)
        used_s[is_on].append(members_cpu_s(cluster) - before_s)

    with (
        Cluster(directory / "one", amqp=True, settings=STEADY) as one,
        Cluster(directory / "other", amqp=True, settings=STEADY) as other,
    ):
        async with running_celery(one) as first, running_celery(other) as second:
            for pair in range(arguments.pairs):
                sides = (one, *first, bool(pair % 2)), (other, *second, not pair % 2)
                for _, broker, _, is_on in sides:
                    await broker.update_queue("jobs", job_history_ms="1d" if is_on else 0)
                await asyncio.gather(*(measure(cluster, run, is_on=is_on) for cluster, _, run, is_on in sides))
    off, on = used_s.values()
    print(
        f"CPU for {arguments.pairs * arguments.tasks:,} tasks: {sum(off):.2f} s without a history, {sum(on):.2f} s "
        f"with one: {sum(on) / sum(off) - 1:+.1%}; by pair:",
        *(f"{one / other - 1:+.0%}" for one, other in zip(on, off, strict=True)),
    )


async def count_calls(_: argparse.Namespace, directory: Path) -> None:
    """Count one member's function calls, which show differences that are too small for CPU times."""
    with Cluster(directory / "counted", members=1, amqp=True) as cluster:
        set_program(cluster, f'-P "{counted_member.__file__}" "{directory}"')
        async with running_celery(cluster) as (broker, run_tasks):
            print(f"without a history: {await describe_calls(cluster, run_tasks)}")
            await broker.update_queue("jobs", job_history_ms="1d")
            print(f"with one: {await describe_calls(cluster, run_tasks)}")


async def describe_calls(cluster: Cluster, run_tasks: RunTasks) -> str:
    cluster[1].signal(counted_member.BEGIN)
    await run_tasks(COUNTED_TASKS, COUNTED_PAUSE_S)
    cluster[1].signal(counted_member.END)
    path = cluster.directory.with_name(f"{cluster[1].process.pid}.calls")
    await wait_for(path.exists, what="the member has written its counts")
    stats = pstats.Stats(str(path))
    path.unlink()
    own = sum(row[1] for (file, _, _), row in stats.stats.items() if file.endswith(HISTORY_FILES))
    return f"{stats.total_calls / COUNTED_TASKS:,.0f} calls for a task, {own / COUNTED_TASKS:.1f} of the history"


async def measure_search(arguments: argparse.Namespace, directory: Path) -> None:
    """Let records trickle in, start an ordinary member on that data, and search for the oldest."""
    with Cluster(directory, members=1) as cluster:
        set_program(cluster, f'-P "{trickling_member.__file__}" {arguments.records} {arguments.per_batch}')
        await cluster.start_and_wait()
        async with connect(cluster) as broker:
            await broker.create_queue(QUEUE, job_history_ms="8d")
        assert await asyncio.to_thread(cluster[1].wait_stopped, FILL_S) == 0, cluster[1].log_text()
        cluster[1].program = SYBLINE
        await cluster.restart(1)
        print(f"The oldest of {arguments.records:,} records of a week, which came in batches of {arguments.per_batch}:")
        async with connect(cluster) as broker:
            await broker.create_queue("other")
            await search(cluster, broker, "by its id", filter={"job_id": FIRST_ID})
            await search(cluster, broker, "by its id as a word", words=[FIRST_ID])
            traffic = asyncio.create_task(keep_publishing(broker))
            await search(cluster, broker, "by its id, beside traffic", filter={"job_id": FIRST_ID})
            await search(cluster, broker, "by its id as a word, beside traffic", words=[FIRST_ID])
            assert traffic.cancel(), traffic.exception()


async def keep_publishing(broker: sybline.Broker) -> None:
    """Any traffic makes a search rest between its steps."""
    while True:
        await broker.publish("other", b"x")
        await asyncio.sleep(0.1)


async def search(cluster: Cluster, broker: sybline.Broker, title: str, **fields: object) -> None:
    request, response, found = pb.FindJobRunsRequest(name=QUEUE, **fields), pb.FindJobRunsResponse(), list[str]()
    began_s, before_s = time.monotonic(), members_cpu_s(cluster)
    while not response.progress.complete:
        request.cursor = response.progress.cursor
        response = await broker._call("Queues.FindJobRuns", request, HANG_S)
        found += [each.job_id for each in response.runs]
    assert (found, list(response.gaps)) == ([FIRST_ID], [])
    print(f"  {title}: {time.monotonic() - began_s:.2f} s, and {members_cpu_s(cluster) - before_s:.2f} s of CPU time")


PARTS = {"cpu": measure_cpu, "calls": count_calls, "search": measure_search}

if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", help=f"of {', '.join(PARTS)} (default: all)")
    for flag, default in (("tasks", 600), ("pairs", 4), ("records", 1_000_000), ("per-batch", PER_BATCH)):
        parser.add_argument(f"--{flag}", type=int, default=default)
    given = parser.parse_args()
    if unknown := set(given.parts) - PARTS.keys():
        parser.error(f"there is no part {min(unknown)}; the parts are {', '.join(PARTS)}")
    for part in given.parts or PARTS:
        with tempfile.TemporaryDirectory() as folder:
            asyncio.run(PARTS[part](given, Path(folder)))
