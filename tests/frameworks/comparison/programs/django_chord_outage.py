"""Takes PostgreSQL away at each statement in turn while a chord's last part ends, and prints what stays unfinished.

It reports each end as a worker does, so it needs no broker.
"""

import itertools
import json
import logging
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
from sybline.celery.application.workers import given_up
from sybline.celery.application.workers.result_guards import renew_django_connections
from sybline.jobs.orphans import CAUSE_HEADER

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
    "succeeded": (given_up.SUCCEEDED_TEXT, lambda request: backend.mark_as_done(request.id, 1, request)),
    "failed": ("LookupError", lambda request: backend.mark_as_failure(request.id, LookupError(), request=request)),
    "revoked": (given_up.REVOKED_TEXT, lambda request: backend.mark_as_revoked(request.id, "", request)),
}


def end_during_outage(request, ending, statement, *, is_orphan):
    """Return whether the end had that many statements."""
    (cause, end), error = ENDINGS[ending], None

    def execute(run, *values):
        outage.before_statement()
        return run(*values)

    try:
        with Outage(statement) as outage, db.connection.execute_wrapper(execute):
            end(request)
    except db.Error as raised:
        error = raised
    renew_django_connections()
    if error and is_orphan:
        headers = {"id": request.id, "task": work.name, "group": request.group, CAUSE_HEADER: cause}
        payload = json.loads(json.dumps([[], {}, {"chord": request.chord, "chain": request.chain}]))
        assert given_up.end_orphan(
            app, SimpleNamespace(headers=headers, payload=payload, properties={}, delivery_info={})
        )
    elif error:
        backend.mark_as_failure(request.id, error, request=request)
    return outage.has_begun


def sweep(place, ending, *, is_orphan):
    for statement in itertools.count():
        request, body = build_request(place, f"{place}-{ending}-{is_orphan}-{statement}")
        was_interrupted = end_during_outage(request, ending, statement, is_orphan=is_orphan)
        if sent.count(body) + (backend.get_state(body) == "FAILURE") != 1:
            print(f"{body} was sent {sent.count(body)} times, and is {backend.get_state(body)}")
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
    sweep("part", each, is_orphan=True)
sweep("link", "failed", is_orphan=True)
sweep("link", "revoked", is_orphan=True)
sweep("nested", "failed", is_orphan=True)
sweep("part", "succeeded", is_orphan=False)
end_twice_at_once()
