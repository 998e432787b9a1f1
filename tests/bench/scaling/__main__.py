"""`make bench ONLY=scaling`: checks that a message costs the same with ten times the backlog or the consumers."""

import argparse
import asyncio
import sys
import time
from contextlib import AsyncExitStack

from sybline import limits
from tests.bench.report import Report, ratio
from tests.bench.scaling import alarm, backlogs, consumers, memory
from tests.bench.scaling.meter import DEADLINE_S, Cost, Meter, connect, metered_member, read_figure

RESTART_GROWTH_MAX = 1.25
TURNS = 10
ROWS_AT_ONCE = 5  # Each takes about 1.5 GB of disk space.
MESSAGES = 2_000  # Beside idle consumers.
IDLE_S = 20.0  # A multiple of the periods in which a member checks and reports its consumers.
COLUMNS = ("CPU, µs", "at 10×", "ratio", "bytes read", "at 10×", "ratio")  # noqa: RUF001 - the sign is meant
report = Report(lambda line: print(line, flush=True))


def compare(small: Cost, large: Cost) -> list[str]:
    pairs = (small.work, large.work), (small.read_bytes, large.read_bytes)
    return [cell for few, many in pairs for cell in (f"{few:,.0f}", f"{many:,.0f}", ratio(many, few))]


async def fill_and_restart(meter: Meter, feature: backlogs.Feature, jobs: int, lock: asyncio.Lock) -> tuple[int, int]:
    """Return the KiB of the running member with this backlog, and those at the peak of its restart."""
    async with connect(meter.member) as broker:
        async with lock:  # A slower publisher would scatter the delays less.
            await backlogs.fill(broker, "jobs", feature, jobs)
        await backlogs.wait_until_due(broker, "jobs", feature)
    running_kib = meter.resident_kib()
    meter.member.kill()
    await meter.cluster.restart(deadline_s=DEADLINE_S)
    return running_kib, await meter.measure_start_peak_kib()


async def deliver_in_turns(meters: dict[int, Meter], feature: backlogs.Feature) -> list[Cost]:
    """Return the cost of a delivery for each size. The members take turns, because a busy machine raises CPU times."""
    costs = {jobs: Cost() for jobs in meters}
    read_bytes = {jobs: read_figure(meter.member, "io", "rchar") for jobs, meter in meters.items()}
    async with AsyncExitStack() as stack:
        consumers = {}
        for jobs, meter in meters.items():
            broker = await stack.enter_async_context(connect(meter.member))
            consumers[jobs] = await stack.enter_async_context(backlogs.consume(broker, "jobs", feature))
        for _ in range(TURNS):
            for jobs, meter in meters.items():
                share = jobs // backlogs.DELIVERED_SHARE
                async with meter.measure(share) as part:
                    await backlogs.deliver(consumers[jobs], share // TURNS)
                costs[jobs].add(part)
    for jobs, meter in meters.items():  # A member also reads between its turns, to fill the prefetch.
        in_total = read_figure(meter.member, "io", "rchar") - read_bytes[jobs]
        costs[jobs].read_bytes = in_total / (jobs // backlogs.DELIVERED_SHARE)
    return list(costs.values())


async def compare_features(names: list[str], jobs: int) -> bool:
    """Prepare these rows together, because that is mostly waiting for delays and scrubs. Then measure one at a time."""
    are_met, filling, sizes = True, asyncio.Lock(), (jobs // 10, jobs)
    async with AsyncExitStack() as stack:
        rows = {name: {size: await stack.enter_async_context(metered_member()) for size in sizes} for name in names}
        async with asyncio.TaskGroup() as tasks:
            prepared = {
                (name, size): tasks.create_task(fill_and_restart(meter, backlogs.FEATURES[name], size, filling))
                for name, meters in rows.items()
                for size, meter in meters.items()
            }
        for name, meters in rows.items():
            small, large = await deliver_in_turns(meters, backlogs.FEATURES[name])
            for meter in meters.values():  # Its compaction would run beside the next row.
                meter.member.kill()
            running_kib, peak_kib = prepared[name, jobs].result()
            is_met = large.is_flat_beside(small) and large.read_bytes <= backlogs.READ_BYTES_MAX
            is_met &= peak_kib <= RESTART_GROWTH_MAX * running_kib
            report.row(name, *compare(small, large), running_kib // 1024, peak_kib // 1024, "" if is_met else "MISSED")
            are_met &= is_met
    return are_met


async def compare_backlogs(names: list[str], jobs: int) -> bool:
    report.table(f"{jobs // 10:,} and {jobs:,} jobs", *COLUMNS, "running, MiB", "restart, MiB", "")
    starts = range(0, len(names), ROWS_AT_ONCE)
    return all([await compare_features(names[at : at + ROWS_AT_ONCE], jobs) for at in starts])


async def deliver_beside(crowd: consumers.Crowd, counts: tuple[int, int]) -> tuple[list[Cost], list[float]]:
    """Return the cost of a message beside each number of consumers, and the member's CPU time per idle second.

    The first excludes the second, which would otherwise weigh more on a slower disk or a busier machine.
    """
    async with AsyncExitStack() as stack:
        meters = [await stack.enter_async_context(metered_member()) for _ in counts]
        channels = [
            await stack.enter_async_context(consumers.gathered(meter, "jobs", crowd, count))
            for meter, count in zip(meters, counts, strict=True)
        ]
        costs, idle_us = (
            [Cost() for _ in counts],
            await asyncio.gather(*(each.idle_us_per_s(IDLE_S) for each in meters)),
        )
        for _ in range(TURNS):
            for meter, channel, cost, us_per_s in zip(meters, channels, costs, idle_us, strict=True):
                began_s = time.monotonic()
                async with meter.measure(MESSAGES) as part:
                    await consumers.deliver(channel, "jobs", MESSAGES // TURNS)
                part.work -= us_per_s * (time.monotonic() - began_s) / MESSAGES
                cost.add(part)
        return costs, idle_us


async def compare_crowds(names: list[str], most: int) -> bool:
    report.table(f"{most // 10:,} and {most:,} consumers", *COLUMNS, "idle, cores", COLUMNS[1], "")
    are_met = True
    for name in names:
        (few, many), idle_us = await deliver_beside(consumers.CROWDS[name], (most // 10, most))
        is_met = many.is_flat_beside(few)
        report.row(name, *compare(few, many), *(f"{each / 1e6:.2f}" for each in idle_us), "" if is_met else "MISSED")
        are_met &= is_met
    return are_met


async def compare_memory(letters: int) -> bool:
    running_kib, *peaks_kib = await memory.measure_peaks(letters)
    is_met = max(peaks_kib) <= RESTART_GROWTH_MAX * running_kib
    report.table("dead letters", "limit, MiB", "running", "restart", "restart and snapshot", "")
    sizes = (each // 1024 for each in (running_kib, *peaks_kib))
    report.row(f"{letters:,}", memory.LIMIT_BYTES // limits.MIB, *sizes, "" if is_met else "MISSED")
    return is_met


async def main() -> int:
    known = [*backlogs.FEATURES, *consumers.CROWDS, "memory", "alarm", "idle-grpc"]
    parser = argparse.ArgumentParser(prog="python -m tests.bench.scaling", description=__doc__)
    parser.add_argument("--only", nargs="+", choices=known, default=known)
    parser.add_argument("--jobs", type=int, default=1_000_000, help="the larger backlog")
    arguments, are_met = parser.parse_args(), True
    if names := [each for each in arguments.only if each in backlogs.FEATURES]:
        are_met &= await compare_backlogs(names, arguments.jobs)
        report.say("")
    if names := [each for each in arguments.only if each in consumers.CROWDS]:
        are_met &= await compare_crowds(names, limits.QUEUES_MAX)
        report.say("")
    if "memory" in arguments.only:
        are_met &= await compare_memory(arguments.jobs)
        report.say("")
    if "alarm" in arguments.only:
        await alarm.run(report)
        report.say("")
    if "idle-grpc" in arguments.only:
        async with metered_member() as meter:
            report.say(f"An idle gRPC consumer: {await consumers.idle_grpc_consumer_us(meter, 500):.0f} µs per second")
    return 0 if are_met else 1


if __name__ == "__main__":
    sys.exit(asyncio.run(main()))
