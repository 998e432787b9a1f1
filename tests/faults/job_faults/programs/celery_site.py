"""The application on Celery. A task returns its name and the time, so that the results of two runs differ."""

import os
import time

from celery import Celery, chain, chord, group, signals, states
from celery.exceptions import Reject
from django.db import connections
from site_base import (
    CANCELS,
    COUNTDOWN_S,
    DEADLINE_S,
    IN_CLUSTER,
    OUTAGE_LIMIT_S,
    PART_S,
    RETRY_S,
    SCENE,
    URLS,
    WAIT_S,
    await_result,
    cancel,
    note,
    parts_of,
    serve,
    should_retry,
    stay_long,
)

import sybline.celery

BACKENDS = {
    "redis": f"redis://127.0.0.1:{SCENE['redis']}",
    "django": "django-db",
    "sqlalchemy": f"db+postgresql+psycopg2://postgres@127.0.0.1:{SCENE['postgres']}/postgres",
}
app = Celery("site", broker=";".join(URLS), backend=None if IN_CLUSTER else BACKENDS[SCENE["backend"]])
sybline.celery.setup(app, results="1h" if IN_CLUSTER else None)
app.conf.update(
    task_default_queue="default",
    beat_schedule={"tick": {"task": "celery_site.tick", "schedule": 2}},
    broker_transport_options={"send_timeout": DEADLINE_S} if DEADLINE_S else {},
)


@signals.worker_process_init.connect
def forget_inherited_connection(**_):
    """Celery does this only with DJANGO_SETTINGS_MODULE. A replaced child would read the responses for its parent."""
    connections["default"].connection = None  # Closing it would end the parent's session.


@signals.task_postrun.connect
def close_connection_of_greenlet(**_):
    """Celery does this too. Each task of a green pool has its own."""
    if os.environ["POOL"] in ("gevent", "eventlet"):
        connections.close_all()


def run(name, inputs=(), duration_s=0):
    redelivered = bool(app.current_task.request.delivery_info["redelivered"])
    note("start", name, is_redelivered=redelivered, value=[each[0] for each in inputs])
    if not name.startswith("requeued"):  # Its repeats would hide those of a fault.
        stay_long(name)
    time.sleep(duration_s)
    note("end", name, value=(result := [name, time.monotonic_ns()]))
    return result


@app.task
def work(*inputs, name):
    return run(name, inputs)


@app.task(queue="reports")
def part(name, duration_s=PART_S):
    return run(name, duration_s=duration_s)


@app.task(ignore_result=True)
def callback(name):
    run(name)


@app.task
def body(inputs, name):
    return run(name, inputs)


@app.task(unique=["key"], unique_for=3600)
def sync(key, name):
    return run(name)


@app.task
def fail(name, requeue):
    run(name)
    raise Reject(name, requeue=True) if requeue else LookupError(name)


@app.task(bind=True, max_retries=None)
def repeat(self, name):
    if should_retry(name):
        raise self.retry(countdown=RETRY_S)


@app.task(bind=True, ignore_result=True)
def tick(self):
    run(f"tick-{self.request.id}")


@signals.after_task_publish.connect(sender="celery_site.tick")
def on_tick_sent(**_):
    note("tick")


def single(name):
    return {name: work.delay(name=name).id}


def countdown(name):
    task_id = work.apply_async(kwargs={"name": name}, countdown=COUNTDOWN_S).id
    await_result(name, lambda: app.AsyncResult(task_id).get(WAIT_S))
    return {name: task_id}


def batch(name):
    with sybline.celery.batch(app):
        return {each: work.delay(name=each).id for each in parts_of(name)}


def unique(name):
    names = [name, f"{name}/duplicate"]
    return dict(zip(names, [each.id for each in group(sync.s(name, each) for each in names).delay()], strict=True))


def chained(name):
    last = chain(part.s(f"{name}/0"), work.s(name=name)).delay()
    return {f"{name}/0": last.parent.id, name: last.id}


def joined(name, delay_s=None):
    last = chord([part.s(each).set(task_id=each, countdown=delay_s) for each in parts_of(name)], body.s(name)).delay()
    return {each: each for each in parts_of(name)} | {name: last.id}


def send_with_callbacks(signature, name, **options):
    links = {"link": callback.si(f"{name}/success"), "link_error": callback.si(f"{name}/error")}
    return {name: signature.apply_async(**links, **options).id}


def linked(name, delay_s=None):
    return send_with_callbacks(work.s(name=name), name, countdown=delay_s, time_limit=delay_s and OUTAGE_LIMIT_S)


def failing(name, delay_s=None):
    return send_with_callbacks(fail.s(name, requeue=False), name, countdown=delay_s)


def expiring(name, delay_s):
    return {name: work.apply_async(kwargs={"name": name}, countdown=delay_s, expires=1).id}


def overdue(name, delay_s):
    """It succeeds on a pool without time limits."""
    return {name: part.apply_async((name, 2), countdown=delay_s, time_limit=0.5).id}


def requeued(name):
    return {name: fail.delay(name, requeue=True).id}


def send_and_cancel(name):
    sent_s, result = time.monotonic(), work.apply_async(kwargs={"name": name}, countdown=COUNTDOWN_S)
    return result.id, cancel(name, result.revoke, sent_s)


def cancelled(name):
    return {name: send_and_cancel(name)[0]}


def resent(name):
    task_id, is_early = send_and_cancel(f"{name}/cancelled")
    return {name: work.apply_async(kwargs={"name": name}, task_id=task_id).id} if is_early else {}


def retrying(name):
    result = repeat.delay(name)
    time.sleep(2 * RETRY_S)
    cancel(name, result.revoke)
    return {name: result.id}


def abandoned(name):
    sent_s, results, first = time.monotonic(), joined(name, COUNTDOWN_S), f"{name}/0"
    return results if cancel(first, app.AsyncResult(first).revoke, sent_s) else {}


def read_result(task_id):
    meta = app.backend.get_task_meta(task_id)
    if meta["status"] in states.READY_STATES:
        return meta["status"], meta["result"] if meta["status"] == states.SUCCESS else repr(meta["result"])
    return None


def migrate():
    from django.core.management import call_command

    call_command("migrate", verbosity=0)
    read_result("none")  # SQLAlchemy creates its tables.


def ping():
    print(*(name for reply in app.control.ping(limit=SCENE["workers"], timeout=20) for name in reply))


def drop_connections():
    with connections["default"].cursor() as cursor:
        others = "backend_type = 'client backend' AND pid <> pg_backend_pid() AND application_name LIKE 'worker%'"
        for _ in range(4):
            cursor.execute(f"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE {others}")
            time.sleep(1)


def web():
    read_result("none")  # Loading the backend takes seconds while all processes start, and no deadline covers it.
    views = [single, countdown, batch, unique, chained, joined, joined, linked, failing, requeued]
    views += [cancelled, resent, retrying, abandoned] if CANCELS else []
    serve(views, [linked, failing, expiring, overdue, joined], read_result)
