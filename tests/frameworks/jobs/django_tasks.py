"""The section on Django's own tasks in docs/jobs.md, with a real worker.

`make test SUITE=jobs` installs Django 6 for it.
"""

from pathlib import Path

from sybline.v1 import queues_pb2 as pb
from tests.support.admin_cli import ask
from tests.support.cluster import ROOT
from tests.support.job_apps import serving_jobs
from tests.support.transcripts import read_blocks


async def test_tasks_run_wait_in_the_broker_and_are_kept_when_they_fail(tmp_path: Path) -> None:
    async def has_dead_letter() -> bool:
        return bool(app.notes("ran") and (await broker.queue_info("celery-dlq")).ready)

    [settings] = (each for each in read_blocks(ROOT / "docs/jobs.md") if each.title == "settings.py")
    (tmp_path / settings.title).write_text(settings.text)
    async with serving_jobs(tmp_path, "django_app") as (app, broker, address):
        await app.run("send()")
        app.start_worker("celery", "-A", "django_app", "worker", "--concurrency=1", "--without-mingle")
        await app.wait(has_dead_letter, "one task has run, and one has failed")
        assert (app.notes("ran"), (await broker.queue_info("celery")).scheduled) == ([("now",)], 1)
        wanted = {"job": "django_app.work", "error": "LookupError: no such account"}
        found = await ask(address, "Queues.FindMessages", pb.FindMessagesRequest(name="celery-dlq", filter=wanted))
        assert len(found.messages) == 1
