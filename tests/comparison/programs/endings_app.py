"""A task that is revoked while no worker runs, and one that requeues itself seven times."""

import itertools
import os

from celery import Celery
from celery.exceptions import Reject
from observing import note

app = Celery(broker=os.environ["BROKER_URL"], backend=os.environ["REDIS_URL"])
if os.environ["CONVERTED"]:
    import sybline.celery

    sybline.celery.setup(app)
runs = itertools.count()


@app.task
def cancelled():
    pass


@app.task(acks_late=True)
def requeuing():
    if next(runs) < 7:
        raise Reject("busy", requeue=True)


def send():
    cancelled.apply_async(task_id="cancelled").revoke()
    requeuing.apply_async(task_id="requeuing")


def note_states():
    for result in map(app.AsyncResult, ("cancelled", "requeuing")):
        result.get(propagate=False)
        note(f"state of {result.id}", result.state)
