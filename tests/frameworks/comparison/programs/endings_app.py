"""Tasks that are revoked, rejected or unreadable, and a chord that fails inside another one."""

import itertools
import os

from celery import Celery, chord
from celery.exceptions import Reject
from observing import note, wait_for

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


@app.task(acks_late=True)
def rejecting():
    raise Reject("never", requeue=False)


@app.task
def part(*_, fails=False):
    if fails:
        raise KeyError("part")


def send():
    cancelled.apply_async(task_id="cancelled").revoke()
    requeuing.apply_async(task_id="requeuing")
    rejecting.apply_async(task_id="rejecting")
    with app.producer_or_acquire() as producer:
        headers = {"id": "undecodable", "task": part.name}
        producer.publish("[", "celery", headers=headers, content_type="application/json", content_encoding="utf-8")
    inner = chord([part.si(), part.si(fails=True)], part.s().set(task_id="inner body"))
    chord([part.si(), inner], part.s().set(task_id="outer body")).delay()


def send_after_revocations():
    assert wait_for(app.control.ping)
    cancelled.apply_async(task_id="revoked elsewhere", countdown=5)
    link = part.si().set(task_id="revoked link", countdown=5)
    chord([link | part.si(), part.si()], part.s().set(task_id="body after a link")).delay()
    app.control.revoke("revoked elsewhere", destination=["another@host"])
    app.control.revoke("revoked link")


def note_states():
    ending = "cancelled", "requeuing", "revoked elsewhere", "inner body", "revoked link"
    assert wait_for(lambda: all(app.AsyncResult(each).ready() for each in ending))
    part.delay().get()  # The worker has one process, so it has finished with all earlier tasks.
    for each in (*ending, "rejecting", "undecodable", "outer body", "body after a link"):
        note(f"state of {each}", app.AsyncResult(each).state)
