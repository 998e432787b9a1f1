"""What the history says of the tasks that Celery acks without a success, and what a member of 0.8.0 does instead."""

import asyncio
import subprocess
from urllib.parse import quote

import pytest

import sybline
from sybline.cli.member_client import CallFailed
from sybline.v1 import queues_pb2 as pb
from tests.support.admin_cli import SYBLINE, ask
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.job_apps import JobApp, serving_jobs
from tests.support.releases import EIGHTH, installed
from tests.support.upgrades import wait_for_common_version
from tests.support.waiting import HANG_S

pytestmark = [pytest.mark.integration, pytest.mark.slow, pytest.mark.parametrize("scheme", ["amqp", "sybline"])]
WORKER = "celery -A incident_app worker -n one@host -c 1 --without-mingle --without-gossip"
INCIDENT = """
hang.apply_async(task_id="terminated")
hang.apply_async(task_id="revoked")
for task in (look_up, ignore, sync):
    task.apply_async(task_id=task.__name__)
while "hang" not in Path("notes").read_text():
    time.sleep(0.1)
app.control.revoke("revoked")
app.control.terminate("terminated", signal="SIGKILL")
"""


@pytest.mark.parametrize("sends_exceptions", [True, False])
async def test_terminated_or_revoked_task_is_recorded_as_failed(tmp_path, scheme, sends_exceptions):
    if not sends_exceptions:
        (tmp_path / "secret").touch()
    async with serving_jobs(tmp_path, "incident_app", scheme) as (app, broker, address):
        runs = {}

        async def has_all():
            found = await ask(address, "Queues.FindJobRuns", pb.FindJobRunsRequest(name="reports"))
            runs.update({each.job_id: (each.outcome, each.error) for each in found.runs if each.worker == "one@host"})
            return len(found.runs) == 5

        app.start_worker(*WORKER.split())
        await app.run(INCIDENT)
        await app.wait(has_all, "all runs are recorded")
        expected = {
            "terminated": ("failed", "TaskRevokedError: terminated"),
            "revoked": ("failed", "TaskRevokedError: revoked"),
            "look_up": ("failed", "LookupError: no such order"),
            "ignore": ("done", ""),
            "sync": ("retried", "ConnectionError: the CRM is down"),
        }
        hidden = {name: (outcome, "No details" * (outcome == "failed")) for name, (outcome, _) in expected.items()}
        assert runs == (expected if sends_exceptions else hidden)
        assert (await broker.queue_info("reports-dlq")).ready == 0


async def test_release_0_8_runs_the_tasks_without_a_history_and_rejects_times(tmp_path, scheme):
    with Cluster(tmp_path / "cluster", members=1, amqp=True) as cluster:
        cluster[1].program = (await asyncio.to_thread(installed, EIGHTH)).program
        await cluster.start_and_wait()
        await wait_for_common_version(cluster)
        url = f"sybline://{ADMIN}:{quote(ADMIN_PASSWORD)}@{cluster[1].address}"
        async with sybline.connect(url) as broker:

            async def count_dead_letters():
                return (await broker.queue_info("reports-dlq")).ready

            with JobApp(tmp_path, "incident_app", cluster.amqp_url(1) if scheme == "amqp" else url) as app:
                app.start_worker(*WORKER.split())
                await app.run(INCIDENT + "send_invoice.apply_async(['last'], task_id='last')")
                await app.wait(count_dead_letters, "the last task has failed")
                assert app.log.count("has no job history yet") == len(app.notes("hang")) == 1
            command = [SYBLINE, "queues", "job", "reports", "last"]
            options = {"env": {"SYBLINE_URL": url, "HOME": str(tmp_path)}, "text": True, "timeout": HANG_S}
            page = await asyncio.to_thread(subprocess.check_output, command, **options)
            assert ("KeyError" in page, "The history was not searched" in page) == (True, True)
            for method in ("FindMessages", "CountMessages", "RedriveMatching", "PurgeMatching"):
                for field in ("since_ms", "until_ms"):
                    wanted = {"job": "incident_app.send_invoice", field: 1}
                    request = getattr(pb, f"{method}Request")(name="reports-dlq", filter=wanted)
                    with pytest.raises(CallFailed, match="does not know"):
                        await ask(cluster[1].address, f"Queues.{method}", request)
            assert await count_dead_letters() == 1
