"""Tasks that run until the test lets them end."""

import os

from celery import Celery, signals
from job_notes import note, wait_for_file

import sybline.celery
from sybline.celery.application.workers import locks
from sybline.jobs import orphans

orphans.POLL_S = locks._RETRY_S = 0.2
app = Celery(broker=os.environ["BROKER_URL"], backend="file://" + os.path.abspath("results"))
sybline.celery.setup(
    app,
    history="1h",
    queues={"jobs": {"max_attempts": int(os.environ.get("ATTEMPTS", "1"))}},
    silence_timeout=3,
    resume_grace=os.environ.get("GRACE"),
)
app.conf.task_default_queue = "jobs"
app.conf.worker_cancel_long_running_tasks_on_connection_loss = "CANCEL" in os.environ
signals.worker_ready.connect(lambda **_: note("ready"), weak=False)


@app.task(name="held")
def held(name):
    note("start", name)
    wait_for_file(name)
    note("end", name)
    if name == "failing":
        raise LookupError("no such order")


@app.task
def on_error(request, error, traceback):
    note("errback", type(error).__name__)


def send(name):
    held.apply_async([name], link_error=on_error.s())
