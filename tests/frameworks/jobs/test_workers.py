"""The short form of `make test SUITE=workers`: real workers behind a balancer, through restarts and a deleted job."""

from pathlib import Path

import pytest

from sybline.util.operating_system import IS_LINUX
from tests.frameworks.workers import events
from tests.frameworks.workers.fleet import running_fleet
from tests.frameworks.workers.kinds import KINDS
from tests.support.cluster import STEADY
from tests.support.needs import missing

pytestmark = pytest.mark.integration

CHOSEN = ("celery-prefork-tutorial", "celery-prefork-setup", "get-loop", "process-pool")


async def test_jobs_start_once_through_a_stop_a_rolling_restart_and_a_deletion(tmp_path: Path) -> None:
    if not IS_LINUX:
        missing("several loopback addresses")
    async with running_fleet(tmp_path, [KINDS[name] for name in CHOSEN], settings=STEADY) as fleet:
        await events.stop_member(fleet, 2)  # It serves the first worker's events, and not its tasks.
        await events.restart_all_in_turn(fleet)
        await events.delete_job(fleet)
