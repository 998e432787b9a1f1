"""`make bench ONLY=stream-background`: what streams cost a real member in disk space, and idle readers in CPU time."""

import argparse
import asyncio
import contextlib
import os
import sys
import tempfile
import time
from pathlib import Path

import sybline
from sybline.limits import MIB
from tests.support.client import Client
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster, Member

EVENT_BYTES, BATCH = 100, 2_000
OVERHEAD_BYTES = 1_229 * MIB  # docs/sizing.md
READERS, READERS_PER_CONNECTION = 1_000, 50


def connect(cluster: Cluster) -> "sybline.Broker":
    return sybline.connect(*cluster.addresses, username=ADMIN, password=ADMIN_PASSWORD)


async def create_queues(broker: "sybline.Broker", streams: int) -> None:
    await broker.create_queue("work")
    for first in range(0, streams, 50):
        await asyncio.gather(*(broker.create_queue(f"s{n}", queue_type="stream") for n in range(streams)[first:][:50]))


def disk_bytes(member: Member) -> int:
    total = 0
    for path in member.data_dir.rglob("*"):
        with contextlib.suppress(FileNotFoundError):  # Compaction has removed it.
            total += path.stat().st_size
    return total


async def measure_disk(directory: Path, streams: int, messages: int) -> bool:
    """Fill the streams in turn. Between their batches, as many bytes as the final bound pass through a queue."""
    events = [(f"s{n % streams}", os.urandom(EVENT_BYTES)) for n in range(BATCH)]
    jobs = [os.urandom((OVERHEAD_BYTES + 2 * EVENT_BYTES * messages) * BATCH // messages // 8) for _ in range(8)]
    with Cluster(directory, members=1) as cluster:
        await cluster.start_and_wait()
        async with connect(cluster) as broker, Client(cluster[1].address) as client:
            await create_queues(broker, streams)
            share, began_s = 0.0, time.monotonic()
            async with broker.consume("work") as consumer:
                for sent in range(0, messages, BATCH):
                    if not sent % (100 * BATCH):
                        await client.login(resume=True)
                    await asyncio.gather(client.publish_batch(events), broker.publish_many("work", jobs))
                    for _ in jobs:
                        (await anext(consumer)).ack()
                    share = max(share, disk_bytes(cluster[1]) / (OVERHEAD_BYTES + 2 * EVENT_BYTES * sent))
        rate, mib = messages / (time.monotonic() - began_s), disk_bytes(cluster[1]) // MIB
    print(
        f"{streams:,} streams, {rate:,.0f} events/s: at most {share:.0%} of the bound, {mib:,} MiB at last", flush=True
    )
    return share <= 1


def cpu_s(member: Member) -> float:
    return (
        sum(int(each.read_text().split()[0]) for each in Path(f"/proc/{member.process.pid}").glob("task/*/schedstat"))
        / 1e9
    )


async def measure_readers(directory: Path, publishes: int = 8_000) -> bool:
    """Two members take turns, so that other load affects both alike. Each reader has a name and a stream of its own."""
    async with contextlib.AsyncExitStack() as stack:
        clusters = [stack.enter_context(Cluster(directory / each, members=1)) for each in ("without", "with")]
        await asyncio.gather(*(each.start_and_wait() for each in clusters))
        brokers = [await stack.enter_async_context(connect(each)) for each in clusters]
        await asyncio.gather(*(create_queues(each, READERS) for each in brokers))
        for first in range(0, READERS, READERS_PER_CONNECTION):
            reading = await stack.enter_async_context(connect(clusters[1]))
            readers = (
                reading.consume(f"s{first + n}", start="next", reader="r") for n in range(READERS_PER_CONNECTION)
            )
            await asyncio.gather(*map(stack.enter_async_context, readers))
        wall_s, used_s = [0.0, 0.0], [[0.0, 0.0], [0.0, 0.0]]  # By whose turn it is, and then by member.
        for turn in (0, 1) * (publishes // 20):
            began_s, before_s = time.monotonic(), [cpu_s(each[1]) for each in clusters]
            for _ in range(20):
                await brokers[turn].publish("work", b"x")
            wall_s[turn] += time.monotonic() - began_s
            for at, each in enumerate(clusters):
                used_s[turn][at] += cpu_s(each[1]) - before_s[at]
        net_s = []
        for at, readers in enumerate((0, READERS)):
            idle = used_s[1 - at][at] / wall_s[1 - at]  # Keepalives cost this share, with or without publishes.
            net_s.append(used_s[at][at] - idle * wall_s[at])
            print(
                f"{readers:,} readers: {idle:.1%} of a core when idle, plus {net_s[at] / publishes * 1e6:.0f} µs per "
                f"publish; {used_s[at][at] / publishes * 1e6:.0f} µs in all at {publishes / wall_s[at]:.0f}/s",
                flush=True,
            )
    return net_s[1] <= 1.1 * net_s[0]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--millions", type=float, default=1, help="of messages in the streams")
    parser.add_argument(
        "cases", nargs="*", default=["readers", "1", "2", "10", "1000"], help="readers, or how many streams"
    )
    chosen, passed = parser.parse_args(), []
    for case in chosen.cases:
        with tempfile.TemporaryDirectory() as name:
            if case == "readers":
                passed.append(asyncio.run(measure_readers(Path(name))))
            else:
                passed.append(asyncio.run(measure_disk(Path(name), int(case), int(chosen.millions * 1e6))))
    return int(not all(passed))


if __name__ == "__main__":
    sys.exit(main())
