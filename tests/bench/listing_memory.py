"""`make bench ONLY=listing-memory`: the peak memory of a program that lists, counts and deletes a million jobs."""

import argparse
import asyncio
import json
import sys
import tempfile
import time
from pathlib import Path

import sybline
from tests.bench.batch_memory import peak_mib
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster

BATCH = 1_000
GROWTH_MIB_MAX = 16  # A list with only the ids of a million jobs takes 60 MiB.


async def fill(broker: sybline.Broker, jobs: int) -> None:
    """Publish jobs in dramatiq's format, each with a name of its own, which is the worst case of a count by name."""
    await broker.create_queue("jobs", max_messages=jobs)
    for first in range(0, jobs, BATCH):
        numbers = range(first, min(first + BATCH, jobs))
        messages = [{"actor_name": f"sync{each}", "message_id": f"job-{each}", "args": [each]} for each in numbers]
        await broker.publish_many("jobs", [json.dumps(each).encode() for each in messages], group="acme")


async def count_by_listing(broker: sybline.Broker) -> int:
    listed = 0
    async for job in broker.jobs("jobs", group="acme"):
        listed += job.id == f"job-{listed}"
    return listed


async def count(broker: sybline.Broker) -> int:
    return await broker.count_jobs("jobs", group="acme")


async def count_by_name(broker: sybline.Broker) -> int:
    counts = await broker.count_jobs_by("jobs", "job")
    return sum(counts.values.values()) + counts.uncounted


async def delete(broker: sybline.Broker) -> int:
    return (await broker.delete_jobs("jobs", group="acme")).changed


async def measure(directory: Path, jobs: int) -> bool:
    """Print the figures, and return whether the memory has stayed flat and each operation has covered all jobs."""
    with Cluster(directory, members=1) as cluster:
        await cluster.start_and_wait()
        async with sybline.connect(*cluster.addresses, username=ADMIN, password=ADMIN_PASSWORD) as broker:
            await fill(broker, jobs)
            first_mib, totals = peak_mib(), set()
            print(f"{first_mib:.1f} MiB after publishing", flush=True)
            for operation in (count_by_listing, count, count_by_name, delete):
                began_s = time.monotonic()
                totals.add(total := await operation(broker))
                took = f"{total:,} jobs in {time.monotonic() - began_s:.0f} s"
                print(f"{peak_mib():.1f} MiB after {operation.__name__}: {took}", flush=True)
    return totals == {jobs} and peak_mib() - first_mib <= GROWTH_MIB_MAX


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--jobs", type=int, default=1_000_000)
    with tempfile.TemporaryDirectory() as folder:
        sys.exit(not asyncio.run(measure(Path(folder), parser.parse_args().jobs)))
