"""`make bench-flow`: the accuracy and the cost of flow control, on three members."""

import argparse
import asyncio
import statistics
import sys
import tempfile
import time
import warnings
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import pika

import sybline
from tests.amqp_suites import brokers
from tests.bench.peers.fleet import run_flow
from tests.bench.peers.installing import build_go_programs
from tests.bench.peers.scenarios import Setup, tell
from tests.bench.peers.sybline import Sybline
from tests.flow_control.bounds import needed_burst
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.waiting import wait_until

CONSUMERS = 50
RATES = ((1, 12), (20, 6), (500, 6))  # Deliveries per second, and the seconds of the measurement.
IDLE_S = 10
BACKLOG, TENANTS, PREFETCH = 100_000, 8, 100
FLEET_GROUPS, FLEET_PAIRS, FLEET_S = 1_000, 3, 4
MILLION = 1_000_000
DEADLINE_S = 600


def report(what: str, figure: str, aim: str, *, is_met: bool = True) -> bool:
    print(f"| {what} | {figure} | {aim}{'' if is_met else ': MISSED'} |", flush=True)
    return is_met


@asynccontextmanager
async def running(directory: Path, **settings: str) -> AsyncIterator[tuple[Cluster, list[sybline.Broker]]]:
    """Yield a cluster, and a connection to each member, the leader first."""
    async with AsyncExitStack() as stack:
        cluster = stack.enter_context(Cluster(directory, settings=settings))
        leader = await cluster.start_and_wait()
        members = sorted(cluster.members.values(), key=lambda each: each.id != leader)
        connecting = (sybline.connect(each.address, username=ADMIN, password=ADMIN_PASSWORD) for each in members)
        yield cluster, [await stack.enter_async_context(each) for each in connecting]


async def read_metric(cluster: Cluster, name: str) -> float:
    return max([(await cluster.metrics(each))[name] for each in cluster.members])


@asynccontextmanager
async def consuming(connections: list[sybline.Broker], queue: str) -> AsyncIterator[list[float]]:
    """Run consumers on all members, and yield the times of their deliveries."""
    times_s: list[float] = []

    async def consume(broker: sybline.Broker) -> None:
        async with broker.consume(queue, prefetch=10) as consumer:
            async for message in consumer:
                times_s.append(time.monotonic())
                message.ack()

    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(consume(connections[each % len(connections)])) for each in range(CONSUMERS)]
        await asyncio.sleep(1)
        yield times_s
        for task in tasks:
            task.cancel()


async def rates(directory: Path) -> bool:
    """The bound counts from the request that resumes the queue, because no lease is earlier than that."""
    is_met = True
    async with running(directory) as (_, connections):
        broker = connections[0]
        for per_s, seconds in RATES:
            await broker.create_queue(queue := f"rate-{per_s}", rate_limit=per_s, paused=True)
            await broker.publish_many(queue, [bytes(100)] * per_s * (seconds + 10))
            async with consuming(connections, queue) as times_s:
                began_s = time.monotonic()
                await broker.update_queue(queue, paused=False)
                await asyncio.sleep(seconds)
            burst = max(2, per_s)
            is_within = needed_burst([(began_s, at_s) for at_s in times_s], per_s) <= burst
            share = (len(times_s) - burst) / (times_s[-1] - began_s) / per_s
            figure = f"{share:.3f} of the limit; {'never' if is_within else 'at times'} above the bound"
            is_met &= report(
                f"{per_s}/s with {CONSUMERS} consumers", figure, "0.95 to 1", is_met=is_within and share >= 0.95
            )
    return is_met


async def idle(directory: Path) -> bool:
    async with running(directory) as (cluster, connections):
        for queue in ("paused", "empty"):
            await connections[0].create_queue(
                queue, paused=queue == "paused", rate_limit=20, max_unacked=5, group_max_unacked=2
            )
        await connections[0].publish_many("paused", [b"job"] * 1_000)
        async with consuming(connections, "paused"), consuming(connections, "empty"):
            before = await read_metric(cluster, "sybline_raft_applied_index")
            await asyncio.sleep(IDLE_S)
            entries = await read_metric(cluster, "sybline_raft_applied_index") - before
    what = f"A paused and an empty limited queue, {CONSUMERS} consumers each"
    return report(what, f"{entries:.0f} log entries in {IDLE_S} s", "none", is_met=not entries)


def wait_behind_backlog(name: str, directory: Path) -> tuple[int, float]:
    """Return the place of a new group's message among the deliveries, and its wait once a consumer starts."""
    with (
        brokers.BROKERS[name](directory / name) as broker,
        pika.BlockingConnection(pika.URLParameters(f"{broker.urls[-1]}?heartbeat=0")) as connection,
    ):
        channel = connection.channel()
        channel.queue_declare(
            "fair", durable=True, arguments={"x-queue-type": "quorum", "x-group-max-unacked": PREFETCH}
        )
        for group in [*(str(number * TENANTS // BACKLOG) for number in range(BACKLOG)), "new"]:
            channel.basic_publish("", "fair", group.encode(), pika.BasicProperties(headers={"x-sybline-group": group}))
        ends_s = time.monotonic() + DEADLINE_S
        while channel.queue_declare("fair", passive=True).method.message_count <= BACKLOG:
            assert time.monotonic() < ends_s, "the broker has not stored the backlog"
            time.sleep(0.2)
        channel.basic_qos(prefetch_count=PREFETCH)
        began_s = time.monotonic()
        for place, (method, _, body) in enumerate(channel.consume("fair", inactivity_timeout=DEADLINE_S), 1):
            if body == b"new":
                return place, time.monotonic() - began_s
            channel.basic_ack(method.delivery_tag)
    raise AssertionError("the consumer was cancelled")


async def fairness(directory: Path) -> bool:
    place, wait_s = await asyncio.to_thread(wait_behind_backlog, "sybline", directory)
    what, figure = f"A new group behind {BACKLOG:,} messages of {TENANTS} groups", "delivery {:,}, after {:.2f} s"
    is_met = report(what, figure.format(place, wait_s), "two rounds", is_met=place <= 2 * TENANTS + 1)
    report(
        "The same on one RabbitMQ node",
        figure.format(*await asyncio.to_thread(wait_behind_backlog, "rabbitmq", directory)),
        "",
    )
    return is_met


async def fleet(directory: Path) -> bool:
    """Runs with and without groups alternate on one cluster, so that a drift of the machine affects both."""
    setup, members = Setup(directory, build_go_programs(tell), None), Sybline(Path(sys.executable))
    costs_us: dict[int, list[float]] = {0: [], FLEET_GROUPS: []}
    try:
        await members.start(directory, setup.tls)
        async with sybline.connect(await members.address(""), ca=setup.tls.ca) as broker:
            await run_flow(members, setup, 1)  # It declares the queue.
            for groups in list(costs_us) * FLEET_PAIRS:
                await broker.update_queue("flow-1-0", group_max_unacked=10 * bool(groups))
                costs_us[groups].append((await run_flow(members, setup, FLEET_S, f"-groups={groups}"))["members_us"])
    finally:
        members.stop()
    plain_us, fair_us = map(statistics.median, costs_us.values())
    figure = f"{fair_us / plain_us:.2f} times: {fair_us:.0f} µs per message, {plain_us:.0f} without"
    return report(
        f"CPU time of the fleet with {FLEET_GROUPS:,} fair groups", figure, "1.5", is_met=fair_us <= 1.5 * plain_us
    )


async def million(directory: Path) -> bool:
    """Memory is that of a restarted follower, which has no bodies in its caches."""

    async def has_swept() -> bool:
        before = await read_metric(cluster, "sybline_raft_applied_index")
        await asyncio.sleep(1)
        return before == await read_metric(cluster, "sybline_raft_applied_index")

    async with running(directory, SNAPSHOT_THRESHOLD="300") as (cluster, [broker, *_]):
        follower = cluster[await cluster.wait_leader() % len(cluster.members) + 1]
        empty_bytes = follower.resident_bytes()
        await broker.create_queue("tenants", max_messages=MILLION, group_max_unacked=1)
        async with broker.publisher() as publisher:
            for number in range(MILLION):
                await publisher.send("tenants", b"job", group=str(number))
                if number % 10_000 == 0:  # The buffer would take so many small messages that the last ones time out.
                    await publisher.flush()
        term, began_s = await read_metric(cluster, "sybline_raft_term"), time.monotonic()
        await broker.update_queue("tenants", group_max_unacked=2)
        await wait_until(has_swept, what="the end of the sweep", deadline_s=DEADLINE_S)
        sweep_s = time.monotonic() - began_s
        follower.stop()
        began_s = time.monotonic()
        await cluster.restart(follower.id, deadline_s=DEADLINE_S)
        start_s, each_bytes = time.monotonic() - began_s, (follower.resident_bytes() - empty_bytes) / MILLION
        elections = await read_metric(cluster, "sybline_raft_term") - term
    is_small = report(
        "A million groups", f"{each_bytes:.0f} bytes each, with its message", "350", is_met=each_bytes <= 350
    )
    what = f"Their limit changes in {sweep_s:.0f} s, and a member loads them in {start_s:.0f} s"
    return report(what, f"{elections:.0f} elections", "none", is_met=not elections) and is_small


def main() -> int:
    parts = {each.__name__: each for each in (rates, idle, fairness, fleet, million)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("only", nargs="*", help=f"some of: {' '.join(parts)}")
    chosen = parser.parse_args().only or parts
    if unknown := set(chosen) - set(parts):
        parser.error(f"unknown: {' '.join(sorted(unknown))}")
    warnings.filterwarnings("ignore", "BlockingConnection is deprecated")
    print("| | Measured | Aim |\n| --- | --- | --- |")
    is_met = True
    for name in chosen:
        with tempfile.TemporaryDirectory() as directory:
            is_met &= asyncio.run(parts[name](Path(directory)))
    return int(not is_met)


if __name__ == "__main__":
    sys.exit(main())
