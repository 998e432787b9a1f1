"""Tasks that end while the result backend is down, in a queue with a low rate."""

import os
import time
from pathlib import Path

from celery import Celery
from job_notes import note

import sybline.celery
from sybline.jobs import orphans, unknown_jobs

orphans.POLL_S, unknown_jobs.WAIT_MS = 0.2, 0
app = Celery(broker=os.environ["BROKER_URL"], backend=os.environ["RESULTS_URL"])
sybline.celery.setup(app, queues={"limited": {"rate_limit": "1/h", "rate_burst": 1}})
LIMIT_S = float(os.environ["TIME_LIMIT_S"])
app.conf.update(task_default_queue="jobs", task_track_started=True, task_time_limit=LIMIT_S)


@app.task(bind=True, soft_time_limit=LIMIT_S - 0.5)
def work(self, name):
    note("ran", name)
    while not Path("released").exists():
        time.sleep(0.05)
    if name == "failing":
        raise LookupError(name)
    if name == "retried" and not self.request.retries:
        raise self.retry(countdown=0)
    return object() if name == "unserializable" else name


@app.task(bind=True, time_limit=1)
def endless(self):
    self.update_state(state="PROGRESS")
    note("ran", "on")
    while True:
        self.update_state(state="PROGRESS")


@app.task
def on_error(request, error, traceback):
    note("errback", request.args[0], type(error).__name__)
