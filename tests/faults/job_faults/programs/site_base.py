"""What both applications share: Django's settings, their notes, and the loop of a web process."""

import contextlib
import itertools
import json
import os
import random
import sys
import threading
import time
import traceback
from pathlib import Path

import django
import redis
from django.conf import settings

SCENE = json.loads(os.environ["SCENE"])
PROCESS = os.environ["PROCESS"]
os.environ["PGAPPNAME"] = PROCESS
URLS = os.environ["BROKER_URLS"].split(";")
DEADLINE_S = float(os.environ.get("DEADLINE_S", "0")) or None
IN_CLUSTER = SCENE["backend"] == "sybline"  # The results are there.
CANCELS = IN_CLUSTER and not DEADLINE_S  # A cancel has a deadline of its own.
RETRY_S, WAIT_S = 0.3, 600
PARTS, PART_S, COUNTDOWN_S = 4, 0.3, 3
OUTAGE_DELAYS_S = range(2, 10)  # Each second of the backend's outage, one task of each kind is due.
OUTAGE_LIMIT_S = 5  # A time limit that passes while a task waits for the backend.

database = {"HOST": "127.0.0.1", "PORT": SCENE["postgres"], "NAME": "postgres", "USER": "postgres"}
if not SCENE["has_database"]:
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
settings.configure(
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "CONN_MAX_AGE": None, **database}},
    INSTALLED_APPS=["django_celery_results"] if SCENE["backend"] == "django" else [],
    USE_TZ=True,
)
django.setup()


def note(event, name="", **fields):
    """Append a `checker.Note`. All processes share the monotonic clock."""
    line = json.dumps({"event": event, "name": name, "process": PROCESS, "at_s": time.monotonic(), **fields})
    with Path("notes").open("a") as file:
        file.write(line + "\n")


def stay_long(name):
    """Become a long job if the test wants one in this worker, as `long_jobs.py` describes. A second copy stays too."""
    has_other_slots = os.environ.get("POOL") != "solo"  # Otherwise that copy would keep its worker from recovering.
    for place in Path("long").iterdir():
        own = place / name.replace("/", "+")
        if not own.exists():
            with contextlib.suppress(FileNotFoundError):
                (place / PROCESS).rename(own)
        elif not has_other_slots:
            return
        if own.exists():
            while own.exists():
                time.sleep(0.2)
            return


def parts_of(name):
    return [f"{name}/{number}" for number in range(PARTS)]


def cancel(name, call, sent_s=None):
    """Note a confirmed cancel. Return whether it came before the end of a countdown that began after `sent_s`."""
    call()
    note("cancel", name, value=(is_early := sent_s is not None and time.monotonic() < sent_s + COUNTDOWN_S - 0.2))
    return is_early


def should_retry(name):
    """Note the start of a job that retries until it is cancelled. If its send has raised, nobody cancels it."""
    note("start", name)
    if is_last := Path("outage").exists():
        note("end", name)
    return not is_last


def await_result(name, wait):
    """Have a thread wait for a job's value, through any fault."""

    def run():
        try:
            note("result", name, value=("SUCCESS", wait()))
        except Exception as error:  # Any error is an observation.
            note("result", name, value=("RAISED", repr(error)))

    if IN_CLUSTER:
        threading.Thread(target=run, daemon=True).start()


def serve(views, outage_views, read_result):
    """Call views until the file `closed` exists, and note the first final state of each result.

    A view sends tasks, and returns a handle for each result by the task's name. Those of the outage take a delay, and
    wait for the file `outage`. The file `reread` has all results noted again.
    """
    from django.db import transaction

    rng, sent, numbers = random.Random(f"{SCENE['seed']} {PROCESS}"), {}, itertools.count()

    def call(view, *values):
        sent.update(_call(view, f"{view.__name__}-{PROCESS}-{next(numbers)}", *values))

    watcher = threading.Thread(target=_watch, args=(sent, read_result), daemon=True)
    watcher.start()
    for view in itertools.cycle(rng.sample(views, len(views))):
        if Path("closed").exists():
            break
        with transaction.atomic():
            transaction.on_commit(lambda view=view: call(view))
        time.sleep(rng.uniform(0.5, 2))
    note("closed")
    if PROCESS == "web1":
        while not Path("outage").exists():
            time.sleep(0.2)
        for delay_s, view in itertools.product(OUTAGE_DELAYS_S, outage_views):
            call(view, delay_s)
        note("sent")
    watcher.join()
    sys.exit("reading a result has failed")


def _call(view, name, *values):
    note("call", name)
    try:
        results = view(name, *values)
    except Exception as error:  # Any error is an observation.
        traceback.print_exc()
        note("raise", name, value=f"{type(error).__name__}: {error}")
        return {}
    note("return", name, value=list(results))
    return results


def _watch(sent, read_result):
    known = set()
    while not Path("reread").exists():
        pending = {name: handle for name, handle in list(sent.items()) if name not in known}
        with contextlib.suppress(*([redis.RedisError] if Path("outage").exists() else [])):
            for name, handle in pending.items():
                if (result := read_result(handle)) is not None:
                    note("result", name, value=result)
                    known.add(name)
        time.sleep(1 + len(pending) / 50)
    for name in known:
        note("result", name, value=read_result(sent[name]) or ("PENDING", None))
    note("reread")
    threading.Event().wait()
