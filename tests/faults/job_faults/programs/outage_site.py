"""Tasks of the Celery application that end, expire and time out while its result backend fails."""

import time

from celery import chord, signals, states
from celery_site import app
from django.db import connections

ROUNDS = 8


@signals.worker_process_init.connect
def forget_inherited_connection(**_):
    """Celery does this only with DJANGO_SETTINGS_MODULE. A replaced child would read the responses for its parent."""
    connections["default"].connection = None  # Closing it would end the parent's session.


@app.task
def ending(duration_s=0, *, fails=False):
    time.sleep(duration_s)
    if fails:
        raise LookupError("no such order")


def send():
    """Print the ids by kind. Each second, one task of each kind is due."""
    for second in range(ROUNDS):
        later = {"countdown": 2 + second}
        kinds = {
            "succeeding": ending.si().set(**later),
            "failing": ending.si(fails=True).set(**later),
            "expiring": ending.si().set(expires=1, **later),
            "overdue": ending.si(2).set(time_limit=0.5, **later),
            "chord": chord([ending.si().set(**later), ending.si().set(**later)], ending.si()),
        }
        for kind, signature in kinds.items():
            print(f"{kind}:{signature.delay().id}")


def drop_connections():
    with connections["default"].cursor() as cursor:
        others = "backend_type = 'client backend' AND pid <> pg_backend_pid() AND application_name LIKE 'worker%'"
        for _ in range(5):
            cursor.execute(f"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE {others}")
            time.sleep(1)


def list_pending(sent, timeout_s):
    ends_s = time.monotonic() + timeout_s
    while sent and time.monotonic() < ends_s:
        time.sleep(1)
        sent = [each for each in sent if app.backend.get_state(each.split(":")[1]) not in states.READY_STATES]
    print(*sent)
