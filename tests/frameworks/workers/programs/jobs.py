"""The job of every worker in the matrix. It records its start and its end, and runs until the test releases it."""

import os
import time
from pathlib import Path

POLL_S = 0.1


def setting(name: str) -> str:
    """Return the `URL`, the `QUEUE`, the `DIRECTORY` or the `SETTINGS` that the test has given this worker."""
    return os.environ[f"WORKER_{name}"]


def record(what: str, job: str) -> None:
    with Path(setting("DIRECTORY"), "events").open("a") as events:
        events.write(f"{time.monotonic()} {what} {job}\n")


def work(job: str) -> None:
    """Wait for the job's release. A job named like `name@2` takes that many seconds instead."""
    if seconds := job.partition("@")[2]:
        time.sleep(float(seconds))
        return
    while not Path(setting("DIRECTORY"), f"release-{job}").exists():
        time.sleep(POLL_S)


def run(job: str) -> None:
    record("start", job)
    work(job)
    record("end", job)
