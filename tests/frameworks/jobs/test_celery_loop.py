"""A worker keeps running tasks while one of its own calls waits for the broker."""

import os
from pathlib import Path

import pytest

from tests.support.job_apps import serving_jobs

pytestmark = [pytest.mark.integration, pytest.mark.slow]
WORKER = "celery -A slow_calls_app:app worker -c 4 --without-mingle --without-gossip --without-heartbeat -P"
CASES = [
    ("prefork", {"lost": "FAILURE", "raising": "FAILURE"}),
    ("prefork", {"overdue": "FAILURE"}),
]


@pytest.mark.parametrize(("pool", "fates"), CASES if "JOBS_PYTHON" in os.environ else CASES[:1])
async def test_only_the_result_waits_for_a_key_to_be_freed(tmp_path: Path, pool, fates) -> None:
    states = f"print(*(app.AsyncResult(each).state for each in {fates}))"
    async with serving_jobs(tmp_path, "slow_calls_app") as (app, broker, _):
        await app.run(f"[send(each) for each in {fates}]")
        app.start_worker(*WORKER.split(), pool)
        calls = 1 + ("raising" in fates)  # The main process makes one at a time.
        await app.wait(lambda: len(app.notes("call")) == calls, "the keys are being freed")
        await app.wait(lambda: app.run("print(list_active() <= {'raising'} or '')"), "the other tasks have ended")
        meanwhile = "other.delay().get(30, interval=0.05)"
        assert (await app.run(f"{meanwhile}; {states}")).split() == ["PENDING"] * len(fates)
        (tmp_path / "open").touch()
        await app.wait_until_empty(broker)
        assert (await app.run(states)).split() == list(fates.values())
        assert (await broker.queue_info("jobs-dlq")).ready == len(fates)
        assert len(app.notes("call")) == len(fates)  # A second call could free the key of a later task.

        (tmp_path / "open").unlink()
        await app.run("plain.control.revoke('heard')")
        await app.wait(lambda: len(app.notes("call")) > len(fates), "the revocation is being stored")
        await app.run("other.delay().get(30, interval=0.05)")
