"""A project's pool, its monitor, its runbook and its tests work with `setup` as they do without."""

import re
import shutil
import sys
from pathlib import Path
from urllib.parse import quote, urlsplit

import pytest

from sybline.v1.queues_pb2 import PeekMessagesRequest
from tests.frameworks.comparison import environments
from tests.frameworks.comparison.harness import CURRENT, Side, _open_side, compare
from tests.support.admin_cli import ask
from tests.support.cluster import ADMIN, ADMIN_PASSWORD

pytestmark = [pytest.mark.integration, pytest.mark.slow]

PROGRAM = Path(sys.executable).with_name("sybline")
CELERY = ("-m", "celery", "-A", "monitored_app")
WORKER = (*CELERY, "worker", "--task-events", "--concurrency=1", "--without-mingle", "--without-gossip")


async def run(side: Side, name: str, *arguments: str) -> None:
    (process := side.start(name, *arguments)).is_stopping = True
    assert await process.stop() == 0


def url_of(side: Side) -> str:
    return f"sybline://{ADMIN}:{quote(ADMIN_PASSWORD)}@{side.cluster.addresses[0]}"


async def test_a_pool_that_replaces_celerys_tracer_runs_its_coroutines(tmp_path: Path) -> None:
    async def scenario(side: Side) -> None:
        side.environment["CELERY_CUSTOM_WORKER_POOL"] = "celery_aio_pool.pool:AsyncIOPool"
        side.start("worker", *WORKER, "--pool=custom")
        await side.shell("shell", "monitored_app").run("notify.apply_async(task_id='coroutine')")
        await side.wait_for_notes("_end of coroutine")

    notes = await compare(tmp_path, scenario)
    assert (len(notes["runs of coroutine"]), notes["consumer imported before the pool"]) == (1, [False])


async def test_own_options_of_apply_async_reach_the_request_as_nautobot_needs(tmp_path: Path) -> None:
    """Plain Celery drops them over AMQP, so there is nothing to compare with."""
    async with _open_side(tmp_path, CURRENT, (), CURRENT) as side:
        side.environment["OPTIONS"] = "{}"
        side.start("worker", "-m", "celery", "-A", "options_app", "worker", "--concurrency=1", "--without-mingle")
        await side.shell("shell", "options_app").run("send()")
        await side.wait_for_notes("options", 3)
        sent = {"nautobot_job_user_id": "7", "nautobot_job_profile": False}
        assert dict(side.notes()["options"]) == dict.fromkeys(("now", "later", "by name"), sent)


async def test_failures_have_their_events_and_causes_and_a_purge_can_spare_countdowns(tmp_path: Path) -> None:
    async def scenario(side: Side) -> None:
        async def peek(queue: str):
            return (
                await ask(side.cluster.addresses[0], "Queues.PeekMessages", PeekMessagesRequest(name=queue))
            ).messages

        async def has_dead_letters() -> bool:
            return len(await peek("celery-dlq")) == 3

        side.start("worker", *WORKER)
        shell = side.shell("shell", "monitored_app")
        await shell.run("sync.apply_async([0], countdown=3600, task_id='tomorrow')")
        await shell.run("[sync.apply_async([n], task_id=f'sync {n}') for n in (0, 1)]")
        await shell.run("refuse.apply_async(task_id='refuse')")
        await side.wait_for_notes("_end of refuse")
        if not side.is_plain:
            await side.wait(has_dead_letters, "the dead letters")
            for each in await peek("celery-dlq"):
                for cause in re.findall(r"in read_address \(cause: (\w+)", "".join(each.frames)):
                    side.note(f"cause of {each.job_id}", cause)
        await shell.run("app.control.purge()")
        side.note("countdowns after celery purge", [each.job_id for each in await peek("celery")].count("tomorrow"))

    notes = await compare(tmp_path, scenario)
    assert (notes["cause of sync 0"], notes["events of refuse"][-1]) == (["KeyError"], "task-rejected")
    assert notes["countdowns after celery purge"] == [1]


@pytest.mark.parametrize("source", ["program", "url"])
async def test_fixtures_run_routed_tasks_under_frozen_clocks_with_only_the_client(tmp_path: Path, source: str) -> None:
    async def scenario(side: Side) -> None:
        side.environment["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
        if source == "url":
            amqp_address = urlsplit(side.cluster.amqp_url(1)).netloc.rpartition("@")[2]
            side.environment |= {"SYBLINE_TEST_URL": url_of(side), "SYBLINE_TEST_AMQP_ADDRESS": amqp_address}
        else:
            side.environment["PATH"] = f"{environments.python().parent}:{PROGRAM.parent}"
        shutil.copy(Path(__file__).with_name("programs") / "project_tests.py", side.directory / "test_project.py")
        chosen = "real-True" if source == "url" else "not real"
        await run(side, "pytest", "-m", "pytest", "-q", "--tb=short", "--basetemp=base", "-k", chosen)

    assert len(await compare(tmp_path, scenario, layers=["time-machine"])) == (1 if source == "url" else 6)
