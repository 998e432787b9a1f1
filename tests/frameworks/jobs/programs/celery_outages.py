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
app.conf.update(task_default_queue="jobs")


@app.task(bind=True)
def work(self, name):
    note("ran", name)
    while not Path("released").exists():
        time.sleep(0.05)
    if name == "failing":
        raise LookupError(name)
    if name == "retried" and not self.request.retries:
        raise self.retry(countdown=3600, ignore_result=True)  # With gevent, Celery would subscribe to its result.


@app.task
def on_error(request, error, traceback):
    note("errback", request.args[0], type(error).__name__)
