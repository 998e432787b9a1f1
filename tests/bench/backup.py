"""`backup`: a full and an incremental backup of a 2 GiB backlog to S3 while a client publishes, and a restore.

The publisher's latency during each backup is compared with that before. The S3 server shares the machine.
"""

import asyncio
import contextlib
import re
import shutil
import time
from pathlib import Path
from typing import Any

from sybline.v1 import queues_pb2
from tests.bench.calls import percentile
from tests.bench.filling import QUEUE_SIZE, Backlog
from tests.bench.install import BEFORE_S, BODY_BYTES, MESSAGES, STEADY, SteadyPublisher, publishing
from tests.bench.machine import require_free
from tests.bench.own_cluster import OwnCluster, running_own_cluster
from tests.bench.report import mib
from tests.support.admin_cli import ask
from tests.support.backups import Running, Store, succeeded
from tests.support.client import logged_in
from tests.support.cluster import SYBLINE, Cluster
from tests.support.s3_server import BUCKET, S3Server

BACKLOG = "backup-backlog"
DISK_PER_BODY_BYTE = 5.0  # three members and the store, or the store and the restored member


async def backup(own: OwnCluster) -> None:
    """Fill a queue, back it up, add a twentieth, back it up again, and restore it."""
    backlog = Backlog(BACKLOG, max(64, int(MESSAGES * own.scale)), BODY_BYTES)
    more = Backlog(BACKLOG, backlog.messages // 20, BODY_BYTES)
    own.report.say(f"## Backup of {mib(backlog.total_bytes)} MiB to S3, under load\n")
    require_free(own.directory, int(backlog.total_bytes * DISK_PER_BODY_BYTE))
    directory = own.directory / "backup"
    try:
        with S3Server(directory / "s3") as server:
            store = Store(f"s3://{BUCKET}/bench", server.endpoint, SYBLINE)
            await _back_up(own, store, backlog, more)
            with Cluster(directory / "restored", members=1) as restored:
                _, verify_bytes = await _with_memory(await store.start("backup", "verify", flag="--from"))
                began_s = time.perf_counter()
                restoring = await store.start(
                    "restore", "--voters=1", flag="--from", environment=restored[1].environment
                )
                _, restore_bytes = await _with_memory(restoring)
                await restored.start_and_wait()
                seconds = time.perf_counter() - began_s
                found = await ask(restored[1].address, "Queues.GetQueue", queues_pb2.GetQueueRequest(name=BACKLOG))
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    assert found.queue.counts.ready == backlog.messages + more.messages, found
    own.report.say(f"\nrestored and serving after {seconds:.1f} s, with all {found.queue.counts.ready:,} messages")
    own.report.say(f"\npeak memory: verify {mib(verify_bytes)} MiB, restore {mib(restore_bytes)} MiB")


async def _with_memory(running: Running) -> tuple[Any, int]:
    """Return the result of a command, and its peak resident memory in bytes."""
    ending, peak_bytes = asyncio.ensure_future(running.end()), 0
    while not (await asyncio.wait({ending}, timeout=0.05))[0]:
        with contextlib.suppress(OSError):  # It has just ended.
            found = re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{running.process.pid}/status").read_text())
            peak_bytes = int(found[1]) * 1024 if found else peak_bytes
    return succeeded(ending.result()), peak_bytes


async def _back_up(own: OwnCluster, store: Store, backlog: Backlog, more: Backlog) -> None:
    results = {}
    async with running_own_cluster(own) as cluster:
        address = cluster[await cluster.wait_leader()].address
        async with await logged_in(address, timeout_s=60.0) as client:
            for queue in (BACKLOG, STEADY):
                await client.create_queue(queue, size=QUEUE_SIZE)
            for name, added in (("full", backlog), ("incremental", more)):
                await added.fill(address, client.metadata)
                await asyncio.sleep(BEFORE_S * own.scale)  # for the checkpoints that the filling has caused
                publisher = SteadyPublisher(client)
                async with publishing(publisher):
                    await asyncio.sleep(max(2.0, BEFORE_S * own.scale))
                    publisher.phase = "during"
                    results[name] = *await _with_memory(await store.start_backup(cluster)), publisher.times
    own.report.table(
        "backup",
        "seconds",
        "MiB",
        "MiB uploaded",
        "MiB of memory",
        "publish before: p50 / p99 / max ms",
        "during: p50 / p99 / max ms",
    )
    for name, (taken, peak_bytes, times) in results.items():
        latencies = (" / ".join(f"{percentile(each, p) * 1000:.1f}" for p in (50, 99, 100)) for each in times.values())
        own.report.row(
            name, taken["seconds"], mib(taken["bytes"]), mib(taken["uploaded_bytes"]), mib(peak_bytes), *latencies
        )
