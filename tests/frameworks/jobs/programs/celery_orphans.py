"""Tasks that kill their whole worker, or their process."""

import os
import signal

from celery import Celery, signals
from job_notes import note

import sybline.celery
from sybline.celery.application import chords
from sybline.jobs import orphans

orphans.POLL_S, chords._LEASE_S = 0.2, 1
app = Celery(broker=os.environ["BROKER_URL"], backend=os.environ["RESULTS_URL"])
sybline.celery.setup(app, queues={"jobs": {"max_attempts": 1}}, resume_grace=0)
app.conf.update(task_default_queue="jobs", worker_lost_wait=0.1)


@app.task
def work(name):
    note("ran", name)
    if name == "poison":
        os.killpg(0, signal.SIGKILL)
    return name


@app.task
def on_error(request, error, traceback):
    note("errback", type(error).__name__)


@signals.task_prerun.connect
def die_while_counted(args, **_):
    if args[0] == "worker":
        chords._RedisPart._count = lambda *_: os.killpg(0, signal.SIGKILL)
    elif args[0] == "process":
        chords._RedisPart._count = lambda *_: os._exit(9)
