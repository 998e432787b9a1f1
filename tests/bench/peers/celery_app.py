"""The application of `celery_tasks.py`. With arguments it is a worker, and without them a producer."""

import os
import sys
import time
from pathlib import Path

from celery import Celery
from celery.signals import worker_ready

BACKLOG_MAX = 200  # producers pause above it, so the rate is one that the workers keep up with
PAUSE_S = 0.01


def main() -> None:
    """Run until killed."""
    url, done = os.environ["BENCH_BROKER"], Path(os.environ["BENCH_DONE"])
    sent = done.with_name("tasks-sent")
    app = Celery("bench", broker=url)
    app.conf.update(task_acks_late=True, task_ignore_result=True, worker_enable_remote_control=False)
    if url.startswith("amqp"):
        app.conf.update(broker_transport_options={"confirm_publish": True}, task_default_queue_type="quorum")

    def count(path: Path) -> None:
        with path.open("ab") as file:
            file.write(b".")

    def say_ready(**_: object) -> None:
        os.write(1, b"bench: ready\n")  # a worker redirects sys.stdout to its log

    @app.task(name="count")
    def task(_text: str) -> None:
        count(done)

    if sys.argv[1:]:
        worker_ready.connect(say_ready)
        app.worker_main(sys.argv[1:])
        return
    task.delay("")
    count(sent)
    say_ready()
    while True:
        while sent.stat().st_size - done.stat().st_size > BACKLOG_MAX:
            time.sleep(PAUSE_S)
        task.delay("x" * 200)
        count(sent)


if __name__ == "__main__":
    main()
