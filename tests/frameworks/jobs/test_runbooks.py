"""The commands of docs/on-call.md, as they stand there, resolve the incidents of a real worker."""

import asyncio
import re
import shlex
import subprocess
from functools import partial
from urllib.parse import quote

import pytest

from sybline.jobs.schedule_headers import SCHEDULE_HEADER
from sybline.v1 import queues_pb2 as pb
from tests.support.admin_cli import SYBLINE, ask
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, ROOT
from tests.support.job_apps import serving_jobs
from tests.support.schedules import occurrence
from tests.support.waiting import HANG_S, wall_clock_s

pytestmark = [pytest.mark.integration, pytest.mark.slow]
WORKER = "celery -A incident_app worker -n one@host -c 1 --without-mingle --without-gossip"


async def run_section(app, address, heading, block=0, job_id=""):
    environment = {"SYBLINE_URL": f"sybline://{ADMIN}:{quote(ADMIN_PASSWORD)}@{address}", "HOME": str(app.directory)}
    section = (ROOT / "docs/on-call.md").read_text().partition(f"## {heading}\n")[2].partition("\n## ")[0]
    lines, output = re.findall(r"```sh\n(.*?)```", section, re.DOTALL)[block], ""
    for program, *words in map(shlex.split, lines.replace("JOB_ID", job_id).splitlines()):
        assert program == "sybline"
        command = [SYBLINE, *words, *(["--yes"] if "cancel" in words else [])]
        options = {"env": environment, "text": True, "timeout": HANG_S}
        output += await asyncio.to_thread(subprocess.check_output, command, **options)
    print(output)
    return output


async def has_recorded(address, count):
    return len((await ask(address, "Queues.FindJobRuns", pb.FindJobRunsRequest(name="reports"))).runs) >= count


async def test_runbooks_lead_to_the_job_and_get_work_going_again(tmp_path):
    async with serving_jobs(tmp_path, "incident_app") as (app, broker, address):
        follow, has_runs = partial(run_section, app, address), partial(has_recorded, address)
        await app.run(
            "send_invoice.apply_async(['failed'], task_id='failed', headers={'x-sybline-group': 'acme'})\n"
            "sync.delay()\n"
            "hang.apply_async(task_id='hung'); send_invoice.delay('waiting')"
        )
        assert "No worker takes jobs" in await follow("A queue has no worker")
        app.start_worker(*WORKER.split())
        await app.wait(lambda: app.notes("hang") and has_runs(2), "one task has failed, one retries, and one hangs")
        assert re.search("KeyError.* at programs/incident_app.py:", await follow("Jobs are failing", job_id="failed"))
        assert re.search("ConnectionError.* at programs/incident_app.py:", await follow("Jobs keep retrying"))
        assert "send_invoice" in await follow("Jobs wait too long")
        assert "one@host" in await follow("A job hangs", job_id="hung")
        (tmp_path / "repaired").touch()
        await follow("A job hangs", 1, "hung")
        await app.wait(lambda: app.notes("sent") == [("waiting",)], "the slot is free")
        await broker.update_queue("reports", paused=True)
        await broker.update_group("reports", "acme", paused=True)
        await follow("Jobs are failing", 1)
        await follow("A pause was forgotten")
        await follow("A pause was forgotten", 1)
        await app.wait(lambda: has_runs(5), "the dead letter has run")
        assert re.findall(r" failed +acme +\d +(\w+) .* one@host", await follow("Did it run last night?")) == [
            "done",
            "failed",
        ]
        assert len(app.notes("hang")) == 1


async def test_resumed_schedule_reaches_its_worker_again(tmp_path):
    (tmp_path / "repaired").touch()
    async with serving_jobs(tmp_path, "incident_app") as (app, _, address):

        async def send(name):
            headers = occurrence(now_ms := int(wall_clock_s() * 1000), now_ms + 3_600_000) | {
                SCHEDULE_HEADER: "nightly"
            }
            await app.run(f"send_invoice.apply_async([{name!r}], headers={headers})")

        app.start_worker(*WORKER.split())
        await send("before")
        pause = pb.ConfigureScheduleRequest(name="reports", schedule="nightly", paused=True)
        await ask(address, "Queues.ConfigureSchedule", pause)
        await send("during")
        await run_section(app, address, "A pause was forgotten", 2)
        await send("after")
        await app.wait(lambda: ("after",) in app.notes("sent"), "the next occurrence has run")
        assert app.notes("sent") == [("before",), ("after",)]


async def test_hung_actor_does_not_start_again_when_its_worker_is_killed(tmp_path):
    worker = ("dramatiq", "hanging_actors", "--processes", "1", "--threads", "1")
    async with serving_jobs(tmp_path, "hanging_actors") as (app, _, address):
        hung = await app.run("print(hang.send().message_id)")
        app.start_worker(*worker)
        await app.wait(lambda: app.notes("hang"), "the actor hangs")
        await run_section(app, address, "A job hangs", 1, hung)
        app.start_worker(*worker)
        await app.run("send_invoice.send()")
        await app.wait(lambda: has_recorded(address, 3), "the next actor has had its two attempts")
        shown = await run_section(app, address, "Did it run last night?")
        assert re.findall(r" (\d) +(failed|retried) .*dramatiq-.*KeyError", shown) == [
            ("2", "failed"),
            ("1", "retried"),
        ]
        assert len(app.notes("hang")) == 1
