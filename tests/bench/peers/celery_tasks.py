"""Celery tasks per second: three programs call `delay`, and two workers with two children each run empty tasks."""

import asyncio
import sys
import time
from pathlib import Path

from tests.bench.peers.brokers import Broker
from tests.bench.peers.scenarios import Scenario, Setup, Values, tell
from tests.bench.peers.table import Row
from tests.support.processes import Processes, cpu_s
from tests.support.waiting import wait_for

PRODUCERS, WORKERS = 3, 2
MEASURE_S = 3.0
WARM_UP_S = 1.0
APP = Path(__file__).with_name("celery_app.py")
WORKER = ("worker", "--concurrency=2", "--without-gossip", "--without-mingle", "--without-heartbeat")
RATE = Row("Celery tasks with late acks", "/s", "Celery")
CPU = Row("Celery task: CPU of all members", "µs", RATE.table)


async def _measure(broker: Broker, setup: Setup) -> Values:
    url = await broker.celery_url()
    if url is None:
        return {}
    done, log = setup.directory / "tasks-done", setup.directory / "celery.log"
    for path in (done, done.with_name("tasks-sent"), log):
        path.write_bytes(b"")
    environment = {"BENCH_BROKER": url, "BENCH_DONE": str(done), "C_FORCE_ROOT": "1"}
    processes = Processes()

    def count() -> int:
        processes.check()
        return done.stat().st_size

    def are_all_ready() -> bool:
        processes.check()
        return log.read_text().count("bench: ready") == WORKERS + PRODUCERS

    try:
        for number in range(WORKERS):
            processes.start([sys.executable, "-P", APP, *WORKER, f"--hostname=w{number}"], log, environment)
        for _ in range(PRODUCERS):
            processes.start([sys.executable, "-P", APP], log, environment)
        await wait_for(are_all_ready, what="Celery's workers and producers run", poll_s=0.1)
        await asyncio.sleep(WARM_UP_S)
        before, used, start = count(), sum(map(cpu_s, broker.pids())), time.monotonic()
        await asyncio.sleep(setup.seconds or MEASURE_S)
        tasks, used = count() - before, sum(map(cpu_s, broker.pids())) - used
        values = {RATE: tasks / (time.monotonic() - start), CPU: 1e6 * used / tasks}
    except (RuntimeError, AssertionError, ZeroDivisionError) as error:
        raise RuntimeError(f"{error}; Celery printed: {log.read_text()[-1000:]}") from error
    finally:
        processes.stop()
    tell(f"{broker.title}, celery: per_s={values[RATE]:.0f} members_us={values[CPU]:.0f}")
    return values


CELERY = Scenario("celery", (RATE, CPU), _measure)
