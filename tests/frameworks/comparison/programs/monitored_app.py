"""An application whose worker notes its events, and which of Celery's modules are imported before its pool."""

import sys

from celery import Celery, signals
from celery.events.dispatcher import EventDispatcher
from celery.exceptions import Reject
from celery.worker.components import Pool
from observing import BROKER_URL, IS_CONVERTED, note

app = Celery("monitored_app", broker=BROKER_URL, broker_transport_options={"confirm_publish": True})
if IS_CONVERTED:
    import sybline.celery

    sybline.celery.setup(app)
_create, _send = Pool.create, EventDispatcher.send


def create(step, worker):
    note("consumer imported before the pool", "celery.worker.consumer" in sys.modules)
    return _create(step, worker)


def send(dispatcher, kind, **fields):
    if kind.startswith("task-") and fields["uuid"] != "tomorrow":
        note(f"events of {fields['uuid']}", kind)
    if kind in ("task-succeeded", "task-failed", "task-rejected"):
        note(f"_end of {fields['uuid']}")
    return _send(dispatcher, kind, **fields)


Pool.create, EventDispatcher.send = create, send


class SyncError(Exception):
    def __init__(self, account, reason):  # pickle cannot rebuild it.
        super().__init__(f"{account}: {reason}")


def read_address():
    return {}["id"]


@app.task
async def notify():
    note("runs of coroutine")


@app.task(acks_late=True)
def refuse():
    raise Reject(requeue=False)


@app.task
def sync(is_pickled):
    try:
        read_address()
    except KeyError as error:
        raise (OSError("failed") if is_pickled else SyncError("acme", "failed")) from error


@signals.task_failure.connect
def note_cause(task_id, **_):
    """Note what Python knows. With `setup`, the test takes the same from the dead letters."""
    if not IS_CONVERTED and task_id != "refuse":
        note(f"cause of {task_id}", type(sys.exception().__cause__).__name__)
