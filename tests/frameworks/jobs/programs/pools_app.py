"""An application with `setup` and short timers, whose tasks run until the test releases them."""

import os
import signal
import time
from pathlib import Path

import billiard
from celery import Celery, signals
from job_notes import note
from kombu import Queue
from kombu.common import Broadcast

import sybline.celery
from sybline.celery.application.workers import unknown_tasks
from sybline.jobs import unknown_jobs

app = Celery("shop", broker=os.environ["BROKER_URL"], backend=f"file://{Path.cwd()}/results")
sybline.celery.setup(app)
app.conf.update(
    task_default_queue="jobs",
    task_queues=[Queue("jobs"), Queue("small", routing_key="small"), Broadcast("all")],
    broker_heartbeat=int(os.environ.get("HEARTBEAT_S", "60")),
    broker_transport_options={"send_exceptions": "SECRETIVE" not in os.environ},
    worker_lost_wait=0.5,
    worker_proc_alive_timeout=60,
    worker_soft_shutdown_timeout=int(os.environ.get("SOFT_SHUTDOWN_S", "0")),
)
unknown_jobs.WAIT_MS = int(os.environ.get("UNKNOWN_MS", unknown_jobs.WAIT_MS))
unknown_tasks.HOLD_S = 0.1
if "SPAWN" in os.environ:
    billiard.set_start_method("spawn", force=True)
    os.environ["FORKED_BY_MULTIPROCESSING"] = "1"  # Celery sets this itself only from 5.7 on.


def wait_for(name):
    while not Path(name).exists():
        time.sleep(0.05)


@signals.worker_ready.connect
def on_ready(**_):
    note("ready")


@signals.task_received.connect
def on_received(request, **_):
    note("received", request.name)


@signals.worker_shutting_down.connect
def on_stopping(**_):
    note("stopping")
    while Path("hold-the-stop").exists():
        time.sleep(0.05)


@app.task
def find_process():
    return os.getpid()


@app.task
def held(name):
    note("start", name)
    wait_for(name)


@app.task
def short():
    time.sleep(0.02)
    note("short", time.monotonic())


@app.task(rate_limit="1/h")
def limited():
    pass


@app.task(unique=True, after_return=lambda *_: wait_for("acks"))
def slowly_acked(divisor):
    return 1 / divisor


@app.task
def broken():
    raise LookupError("secret")


@app.task(bind=True, unique=True, throws=(Exception,))
def retried(self):
    if not self.request.retries:
        raise self.retry(countdown=0)
    note("retried")


@app.task
def fatal():
    note("fatal")
    os.kill(os.getpid(), signal.SIGKILL)


if Path("deployed").exists():

    @app.task(name="added", bind=True)
    def added(self, word):
        note("added", word, self.request.retries, self.request.get("x-sybline-group"))
