"""Applications beyond Celery's defaults, and dramatiq, run under their grants and reach nothing else."""

import asyncio
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pika
import pytest

from tests.support.cluster import Cluster
from tests.support.granted_users import PASSWORD, create_user, run_command
from tests.support.waiting import HANG_S

pytestmark = [pytest.mark.integration, pytest.mark.slow]

RESULTS, LASTING = (f"6fa459ea-ee8a-3ca4-894e-db77e160355{last}" for last in "ef")
CELERY = """
import os, queue, celery, sybline.celery
from celery.contrib.testing.worker import start_worker
from celery.utils import worker_direct
from kombu import Queue

app = celery.Celery("shop", broker=os.environ["BROKER"], backend="rpc://")
sybline.celery.setup(app, queues={"mail": {"rate_limit": "10/s"}})
queues = [Queue(name, routing_key=name, queue_arguments={"x-queue-type": "quorum"}) for name in ("shop", "mail")]
app.conf.update(task_default_queue="shop", task_queues=queues, worker_direct=True)
mailed = queue.Queue()

@app.task(queue="mail", debounce=0.1, unique=["account"], bind=True)
def mail(self, account, text):
    mailed.put(text) if self.request.retries else self.retry(countdown=0)

@app.task
def echo(text):
    return text

mail.delay("acme", "first")
mail.delay("acme", "last")
with start_worker(app, hostname="shop@here", perform_ping_check=False, shutdown_timeout=60):
    print(mailed.get(), echo.apply_async(["direct"], queue=worker_direct("shop@here")).get())
"""
DRAMATIQ = """
import os, threading, dramatiq, sybline.dramatiq

broker = sybline.dramatiq.SyblineBroker(url=os.environ["BROKER"], queues={"default": {"max_unacked": 3}})
ran = threading.Event()

@dramatiq.actor(broker=broker, debounce=0.1, max_retries=0)
def job():
    ran.set()
    raise LookupError

job.send()
(worker := dramatiq.Worker(broker, worker_timeout=50)).start()
ran.wait()
worker.stop()
"""


@pytest.fixture(scope="module")
def member(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("grants"), members=1, amqp=True) as cluster:
        asyncio.run(cluster.start_and_wait())
        extras = "--celery-extra=rpc", "--celery-extra=delayed-delivery", "--celery-direct=shop@*"
        create_user(cluster, "shop", "--celery=mail", "--celery=shop", *extras)
        create_user(cluster, "plain", "--dramatiq=default", *(f"--celery=queue-number-{n}" for n in range(100)))
        with pika.BlockingConnection(pika.URLParameters(cluster.amqp_url(1))) as connection:
            connection.channel().queue_declare(LASTING, durable=True)
            connection.channel().queue_declare(RESULTS, durable=True, auto_delete=True)
        yield cluster


def run(program: str, url: str, directory: Path) -> str:
    options = {"cwd": directory, "env": {**os.environ, "BROKER": url}, "timeout": HANG_S}
    ran = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, **options)
    assert ran.returncode == 0, ran.stderr
    assert "CRITICAL" not in ran.stderr
    return ran.stdout


def test_two_queues_with_limits_results_debouncing_and_a_direct_queue(member, tmp_path: Path) -> None:
    assert run(CELERY, f"amqp://shop:{PASSWORD}@127.0.0.1:{member[1].amqp_port}", tmp_path).split() == [
        "last",
        "direct",
    ]


def test_dramatiq_applies_its_limits_and_keeps_a_failed_job(member, tmp_path: Path) -> None:
    run(DRAMATIQ, f"amqp://plain:{PASSWORD}@127.0.0.1:{member[1].amqp_port}", tmp_path)
    assert "3, from the application's code" in run_command(member, "queues", "show", "default")
    assert "LookupError" in run_command(member, "queues", "peek", "default.XQ")


@pytest.mark.parametrize(
    "call",
    [
        "shop queue_purge mail",
        "shop queue_delete mail",
        "shop queue_purge shop@here.dq2",
        "shop basic_get other@here.dq2",
        "shop basic_get default",
        f"shop basic_get {LASTING}",
        f"shop queue_delete {LASTING}",
        f"plain basic_get {RESULTS}",
        "plain queue_purge default",
        "plain queue_delete default",
        "plain basic_get default.XQ",
    ],
)
def test_grant_neither_removes_jobs_nor_reaches_other_queues(member, call: str) -> None:
    user, method, name = call.split()
    with (
        pika.BlockingConnection(pika.URLParameters(member.amqp_url(1, user=user, password=PASSWORD))) as connection,
        pytest.raises(pika.exceptions.ChannelClosedByBroker, match="403"),
    ):
        getattr(connection.channel(), method)(name)
