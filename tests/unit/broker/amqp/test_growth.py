"""The cost of an AMQP method does not grow with the number of consumers on its channel."""

import cProfile
import pstats

import pytest

from tests.support.amqp import Amqp, Channel
from tests.unit.broker.amqp.steps import with_queue


async def calls_to_open(channel: Channel, consumers: int) -> int:
    """Open consumers, and return the number of function calls that the broker made."""
    with cProfile.Profile() as profile:
        for _ in range(consumers - 1):
            channel.send("basic.consume", queue="q", nowait=True)
        await channel.call("basic.consume", queue="q")
    return sum(each[1] for (file, _, _), each in pstats.Stats(profile).stats.items() if "/src/sybline/" in file)


@pytest.mark.slow
async def test_cost_of_opening_consumers_grows_linearly(amqp: Amqp) -> None:
    few = await calls_to_open(await with_queue(amqp), 50)
    assert await calls_to_open(await amqp.channel(), 500) < 12 * few
