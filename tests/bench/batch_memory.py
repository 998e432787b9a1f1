"""`make bench ONLY=batch-memory`: the peak memory of a process that sends a million Celery tasks in one batch."""

import argparse
import asyncio
import resource
import sys
import tempfile
from pathlib import Path

from celery import Celery

import sybline
import sybline.celery
from sybline.limits import KIB, MIB
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster

READINGS = 10
GROWTH_MIB_MAX = 4  # One pointer for each task would be more.


def peak_mib() -> float:
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / (MIB if sys.platform == "darwin" else KIB)


def send(url: str, tasks: int) -> list[float]:
    """Return the peak memory after each part of the batch."""
    peaks_mib = []
    with Celery(broker=url) as app:
        sybline.celery.setup(app)

        @app.task(name="sync", tenant="account")
        def sync(account: int) -> None: ...

        with sybline.celery.batch(app) as report:
            for part in range(READINGS):
                for number in range(part, tasks, READINGS):
                    sync.delay(number % 100)
                peaks_mib.append(peak_mib())
                print(f"{peaks_mib[-1]:.1f} MiB after {report.sent:,} tasks", flush=True)
    print(report)
    return peaks_mib


async def measure(directory: Path, tasks: int) -> bool:
    """Print the figures, and return whether the memory has stayed flat and the queue has all tasks."""
    with Cluster(directory, members=1, amqp=True) as cluster:
        await cluster.start_and_wait()
        peaks_mib = send(cluster.amqp_url(1), tasks)
        async with sybline.connect(*cluster.addresses, username=ADMIN, password=ADMIN_PASSWORD) as broker:
            queued = (await broker.queue_info("celery")).ready
    print(f"The queue has {queued:,} tasks.")
    return queued == tasks and peaks_mib[-1] - peaks_mib[0] <= GROWTH_MIB_MAX


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tasks", type=int, default=1_000_000)
    with tempfile.TemporaryDirectory() as folder:
        sys.exit(not asyncio.run(measure(Path(folder), parser.parse_args().tasks)))
