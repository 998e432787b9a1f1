"""What a Celery team runs: two workers with two children each, empty tasks with late acks, and three producers."""

import asyncio
import json
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from statistics import median

import sybline
from tests.bench.peers.brokers import Broker
from tests.bench.peers.scenarios import Scenario, Setup, Values, tell
from tests.bench.peers.sybline import SyblineMembers
from tests.bench.peers.table import Row
from tests.support.processes import Processes, cpu_s
from tests.support.waiting import wait_for

TABLE, COST = "Celery", "Cost per task"
PRODUCERS, WORKERS, CHILDREN = 3, 2, 2
MEASURE_S, WARM_UP_S, WAIT_S = 15.0, 1.0, 120.0
BACKLOG, CLIENT_BACKLOG = 5_000, 30_000  # tasks
WARM_UP_SHARE = 0.2  # of a backlog; one worker starts before the other
SEEN_SHARE_MIN = 0.9  # A monitor that falls behind would leave its work out of the rate.
APP = Path(__file__).with_name("celery_app.py")
PREFETCH_1 = {"worker_prefetch_multiplier": 1}
WITH_SETUP = "… with `setup`"
DELAY, BACKLOG_RATE = Row("one `delay()`, p50", "ms", TABLE), Row("running a backlog", "/s", TABLE)
CLIENT_RATE = Row("… on the Python client, without Celery", "/s", TABLE)


class Application:
    """The processes of one Celery application, which has a queue of its own."""

    def __init__(self, directory: Path, url: str, queue: str, settings: dict[str, object], *, has_setup: bool) -> None:
        self.log = directory / "celery.log"
        for name in (self.log.name, "tasks-sent", "tasks-done", "tasks-seen"):
            (directory / name).write_bytes(b"")
        self.processes = Processes()
        self.roles: list[str] = []
        self._environment = {"BENCH_BROKER": url, "BENCH_QUEUE": queue, "BENCH_SETTINGS": json.dumps(settings)}
        self._environment |= {"BENCH_SETUP": "1" if has_setup else "", "C_FORCE_ROOT": "1"}

    def start(self, role: str, *arguments: object) -> None:
        self.roles.append(role)
        self.processes.start([sys.executable, "-P", APP, role, *map(str, arguments)], self.log, self._environment)

    def start_workers(self, *, has_events: bool = False) -> None:
        flags = ("--without-gossip", "--without-mingle", "--task-events" if has_events else "--without-heartbeat")
        for number in range(WORKERS):
            self.start("work", f"--concurrency={CHILDREN}", f"--hostname=w{number}", *flags)

    async def wait_until_ready(self) -> None:
        def are_all_ready() -> bool:
            self.processes.check()
            return self.log.read_text().count("bench: ready") == len(self.roles)

        await wait_for(are_all_ready, what="Celery's processes run", deadline_s=WAIT_S, poll_s=0.1)

    def count(self, name: str = "tasks-done") -> int:
        self.processes.check()
        return self.log.with_name(name).stat().st_size

    async def time_backlog(self, tasks: int) -> float:
        """Return the rate at which the workers run a backlog of this size."""
        await wait_for(lambda: self.count() >= WARM_UP_SHARE * tasks, what="tasks run", deadline_s=WAIT_S, poll_s=0.02)
        before, began_s = self.count(), time.monotonic()
        await wait_for(lambda: self.count() >= tasks, what="all tasks have run", deadline_s=WAIT_S, poll_s=0.02)
        return (self.count() - before) / (time.monotonic() - began_s)


@contextmanager
def _application(
    setup: Setup, url: str, queue: str, settings: dict[str, object], *, has_setup: bool = False
) -> Iterator[Application]:
    application = Application(setup.directory, url, queue, settings, has_setup=has_setup)
    try:
        yield application
    except (RuntimeError, AssertionError, ZeroDivisionError) as error:
        raise RuntimeError(f"{error}; Celery printed: {application.log.read_text()[-1000:]}") from error
    finally:
        application.processes.stop()


async def _read_counters(broker: Broker, application: Application) -> dict[str, float]:
    """Return the counters that are divided by the number of tasks: commits, and CPU time by role."""
    counters = {"commits": await broker.count_commits()} if isinstance(broker, SyblineMembers) else {}
    counters["members_us"] = 1e6 * sum(map(cpu_s, broker.pids()))
    for role, pid in zip(application.roles, application.processes.pids(), strict=True):
        pids = [pid, *map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split())]
        counters[f"{role}_us"] = counters.get(f"{role}_us", 0.0) + 1e6 * sum(map(cpu_s, pids))
    return counters | {"all_us": sum(used for name, used in counters.items() if name.endswith("_us"))}


@dataclass(frozen=True)
class Load:
    """Producers and workers at the highest rate that they keep up."""

    name: str
    title: str
    settings: dict[str, object]
    has_events: bool = False

    @property
    def rows(self) -> dict[str, Row]:
        return {
            "per_s": Row(self.title, "/s", TABLE),
            "members_us": Row(f"{self.title}: CPU of all members", "µs", COST),
            "commits": Row(f"{self.title}: commits", "", COST),
        }

    async def measure(self, broker: Broker, setup: Setup) -> Values:
        url, has_setup, is_ours = (
            await broker.celery_url(),
            self.title == WITH_SETUP,
            isinstance(broker, SyblineMembers),
        )
        if url is None or (has_setup and not is_ours):
            return {}
        with _application(setup, url, self.name, self.settings, has_setup=has_setup) as application:
            figures = await self._run(broker, application, setup.seconds or MEASURE_S)
        shown = (f"{key}={value:.{0 if value >= 100 else 2}f}" for key, value in figures.items())
        tell(f"{broker.title}, {self.name}: {' '.join(shown)}")
        values = {row: figures[key] for key, row in self.rows.items() if key in figures}
        if self.settings == PREFETCH_1 and not (self.has_events or is_ours):  # A peer has only the settings of `setup`.
            values[Row(WITH_SETUP, "/s", TABLE)] = figures["per_s"]
        return values

    async def _run(self, broker: Broker, application: Application, seconds: float) -> dict[str, float]:
        if self.has_events:
            application.start("monitor")
            await application.wait_until_ready()
        application.start_workers(has_events=self.has_events)
        for _ in range(PRODUCERS):
            application.start("produce")
        await application.wait_until_ready()
        await asyncio.sleep(WARM_UP_S)
        first, before, began_s = await _read_counters(broker, application), application.count(), time.monotonic()
        await asyncio.sleep(seconds)
        last, tasks = await _read_counters(broker, application), application.count() - before
        figures = {"per_s": tasks / (time.monotonic() - began_s)}
        if self.has_events and (seen := application.count("tasks-seen")) < SEEN_SHARE_MIN * (before + tasks):
            raise RuntimeError(f"the monitor saw only {seen} of {before + tasks} tasks")
        return figures | {name: (last[name] - first[name]) / tasks for name in first}


async def _measure_backlog(broker: Broker, setup: Setup) -> Values:
    """Let one producer fill a queue, and then let the workers empty it."""
    if (url := await broker.celery_url()) is None:
        return {}
    with _application(setup, url, "backlog", {}) as application:
        application.start("fill", BACKLOG, setup.seconds or MEASURE_S)
        await application.wait_until_ready()
        times = json.loads((setup.directory / "delay-times").read_text())
        application.start_workers()
        values = {DELAY: 1e3 * median(times), BACKLOG_RATE: await application.time_backlog(len(times))}
    if broker.protocol == "sybline":
        await broker.create_queue("client")
        async with sybline.connect(url) as client:
            await client.publish_many("client", [json.dumps([["x" * 200], {}]).encode()] * CLIENT_BACKLOG)
        with _application(setup, url, "client", {}) as application:
            for _ in range(WORKERS):
                application.start("work_without_celery", CHILDREN)
            values[CLIENT_RATE] = await application.time_backlog(CLIENT_BACKLOG)
    tell(f"{broker.title}, celery-backlog: {' '.join(f'{value:,.2f}' for value in values.values())}")
    return values


LOADS = (
    Load("celery", "default prefetch", {}),
    Load("celery-prefetch-1", "prefetch multiplier 1", PREFETCH_1),
    Load("celery-setup", WITH_SETUP, {}),
    Load("celery-events", "… with task events and a monitor", PREFETCH_1, has_events=True),
    Load("celery-results", "awaiting each `rpc://` result", {"result_backend": "rpc://", "task_ignore_result": False}),
)
CELERY = (
    *(Scenario(load.name, tuple(load.rows.values()), load.measure) for load in LOADS),
    Scenario("celery-backlog", (DELAY, BACKLOG_RATE, CLIENT_RATE), _measure_backlog),
)
