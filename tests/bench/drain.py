"""How long short tasks wait beside long ones during a rolling restart, with and without `amqp.drain_turns`."""

import asyncio
import signal
import sys
import tempfile
import time
from collections import Counter
from dataclasses import replace
from itertools import count
from pathlib import Path
from types import SimpleNamespace

from tests.frameworks.workers.events import wait_until_stopped
from tests.frameworks.workers.fleet import Fleet, running_fleet
from tests.frameworks.workers.kinds import KINDS
from tests.support.cluster import started_by_forks
from tests.support.waiting import wait_for

WORKERS, SLOTS, SHORT_S, LONG_S, STEP_S = 3, 4, 0.1, 30, 0.5
LONG_EVERY = 16  # They fill a third of the slots. With a multiple of WORKERS, one worker would get them all.
CELERY = KINDS["celery-prefork-tutorial"]
SHARED = SimpleNamespace(kind=replace(CELERY, own_queue="shared"))


class Load:
    def __init__(self, fleet: Fleet) -> None:
        self._fleet, self.sending = fleet, asyncio.Lock()
        self.sent_s, self.waits_s = dict[str, float](), dict[str, float]()

    def count_starts(self) -> Counter[str]:
        return Counter(job for each in self._fleet.workers for job in each.list_jobs("start") if job in self.sent_s)

    async def send(self) -> None:
        began_s = time.monotonic()
        for number in count():
            await asyncio.sleep(began_s + number * STEP_S - time.monotonic())
            async with self.sending:
                await self._fleet.send(SHARED, job := f"{number}@{SHORT_S if number % LONG_EVERY else LONG_S}")
                self.sent_s[job] = time.monotonic()

    async def watch(self) -> None:
        while True:
            await asyncio.sleep(0.1)
            for job in self.count_starts().keys() - self.waits_s.keys():
                self.waits_s[job] = time.monotonic() - self.sent_s[job]


async def measure(directory: Path, turns: int) -> int:
    """Print the figures, and return the number of repeated tasks."""
    kinds = [
        replace(CELERY, name=name, arguments=(*CELERY.arguments, "-n", name, "-c", str(SLOTS), "-Q", f"{name},shared"))
        for name in map("worker-{}".format, range(WORKERS))
    ]
    settings = {"SYBLINE_AMQP__DRAIN_S": "120", "SYBLINE_AMQP__DRAIN_TURNS": str(turns)}
    async with running_fleet(directory, kinds, settings=settings) as fleet, asyncio.TaskGroup() as tasks:
        load = Load(fleet)
        sender, watcher = tasks.create_task(load.send()), tasks.create_task(load.watch())
        await asyncio.sleep(LONG_S)
        began_s = time.monotonic()
        for member in fleet.cluster.members:
            async with load.sending:
                fleet.unready.add(member)
            fleet.cluster[member].signal(signal.SIGTERM)
            await wait_until_stopped(fleet, member)
            await fleet.bring_back(member)
        async with load.sending:
            sender.cancel()
        took_s = time.monotonic() - began_s
        await wait_for(lambda: len(load.waits_s) == len(load.sent_s), what="all tasks", poll_s=0.5)
        await fleet.settle()
        watcher.cancel()
        repeats = load.count_starts().total() - len(load.sent_s)
    short = [job for job, at_s in load.sent_s.items() if at_s >= began_s and job.endswith(f"@{SHORT_S}")]
    waits_s = sorted(load.waits_s[job] for job in short)
    print(
        f"{turns} turns: the restart took {took_s:.0f} s; {len(short)} short tasks waited "
        f"{waits_s[len(short) * 9 // 10]:.1f} s (p90), at most {waits_s[-1]:.1f} s; {repeats} tasks repeated",
        flush=True,
    )
    return repeats


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder, started_by_forks():
        sys.exit(sum(asyncio.run(measure(Path(folder, str(turns)), turns)) for turns in (1, 3)) > 0)
