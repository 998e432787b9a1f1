"""`debounce` and run-now with a real Celery worker."""

from pathlib import Path

import pytest

from tests.support.job_apps import serving_jobs

pytestmark = [pytest.mark.integration, pytest.mark.slow]

SEND = """
results = [debounced.delay(f"{account}{number}/success", account) for number in range(3) for account in "ab"]
assert results[0].get(timeout=1) is None
(debounced.si("head/success", "a") | debounced.si("tail/success", "a")).delay()
group(debounced.si("member/success", "a")).delay()
debounced.delay("a3/success", "a")
plain.apply_async(["reminder/success"], countdown=700 * 86_400)
"""


async def test_only_the_last_call_waits_and_run_now_starts_it_at_once(tmp_path: Path) -> None:
    async with serving_jobs(tmp_path, "celery_app") as (app, broker, _):

        def done() -> list[str]:
            return sorted(name.partition("/")[0] for (name,) in app.notes("done"))

        await app.run(SEND)
        app.start_worker("celery", "-A", "celery_app", "worker", "-P", "solo", "--without-mingle")
        await app.wait(lambda: done() == ["head", "member", "tail"], "the parts of a chain and a group have run")
        assert await broker.run_now("jobs", job="celery_app.debounced") == 2
        assert await broker.run_now("jobs", contains="reminder") == 1
        await app.wait_until_empty(broker)
        assert done() == ["a3", "b2", "head", "member", "reminder", "tail"]
