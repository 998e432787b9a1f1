"""Every kind of worker through every event: `make test SUITE=workers`.

`tests/frameworks/jobs/test_workers.py` is the short form.

WORKERS_ONLY, a regular expression, chooses some kinds for the events.
"""

import os
import re
from functools import partial
from pathlib import Path

import pytest

from tests.frameworks.workers import events
from tests.frameworks.workers.fleet import running_fleet
from tests.frameworks.workers.kinds import CELERY_SETUP, KINDS, SYBLINE_BROKER
from tests.support.cluster import started_by_forks

pytestmark = pytest.mark.integration

EVENTS = {  # The longest are first.
    "hang": partial(events.fail_each_member, failure=events.hang),
    "partition": partial(events.fail_each_member, failure=events.partition),
    "kill": partial(events.fail_each_member, failure=events.kill),
    "frozen_worker": events.freeze_workers,
    "silent_path": events.silence_paths,
    "outage": events.stop_everything,
    "sigterm": events.stop_each_member,
    "rolling_restart": events.restart_all_in_turn,
    "scale_down": events.scale_down,
    "dead_worker": events.kill_workers,
    "deleted_job": events.delete_job,
}


@pytest.mark.parametrize("event", EVENTS)
async def test_jobs_start_as_often_as_the_manual_says(event: str, tmp_path: Path) -> None:
    kinds = [each for name, each in KINDS.items() if re.search(os.environ.get("WORKERS_ONLY", ""), name)]
    assert kinds, f"WORKERS_ONLY matches none of {list(KINDS)}"
    with started_by_forks():
        async with running_fleet(tmp_path, kinds, partitions=event == "partition") as fleet:
            await EVENTS[event](fleet)


async def test_restarts_with_default_settings_repeat_no_long_job_and_idle_no_slot(tmp_path: Path) -> None:
    kinds = [each for each in KINDS.values() if each.column in (CELERY_SETUP, SYBLINE_BROKER)]
    with started_by_forks():
        async with running_fleet(tmp_path, kinds, has_defaults=True) as fleet:
            await events.restart_beside_long_jobs(fleet)
