"""Tasks that are revoked or given up. `plain` is a sender without `setup`."""

import os
import time
from pathlib import Path

from celery import Celery
from celery.exceptions import Reject

import sybline.celery

plain = Celery(broker=os.environ["BROKER_URL"], set_as_current=False)
app = Celery(broker=os.environ["BROKER_URL"], backend="file://results")
sybline.celery.setup(app)
app.conf.task_default_queue = "jobs"
MONTH_S = 30 * 86_400


def note(*words):
    with Path("notes").open("a") as file:
        file.write(" ".join(words) + "\n")


@app.task
def work(name):
    note("ran", name)
    while name == "held" and not Path("go-on").exists():
        time.sleep(0.1)


@app.task
def reject(requeue):
    raise Reject("busy", requeue=requeue)


@app.task
def on_error(request, error, traceback):
    note("errback", request.id, type(error).__name__)


def later(name, stamps=None, **options):
    signature = work.si(name).set(task_id=name, countdown=MONTH_S, **options)
    if stamps:
        signature.stamp(**stamps)
    return signature


def print_states(names):
    print(*(app.AsyncResult(each).state for each in names.split()))
