"""Real `celery beat` processes beside a cluster, and the occurrences that they have enqueued."""

import asyncio
import os
import subprocess
import sys
from collections import defaultdict
from contextlib import ExitStack, asynccontextmanager

import sybline
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.waiting import wall_clock_s

APPLICATION = """
import os, celery, sybline.celery
app = celery.Celery("shop", broker=os.environ["BROKER"], result_expires=0)
sybline.celery.setup(app)
"""


class Beats(ExitStack):
    def __init__(self, cluster, directory):
        super().__init__()
        self.cluster, self._directory = cluster, directory
        self.seen = defaultdict(dict)  # By schedule and message id: the due time and the time of receipt, in seconds.

    def start(self, *arguments, python=sys.executable, **environment):
        url = ";".join(map(self.cluster.amqp_url, self.cluster.members))
        command = [
            python,
            *(arguments or ("-m", "celery", "--quiet", "-A", "shop", "beat", "--loglevel", "warning")),
        ]
        process = self.enter_context(
            subprocess.Popen(command, cwd=self._directory, env=os.environ | environment | {"BROKER": url})
        )
        self.callback(process.kill)
        return process

    def dues_s(self, schedule):
        return sorted(due_s for due_s, _ in self.seen[schedule].values())

    async def record(self, broker):
        async with broker.consume("celery", prefetch=5_000) as tasks:
            async for each in tasks:  # Without acks, a failover redelivers messages, but under their first ids.
                times = int(each.headers["x-sybline-due"]) / 1000, wall_clock_s()
                self.seen[each.headers["x-sybline-schedule"]].setdefault(each.id, times)


@asynccontextmanager
async def beside_cluster(directory, source, members=3):
    """Yield the `Beats` of an application that ends with `source`."""
    (directory / "shop.py").write_text(APPLICATION + source)
    with Cluster(directory / "cluster", members=members, amqp=True) as cluster, Beats(cluster, directory) as beats:
        await cluster.start_and_wait()
        async with sybline.connect(*cluster.addresses, username=ADMIN, password=ADMIN_PASSWORD) as broker:
            await broker.create_queue("celery", max_attempts=0)
            async with asyncio.TaskGroup() as tasks:
                recorder = tasks.create_task(beats.record(broker))
                yield beats
                recorder.cancel()
