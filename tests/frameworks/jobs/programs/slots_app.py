"""An application with three queues. The file `setup.json` has the options of its deployment."""

import json
import os
import signal
import time
from pathlib import Path

from celery import Celery, bootsteps, signals
from job_notes import note
from kombu import Consumer, Queue

import sybline.celery

app = Celery("shop", broker=os.environ["BROKER_URL"])
sybline.celery.setup(app, **json.loads(Path("setup.json").read_text()))
ARGUMENTS = {"x-queue-type": "quorum"} if "QUORUM" in os.environ else None
app.conf.update(
    task_default_queue="jobs",
    task_queues=[Queue(name, routing_key=name, queue_arguments=ARGUMENTS) for name in ("jobs", "mail", "urgent")],
    worker_proc_alive_timeout=60,
)


class OwnConsumer(bootsteps.StartStopStep):
    """Holds a message on the worker's default channel, which must take no slot."""

    requires = ("celery.worker.consumer.tasks:Tasks",)

    def start(self, parent):
        Consumer(parent.connection, [Queue("own")], on_message=lambda _: note("own")).consume()
        parent.connection.Producer().publish("held", routing_key="own")


app.steps["consumer"].add(OwnConsumer)


@signals.worker_ready.connect
def on_ready(**_):
    note("ready")


@app.task
def job(name, gate="."):
    note("start", name, started := time.monotonic())
    time.sleep(0.02)
    while not Path(gate).exists():
        time.sleep(0.05)
    note("end", name, started, time.monotonic())


@app.task(rate_limit="1/h")
def limited():
    pass


@app.task
def fatal():
    time.sleep(0.05)
    os.kill(os.getpid(), signal.SIGKILL)


def send(*queues, **arguments):
    for queue in queues:
        job.apply_async([queue], arguments, queue=queue)
