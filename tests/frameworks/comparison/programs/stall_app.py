"""A task that must not run twice, and that ends once the test lets it."""

import os
import time

from celery import Celery
from observing import BROKER_URL, note

import sybline.celery

app = Celery(broker=BROKER_URL, backend=os.environ["REDIS_URL"])
app.conf.broker_connection_retry = "NO_RETRY" not in os.environ
sybline.celery.setup(app)


@app.task
def charge():
    note("runs of the task behind a stalled link")
    while not os.path.exists("released"):
        time.sleep(0.05)


@app.task
def sleep(seconds):
    note(f"runs of {seconds} seconds")
    time.sleep(seconds)


@app.task
def refund(request, error, traceback):
    note("error callbacks of the task behind a stalled link")
