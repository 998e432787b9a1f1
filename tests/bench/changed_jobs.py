"""What replacing and cancelling cost among many waiting jobs, and what many replacements leave behind."""

import asyncio
import os
import random
from collections.abc import Awaitable, Iterable
from typing import Any, Final

import sybline
from sybline.limits import MIB
from tests.bench.machine import resident_bytes, worst_disk_bytes
from tests.bench.own_cluster import OwnCluster, running_own_cluster
from tests.bench.report import mib
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.processes import cpu_s

JOBS: Final = 1_000_000
KEYS: Final = 100
ROUNDS: Final = 5  # The two backlogs take turns, so that a busy machine slows both.
CHANGES: Final = 1_000  # In each round.
CALLERS: Final = 50
SEED: Final = 1
RATIO_MAX: Final = 1.5
BODY_BYTES: Final = 1_500  # A million of these exceed the disk's bound.
DISK_BYTES_MAX: Final = 1_229 * MIB  # docs/internals/storage.md
GROWTH_BYTES_MAX: Final = 20 * MIB  # In the second half: 40 bytes for each replacement.


def _connect(cluster: Cluster) -> sybline.Broker:
    return sybline.connect(cluster[1].address, username=ADMIN, password=ADMIN_PASSWORD, timeout=300)


async def _send(broker: sybline.Broker, queue: str, keys: Iterable[int], body: bytes = b"job", **rule: Any) -> None:
    async with broker.publisher() as sending:
        for key in keys:
            await sending.send(queue, body, delay=86_400.0, unique_key=str(key), **rule)


async def _cancel(broker: sybline.Broker, queue: str, keys: list[int]) -> None:
    for at in range(0, len(keys), CALLERS):
        calls = (broker.cancel(queue, unique_key=str(key)) for key in keys[at : at + CALLERS])
        assert set(await asyncio.gather(*calls)) == {1}


async def _cpu_us(cluster: Cluster, work: Awaitable[None]) -> float:
    pids = [each.process.pid for each in cluster.members.values()]
    before_s = sum(map(cpu_s, pids))
    await work
    return (sum(map(cpu_s, pids)) - before_s) * 1e6


async def changes(own: OwnCluster) -> None:
    """Print the CPU time of all members for a replace and a cancel, in a backlog and in a tenth of it."""
    sizes, rng = [round(JOBS * own.scale) // 10, round(JOBS * own.scale)], random.Random(SEED)
    costs = {(action, size): 0.0 for action in ("replace", "cancel") for size in sizes}
    count = min(CHANGES * ROUNDS, sizes[0])
    chosen = {size: rng.sample(range(size), count) for size in sizes}
    async with running_own_cluster(own) as cluster, _connect(cluster) as broker:
        for size in sizes:
            await broker.create_queue(str(size), max_messages=size, unique_until="delivery")
            await _send(broker, str(size), range(size))
        for number in range(ROUNDS):
            for size in sizes:
                queue, keys = str(size), chosen[size][number::ROUNDS]
                costs["cancel", size] += await _cpu_us(cluster, _cancel(broker, queue, keys)) / count
                others = rng.sample(range(size), len(keys))
                costs["replace", size] += await _cpu_us(cluster, _send(broker, queue, others, replace=True)) / count
    own.report.table("CPU time of all members", *(f"among {size:,}" for size in sizes), "ratio")
    for action in ("replace", "cancel"):
        small, large = (costs[action, size] for size in sizes)
        own.report.row(action, f"{small:.0f} µs", f"{large:.0f} µs", f"{large / small:.2f}")
        assert large <= RATIO_MAX * small, f"a {action} depends on the backlog"


async def replacements(own: OwnCluster) -> None:
    """Print memory and disk while a few keys are replaced. Each log segment also gets a job that waits two years."""
    step, body, memory = round(JOBS * own.scale) // 100, os.urandom(BODY_BYTES), []
    own.report.table("replacements", "largest memory", "largest disk")
    async with running_own_cluster(own) as cluster, _connect(cluster) as broker:
        await broker.create_queue("q")
        for done in range(1, 101):
            await broker.publish("q", body, delay="730d")
            await _send(broker, "q", (number % KEYS for number in range(step)), body, replace=True)
            memory.append(max(resident_bytes(cluster).values()))
            assert (await broker.queue_info("q")).scheduled == min(KEYS, step) + done
            assert worst_disk_bytes(cluster) <= DISK_BYTES_MAX
            if done % 10 == 0:
                own.report.row(f"{done * step:,}", mib(memory[-1]), mib(worst_disk_bytes(cluster)))
    # A shorter run ends before the caches are full.
    assert own.scale < 1 or max(memory[50:]) <= max(memory[:50]) + GROWTH_BYTES_MAX, "the memory keeps growing"
