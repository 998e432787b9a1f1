"""A Celery application with a task of each shape. It notes each run, and each hook that Celery offers."""

import os
import signal
import time

from celery import signals
from celery.app.defaults import DEFAULTS
from celery.exceptions import Ignore, Reject
from celery.worker.request import Request
from celery_packages import PACKAGES, start_packages
from observing import BROKER_URL, IS_CONVERTED, OPTIONS, REDIS_URL, hold, meet, note, noted, wait_for, work_briefly


@signals.task_prerun.connect  # Before the packages connect theirs: ddtrace keeps one span for each task id.
def wait_for_earlier_runs(sender, task_id, **_):
    """Celery stores RETRY after it has sent the retry, and could overwrite the result of a quick one."""
    if retries := sender.request.retries:
        wait_for(lambda: len(noted(f"_ends of {task_id}")) >= retries)


DEFAULTS.update(OPTIONS.get("defaults", {}))  # Unlike a setting, this leaves `setup` its choice.
app = start_packages()("celery_app", broker=BROKER_URL, backend="django-db" if "results" in PACKAGES else REDIS_URL)
if IS_CONVERTED:
    import sybline.celery
    from sybline.jobs import unknown_jobs

    sybline.celery.setup(app, **OPTIONS.get("setup", {}))
    unknown_jobs.WAIT_MS = OPTIONS.get("unknown_wait_ms", 1000)
app.conf.update(
    include=["celery_app"],
    result_extended=True,
    worker_proc_alive_timeout=120,
    worker_lost_wait=1,
    broker_connection_timeout=60,
    ONCE={"backend": "celery_once.backends.Redis", "settings": {"url": REDIS_URL}},
    singleton_backend_url=REDIS_URL,
    **OPTIONS.get("settings", {}),
)


def on_signal(signal, sender=None, request=None, task_id=None, **_):
    name = request.name if signal is signals.task_received else getattr(sender, "name", sender)
    note(f"hooks of {name}", signal.name)
    if signal is signals.task_prerun:
        note(f"runs of {name}")
    elif signal is signals.task_postrun:
        note(f"_ends of {name}")
        note(f"_ends of {task_id}")


for _name in ("received", "prerun", "postrun", "success", "failure", "retry", "revoked", "internal_error"):
    getattr(signals, f"task_{_name}").connect(on_signal)
signals.before_task_publish.connect(on_signal)
signals.after_task_publish.connect(on_signal)
for _name in ("worker_init", "worker_ready", "worker_shutting_down", "worker_shutdown"):
    getattr(signals, _name).connect(lambda signal, **_: note(signal.name), weak=False)


def with_noted_hooks(base, *hooks):
    def noting(hook):
        def method(self, *values, **options):
            note(f"hooks of {self.name}", f"{base.__name__}.{hook}")
            return getattr(base, hook)(self, *values, **options)

        return method

    return type(base.__name__, (base,), {hook: noting(hook) for hook in hooks})


NotingTask = with_noted_hooks(app.Task, "before_start", "on_success", "on_failure", "on_retry", "after_return")
NotingTask.Request = with_noted_hooks(Request, "on_accepted", "on_failure", "on_retry", "on_timeout")


def task(**options):
    return lambda function: app.task(function, **{"name": function.__name__, "base": NotingTask} | options)


def echo(name, **options):
    """Return a task that returns its arguments. Its name keeps its notes apart."""

    def run(*values):
        return list(values)

    return task(name=name, **options)(run)


callback, delayed, expired = map(echo, ("callback", "delayed", "expired"))
duplicate = echo("duplicate", unique=True)
debounced = echo("debounced", debounce=1)
unique_part = echo("unique_part", unique=True)


@task()
def add(first, second):
    return first + second


@task()
def errback(request, error, traceback):
    note("error callbacks", type(error).__name__)


@task(bind=True)
def described(self):
    request = self.request
    if not request.retries:
        raise self.retry(countdown=0.1)
    eta = request.eta if IS_CONVERTED else request.eta or request.get("x-sybline-eta")  # `postponed` shows why.
    facts = (eta, request.expires, request.root_id == request.id, request.parent_id, request.reply_to)
    return [request.get("color"), request.stamps, request.delivery_info["routing_key"], *map(bool, facts)]


@task(bind=True)
def postponed(self):
    return bool(self.request.eta)


@task(bind=True, unique=True, acks_late=True)
def retried(self, number):
    if self.request.retries < 2:
        raise self.retry(countdown=number % 2 / 5)
    return number


@task(unique=True, autoretry_for=(OSError,), max_retries=1, default_retry_delay=0.1)
def failing():
    raise OSError("the service is down")


@task(throws=(KeyError,))
def ending(how):
    raise {"throws": KeyError("expected"), "ignore": Ignore()}[how]


@task(acks_late=True)
def requeued():
    if len(noted("runs of requeued")) == 1:
        raise Reject("not yet", requeue=True)


@task(bind=True, unique=True)
def replaced(self):
    raise self.replace(add.s(1, 1) | add.s(1))


@task(tenant="account", unique=["account"])
def paging(account, page):
    if page < 3:
        paging.delay(account, page + 1)


@task(tenant="account")
def parent(account):
    child.delay()


@task(bind=True)
def child(self, *_):
    note("tenant of child", self.request.get("x-sybline-group") or "none")


@task()
def killed():
    if len(noted("runs of killed")) == 1:
        os.kill(os.getpid(), signal.SIGKILL)


@task(time_limit=3)
def overdue():
    time.sleep(100)


together, brief, long = task(name="together")(meet), task(name="brief")(work_briefly), task(name="long")(hold)
interrupted, waiting, lapsed = task(name="interrupted")(hold), echo("waiting"), echo("lapsed", unique=True)
blocking = task(name="blocking")(hold)  # The long task of a worker that repeats it without `setup`.

if "once" in PACKAGES:
    from celery_once import QueueOnce

    @task(base=QueueOnce, bind=True, once={"graceful": True})
    def once(self, number):
        if not self.request.retries:
            raise self.retry(countdown=0.1)
        return number


if "singleton" in PACKAGES:
    from celery_singleton import Singleton

    singleton = echo("singleton", base=Singleton)

if "batches" in PACKAGES:
    from celery_batches import Batches

    @task(base=Batches, flush_every=4, flush_interval=20)
    def batched(requests):
        note("sizes of batched", len(requests))
        for request in requests:
            app.backend.mark_as_done(request.id, request.args, request=request)


if "schemas" in PACKAGES:
    from django.db import connection

    @task(bind=True, tenant=lambda invoice: connection.schema_name, unique=True)
    def invoiced(self, invoice):
        if not self.request.retries:
            raise self.retry(countdown=0.1)
        return connection.schema_name
