"""An application whose worker waits in its own calls to the broker, until the file `open` exists."""

import os
import signal
import time
from functools import partial
from pathlib import Path

from celery import Celery, signals
from celery.exceptions import TimeLimitExceeded
from job_notes import note

import sybline.celery
from sybline.celery.application.workers import result_keys
from sybline.celery.application.workers.broker_calls import call_broker
from sybline.celery.revocations import worker

plain = Celery(broker=os.environ["BROKER_URL"], set_as_current=False)
app = Celery(broker=os.environ["BROKER_URL"], backend="file://results")
sybline.celery.setup(app)
app.conf.update(task_default_queue="jobs", worker_proc_alive_timeout=60, worker_lost_wait=0.1)


def call_slowly(call, *values):
    note("call")
    while not Path("open").exists():
        time.sleep(0.05)
    call(*values)


@signals.worker_init.connect
def slow_down(**_):
    result_keys.call_broker = partial(call_slowly, call_broker)
    worker.cancel_keys = partial(call_slowly, worker.cancel_keys)


@app.task(unique=True, reject_on_worker_lost=False)
def single(fate):
    if fate == "lost":
        os.kill(os.getpid(), signal.SIGKILL)
    if fate == "raising":
        raise TimeLimitExceeded  # As from the result of another task. This process frees the key.
    time.sleep(60)


@app.task
def other():
    note("other")


def list_active():
    [tasks] = app.control.inspect(limit=1, timeout=30).active().values()
    return {each["id"] for each in tasks}


def send(fate):
    return single.apply_async([fate], task_id=fate, time_limit=0.1 if fate == "overdue" else None)
