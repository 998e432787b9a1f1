"""An application that kills a member in the middle of a group. Its Redis backend counts the parts of a chord."""

import os
import signal

from celery import Celery, chord, group, signals, uuid
from job_notes import note

import sybline.celery

app = Celery("shop", broker=os.environ["BROKER_URL"], backend=os.environ["REDIS_URL"])
sybline.celery.setup(app)
app.conf.task_default_queue = "jobs"


@app.task
def part(number):
    return number, uuid()  # Redis would count a repeat with an equal result only once.


@app.task
def body(results):
    note("body", *(number for number, _ in results))


def kill_after(index, pid):
    @signals.after_task_publish.connect(weak=False)
    def kill(headers, **_):
        if headers["group_index"] == index:
            os.kill(pid, signal.SIGKILL)


def send_group(count):
    app.conf.result_backend = "disabled"
    group(map(part.s, range(count))).apply_async(queue="group")


def send_chord(count):
    chord(list(map(part.s, range(count))), body.s()).delay()
