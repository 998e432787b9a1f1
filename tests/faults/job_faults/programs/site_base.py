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
from django.conf import settings

SCENE = json.loads(os.environ["SCENE"])
PROCESS = os.environ["PROCESS"]
os.environ["PGAPPNAME"] = PROCESS
URLS = os.environ["BROKER_URLS"].split(";")
DEADLINE_S = float(os.environ.get("DEADLINE_S", "0")) or None
PARTS, PART_S, COUNTDOWN_S = 4, 0.3, 3

database = {"HOST": "127.0.0.1", "PORT": SCENE["postgres"], "NAME": "postgres", "USER": "postgres"}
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
    for place in Path("long").iterdir():
        own = place / name.replace("/", "+")
        if not own.exists():
            with contextlib.suppress(FileNotFoundError):
                (place / PROCESS).rename(own)
        if own.exists():
            while own.exists():
                time.sleep(0.2)
            return


def parts_of(name):
    return [f"{name}/{number}" for number in range(PARTS)]


def serve(views, read_result):
    """Call views until the file `closed` exists, and note the first final state of each result.

    A view sends tasks, and returns a handle for each result by the task's name.
    """
    from django.db import transaction

    rng, pending = random.Random(f"{SCENE['seed']} {PROCESS}"), {}
    watcher = threading.Thread(target=_watch, args=(pending, read_result), daemon=True)
    watcher.start()
    for number, view in enumerate(itertools.cycle(rng.sample(views, len(views)))):
        if Path("closed").exists():
            break
        name = f"{view.__name__}-{PROCESS}-{number}"
        with transaction.atomic():
            transaction.on_commit(lambda view=view, name=name: pending.update(_call(view, name)))
        time.sleep(rng.uniform(0.5, 2))
    note("closed")
    watcher.join()
    sys.exit("reading a result has failed")


def _call(view, name):
    note("call", name)
    try:
        results = view(name)
    except Exception as error:  # Any error is an observation.
        traceback.print_exc()
        note("raise", name, value=f"{type(error).__name__}: {error}")
        return {}
    note("return", name, value=list(results))
    return results


def _watch(pending, read_result):
    while True:
        for name, handle in list(pending.items()):
            if (result := read_result(handle)) is not None:
                note("result", name, value=result)
                del pending[name]
        time.sleep(1 + len(pending) / 50)
