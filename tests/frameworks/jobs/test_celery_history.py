"""What the history says of the tasks that Celery acks without a success."""

import pytest

from sybline.v1 import queues_pb2 as pb
from tests.support.admin_cli import ask
from tests.support.job_apps import serving_jobs

pytestmark = [pytest.mark.integration, pytest.mark.slow]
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
async def test_terminated_or_revoked_task_is_recorded_as_cancelled(tmp_path, sends_exceptions):
    if not sends_exceptions:
        (tmp_path / "secret").touch()
    async with serving_jobs(tmp_path, "incident_app") as (app, broker, address):
        runs = {}

        async def has_all():
            found = await ask(address, "Queues.FindJobRuns", pb.FindJobRunsRequest(name="reports"))
            runs.update({each.job_id: (each.outcome, each.error) for each in found.runs})
            return len(found.runs) == 5

        app.start_worker(*WORKER.split())
        await app.run(INCIDENT)
        await app.wait(has_all, "all runs are recorded")
        expected = {
            "terminated": ("cancelled", "Cancelled by sybline"),
            "revoked": ("cancelled", "Cancelled by sybline"),
            "look_up": ("failed", "LookupError: no such order"),
            "ignore": ("done", ""),
            "sync": ("retried", "ConnectionError: the CRM is down"),
        }
        hidden = {name: (outcome, "No details" * (outcome == "failed")) for name, (outcome, _) in expected.items()}
        hidden |= {name: expected[name] for name in ("terminated", "revoked")}
        assert runs == (expected if sends_exceptions else hidden)
        assert (await broker.queue_info("reports-dlq")).ready == 0
