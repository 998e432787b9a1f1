"""A group loses no task when the leader is killed, and a chord's body still waits for all of its parts."""

import json
import os
from contextlib import ExitStack
from pathlib import Path

import pytest

import sybline
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.job_apps import JobApp, serving_jobs
from tests.support.redis_server import RedisServer
from tests.support.waiting import HANG_S

pytestmark = [pytest.mark.integration, pytest.mark.slow]

TASKS = int(os.environ.get("GROUP_TASKS", "2000"))  # The long form has 10,000.
PARTS = 100
IN_A_TRANSACTION = """
from celery.contrib.django.task import DjangoTask
from django.conf import settings
from django.db import transaction
settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}})
task = app.task(send_invoice.run, name="on_commit", base=DjangoTask)
with sybline.celery.batch(app) as report, transaction.atomic():
    for number in range(3):
        task.delay_on_commit(number)
    print(report.sent)
print(report.stored)
"""


async def send_and_kill_leader(cluster: Cluster, app: JobApp, function: str, count: int) -> int:
    """Send through the leader, whose death takes the connection with it."""
    leader = await cluster.wait_leader()
    process = cluster[leader].process
    assert process is not None
    urls = [cluster.amqp_url(each) for each in sorted(cluster.members, key=lambda each: each != leader)]
    await app.run(f"app.conf.broker_url = {urls}; kill_after({count // 2}, {process.pid}); {function}({count})")
    cluster[leader].wait_stopped()
    return leader


async def test_killed_leader_loses_no_task_of_a_group_and_repeats_no_part_of_a_chord(tmp_path: Path, monkeypatch):
    with Cluster(tmp_path / "cluster", members=3, amqp=True) as cluster, ExitStack() as stack:
        stack.callback((redis := RedisServer(tmp_path / "redis").start()).stop)
        monkeypatch.setenv("REDIS_URL", f"redis://127.0.0.1:{redis.port}")
        await cluster.start_and_wait()
        app = stack.enter_context(JobApp(tmp_path, "batch_app", ";".join(map(cluster.amqp_url, cluster.members))))
        await cluster.restart(await send_and_kill_leader(cluster, app, "send_group", TASKS))
        await send_and_kill_leader(cluster, app, "send_chord", PARTS)
        app.start_worker("celery", "-A", "batch_app", "worker", "--pool=solo", "--without-mingle", "--without-gossip")
        async with sybline.connect(*cluster.addresses, username=ADMIN, password=ADMIN_PASSWORD) as broker:
            stored, numbers = (await broker.queue_info("group")).ready, []
            assert stored == TASKS
            async with broker.consume("group", prefetch=1000) as consumer:
                while len(numbers) < stored:
                    message = await consumer.receive(timeout=HANG_S)
                    assert message is not None
                    numbers.append(json.loads(message.body)[0][0])
                    message.ack()
            assert list(dict.fromkeys(numbers)) == list(range(TASKS))
            await app.wait_until_empty(broker)
        assert app.notes("body") == [tuple(map(str, range(PARTS)))]


async def test_batch_around_a_transaction_takes_the_tasks_at_its_commit(tmp_path: Path):
    async with serving_jobs(tmp_path, "incident_app") as (app, broker, _):
        assert (await app.run(IN_A_TRANSACTION)).split() == ["0", "3"]
        assert (await broker.queue_info("reports")).ready == 3
