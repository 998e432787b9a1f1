"""docs/dramatiq.md, with a real worker."""

from collections import Counter
from pathlib import Path

import pytest

from sybline.v1 import queues_pb2 as pb
from tests.support.admin_cli import ask
from tests.support.job_apps import serving_jobs

pytestmark = [pytest.mark.integration, pytest.mark.slow]

SEND = """
work.send("parent", "acme")
work.send(account="acme", name="parent")
for name in ("first", "last"):
    debounced.send(name, "acme")
for _ in range(2):
    (work.message("head") | work.message("tail")).run()
"""


async def test_actors_get_tenants_unique_jobs_and_dead_letters_with_errors(tmp_path: Path) -> None:
    async with serving_jobs(tmp_path, "dramatiq_app") as (app, broker, address):
        await app.run(SEND)
        assert await broker.run_now("jobs", job="debounced") == 1
        app.start_worker("dramatiq", "dramatiq_app", "--processes", "1", "--threads", "2")
        await app.wait_until_empty(broker)
        assert Counter(name for (name,) in app.notes("start")) == {"parent": 1, "child": 3, "head": 2, "tail": 2}
        assert (await broker.queue_info("jobs")).max_attempts == 5
        assert app.notes("debounced") == [("last",)]
        [dead] = (await ask(address, "Queues.PeekMessages", pb.PeekMessagesRequest(name="jobs.XQ"))).messages
        assert (dead.group, dead.error) == ("acme", "LookupError: no such account")
        (tmp_path / "repaired").touch()
        await ask(address, "Queues.RedriveMessages", pb.RedriveMessagesRequest(name="jobs.XQ"))
        await app.wait(lambda: app.notes("start").count(("child",)) == 4, "the dead letter runs")
