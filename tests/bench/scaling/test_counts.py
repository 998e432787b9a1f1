"""The short form of `make bench ONLY=scaling`: small sizes and small caches, and function calls instead of CPU time."""

import pytest

from tests.bench.scaling import backlogs, consumers
from tests.bench.scaling.meter import GROWTH_MAX, connect, metered_member

pytestmark = pytest.mark.slow
SIZES = (200, 2_000)


async def test_a_delivery_takes_the_same_calls_and_few_bytes_in_ten_times_the_backlog() -> None:
    missed = {}
    async with metered_member(counts_calls=True) as meter, connect(meter.member) as broker:
        for number, feature in enumerate(backlogs.FEATURES.values()):
            for jobs in SIZES:
                await backlogs.fill(broker, f"jobs-{number}-{jobs}", feature, jobs, per_entry=50)
        for number, (name, feature) in enumerate(backlogs.FEATURES.items()):
            costs = []
            for jobs in SIZES:
                await backlogs.wait_until_due(broker, f"jobs-{number}-{jobs}", feature)
                consumer = backlogs.consume(broker, f"jobs-{number}-{jobs}", feature, prefetch=10)
                async with meter.measure(share := jobs // backlogs.DELIVERED_SHARE) as cost, consumer:
                    await backlogs.deliver(consumer, share)
                costs.append(cost)
            print(name, *costs)
            # The cache holds a part of the small backlog, so the bytes have a bound of their own.
            if costs[1].work > GROWTH_MAX * costs[0].work or costs[1].read_bytes > backlogs.READ_BYTES_MAX:
                missed[name] = costs
    assert not missed


async def test_a_message_takes_the_same_calls_beside_ten_times_the_idle_consumers() -> None:
    missed = {}
    async with metered_member(counts_calls=True) as meter:
        for name, crowd in consumers.CROWDS.items():
            costs = []
            for count in (30, 300):
                queue, rounds = f"{count}-{name}", []
                async with consumers.gathered(meter, queue, crowd, count) as channel:
                    for _ in range(4):
                        async with meter.measure(20) as cost:
                            await consumers.deliver(channel, queue, 20)
                        rounds.append(cost)
                # A timer that visits every consumer can fall into one round, but a message's own cost is in each.
                costs.append(min(rounds, key=lambda each: each.work))
            few, many = costs
            print(name, few, many)
            if many.work > GROWTH_MAX * few.work:
                missed[name] = few, many
    assert not missed
