"""An application that runs with this package and with that of the last release, so it must parse on its Python."""

import itertools
import os
import signal
import time
from pathlib import Path

from celery import Celery
from job_notes import note

import sybline.celery

app = Celery("shop", broker=os.environ["BROKER_URL"], backend=f"file://{Path.cwd()}/results")
app.conf.task_default_queue = "jobs"
if not os.environ.get("WITHOUT_SETUP"):
    sybline.celery.setup(app, queues={"jobs": {"max_attempts": 1}})


@app.task(name="work")
def work(name, seconds=0):
    note("start", name)
    time.sleep(seconds)
    note("done", name, os.environ.get("PACKAGE", "new"))
    return name


@app.task(name="retried", bind=True)
def retried(self, name):
    if not self.request.retries:
        raise self.retry(countdown=1)
    return work(name)


@app.task(name="failing")
def failing(name):
    if not Path("repaired").exists():
        raise LookupError("no such account")
    return work(name)


@app.task(name="poison")
def poison():
    os.killpg(0, signal.SIGKILL)


def keep_sending(package):
    """Send tasks, and pass messages through the Python client, until the file `stop` exists."""
    with sybline.connect(os.environ["SYBLINE_URL"]).blocking() as broker:
        broker.create_queue(package)
        with broker.consume(package) as consumer:
            for number in itertools.takewhile(lambda _: not Path("stop").exists(), itertools.count()):
                name = f"{package}-{number}"
                # The long tasks run while their member stops.
                work.apply_async([name, 0 if number % 5 else 2], countdown=None if number % 3 else 0.5)
                broker.publish(package, name.encode())
                message = next(consumer)
                assert message.body == name.encode(), (message.body, name)
                message.ack()
                note("sent", name)
                time.sleep(0.2)
