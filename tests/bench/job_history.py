"""`make bench ONLY=job-history`: what a job history costs the members under Celery, and how long a search takes."""

import argparse
import asyncio
import random
import statistics
import tempfile
import time
import uuid
from pathlib import Path
from urllib.parse import quote

import sybline
from sybline.v1 import queues_pb2 as pb
from tests.support.admin_cli import ask
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, STEADY, Cluster
from tests.support.job_apps import JobApp
from tests.support.processes import cpu_s

WORKER = "celery -A idle_app worker -c 4 --without-mingle --without-gossip --without-heartbeat"
FLUSH_S = 2.5
BURST = 2_000


def members_cpu_s(cluster: Cluster) -> float:
    return sum(cpu_s(cluster[each].process.pid) for each in cluster.members)


async def measure_cpu(cluster: Cluster, broker: sybline.Broker, directory: Path, tasks: int, pairs: int) -> None:
    """Run the same tasks with and without a history, in alternating order."""
    with JobApp(directory, "idle_app", cluster.amqp_url(1)) as app:
        app.start_worker(*WORKER.split())
        await app.run("send_invoice.delay('first')")
        await app.wait_until_empty(broker)
        ratios = []
        for pair in range(pairs):
            used_s = {}
            for is_on in (bool(pair % 2), not pair % 2):
                await broker.update_queue("jobs", job_history_ms="1d" if is_on else 0)
                before_s = members_cpu_s(cluster)
                await app.run(f"for n in range({tasks}): send_invoice.delay(str(n % 100))")
                await app.wait_until_empty(broker)
                await asyncio.sleep(FLUSH_S)
                used_s[is_on] = members_cpu_s(cluster) - before_s
            ratios.append(used_s[True] / used_s[False])
            print(
                f"{tasks:,} tasks: {used_s[False]:.2f} s of CPU time without a history, {used_s[True]:.2f} s with one"
            )
    print(f"with / without: median {statistics.median(ratios):.3f}, from {min(ratios):.3f} to {max(ratios):.3f}")


async def measure_search(cluster: Cluster, broker: sybline.Broker, records: int) -> None:
    """Run jobs, restart the members so that they cache nothing, and search for the first job."""
    rng = random.Random(1)
    ids = [str(uuid.UUID(int=rng.getrandbits(128))) for _ in range(records)]
    await broker.create_queue("busy", job_history_ms="1d")
    async with broker.consume("busy", prefetch=BURST) as messages:
        for first in range(0, records, BURST):
            headers = [{"task": "shop.tasks.send_invoice", "id": each} for each in ids[first : first + BURST]]
            await asyncio.gather(*(broker.publish("busy", b"[]", each) for each in headers))
            for _ in headers:
                (await messages.receive()).ack()
    await asyncio.sleep(FLUSH_S)
    for member in cluster.members:
        cluster[member].kill()
        await cluster.restart(member)
    await broker.queue_info("busy")
    for kind, request in (
        ("its id", pb.FindJobRunsRequest(name="busy", filter={"job_id": ids[0]})),
        ("its id as a word", pb.FindJobRunsRequest(name="busy", words=ids[:1])),
    ):
        began_s, before_s, found = time.monotonic(), members_cpu_s(cluster), list[str]()
        while True:
            response = await ask(cluster.addresses[0], "Queues.FindJobRuns", request)
            found += [each.job_id for each in response.runs]
            request.cursor = response.progress.cursor
            if response.progress.complete:
                break
        assert found == ids[:1]
        took_s, used_s = time.monotonic() - began_s, members_cpu_s(cluster) - before_s
        print(f"the oldest of {records:,} records, by {kind}: {took_s:.2f} s, and {used_s:.2f} s of CPU time")


async def main(arguments: argparse.Namespace, directory: Path) -> None:
    with Cluster(directory / "cluster", members=arguments.members, amqp=True, settings=STEADY) as cluster:
        await cluster.start_and_wait()
        async with sybline.connect(f"sybline://{ADMIN}:{quote(ADMIN_PASSWORD)}@{cluster.addresses[0]}") as broker:
            if arguments.pairs:
                await measure_cpu(cluster, broker, directory, arguments.tasks, arguments.pairs)
            if arguments.records:
                await measure_search(cluster, broker, arguments.records)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    for name, default in (("members", 3), ("tasks", 2_000), ("pairs", 6), ("records", 1_000_000)):
        parser.add_argument(f"--{name}", type=int, default=default)
    with tempfile.TemporaryDirectory() as folder:
        asyncio.run(main(parser.parse_args(), Path(folder)))
