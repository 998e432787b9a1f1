"""How the processes of a compared application report what they do, and wait for each other."""

import json
import os
import time
from pathlib import Path

OPTIONS = json.loads(os.environ["OPTIONS"])
BROKER_URL, REDIS_URL = os.environ["BROKER_URL"], os.environ["REDIS_URL"]
IS_CONVERTED = bool(os.environ["CONVERTED"])  # Whether this process uses Sybline's package.
NOTES = Path("notes")
STALLED_S = 60.0
IDLE_S = 0.7  # Celery's loops sleep for one or two seconds.
_expected = {}


def note(key, value=None):
    """Record an observation. Without a value it is counted. Keys that begin with `_` are not compared."""
    with NOTES.open("a") as file:
        file.write(json.dumps([key, value]) + "\n")


def noted(key):
    start = json.dumps([key])[:-1]
    return [json.loads(line)[1] for line in NOTES.read_text().split("\n")[:-1] if line.startswith(start)]


def wait_for(condition, stalled_s=STALLED_S):
    """Return whether a condition came true before the application stopped making notes."""
    size = deadline = 0
    while not condition():
        if size != (size := NOTES.stat().st_size + 1):
            deadline = time.monotonic() + stalled_s
        if time.monotonic() > deadline:
            return False
        time.sleep(0.1)
    return True


def expect(**runs):
    """Make `wait_for_runs` wait until these tasks have ended so many more times."""
    _expected.update({name: len(noted(f"_ends of {name}")) + count for name, count in runs.items()})


def wait_for_runs(has_results):
    if not wait_for(lambda: has_results() and all(len(noted(f"_ends of {x}")) >= n for x, n in _expected.items())):
        note("stalled")
    _expected.clear()


def meet(slots):
    """Stay in a task until as many have started as the workers should run at once."""
    note("_running", 1)
    wait_for(lambda: len(noted("_running")) >= slots or -1 in noted("_running"), STALLED_S / 2)
    time.sleep(0.2)
    note("_running", -1)


def note_most_at_once():
    changes = noted("_running")
    note("tasks at once", max(sum(changes[:end]) for end in range(len(changes) + 1)))


def work_briefly():
    note("_brief", time.monotonic())
    time.sleep(0.02)


def note_pace(slots):
    """Note whether the worker idled after most rounds of a backlog. A busy machine changes that less than a rate."""
    starts = sorted(noted("_brief"))
    pauses = sum(starts[at] - starts[at - 1] > IDLE_S for at in range(1, len(starts)))
    note("pace", "crawls" if pauses > len(starts) / slots / 2 else "steady")


def hold():
    """Stay in a task until the test releases it."""
    wait_for(Path("released").exists, 3 * STALLED_S)
