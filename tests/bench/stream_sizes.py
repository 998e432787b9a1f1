"""Measures one member with a stream of two sizes: its memory, and the times to seek, restart and back up.

    python -m tests.bench.stream_sizes [MESSAGES]

The second size is ten times the first. Bodies have 50 to 150 bytes, and their size changes after every fourth.
"""

import argparse
import asyncio
import random
import shutil
import statistics
import tempfile
import time
from pathlib import Path

import sybline
from sybline.cli.member_client import connected
from sybline.client.connections.access import Access
from sybline.v1 import mq_pb2, queues_pb2
from tests.bench.calls import RawCalls
from tests.bench.filling import SUBMIT_BATCH
from tests.bench.machine import require_free
from tests.bench.report import Report, mib
from tests.support.backups import Store, succeeded
from tests.support.client import logged_in
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, SYBLINE, Cluster

BATCH, RUN, SEEKS, SEED = 1_000, 4, 300, 1


async def fill(address: str, messages: int, rng: random.Random) -> None:
    runs = [mq_pb2.MessageInfo(routingKey="s", data=rng.randbytes(rng.randint(50, 150))) for _ in range(BATCH // RUN)]
    request = mq_pb2.BatchMessages(messages=[each for each in runs for _ in range(RUN)]).SerializeToString()
    async with await logged_in(address) as client, RawCalls(address, SUBMIT_BATCH, client.metadata, 1) as calls:
        for _ in range(messages // BATCH):
            await calls.one(0, request)


async def seek_ms(address: str, messages: int, rng: random.Random) -> float:
    """Return the median time to get the message at a random offset."""
    times = []
    async with connected(Access((address,), ADMIN, ADMIN_PASSWORD, ""), timeout_s=120) as client:
        for offset in rng.choices(range(messages), k=SEEKS):
            request, began_s = (
                queues_pb2.PeekMessagesRequest(name="s", start=str(offset), page_size=1),
                time.perf_counter(),
            )
            assert (await client.call("Queues.PeekMessages", request)).messages[0].id == offset
            times.append(time.perf_counter() - began_s)
    return 1000 * statistics.median(times)


async def measure(directory: Path, smaller: int) -> None:
    rng, report = random.Random(SEED), Report(print)
    require_free(directory, 4_000 * smaller)
    report.table("messages", "memory, MiB", "seek, ms", "full backup, s", "restart after a kill, s")
    with Cluster(directory / "cluster", members=1) as cluster:
        await cluster.start_and_wait()
        member = cluster[1]
        async with sybline.connect(member.address, username=ADMIN, password=ADMIN_PASSWORD) as broker:
            await broker.create_queue("s", queue_type="stream")
        for added, total in ((smaller, smaller), (9 * smaller, 10 * smaller)):
            await fill(member.address, added, rng)
            seek = await seek_ms(member.address, total, rng)
            memory = member.resident_bytes()
            member.kill()
            began_s = time.perf_counter()
            await cluster.restart(1)
            restart_s = time.perf_counter() - began_s
            backup = await Store(str(directory / "backup"), "", SYBLINE).start_backup(cluster)
            report.row(
                f"{total:,}", mib(memory), f"{seek:.2f}", succeeded(await backup.end())["seconds"], f"{restart_s:.1f}"
            )
            shutil.rmtree(directory / "backup")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("messages", nargs="?", type=int, default=1_000_000)
    with tempfile.TemporaryDirectory() as scratch:
        asyncio.run(measure(Path(scratch), max(1, parser.parse_args().messages // BATCH) * BATCH))
