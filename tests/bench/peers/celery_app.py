"""The programs of `celery_tasks.py`: ROLE ARGUMENT…. Each runs until it is killed, in the directory of their files."""

import json
import os
import sys
import time
from pathlib import Path
from typing import Any

from celery import Celery
from celery.signals import worker_ready

BACKLOG_MAX = 200  # producers pause above it, so the rate is one that the workers keep up with
PAUSE_S = 0.01
TEXT = "x" * 200
URL, QUEUE = os.environ["BENCH_BROKER"], os.environ["BENCH_QUEUE"]
SENT, DONE, SEEN, TIMES = map(Path, ("tasks-sent", "tasks-done", "tasks-seen", "delay-times"))

app = Celery("bench", broker=URL)
if os.environ["BENCH_SETUP"]:
    import sybline.celery

    sybline.celery.setup(app)
app.conf.update(task_acks_late=True, task_ignore_result=True, worker_enable_remote_control=False)
app.conf.update(task_default_queue=QUEUE, **json.loads(os.environ["BENCH_SETTINGS"]))
if URL.startswith("amqp"):
    app.conf.update(broker_transport_options={"confirm_publish": True}, task_default_queue_type="quorum")


def count(path: Path) -> None:
    with path.open("ab") as file:
        file.write(b".")


def say_ready(*_: object, **__: object) -> None:
    os.write(1, b"bench: ready\n")  # a worker redirects sys.stdout to its log


@app.task(name="count")
def task(_text: str) -> None:
    count(DONE)


def work(*arguments: str) -> None:
    worker_ready.connect(say_ready)
    app.worker_main(["worker", *arguments])


def produce() -> None:
    """Send tasks as fast as the workers run them. With a result backend, wait for each result."""
    task.delay("")
    count(SENT)
    say_ready()
    while True:
        while SENT.stat().st_size - DONE.stat().st_size > BACKLOG_MAX:
            time.sleep(PAUSE_S)
        result = task.delay(TEXT)
        count(SENT)
        if not task.ignore_result:
            result.get()


def fill(tasks: str, seconds: str) -> None:
    """Send tasks until either limit is reached, and store how long each call took."""
    task.delay(TEXT)  # It connects.
    times, ends_s = [], time.perf_counter() + float(seconds)
    while len(times) < int(tasks) and (began_s := time.perf_counter()) < ends_s:
        task.delay(TEXT)
        times.append(time.perf_counter() - began_s)
    TIMES.write_text(json.dumps(times))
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


def work_without_celery(threads: str) -> None:
    """Run the same tasks on Sybline's Python client."""
    import sybline

    def handle(message: Any) -> None:
        json.loads(message.body)
        count(DONE)

    with sybline.connect(URL).blocking() as broker:
        say_ready()
        broker.consume(QUEUE).run(handle, workers=int(threads))


if __name__ == "__main__":
    {role.__name__: role for role in (work, produce, fill, monitor, work_without_celery)}[sys.argv[1]](*sys.argv[2:])
