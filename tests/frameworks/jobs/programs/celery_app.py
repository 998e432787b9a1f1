"""An application with `setup` whose tasks note each start, and end in a chosen way."""

import os
import signal
import time
from pathlib import Path

from celery import Celery, Task, chord, group, shared_task
from celery.exceptions import Ignore
from job_notes import note

import sybline.celery
from sybline.jobs import unknown_jobs

app = Celery("shop", broker=os.environ["BROKER_URL"], backend=f"file://{Path.cwd()}/results")
sybline.celery.setup(app)
app.conf.update(worker_lost_wait=0.5, task_default_queue="jobs", worker_proc_alive_timeout=60)
unknown_jobs.WAIT_MS = 1


def behave(task, name):
    note("start", name, (task.request.headers or {}).get("x-sybline-group"))
    outcome, is_first = name.split("/")[1], not (seen := Path(name.replace("/", "."))).exists()
    seen.touch()
    if outcome in ERRORS and not Path("repaired").exists():
        raise ERRORS[outcome](name)
    if outcome == "killed" or (outcome == "killed-once" and is_first):
        os.kill(os.getpid(), signal.SIGKILL)
    while outcome == "time-limit" or (outcome == "held" and not Path("released").exists()):
        time.sleep(0.1)
    note("done", name)
    return name


class Base(Task):
    unique = True

    def tenant(self, name, account):
        return account


ERRORS = {"exception": LookupError, "expected": ZeroDivisionError, "ignored": Ignore}
OPTIONS = {"bind": True, "tenant": "account", "unique": True}


@app.task(**OPTIONS, throws=(ZeroDivisionError,))
def plain(self, name, account=None):
    return behave(self, name)


@app.task(**OPTIONS)
def retried(self, name, account=None):
    if not self.request.retries:
        raise self.retry(countdown=0.2)
    assert self.request.eta
    return behave(self, name)


@app.task(bind=True, unique="account", debounce="1h")
def debounced(self, name, account):
    return behave(self, name)


@shared_task(**OPTIONS)
def shared(self, name, account=None):
    return behave(self, name)


@app.task(base=Base, bind=True)
def based(self, name, account=None):
    return behave(self, name)


@app.task(tenant=lambda account: account.lower(), unique=True)
def head(account):
    """All chains and chords begin with this equal call, which must never be dropped."""


@app.task(tenant="account")
def parent(account, name, options):
    plain.apply_async([name], **options)


@app.task
def errback(request, error, traceback):
    note("errback", request.args[0], type(error).__name__)


def send(name):
    shape, outcome = name.split("/")
    options = {"time_limit": 1} if outcome == "time-limit" else {}
    own, inheriting = plain.s(name, "acme").set(**options), plain.si(name).set(**options)
    return {
        "plain": lambda: own.apply_async(link_error=errback.s()),
        "retried": lambda: retried.apply_async([name, "acme"], **options),
        "delayed": lambda: own.apply_async(countdown=1),
        "chain": (head.s("ACME") | inheriting).delay,
        "group": group(own, head.s(name)).delay,
        "chord": chord([head.s("ACME"), head.s("ACME")], inheriting).delay,
        "subtask": lambda: parent.delay("acme", name, options),
        "send_task": lambda: app.send_task(plain.name, [name], {"account": "acme"}, **options),
        "shared_task": lambda: shared.apply_async([name, "acme"], **options),
        "base": lambda: based.apply_async([name, "acme"], **options),
    }[shape]()


def send_unrunnable():
    app.send_task("removed")
    plain.apply_async(["pickled/success"], serializer="pickle")
    parent.apply_async(["acme", "expired/success", {}], expires=0.01)  # It is revoked, so it is no dead letter.
