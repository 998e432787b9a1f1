"""Tasks whose results are in the cluster."""

import os
import signal
from pathlib import Path

from celery import Celery, chord, group  # noqa: F401 - the tests' programs use them
from celery.backends.filesystem import FilesystemBackend

import sybline.celery

app = Celery(broker=os.environ["BROKER_URL"], task_default_queue="jobs", result_extended=True)
sybline.celery.setup(app, results="1h")


def is_first(name):
    with Path("notes").open("a+") as file:
        file.write(f"ran {name}\n")
        file.seek(0)
        return file.read().count(f"ran {name}\n") == 1


@app.task
def echo(value):
    return value


@app.task(backend=FilesystemBackend("file://results", app=app))
def elsewhere(value):
    return value


@app.task(bind=True)
def retried(self, value):
    if not self.request.retries:
        raise self.retry(countdown=0)
    return value


@app.task
def fail(*_):
    raise KeyError("wanted")


@app.task
def fail_once(value):
    if is_first("body"):
        raise KeyError("wanted")
    return value


@app.task
def count_in_order(values):
    is_first("body")
    return len(values) if values == list(range(len(values))) else None


@app.task
def large():
    return "x" * 5_000_000


@app.task
def killed(value):
    if is_first("killed"):
        os.kill(os.getpid(), signal.SIGKILL)
    return value


def outcome(signature):
    try:
        return signature.delay().get(timeout=60)
    except Exception as error:  # The test compares whatever a task has raised.
        return repr(error)
