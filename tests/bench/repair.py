"""`make bench ONLY=repair`: the time of a restart beside the last release, and what a record's repair transfers.

The cluster is one voter and one learner, so the disk needs twice the backlog. The voter runs the last release at
first, which keeps the learner's directory readable for both programs.
"""

import argparse
import asyncio
import os
import signal
import tempfile
import time
from pathlib import Path
from statistics import median

from tests.bench.machine import require_free
from tests.support.absences import BACKLOG, MB, SETTINGS, Absences, current_generation
from tests.support.admin_cli import members
from tests.support.client import logged_in
from tests.support.cluster import STEADY, Cluster, Member
from tests.support.releases import THIS, installed
from tests.support.waiting import wait_until

PAIRS = 7


async def restart_s(cluster: Cluster, member: Member, program: Path) -> float:
    """Return the time from the start of the process until it is ready."""
    await asyncio.to_thread(member.kill)
    member.program, began_s = program, time.monotonic()
    member.start()
    await cluster.wait_serving(member.id)
    return time.monotonic() - began_s


async def repair(cluster: Cluster, member: Member) -> None:
    """Flip a bit of the oldest message, and fetch that message."""
    with min(current_generation(member).glob("log-??????????")).open("r+b") as file:
        os.pwrite(file.fileno(), bytes([os.pread(file.fileno(), 1, MB // 2)[0] ^ 1]), MB // 2)
    async with await logged_in(member.address) as client:
        began_s = time.monotonic()
        [(_, body)] = await client.fetch(BACKLOG, 1)
        waited_s = time.monotonic() - began_s
    assert int(body[:10]) == 0

    async def is_repaired() -> bool:
        return (await cluster.metrics(member.id))["sybline_repairs_total"] == 1

    await wait_until(is_repaired, what="the repair")
    received = (await cluster.metrics(member.id))["sybline_repair_received_bytes_total"]
    print(f"repair of a record of 1 MB: received {received / MB:.2f} MB, and its reader waited {waited_s:.1f} s")


async def measure(directory: Path, backlog_mb: int) -> None:
    """Fill the backlog, and print one line for each measurement."""
    require_free(directory, (2 * backlog_mb + 3_000) * MB)
    earlier = installed().program
    with Cluster(directory, members=1, settings={**SETTINGS, **STEADY}) as cluster:
        cluster[1].program = earlier
        await cluster.start_and_wait()
        learner, absences = cluster.add_joiner(), Absences(cluster)
        learner.start()
        await members(cluster[1].address, "add", learner.peer_address, "--learner")
        await absences.publish(kept_mb=backlog_mb)
        pairs = [[await restart_s(cluster, learner, each) for each in (earlier, THIS.program)] for _ in range(PAIRS)]
        ratios = sorted(new / old for old, new in pairs)
        print(
            f"restart: {median(new for _, new in pairs):.1f} s, "
            f"{median(ratios):.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f}) times that of the last release"
        )
        await restart_s(cluster, cluster[1], THIS.program)
        await absences.wait_caught_up(learner.id)
        await repair(cluster, learner)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the members and their data are removed
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gigabytes", type=int, default=1, help="the size of the backlog")
    with tempfile.TemporaryDirectory(prefix="sybline-repair-") as place:
        asyncio.run(measure(Path(place), parser.parse_args().gigabytes * 1_000))
