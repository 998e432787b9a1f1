"""A dramatiq application does the same with `SyblineBroker` and `RabbitmqBroker`, apart from the manual's table."""

from itertools import product
from pathlib import Path

import pytest

from tests.frameworks.comparison import events
from tests.frameworks.comparison.events import Fleet
from tests.frameworks.comparison.harness import IS_LONG, Side, compare

pytestmark = [pytest.mark.integration, pytest.mark.slow]

SLOTS = 2
POOLS = {
    "fork": "-m dramatiq",
    "spawn": "-m dramatiq --use-spawn",
    "gevent": "-m gevent.monkey --module dramatiq",
}
TRACED = ("backlog", "fork", True)
SHORT = [("backlog", "spawn", False), ("mixed_releases", "fork", False), TRACED]
LONG = [*product((event.__name__ for event in events.ALL), POOLS, [False]), TRACED]


@pytest.mark.parametrize(("name", "pool", "is_traced"), LONG if IS_LONG else SHORT)
async def test_an_application_does_the_same_with_our_broker(
    tmp_path: Path, name: str, pool: str, is_traced: bool
) -> None:
    event = getattr(events, name)
    command = f"{POOLS[pool]} dramatiq_app --processes=1 --threads={SLOTS}".split()

    async def scenario(side: Side) -> None:
        fleet = Fleet(side, "dramatiq_calls", command, SLOTS, "default", "default.XQ")
        fleet.faults = ("failing", "overdue", "unknown")
        await side.use_grants("--dramatiq=default")
        await event(fleet)
        await fleet.finish()

    query = f"?heartbeat={events.HEARTBEAT_S}" if event in events.WITH_SHORT_HEARTBEATS else ""
    with_release = IS_LONG or (name == "backlog" and not is_traced)
    await compare(tmp_path, scenario, with_release=with_release, query=query, is_traced=is_traced)
