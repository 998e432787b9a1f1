"""A periodic task whose first attempt fails."""

import os
import time
from pathlib import Path

from celery import Celery

import sybline.celery

PERIOD_S = 1.0
app = Celery("tasks", broker=os.environ["AMQP_URL"])
sybline.celery.setup(app, results="1h")
app.conf.update(task_default_queue="reports", beat_schedule={"report": {"task": "flaky", "schedule": PERIOD_S}})


@app.task(name="flaky", bind=True, ignore_result=True)
def flaky(self) -> None:
    with Path("runs").open("a") as file:
        file.write(f"{self.request.id} {self.request.retries} {time.time_ns() / 1e9}\n")
    if not self.request.retries:
        raise self.retry(countdown=0.2)
