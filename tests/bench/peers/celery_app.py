"""The programs of `celery_tasks.py`. Each runs until it is killed, in the directory of their files."""

import json
import os
import time
from collections.abc import Callable
from timeit import timeit
from typing import Any

from celery import Celery, group
from celery.signals import worker_ready

from tests.bench.peers.job_counts import DONE, SEEN, TEXT, TIMES, count, keep_sending, say_ready

URL, QUEUE = os.environ["BENCH_BROKER"], os.environ["BENCH_QUEUE"]

app = Celery("bench", broker=URL)
if os.environ["BENCH_SETUP"]:
    import sybline.celery

    sybline.celery.setup(app, results=os.environ["BENCH_RESULTS"] or None)
app.conf.update(task_default_queue=QUEUE, task_ignore_result=True, worker_enable_remote_control=False)
app.conf.update(json.loads(os.environ["BENCH_SETTINGS"]))


@app.task(name="count")
def task(_text: str, seconds: float = 0.0) -> None:
    if seconds:
        time.sleep(seconds)
    count(DONE)


def work(*arguments: str) -> None:
    worker_ready.connect(say_ready)
    app.worker_main(["worker", *arguments])


def produce() -> None:
    """Send tasks as fast as the workers run them. With a result backend, wait for each result."""
    keep_sending(lambda: task.delay(TEXT) if task.ignore_result else task.delay(TEXT).get())


def time_calls(call: Callable[[], object], seconds: float) -> list[float]:
    """Call at least once, and until the time is over. Return how long each call took."""
    times, ends_s = [], time.monotonic() + seconds
    while not times or time.monotonic() < ends_s:
        times.append(timeit(call, "gc.enable()", number=1))
    return times


def fill(seconds: float, group_size: int, task_s: float) -> None:
    """Send single tasks and then groups, each for some seconds, and store how long each call took."""
    task.delay(TEXT, task_s)  # It connects.
    calls_s = time_calls(lambda: task.delay(TEXT, task_s), seconds)
    groups_s = time_calls(lambda: group(task.s(TEXT, task_s) for _ in range(group_size))(), seconds)
    TIMES.write_text(json.dumps([calls_s, groups_s]))
    say_ready()
    time.sleep(3_600)


def monitor() -> None:
    """Keep the state of all tasks, as Flower does."""
    state = app.events.State()

    def on_event(event: dict[str, Any]) -> None:
        state.event(event)
        if event["type"] == "task-succeeded":
            count(SEEN)

    with app.connection() as connection:
        receiver = app.events.Receiver(connection, handlers={"*": on_event})
        receiver.on_consume_ready = say_ready
        receiver.capture(wakeup=False)
