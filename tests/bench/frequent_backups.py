"""`make bench-backups`: the time of a backup after the same change, with 1 GB and with 10 GB stored.

It uses one member and a directory as the store. The time is that of the whole command, with its retention.
"""

import asyncio
import signal
import tempfile
import time
from pathlib import Path
from statistics import median

from tests.bench.machine import require_free
from tests.support.absences import MB, SETTINGS, Absences
from tests.support.backups import Store
from tests.support.cluster import STEADY, SYBLINE, Cluster

STORED_MB = (1_000, 10_000)
CHANGE_MB = 20
RUNS = 7
RETENTION = ("--keep", "12", "--keep-hourly", "24", "--keep-daily", "14")


async def measure(directory: Path) -> None:
    """Print one line for each size."""
    require_free(directory, (2 * max(STORED_MB) + 3_000) * MB)
    with Cluster(directory, members=1, settings={**SETTINGS, **STEADY}) as cluster:
        await cluster.start_and_wait()
        backlog, store = Absences(cluster), Store(str(directory / "store"), program=SYBLINE)
        for stored_mb in STORED_MB:
            await backlog.publish(kept_mb=stored_mb - backlog.stored)
            await store.backup(cluster, "--rate", "10000")
            seconds, uploaded = [], []
            for _ in range(RUNS):
                await backlog.publish(kept_mb=CHANGE_MB)
                began_s = time.monotonic()
                uploaded.append((await store.backup(cluster, *RETENTION))["uploaded_bytes"])
                seconds.append(time.monotonic() - began_s)
            print(
                f"{stored_mb} MB stored, {CHANGE_MB} MB new: {median(seconds):.1f} s "
                f"({min(seconds):.1f} to {max(seconds):.1f}), {median(uploaded) / MB:.0f} MB uploaded"
            )


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the member and its data are removed
    with tempfile.TemporaryDirectory(prefix="sybline-backups-") as place:
        asyncio.run(measure(Path(place)))
