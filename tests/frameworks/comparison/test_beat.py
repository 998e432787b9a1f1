"""One or three schedulers with `setup` do what one does without it."""

from itertools import product
from pathlib import Path

import pytest
import redis

from tests.frameworks.comparison.harness import IS_LONG, Side, compare

pytestmark = [pytest.mark.integration, pytest.mark.slow]

COUNTS = (1, 3) if IS_LONG else (3,)
CASES = [(3, "monitor", "5.7"), (1, "schemas", "5.6")]
if IS_LONG:
    CASES = [(*each, "5.7") for each in product(COUNTS, ("monitor", "schemas"))]
    CASES += [(3, "monitor opentelemetry", "5.6"), (3, "schemas", "5.6")]
CASES += [(2, "monitor by-name idle", "5.7")]  # A `tick` that names its parent, and pages of idle entries.


@pytest.mark.parametrize(("count", "packages", "version"), CASES)
async def test_the_application_sends_each_run_once(tmp_path: Path, count: int, packages: str, version: str) -> None:
    tasks = () if "schemas" in packages else ("job", "once", "singleton")  # Either makes three runs.

    async def scenario(side: Side) -> None:
        shell, celery = side.shell("shell", "beat_app"), ("-m", "celery", "-A", "beat_app")
        await shell.run("prepare()")
        worker = side.start("worker", *celery, "worker", "--pool=solo", "--without-mingle", "--without-gossip")
        beats = [side.start(f"beat{each}", *celery, "beat") for each in range(1 if side.is_plain else count)]

        async def wait_for_ticks() -> None:
            seen = len(side.notes()["_ticks"])
            await side.wait(lambda: all(side.notes()["_ticks"][seen:].count(x.popen.pid) > 3 for x in beats), "ticks")

        await wait_for_ticks()
        await shell.run(f"add_due_entries(*{tasks})")
        await side.wait_for_notes("_ends", 3)
        await wait_for_ticks()
        for each in (*beats, worker):
            await each.stop()
        await shell.run("note_rows()")
        with redis.Redis.from_url(side.environment["REDIS_URL"]) as locks:
            side.note("locks left", locks.dbsize())

    layers = [] if version == "5.7" else [f"celery-{version}"]
    notes = await compare(
        tmp_path,
        scenario,
        with_release=IS_LONG,
        layers=layers,
        packages=["beat", *packages.split()],
    )
    if "schemas" in packages:
        assert sorted(notes["runs of entry job"]) == ["one", "three", "two"]
    else:
        assert notes["Sentry check-ins of once"] == ["in_progress", "ok"]


@pytest.mark.parametrize("count", COUNTS)
async def test_entries_run_on_the_same_days_through_outages_and_switches(tmp_path: Path, count: int) -> None:
    async def scenario(side: Side) -> None:
        await side.shell("months", "beat_months").run("pass")

    notes = await compare(
        tmp_path, scenario, with_release=IS_LONG, layers=["time-machine"], packages=["beat"], schedulers=count
    )
    assert notes["days of every 30 from day 0"] == [0, 30, 60]
    assert notes["days of punctual"] == notes["days of reloaded"] == ["at noon"]
