"""`sybline.django` on real workers. `make test SUITE=jobs` also runs Django 6.0, which has no further arguments."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from sybline.jobs.unknown_jobs import WAIT_MS, WAITED_HEADER
from tests.support.cluster import ROOT
from tests.support.job_apps import PYTHON, JobApp, serving_jobs
from tests.support.transcripts import is_as_shown, read_blocks
from tests.support.waiting import HANG_S

pytestmark = pytest.mark.integration

WORKER = ("django", "sybline_worker", "--concurrency=1")
SEND = """
from datetime import timedelta
from django.tasks import default_task_backend
from django.tasks.exceptions import TaskResultDoesNotExist
from django.utils import timezone

for priority in (0, -100, 99, 100, -1, 1):
    ordered.using(priority=priority).enqueue(priority)
later = add.using(run_after=timezone.now() + timedelta(days=1)).enqueue(1, second=2)
assert add.get_result(later.id) == later
for unknown in ("unknown", "", 7, "x" * 5000, "\\ud800"):
    try:
        print(default_task_backend.get_result(unknown))
    except TaskResultDoesNotExist:
        pass
print(later.id)
"""


@pytest.fixture(autouse=True)
def settings(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "django_settings")


async def lines_of(app: JobApp, program: str) -> list[str]:
    return (await app.run(program)).splitlines()


async def test_results_tell_what_has_become_of_each_task(tmp_path: Path) -> None:
    async with serving_jobs(tmp_path, "django_app") as (app, broker, _):
        later = await app.run(SEND)
        app.start_worker(*WORKER)
        await app.wait(lambda: len(app.notes("ordered")) == 6 and app.notes("tick"), "the first tasks have run")
        assert [int(name) for (name,) in app.notes("ordered")] == [100, 99, 1, 0, -1, -100]
        assert app.notes("tick")[0][1:] == ("tock", "7")
        assert (await broker.queue_info("ticks")).effective_options.max_unacked == 1

        await broker.cancel_jobs(later)
        program = f"""
show(add.get_result({later!r}))
for result in (add.enqueue(1, second=2), query.enqueue(), query.enqueue(), die.enqueue(1), failed := fail.enqueue()):
    show_end(result)
show_end(name_current_app.enqueue())
print(failed.id)"""
        *shown, failed = await lines_of(app, program)
        assert shown == [
            "FAILED 0 TaskRevokedError",
            "SUCCESSFUL 1 3",
            *["SUCCESSFUL 1 False"] * 2,
            "SUCCESSFUL 2 WorkerLostError 2",
            "FAILED 1 LookupError",
            "SUCCESSFUL 1 default",  # The project's own tasks of Celery keep their application.
        ]

        async def find_dead_letters() -> list[str]:
            return [job.error async for job in broker.jobs("default-dlq") if job.name == "django_app.fail"]

        await app.wait(find_dead_letters, "the failed task is kept")
        assert await find_dead_letters() == ["LookupError: no such account"]
        (tmp_path / "fixed").touch()
        await broker.redrive_jobs("default", job="django_app.fail")
        program = f"show(fail.get_result({failed!r}), lambda each: len(each.errors) == 2)\nshow_end(die.enqueue(9))"
        assert await lines_of(app, program) == ["FAILED 2 LookupError SystemExit", "FAILED 5" + " WorkerLostError" * 5]
        await app.wait(lambda: (later, "FAILED", "SyblineBackend") in app.notes("signal"), "the cancel is signalled")
        assert [each[1] for each in app.notes("signal") if each[0] == failed] == ["RUNNING", "FAILED"] * 2
        await app.stop_worker()


async def test_further_arguments_work_on_the_workers_of_a_celery_application(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SHARED", "1")
    async with serving_jobs(tmp_path, "django_app") as (app, broker, _):
        program = """
first, second, older, newer = invoice.enqueue("acme", "a"), invoice.enqueue("acme", "b"), *map(sync.enqueue, "aa")
assert (first.is_duplicate, second.is_duplicate) == (False, True)
try:
    print(sync.enqueue("a", "x" * 5_000_000))
except ValueError:  # It is too large, and replaces nothing.
    pass
for result in (first, second, older, newer):
    show(result)"""
        assert await lines_of(app, program) == ["READY 0", *["FAILED 0 TaskRevokedError"] * 2, "READY 0"]
        app.start_worker("celery", "-A", "django_celery", "worker", "--concurrency=1", "--without-mingle")
        program = """
from django_celery import double
print(double.delay(4).get())
show(result := flaky.using(priority=5).enqueue("acme"), lambda each: each.errors)
show_end(hang.enqueue())
print(result.id)"""
        *shown, retrying = await lines_of(app, program)
        assert shown == ["8", "READY 1 ConnectionError", "FAILED 1 TimeLimitExceeded"]
        [job] = [each async for each in broker.jobs("default") if each.id == retrying]
        assert (job.name, job.group, job.state) == ("django_app.flaky", "acme", "retrying")
        await broker.run_now("default", job="django_app.flaky")
        assert await app.run(f"show_end(flaky.get_result({retrying!r}))") == "SUCCESSFUL 2 ConnectionError 2"


@pytest.mark.parametrize("shared", ["", "1"])
async def test_worker_imports_further_tasks_by_their_path_and_fails_one_that_it_cannot_find(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, shared: str
) -> None:
    monkeypatch.setenv("SHARED", shared)
    async with serving_jobs(tmp_path, "django_app") as (app, broker, _):
        app.start_worker(*WORKER)
        value = [{"__type__": "datetime", "__value__": {"__type__": 1, "__value__": 2}}]
        program = f"""
from django_late import echo
from sybline.django.records import Records, TaskRecord

show_end(echo.enqueue({value}))
call = dict(backend="default", queue="default", priority=0, args=[], kwargs={{}}, ttl_ms=3_600_000)
Records(add.get_backend().app).add(TaskRecord(id="7", path="this.s", **call), 0)
with add.get_backend().app.producer_or_acquire() as producer:
    headers = {{"task": "this.s", "id": "7", "{WAITED_HEADER}": {WAIT_MS}}}
    producer.publish([[], {{}}, {{}}], routing_key="default", headers=headers)"""
        assert await app.run(program) == f"SUCCESSFUL 2 ConnectionError {value}"

        async def has_failed() -> bool:
            return bool([job async for job in broker.jobs("default-dlq")])

        await app.wait(has_failed, "the unknown task is a dead letter")
        program = """
from sybline.django.records import Records
print((record := Records(add.get_backend().app).read("7")[1]).status, record.errors[-1][0])"""
        assert await app.run(program) == "FAILED celery.exceptions.NotRegistered"
        assert "Beautiful is better" not in app.log  # The module `this` prints that when it is imported.


async def test_the_page_takes_a_new_project_to_a_running_task(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def run(command: str) -> str:
        done = subprocess.run(command, shell=True, cwd=tmp_path, capture_output=True, text=True, timeout=2 * HANG_S)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    monkeypatch.delenv("DJANGO_SETTINGS_MODULE")
    monkeypatch.setenv("PATH", f"{Path(PYTHON).parent}{os.pathsep}{os.environ['PATH']}")
    monkeypatch.setenv("SYBLINE_TEST_PROGRAM", str(Path(sys.executable).with_name("sybline")))
    async with serving_jobs(tmp_path, "") as (app, _, _):
        monkeypatch.setenv("BROKER_URL", app.url)
        for block in read_blocks(ROOT / "docs/django.md"):
            if block.title.endswith(".py"):
                with (tmp_path / block.title).open("a") as file:
                    file.write(block.text)
            elif block.title == "Worker":
                app.start_worker(*block.text.replace(".py", "").split()[1:], "--concurrency=1")
            elif block.language in ("sh", "console"):
                for command, shown in block.commands():
                    assert is_as_shown(printed := run(command), shown), printed
