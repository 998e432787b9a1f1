"""What the Celery transport `sybline://` of 0.11.0 has queued runs under a worker with `setup` over AMQP."""

import asyncio
import signal
from collections.abc import Callable
from pathlib import Path

import pytest

import sybline
from tests.support.cluster import Cluster
from tests.support.granted_users import run_command
from tests.support.job_apps import JobApp
from tests.upgrades.mixed.applications import MODULE, WORKER, grpc_url, running, wait_for_exit

pytestmark = [pytest.mark.integration, pytest.mark.slow]

# The old worker leaves a dead letter, a retry, the second link of a chain, and an orphan.
FOR_THE_OLD_WORKER = """
failing.apply_async(["dead-letter"], task_id="dead-letter")
retried.delay("old-retry")
(work.si("old-head") | work.si("old-tail")).delay()
poison.apply_async(task_id="orphan")
"""
FOR_THE_NEW_WORKER = """
work.apply_async(["plain"], task_id="plain")
work.apply_async(["compressed"], compression="gzip")
work.apply_async(["countdown"], countdown=2)
work.apply_async(["tomorrow"], countdown=86_400, task_id="tomorrow")
retried.delay("retry")
(work.si("head") | work.si("tail")).delay()
"""
QUEUED = ("old-retry", "old-tail", "plain", "compressed", "countdown", "retry", "head", "tail")
BESIDE_THE_NEW_WORKER = """
assert (work.si("late-head") | retried.si("late-tail")).delay().get(interval=0.1) == "late-tail"
"""
RESULTS = """
print(app.AsyncResult("plain").get(), type(app.AsyncResult("orphan").get(propagate=False)).__name__)
"""


@pytest.mark.parametrize("without_setup", ["", "1"], ids=["sender with setup", "sender without setup"])
async def test_tasks_countdowns_dead_letters_and_orphans_outlive_the_transport(
    own_cluster: Callable[..., Cluster], tmp_path: Path, without_setup: str
) -> None:
    await (cluster := own_cluster(members=1, amqp=True)).start_and_wait()
    url = grpc_url(cluster)

    async def send(program: str) -> None:
        arguments = "-c", f"from {MODULE} import *\n{program}"
        with running(tmp_path, "old", *arguments, BROKER_URL=url, WITHOUT_SETUP=without_setup) as sender:
            assert await wait_for_exit(sender) == 0

    async def jobs(line: str) -> str:
        return await asyncio.to_thread(run_command, cluster, "jobs", *line.split())

    async def wait_until_done(*names: str) -> None:
        await app.wait(lambda: {(name, "new") for name in names} <= set(app.notes("done")), f"{names} are done")

    with JobApp(tmp_path, MODULE, cluster.amqp_url(1)) as app:
        await send(FOR_THE_OLD_WORKER)
        with running(tmp_path, "old", "-m", *WORKER, "--pool=solo", BROKER_URL=url) as worker:
            assert await wait_for_exit(worker) == -signal.SIGKILL
        await send(FOR_THE_NEW_WORKER)

        app.start_worker(*WORKER, "--concurrency=1")
        await wait_until_done(*QUEUED)
        assert await app.run(RESULTS) == "plain WorkerLostError"
        await send(BESIDE_THE_NEW_WORKER)

        shown = await jobs("show dead-letter")
        assert "failing('dead-letter')" in shown
        assert "LookupError: no such account" in shown
        assert "scheduled" in await jobs("show tomorrow")
        (tmp_path / "repaired").touch()
        await jobs("retry --job-id=dead-letter --yes")
        await wait_until_done("dead-letter")
        async with sybline.connect(url) as broker:
            await jobs("run-now --job-id=tomorrow --yes")

            async def has_none_due() -> bool:
                info = await broker.queue_info("jobs")
                # Without `setup`, the task itself has its due time, so the worker returns it to the queue.
                return (info.ready, info.leased, info.scheduled) == (0, 0, 1 if without_setup else 0)

            await app.wait(has_none_due, "no task is due")
            assert (await broker.queue_info("jobs-dlq")).ready == 1, "only the orphan stays"
        others = "old-head", "late-head", "late-tail", "dead-letter", *([] if without_setup else ["tomorrow"])
        assert sorted(name for (name,) in app.notes("start")) == sorted((*QUEUED, *others))
