"""Once a worker has seen a flood of unknown tasks, no backlog of them stands before known ones, as without `setup`."""

import asyncio
from pathlib import Path

import pytest

from tests.frameworks.comparison.events import Fleet
from tests.frameworks.comparison.harness import IS_LONG, Side, compare

pytestmark = [pytest.mark.integration, pytest.mark.slow]

# Without `spread_unknown`, a worker must copy all tasks in a minute. A busy machine copies about 30 in a second.
FLOODS = [(600, False), *([(3_000, True)] if IS_LONG else [])]
WORKER = "-m celery -A celery_app worker -n {name} --without-mingle --without-gossip --concurrency=1"


@pytest.mark.parametrize(("tasks", "spreads"), FLOODS)
async def test_known_tasks_do_not_wait_behind_unknown_ones(tmp_path: Path, tasks: int, spreads: bool) -> None:
    async def scenario(side: Side) -> None:
        fleet = Fleet(side, "celery_calls", WORKER.split(), 1, "celery", "celery-dlq")
        sender = await fleet.send()
        await sender.run(f"group(app.signature('unknown') for _ in range({tasks})).delay(ignore_result=True)")
        await fleet.start_workers()
        for _ in range(4):
            await sender.run("add.delay(1, 1).get()")
            side.note("unknown tasks form a backlog", (await side.broker.queue_info("celery")).ready > tasks / 10)
            await asyncio.sleep(0.5)  # Their first delay is a second.
        side.note("exit codes", await fleet.workers[0].stop())
        info = await side.broker.queue_info("celery")
        assert info.ready + info.scheduled + info.leased == (0 if side.is_plain else tasks)

    await compare(tmp_path, scenario, unknown_wait_ms=900_000, setup={"spread_unknown": spreads})
