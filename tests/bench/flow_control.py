"""`make bench ONLY=flow`: the accuracy and the cost of flow control and unique jobs, on three members."""

import argparse
import asyncio
import statistics
import sys
import tempfile
import time
import warnings
from collections import defaultdict
from collections.abc import AsyncIterator, Iterable
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import pika

import sybline
from sybline import limits
from tests.bench.peers.fleet import run_flow
from tests.bench.peers.scenarios import Setup, tell
from tests.bench.peers.sybline import Sybline
from tests.frameworks.flow_control.bounds import needed_burst
from tests.interop.amqp_suites import brokers
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.installing import build_go_programs
from tests.support.processes import cpu_s
from tests.support.waiting import wait_until

CONSUMERS = 50
RATES = ((1, 12), (20, 6), (500, 6))  # Deliveries per second, and the seconds of the measurement.
IDLE_S = 10
BACKLOG, TENANTS, PREFETCH = 100_000, 8, 100
FLEET_GROUPS, FLEET_PAIRS, FLEET_S = 1_000, 3, 4
TENANTS_S = 20.5
HELD_GROUPS, SETTLE_S = 100_000, 5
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
async def consuming(
    connections: list[sybline.Broker], queue: str, by_group: defaultdict[str, list[float]] | None = None
) -> AsyncIterator[list[float]]:
    """Run consumers on all members, and yield the times of their deliveries. They are also added to `by_group`."""
    times_s: list[float] = []

    async def consume(broker: sybline.Broker) -> None:
        async with broker.consume(queue, prefetch=10) as consumer:
            async for message in consumer:
                times_s.append(time.monotonic())
                if by_group is not None:
                    by_group[message.group].append(times_s[-1])
                message.ack()

    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(consume(connections[each % len(connections)])) for each in range(CONSUMERS)]
        await asyncio.sleep(1)
        yield times_s
        for task in tasks:
            task.cancel()


async def send_all(broker: sybline.Broker, queue: str, options: Iterable[dict[str, str]]) -> None:
    """Publish one message with each of these options."""
    async with broker.publisher() as publisher:
        for number, each in enumerate(options):
            await publisher.send(queue, b"job", **each)
            if number % 10_000 == 0:  # The buffer would take so many small messages that the last ones time out.
                await publisher.flush()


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


async def compare_fleets(directory: Path, options: dict[str, object], flag: str) -> tuple[str, float]:
    """Runs with and without the options alternate on one cluster, so that a drift of the machine affects both."""
    setup, members = Setup(directory, build_go_programs(tell), None), Sybline(Path(sys.executable))
    costs_us: dict[bool, list[float]] = {False: [], True: []}
    try:
        await members.start(directory, setup.tls)
        async with sybline.connect(await members.address(""), ca=setup.tls.ca) as broker:
            await run_flow(members, setup, 1)  # It declares the queue.
            for is_on in list(costs_us) * FLEET_PAIRS:
                await broker.update_queue("flow-1-0", **{name: each * is_on for name, each in options.items()})
                costs_us[is_on].append((await run_flow(members, setup, FLEET_S, *[flag] * is_on))["members_us"])
    finally:
        members.stop()
    plain_us, with_us = map(statistics.median, costs_us.values())
    return f"{with_us / plain_us:.2f} times: {with_us:.0f} µs per message, {plain_us:.0f} without", with_us / plain_us


async def fleet(directory: Path) -> bool:
    figure, ratio = await compare_fleets(directory, {"group_max_unacked": 10}, f"-groups={FLEET_GROUPS}")
    return report(f"CPU time of the fleet with {FLEET_GROUPS:,} fair groups", figure, "1.5", is_met=ratio <= 1.5)


async def unique(directory: Path) -> bool:
    figure, ratio = await compare_fleets(directory, {"unique_until": "ack", "unique_for_ms": 2_000}, "-unique")
    return report("CPU time of the fleet with a unique key on each message", figure, "1.3", is_met=ratio <= 1.3)


async def keys(directory: Path) -> bool:
    """Each key is taken by its message and by its time. Memory is that of a restarted follower, as in `million`."""

    async def has_expired() -> bool:
        return not await read_metric(cluster, 'sybline_queue_unique_keys{queue="jobs"}')

    async with running(directory, SNAPSHOT_THRESHOLD="100") as (cluster, [broker, *_]):
        follower = cluster[await cluster.wait_leader() % len(cluster.members) + 1]
        empty_bytes, term = follower.resident_bytes(), await read_metric(cluster, "sybline_raft_term")
        await broker.create_queue("jobs", max_messages=MILLION, unique_until="ack", unique_for_ms="1h")
        began_s = time.monotonic()
        await send_all(broker, "jobs", ({"unique_key": str(number)} for number in range(MILLION)))
        publish_s = time.monotonic() - began_s
        follower.stop()
        began_s = time.monotonic()
        await cluster.restart(follower.id, deadline_s=DEADLINE_S)
        start_s, each_bytes = time.monotonic() - began_s, (follower.resident_bytes() - empty_bytes) / MILLION
        assert await broker.publish("jobs", b"job", unique_key="0"), "the keys are not taken"
        began_s = time.monotonic()
        await broker.purge("jobs")
        await broker.update_queue("jobs", unique_for_ms=1)
        await wait_until(has_expired, what="the expiry of all keys", deadline_s=DEADLINE_S, poll_s=0.5)
        expiry_s, elections = time.monotonic() - began_s, await read_metric(cluster, "sybline_raft_term") - term
    is_small = report(
        "A million unique keys, with both options", f"{each_bytes:.0f} bytes each", "100", is_met=each_bytes <= 100
    )
    what = f"Published in {publish_s:.0f} s, loaded by a member in {start_s:.0f} s, expired in {expiry_s:.0f} s"
    return report(what, f"{elections:.0f} elections", "none", is_met=not elections) and is_small


async def tenants(directory: Path) -> bool:
    """The bound counts from the request that resumes the queue, as in `rates`."""
    by_group: defaultdict[str, list[float]] = defaultdict(list)
    async with running(directory) as (_, connections):
        broker = connections[0]
        await broker.create_queue("tenants", group_rate_limit=1, paused=True)
        await send_all(broker, "tenants", ({"group": str(each % FLEET_GROUPS)} for each in range(30 * FLEET_GROUPS)))
        async with consuming(connections, "tenants", by_group):
            began_s = time.monotonic()
            await broker.update_queue("tenants", paused=False)
            await asyncio.sleep(TENANTS_S)
            bound = FLEET_GROUPS * (2 + time.monotonic() - began_s)
    above = sum(needed_burst([(began_s, at_s) for at_s in each], 1) > 2 for each in by_group.values())
    share = sum(map(len, by_group.values())) / bound
    figure = f"{share:.3f} of the bound together; {above} groups above theirs"
    return report(f"{FLEET_GROUPS:,} groups at 1/s each", figure, "0.95 to 1", is_met=share >= 0.95 and not above)


async def held(directory: Path) -> bool:
    """Each group has a message that waits. The same backlog first waits for a pause of the whole queue, for comparison.

    Even an idle member checks its log and its state, at a cost that grows with both.
    """

    async def measure_idle() -> tuple[float, float]:
        pids = [each.process.pid for each in cluster.members.values()]
        index, used_s = await read_metric(cluster, "sybline_raft_applied_index"), sum(map(cpu_s, pids))
        await asyncio.sleep(IDLE_S)
        used_s = sum(map(cpu_s, pids)) - used_s
        return await read_metric(cluster, "sybline_raft_applied_index") - index, used_s

    async def is_held() -> bool:
        info = await broker.queue_info("held")
        return (info.ready, info.blocked, info.leased) == (HELD_GROUPS, HELD_GROUPS, 0)

    async with running(directory) as (cluster, connections):
        broker, paused = connections[0], limits.GROUP_EXCEPTIONS_MAX
        await broker.create_queue("held", max_messages=MILLION, group_rate_limit="1/h", group_rate_burst=1)
        async with consuming(connections, "held"):
            for first in range(0, paused, 100):
                await asyncio.gather(*(broker.update_group("held", str(first + n), paused=True) for n in range(100)))
            await broker.update_queue("held", paused=True)
            numbers = [*range(HELD_GROUPS), *range(paused, HELD_GROUPS)]
            await send_all(broker, "held", ({"group": str(each)} for each in numbers))
            await asyncio.sleep(SETTLE_S)
            _, paused_s = await measure_idle()
            await broker.update_queue("held", paused=False)
            await wait_until(is_held, what="the first delivery of each group", deadline_s=DEADLINE_S, poll_s=0.5)
        await asyncio.sleep(SETTLE_S)
        async with consuming(connections, "held"):
            entries, held_s = await measure_idle()
    figure = f"{entries:.0f} log entries, {held_s:.2f} s of CPU time in {IDLE_S} s; {paused_s:.2f} s if all is paused"
    what = f"{HELD_GROUPS:,} groups that are paused or wait for an hourly rate"
    return report(what, figure, "none, and no work per group", is_met=not entries and held_s < paused_s + 0.1)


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
        await send_all(broker, "tenants", ({"group": str(number)} for number in range(MILLION)))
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
    parts = {each.__name__: each for each in (rates, idle, fairness, fleet, million, unique, keys, tenants, held)}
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
