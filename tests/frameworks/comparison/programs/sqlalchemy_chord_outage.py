"""Takes PostgreSQL away at each statement in turn while a poll ends a chord, and prints what stays unfinished."""

import contextlib
import itertools
import logging

import celery
from celery.exceptions import Retry
from refusing_database import NAME, PORT, Outage
from sqlalchemy import Engine, event

import sybline.celery

logging.disable()
app = celery.Celery("shop", broker="memory://", backend=f"db+postgresql+psycopg2://postgres@127.0.0.1:{PORT}/{NAME}")
app.conf.result_backend_always_retry = False  # Its pauses would only slow this program down.
sybline.celery.setup(app)
backend, sent = app.backend, []


@app.task
def work():
    pass


def retry(**_):
    raise Retry


poll = app.tasks["celery.chord_unlock"]
poll.retry, work.apply_async = retry, lambda *_, task_id, **__: sent.append(task_id)


def run_poll(name):
    """Return whether it has sent its retry. A poll that fails instead is never run again."""
    state = poll.apply(
        (name, work.si().set(task_id=f"body-{name}")), {"result": [((name, None), None)]}, task_id=name
    ).state
    return state == "RETRY"


def sweep(state):
    for statement in itertools.count():
        name = f"{state}-{statement}"
        backend.store_result(name, LookupError() if state == "FAILURE" else 1, state)
        with Outage(statement) as outage, contextlib.ExitStack() as undo:
            event.listen(*(listener := (Engine, "before_cursor_execute", outage.before_statement)))
            undo.callback(event.remove, *listener)
            is_retried = run_poll(name)
        assert not (is_retried and run_poll(name))
        if sent.count(body := f"body-{name}") + (backend.get_state(body) == "FAILURE") != 1:
            print(f"{body} was sent {sent.count(body)} times, and is {backend.get_state(body)}")
        if not outage.has_begun:
            assert statement > 2
            return


sweep("SUCCESS")
sweep("FAILURE")
