"""What a Celery team runs: a steady flow of tasks, and a large batch."""

import asyncio
import json
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass, field
from statistics import mean, median

import sybline
from tests.bench.peers.brokers import Broker
from tests.bench.peers.job_processes import WAIT_S, Application, new_queue, running
from tests.bench.peers.scenarios import Scenario, Setup, Values, tell
from tests.bench.peers.sybline import SyblineMembers
from tests.bench.peers.table import Row
from tests.support.processes import cpu_s
from tests.support.redis_server import RedisServer
from tests.support.waiting import wait_for

MAIN, TABLE, AWAITED, COST = "Celery", "Further Celery loads", "Awaited results", "Cost per task"
PRODUCERS, WORKERS, CHILDREN = 3, 2, 2
MEASURE_S, WARM_UP_S, SERIES = 10.0, 0.5, 5  # Shorter runs differ by more than the brokers do.
GROUP, CLIENT_BACKLOG = 1_500, 50_000  # tasks
WARM_UP_SHARE = 0.1  # of a backlog
SEEN_SHARE_MIN = 0.9  # A monitor that falls behind would leave its work out of the rate.
LATE_ACKS, PREFETCH_1 = {"task_acks_late": True}, {"worker_prefetch_multiplier": 1}
RESULTS = {"task_ignore_result": False}
DURABLE = {"broker_transport_options": {"confirm_publish": True}, "task_default_queue_type": "quorum"}
DELAY, GROUP_RATE = Row("one `delay()`, p50", "ms", MAIN), Row(f"sending a `group` of {GROUP:,}", "/s", MAIN)
CLIENT_RATE = Row("a backlog on the Python client, without Celery", "/s", TABLE)
Settings = Mapping[str, object]


def choose_settings(broker: Broker, url: str, *, is_plain: bool) -> tuple[bool, Settings]:
    """Return whether an application calls `setup`, and its settings.

    In place of the call, RabbitMQ gets the settings with its guarantees, and Redis keeps Celery's defaults.
    """
    durable = DURABLE if url.startswith("amqp") else {}
    if is_plain:
        return False, LATE_ACKS | durable
    if broker.kind == "peer":
        return False, LATE_ACKS | PREFETCH_1 | durable
    return broker.kind != "single", {}


def _application(
    broker: Broker,
    setup: Setup,
    url: str,
    settings: Settings,
    *,
    is_plain: bool = False,
    queue: str = "",
    results: str = "",
) -> AbstractContextManager[Application]:
    has_setup, common = choose_settings(broker, url, is_plain=is_plain)
    environment = {
        "BENCH_BROKER": url,
        "BENCH_QUEUE": queue or new_queue(),
        "BENCH_SETTINGS": json.dumps({**common, **settings}),
        "BENCH_SETUP": "1" if has_setup else "",
        "BENCH_RESULTS": results,
        "C_FORCE_ROOT": "1",
    }
    return running("celery_app", setup.directory, environment)


def _start_workers(application: Application, workers: int, *further: str, has_events: bool = False) -> None:
    flags = ("--without-gossip", "--without-mingle", "--task-events" if has_events else "--without-heartbeat")
    for number in range(workers):
        application.start("work", f"--concurrency={CHILDREN}", f"--hostname=w{number}", *flags, *further)


async def _read_counters(broker: Broker, application: Application) -> dict[str, float]:
    """Return the counters that are divided by the number of tasks: commits, and CPU time by role."""
    commits = {"commits": await broker.count_commits()} if isinstance(broker, SyblineMembers) else {}
    used = {"members_us": 1e6 * sum(map(cpu_s, broker.pids())), **application.cpu_us()}
    return commits | used | {"all_us": sum(used.values())}


@dataclass(frozen=True)
class Load:
    """Producers and workers at the highest rate that they keep up."""

    name: str
    title: str
    settings: Settings = field(default_factory=dict)
    has_events: bool = False
    is_plain: bool = False
    has_redis_backend: bool = False
    has_own_results: bool = False  # Sybline and Redis keep them, and RabbitMQ has `rpc://`.

    @property
    def rows(self) -> dict[str, Row]:
        table = TABLE if self.is_plain or self.has_events or self.settings else MAIN
        return {
            "per_s": Row(self.title, "/s", AWAITED if self.has_own_results else table),
            "members_us": Row(f"{self.title}: CPU of all members", "µs", COST),
            "commits": Row(f"{self.title}: commits", "", COST),
        }

    async def measure(self, broker: Broker, setup: Setup) -> Values:
        if (url := await broker.celery_url()) is None:
            return {}
        with ExitStack() as stack:
            settings = dict(self.settings)
            if self.has_redis_backend:
                backend = RedisServer(setup.directory / "results")
                stack.callback(backend.stop)
                settings["result_backend"] = f"redis://127.0.0.1:{backend.start().port}/0"
            results = "1d" if self.has_own_results and isinstance(broker, SyblineMembers) else ""
            if self.has_own_results and not results:
                settings["result_backend"] = "rpc://" if url.startswith("amqp") else url
            started = _application(broker, setup, url, settings, is_plain=self.is_plain, results=results)
            application = stack.enter_context(started)
            figures = await self._run(broker, application, setup.seconds or MEASURE_S)
        shown = (f"{key}={value:.{0 if value >= 100 else 2}f}" for key, value in figures.items())
        tell(f"{broker.title}, {self.name}: {' '.join(shown)}")
        return {row: figures[key] for key, row in self.rows.items() if key in figures}

    async def _run(self, broker: Broker, application: Application, seconds: float) -> dict[str, float]:
        if self.has_events:
            application.start("monitor")
        _start_workers(application, WORKERS, has_events=self.has_events)
        figures = await measure_flow(broker, application, seconds)
        done = len(application.times())
        if self.has_events and (seen := len(application.times("tasks-seen"))) < SEEN_SHARE_MIN * done:
            raise RuntimeError(f"the monitor saw only {seen} of {done} tasks")
        return figures


async def measure_flow(broker: Broker, application: Application, seconds: float) -> dict[str, float]:
    """Add the producers to an application's workers, and return the rate and the counters for each task."""
    await application.wait_until_ready()
    for _ in range(PRODUCERS):
        application.start("produce")
    await application.wait_until_ready()
    await asyncio.sleep(WARM_UP_S)
    first, before, began_s = await _read_counters(broker, application), len(application.times()), time.monotonic()
    await asyncio.sleep(seconds)
    last, tasks = await _read_counters(broker, application), len(application.times()) - before
    return {"per_s": tasks / (time.monotonic() - began_s)} | {
        name: (last[name] - first[name]) / tasks for name in first
    }


@dataclass(frozen=True)
class Batch:
    """One producer sends a group, and then one worker runs it."""

    name: str
    title: str
    tasks: int
    task_s: float = 0.0
    idle_queues: int = 0

    @property
    def rows(self) -> tuple[Row, ...]:
        if self.tasks == GROUP:
            return DELAY, GROUP_RATE, Row(self.title, "/s", MAIN)
        return (Row(self.title, "/s", TABLE),)

    async def measure(self, broker: Broker, setup: Setup) -> Values:
        if (url := await broker.celery_url()) is None:
            return {}
        seconds, values = setup.seconds or MEASURE_S, {}

        async def run_backlog(left_s: float) -> tuple[int, float]:
            sending_s = seconds if DELAY in self.rows and not values else 0.0
            queues = [new_queue() for _ in range(1 + self.idle_queues)]
            with _application(broker, setup, url, {}, queue=queues[0]) as application:
                application.start("fill", sending_s, self.tasks, self.task_s)
                await application.wait_until_ready()
                calls_s, groups_s = json.loads((setup.directory / "send-times").read_text())
                if sending_s:
                    values.update({DELAY: 1e3 * median(calls_s), GROUP_RATE: self.tasks / mean(groups_s)})
                _start_workers(application, 1, f"--queues={','.join(queues)}")
                return await time_backlog(application, len(calls_s) + self.tasks * len(groups_s), left_s)

        values[self.rows[-1]] = await measure_backlogs(run_backlog, seconds)
        tell(f"{broker.title}, {self.name}: {' '.join(f'{value:,.2f}' for value in values.values())}")
        return values


async def measure_backlogs(run_backlog: Callable[[float], Awaitable[tuple[int, float]]], seconds: float) -> float:
    """Return the rate of as many backlogs as fill the time, so that a fast broker is measured as long as a slow one."""
    all_tasks, all_s = 0, 0.0
    while all_s < seconds:
        tasks, took_s = await run_backlog(seconds - all_s)
        all_tasks, all_s = all_tasks + tasks, all_s + took_s
    return all_tasks / all_s


async def time_backlog(application: Application, tasks: int, seconds: float) -> tuple[int, float]:
    """Return the tasks and seconds of a backlog after its warm-up, until it is done or the time is over."""
    first = round(WARM_UP_SHARE * tasks)

    def is_over() -> bool:
        times = application.times()
        return len(times) >= tasks or (len(times) > first + CHILDREN and times[-CHILDREN] - times[first] > seconds)

    await wait_for(is_over, what="the backlog has run", deadline_s=WAIT_S + seconds, poll_s=0.05)
    times = application.times()[first::CHILDREN]  # Whole rounds, because a worker's processes may end tasks together.
    return CHILDREN * (len(times) - 1), times[-1] - times[0]


async def _measure_client(broker: Broker, setup: Setup) -> Values:
    if broker.protocol != "sybline":
        return {}
    url = await broker.address("")

    async def run_backlog(left_s: float) -> tuple[int, float]:
        await broker.create_queue(queue := new_queue())
        async with sybline.connect(url) as client:
            await client.publish_many(queue, [json.dumps([["x" * 200], {}]).encode()] * CLIENT_BACKLOG)
        with running("client_app", setup.directory, {"BENCH_BROKER": url, "BENCH_QUEUE": queue}) as application:
            application.start("work", CHILDREN)
            return await time_backlog(application, CLIENT_BACKLOG, left_s)

    return {CLIENT_RATE: await measure_backlogs(run_backlog, setup.seconds or MEASURE_S)}


LOADS = (
    Load("celery-setup", "a steady flow"),
    Load("celery-events", "a steady flow with task events and a monitor", has_events=True),
    Load("celery-redis-results", "… awaiting each result from Redis", RESULTS, has_redis_backend=True),
    Load("celery-results", "… awaiting each `rpc://` result", {"result_backend": "rpc://", **RESULTS}),
    Load("celery-own-results", "a steady flow, awaiting each result from the broker", RESULTS, has_own_results=True),
    Load("celery", "a steady flow without `setup`, with late acks", is_plain=True),
    Load("celery-prefetch-1", "… and with prefetch multiplier 1", PREFETCH_1, is_plain=True),
)
BATCHES = (
    Batch("celery-backlog", "running that backlog", GROUP),
    Batch("celery-10ms", "a backlog of 10 ms tasks", 1_000, 0.01),
    Batch("celery-ten-queues", "a backlog on a worker with ten queues, nine of them idle", 4_000, idle_queues=9),
)
CELERY = (
    *(Scenario(load.name, tuple(load.rows.values()), load.measure) for load in LOADS),
    *(Scenario(batch.name, batch.rows, batch.measure) for batch in BATCHES),
    Scenario("celery-client", (CLIENT_RATE,), _measure_client),
)
