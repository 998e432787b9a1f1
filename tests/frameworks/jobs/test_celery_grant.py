"""A user with the grant `--celery` runs a real Celery worker with its defaults, and cannot remove its tasks."""

import asyncio
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pika
import pytest

from tests.support.cluster import ADMIN, ADMIN_PASSWORD, SYBLINE, Cluster
from tests.support.waiting import HANG_S

pytestmark = pytest.mark.integration

PASSWORD = "the-password-of-the-worker"
APPLICATION = """
import os, time, celery, sybline.celery
app = celery.Celery("shop", broker=os.environ["BROKER"])
sybline.celery.setup(app)

@app.task
def hang():
    time.sleep(600)
"""
ON_CALL = """
from shop import *
while not app.control.ping(limit=1):
    pass

class Watcher(app.events.Receiver):
    def on_consume_ready(self, *_, **__):
        hang.apply_async(countdown=0.1)

    def process(self, kind, event):
        if kind == "task-started":
            app.control.terminate(event["uuid"])
        self.should_stop |= kind == "task-revoked" and event["terminated"]

with app.connection() as connection:
    Watcher(connection).capture()
"""


@pytest.fixture(scope="module")
def member(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("grant"), members=1, amqp=True) as cluster:
        asyncio.run(cluster.start_and_wait())
        command = [SYBLINE, "users", "create", "worker", "--celery=celery", "--new-password-file=/dev/stdin"]
        login = {"SYBLINE_URL": f"sybline://{ADMIN}@{cluster[1].address}", "SYB_PASSWORD": ADMIN_PASSWORD}
        subprocess.run(command, input=PASSWORD.encode(), env=login, timeout=HANG_S, check=True)
        yield cluster


def test_ping_events_and_terminate_work(member: Cluster, tmp_path: Path) -> None:
    (tmp_path / "shop.py").write_text(APPLICATION)
    where = {"cwd": tmp_path, "env": {**os.environ, "BROKER": member.amqp_url(1, user="worker", password=PASSWORD)}}
    command = [sys.executable, "-m", "celery", "-A", "shop", "worker", "-c", "1", "-E", "-n", "one@a.b"]
    with subprocess.Popen(command, **where) as worker:
        try:
            subprocess.run([sys.executable, "-c", ON_CALL], **where, timeout=HANG_S, check=True)
            worker.terminate()
            assert worker.wait(HANG_S) == 0
        finally:
            worker.kill()


@pytest.mark.parametrize(
    "call",
    ["queue_delete celery", "queue_purge celery", "exchange_delete celery", "basic_get celery-dlq", "queue_declare b"],
)
def test_the_user_can_neither_remove_tasks_nor_use_other_queues(member: Cluster, call: str) -> None:
    method, name = call.split()
    url = member.amqp_url(1, user="worker", password=PASSWORD)
    with pika.BlockingConnection(pika.URLParameters(url)) as connection:
        channel = connection.channel()
        channel.queue_declare("celery", durable=True)
        with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="403"):
            getattr(channel, method)(name)
