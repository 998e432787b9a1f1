"""Takes PostgreSQL away at each statement in turn while a chord's last part ends, and prints what stays unfinished.

It reports each end as a worker does, so it needs no broker.
"""

import itertools
import logging
import time
from contextlib import ExitStack
from types import SimpleNamespace

import celery
import django
from celery.app.task import Context
from django import db
from django.apps import apps
from django.conf import settings
from django.core.management import call_command
from refusing_database import NAME, PORT, Outage

import sybline.celery
from sybline.celery.application import chords
from sybline.celery.application.workers import result_guards
from sybline.client.amqp_workers import outages

database = {"HOST": "127.0.0.1", "PORT": PORT, "NAME": NAME, "USER": "postgres"}
settings.configure(
    INSTALLED_APPS=["django_celery_results"],
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", **database}},
    USE_TZ=True,
)
django.setup()
call_command("migrate", verbosity=0)
logging.disable()
app = celery.Celery("shop", broker="memory://", backend="django-db")
sybline.celery.setup(app)
backend, sent = app.backend, []
chords._has_greenlets = lambda: True  # As under gevent, a body is sent after the commit.


@app.task
def work():
    pass


work.apply_async = lambda *_, task_id, **__: sent.append(task_id)


def start_chord(name, part, **options):
    body = work.si().set(task_id=f"body-{name}", **options)
    backend.apply_chord((name, [app.AsyncResult(part)]), body)
    return body


def build_request(place, name):
    """Return the request of the task that ends, and the id of the body that waits for it."""
    if place == "link":
        body = start_chord(name, f"last-{name}")
        link = work.si().set(task_id=f"last-{name}", group_id=name, chord=body)
        return Context(id=name, task=work.name, chain=[link]), body.id
    outer = start_chord(f"outer-{name}", f"body-{name}") if place == "nested" else None
    body = start_chord(name, name, **({"group_id": f"outer-{name}", "chord": outer} if outer else {}))
    return Context(id=name, task=work.name, group=name, chord=body), (outer or body).id


ENDINGS = {
    "succeeded": lambda request: backend.mark_as_done(request.id, 1, request),
    "failed": lambda request: backend.mark_as_failure(request.id, LookupError(), request=request),
    "revoked": lambda request: backend.mark_as_revoked(request.id, "", request),
}


def end_during_outage(request, ending, statement):
    """Return whether the end had that many statements. The database returns in the worker's first pause."""

    def execute(run, *values):
        outage.before_statement()
        return run(*values)

    with ExitStack() as down, db.connection.execute_wrapper(execute), result_guards.waiting():
        outage = down.enter_context(Outage(statement))
        outages.time = SimpleNamespace(monotonic=time.monotonic, sleep=lambda _: down.close())
        ENDINGS[ending](request)
    result_guards.renew_django_connections()
    return outage.has_begun


def sweep(place, ending):
    for statement in itertools.count():
        request, body = build_request(place, f"{place}-{ending}-{statement}")
        was_interrupted = end_during_outage(request, ending, statement)
        found = sent.count(body), backend.get_state(body)
        if found != ((1, "PENDING") if ending == "succeeded" else (0, "FAILURE")):
            print(f"{body} was sent {found[0]} times, and is {found[1]}")
        if not was_interrupted:
            assert statement > 5
            return


def end_twice_at_once():
    """A second run that ends while the first sends the body must leave the chord alone."""
    (counters := apps.get_model("django_celery_results.ChordCounter").objects).all().delete()
    request, body = build_request("part", "twice")

    def send(*_, task_id, **__):
        sent.append(task_id)
        if sent.count(body) == 1:
            backend.mark_as_done(request.id, 1, request)

    work.apply_async = send
    backend.mark_as_done(request.id, 1, request)
    assert (sent.count(body), counters.count()) == (1, 0)


for each in ENDINGS:
    sweep("part", each)
sweep("link", "failed")
sweep("link", "revoked")
sweep("nested", "failed")
end_twice_at_once()
