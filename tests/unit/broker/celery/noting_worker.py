"""A real worker with `setup`, whose tasks note their runs in a file."""

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.support.waiting import wait_for

APPLICATION = """
import json, os, pathlib, time
import celery, kombu, sybline.celery

queues = [kombu.Queue("celery", max_priority=9), kombu.Queue("mail", kombu.Exchange("tasks", "topic"), "mail.*")]
app = celery.Celery(broker=os.environ["BROKER"], task_queues=queues, accept_content=["json", "pickle"])
sybline.celery.setup(app)
if (token := pathlib.Path("token")).exists():
    app.conf.broker_password = token.read_text

@app.task(name="note", bind=True)
def note(self, text):
    fields = {name: getattr(self.request, name) for name in ("properties", "headers", "delivery_info")}
    with open("notes", "a") as notes:
        print(json.dumps({"text": text, **fields}, default=repr), file=notes)

@app.task(name="retried", bind=True)
def retried(self, text):
    if not self.request.retries:
        raise self.retry(countdown=0)
    note(text)

@app.task(name="failing")
def failing(text):
    if not os.path.exists("go"):
        raise KeyError(text)
    note(text)

@app.task(name="waiting")
def waiting(text):
    note(text)
    while not os.path.exists("go"):
        time.sleep(0.05)
"""


class NotingWorker:
    def __init__(self, directory: Path, process: subprocess.Popen[bytes]) -> None:
        self._directory, self._process = directory, process

    @property
    def log(self) -> str:
        return (self._directory / "log").read_text()

    @property
    def notes(self) -> list[dict[str, Any]]:
        return list(map(json.loads, (self._directory / "notes").read_text().split("\n")[:-1]))

    @property
    def texts(self) -> list[str]:
        return sorted(each["text"] for each in self.notes)

    def release_tasks(self) -> None:
        """Let `failing` succeed, and `waiting` end."""
        (self._directory / "go").touch()

    async def wait(self, condition: Callable[[], object], what: str) -> None:
        await wait_for(lambda: condition() or self._process.poll() is not None, what=what)
        assert self._process.poll() is None, "the worker has exited"


@contextmanager
def noting_worker(directory: Path, url: str) -> Iterator[NotingWorker]:
    (directory / "noting.py").write_text(APPLICATION)
    (directory / "notes").touch()
    command = [sys.executable, "-m", "celery", "-A", "noting", "worker", "-P", "threads", "-c", "2", "-l", "info"]
    environment = os.environ | {"BROKER": url, "C_FORCE_ROOT": "1"}
    with (
        (directory / "log").open("w") as log,
        subprocess.Popen([*command, "--without-mingle"], cwd=directory, env=environment, stdout=log, stderr=log) as own,
    ):
        worker = NotingWorker(directory, own)
        try:
            yield worker
        finally:
            own.kill()
            print(worker.log)
