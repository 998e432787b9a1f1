"""The application on Celery. A task returns its name and the time, so that the results of two runs differ."""

import time

from celery import Celery, chain, chord, group, signals, states
from celery.exceptions import Reject
from site_base import COUNTDOWN_S, DEADLINE_S, PART_S, SCENE, URLS, note, parts_of, serve, stay_long

import sybline.celery

BACKENDS = {
    "redis": f"redis://127.0.0.1:{SCENE['redis']}",
    "django": "django-db",
    "sqlalchemy": f"db+postgresql+psycopg2://postgres@127.0.0.1:{SCENE['postgres']}/postgres",
}
app = Celery("site", broker=";".join(URLS), backend=BACKENDS[SCENE["backend"]])
sybline.celery.setup(app)
app.conf.update(
    task_default_queue="default",
    imports=["outage_site"],
    beat_schedule={"tick": {"task": "celery_site.tick", "schedule": 2}},
    broker_transport_options={"send_timeout": DEADLINE_S} if DEADLINE_S else {},
)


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
def part(name):
    return run(name, duration_s=PART_S)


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


@app.task(bind=True, ignore_result=True)
def tick(self):
    run(f"tick-{self.request.id}")


@signals.after_task_publish.connect(sender="celery_site.tick")
def on_tick_sent(**_):
    note("tick")


def single(name):
    return {name: work.delay(name=name).id}


def countdown(name):
    return {name: work.apply_async(kwargs={"name": name}, countdown=COUNTDOWN_S).id}


def batch(name):
    with sybline.celery.batch(app):
        return {each: work.delay(name=each).id for each in parts_of(name)}


def unique(name):
    names = [name, f"{name}/duplicate"]
    return dict(zip(names, [each.id for each in group(sync.s(name, each) for each in names).delay()], strict=True))


def chained(name):
    last = chain(part.s(f"{name}/0"), work.s(name=name)).delay()
    return {f"{name}/0": last.parent.id, name: last.id}


def joined(name):
    last = chord([part.s(each).set(task_id=each) for each in parts_of(name)], body.s(name)).delay()
    return {each: each for each in parts_of(name)} | {name: last.id}


def failing(name):
    return {name: fail.delay(name, requeue=False).id}


def requeued(name):
    return {name: fail.delay(name, requeue=True).id}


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
    print(*(name for reply in app.control.ping(limit=2, timeout=20) for name in reply))


def web():
    read_result("none")  # Loading the backend takes seconds while all processes start, and no deadline covers it.
    serve([single, countdown, batch, unique, chained, joined, joined, failing, requeued], read_result)
