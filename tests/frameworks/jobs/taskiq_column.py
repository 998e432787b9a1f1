"""The features for jobs of taskiq, with a real worker. `make test SUITE=jobs` installs taskiq and runs this."""

from pathlib import Path

from tests.support.job_apps import serving_jobs


async def test_unique_task_has_a_tenant_and_keeps_its_retries(tmp_path: Path) -> None:
    async with serving_jobs(tmp_path, "taskiq_app") as (app, broker, _):
        await app.run("import asyncio; asyncio.run(send())")
        await broker.update_group("taskiq", "acme", paused=True)
        assert ((info := await broker.queue_info("taskiq")).ready, info.blocked) == (1, 1)
        await broker.update_group("taskiq", "acme", paused=False)
        app.start_worker("taskiq", "worker", "taskiq_app:broker", "--workers", "1")
        await app.wait_until_empty(broker, "taskiq")
        assert len(app.notes("start")) == 3
        assert not (await broker.queue_info("taskiq.dead_letter")).ready
