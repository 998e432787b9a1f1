"""A Celery application whose tasks fail, retry and hang, for the runbooks."""

import os
import time
from pathlib import Path

from celery import Celery
from celery.exceptions import Ignore
from job_notes import note

import sybline.celery

app = Celery("shop", broker=os.environ["BROKER_URL"])
sybline.celery.setup(app, history="1d")
app.conf.update(task_default_queue="reports", worker_proc_alive_timeout=60)
if Path("secret").exists():
    app.conf.broker_transport_options = {"send_exceptions": False}


@app.task
def send_invoice(name):
    if not Path("repaired").exists():
        raise KeyError("id")
    note("sent", name)


@app.task(autoretry_for=(ConnectionError,), default_retry_delay=3600)
def sync():
    raise ConnectionError("the CRM is down")


@app.task
def hang():
    note("hang")
    time.sleep(3600)


@app.task(throws=(LookupError,))
def look_up():
    raise LookupError("no such order")


@app.task
def ignore():
    raise Ignore
