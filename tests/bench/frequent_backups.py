"""`make bench ONLY=backups`: the time of a backup after the same change, with 1 GB and with 10 GB stored.

It uses one member and a directory as the store. It measures the whole command in the steady state, in which each run
also deletes the oldest backup.
"""

import asyncio
import os
import shutil
import signal
import tempfile
import time
from pathlib import Path
from statistics import median
from typing import NamedTuple

from tests.bench.machine import require_free
from tests.support.absences import MB, SETTINGS, Absences
from tests.support.backups import Store
from tests.support.cluster import STEADY, SYBLINE, Cluster

STORED_MB = (1_000, 10_000)
CHANGE_MB = 20
RUNS = 7
KEEP = 12


class Usage(NamedTuple):
    """Totals so far. Those of the commands are counted once they have ended."""

    wall_s: float
    command_cpu_s: float
    member_cpu_s: float
    command_read_mb: float  # from files: the store, and its own modules
    member_read_mb: float


def read_usage(member_pid: int) -> Usage:
    times, fields = os.times(), Path(f"/proc/{member_pid}/stat").read_text().rpartition(")")[2].split()
    member_s = (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
    read_mb = (int(Path(f"/proc/{pid}/io").read_text().split()[1]) / MB for pid in (os.getpid(), member_pid))
    return Usage(time.monotonic(), times.children_user + times.children_system, member_s, *read_mb)


async def measure_steady_state(backlog: Absences, store: Store) -> float:
    """Fill an empty store with backups, print the cost of further ones, and return their median time."""
    cluster, runs, uploaded_mb = backlog.cluster, [], []
    for _ in range(KEEP):
        await store.backup(cluster, "--rate", "10000")
        await backlog.publish(kept_mb=CHANGE_MB)
    for _ in range(RUNS):
        before = read_usage(cluster[1].process.pid)
        taken = await store.backup(cluster, "--keep", str(KEEP))
        runs.append(
            Usage(*(end - start for start, end in zip(before, read_usage(cluster[1].process.pid), strict=True)))
        )
        assert (taken["expired"], taken["warning"]) == (1, ""), taken
        uploaded_mb.append(taken["uploaded_bytes"] / MB)
        await backlog.publish(kept_mb=CHANGE_MB)
    print(f"{backlog.stored} MB stored, {CHANGE_MB} MB new for each backup: median (range) of {RUNS}")
    for name, values in zip((*Usage._fields, "uploaded_mb"), (*zip(*runs, strict=True), uploaded_mb), strict=True):
        print(f"  {name}: {median(values):.1f} ({min(values):.1f} to {max(values):.1f})", flush=True)
    return median(each.wall_s for each in runs)


async def measure(directory: Path) -> None:
    """Measure both sizes, and fail if the larger one takes more than twice as long."""
    require_free(directory, (2 * max(STORED_MB) + 3_000) * MB)
    with Cluster(directory, members=1, settings={**SETTINGS, **STEADY}) as cluster:
        await cluster.start_and_wait()
        backlog, store, seconds = Absences(cluster), Store(str(directory / "store"), program=SYBLINE), []
        for stored_mb in STORED_MB:
            await backlog.publish(kept_mb=stored_mb - backlog.stored - (KEEP + RUNS) * CHANGE_MB)
            seconds.append(await measure_steady_state(backlog, store))
            shutil.rmtree(store.location)
    print(f"ten times the data takes {seconds[1] / seconds[0]:.2f} times as long")
    assert seconds[1] <= 2 * seconds[0]


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the member and its data are removed
    with tempfile.TemporaryDirectory(prefix="sybline-backups-") as place:
        asyncio.run(measure(Path(place)))
