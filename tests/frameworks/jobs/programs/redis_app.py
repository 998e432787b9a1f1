"""One application in its two versions: on Redis, and with the settings of docs/celery-from-redis.md."""

import os

from celery import Celery, chord
from job_notes import note

import sybline.celery

app = Celery("shop", broker=os.environ["BROKER_URL"])
if os.environ["BROKER_URL"].startswith("amqp"):
    sybline.celery.setup(app, results="1d")
    app.conf.update(task_queue_max_priority=9, task_default_priority=9)
else:
    app.conf.result_backend = os.environ["REDIS_URL"]


@app.task(name="work", bind=True)
def work(self, name):
    if name == "retried" and not self.request.retries:
        raise self.retry(countdown=0.1)
    note("ran", name)
    return name


def send_backlog(count):
    for number in range(count):
        work.apply_async([f"old-{number}"], task_id=f"old-{number}", priority=number % 10)
    work.delay("retried")
    chord([work.si("header-1"), work.si("header-2")], work.si("body")).delay()
    work.apply_async(["distant"], countdown=1800)
