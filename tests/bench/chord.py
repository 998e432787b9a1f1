"""The CPU time for each part of a real chord with results in the cluster: `make bench ONLY=chord`."""

import argparse
import asyncio
import os
import tempfile
import time
from pathlib import Path

from celery import Celery, chord

import sybline.celery
from tests.bench.job_history import members_cpu_s
from tests.support.cluster import Cluster
from tests.support.job_apps import JobApp
from tests.support.processes import cpu_s

WORKER = "celery --quiet -A celery_results:app worker -P threads -c 8 --without-mingle --without-gossip"
WARM_UP_PARTS = 100
CHORD_S = 3_600.0


def run_chord(sender: Celery, parts: int) -> None:
    header = [sender.signature("celery_results.echo", [each]) for each in range(parts)]
    result = chord(header, sender.signature("celery_results.count_in_order"), app=sender).delay()
    assert result.get(CHORD_S) == parts, "the body has not got all values in order"


def measure(cluster: Cluster, sizes: list[int]) -> None:
    with JobApp(cluster.directory, "celery_results", cluster.amqp_url(1)) as app, Celery(broker=app.url) as sender:
        sybline.celery.setup(sender, results="1h")
        sender.conf.task_default_queue = "jobs"
        app.start_worker(*WORKER.split())
        run_chord(sender, WARM_UP_PARTS)

        def read_clocks() -> tuple[float, ...]:
            return cpu_s(os.getpid()), cpu_s(app.worker_pid), members_cpu_s(cluster), time.monotonic()

        for parts in sizes:
            before = read_clocks()
            run_chord(sender, parts)
            each_us = [1e6 * (end - start) / parts for start, end in zip(before, read_clocks(), strict=True)]
            text = "{:,} parts, µs for each: sender {:,.0f}, worker {:,.0f}, member {:,.0f}, elapsed {:,.0f}"
            print(text.format(parts, *each_us), flush=True)
        asyncio.run(app.stop_worker())
        assert len(app.notes("ran")) == 1 + len(sizes), "a body has run twice"


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", type=int, nargs="*", default=[1_000, 10_000])
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as name, Cluster(Path(name), members=1, amqp=True) as one:
        asyncio.run(one.start_and_wait())
        measure(one, arguments.parts)
