"""A Celery worker or sender on this machine, which reaches a cluster's node port over TLS."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from tests.support.channels import Trust

SLOTS: Final = 2
WORKER: Final = ("-m", "celery", "-A", "tasks", "worker", f"-c{SLOTS}", "--without-gossip", "--without-mingle")
SENDER: Final = ("-c", "import tasks; tasks.send()")
# The start of a tasks.py, which adds its tasks and a function `send`.
PRELUDE: Final = """
import os, time
from celery import Celery
import sybline.celery

app = Celery("tasks", broker=os.environ["BROKER"])
app.conf.broker_use_ssl = {"ca_certs": "ca.crt", "server_hostname": os.environ["HOST"]}
sybline.celery.setup(app)
app.conf.update(worker_enable_remote_control=False, worker_prefetch_multiplier=1, broker_connection_max_retries=None)

def note(what, job):
    with open(what, "a") as file:
        file.write(f"{job}\\n")
"""


def read_notes(directory: Path, what: str) -> list[str]:
    """Return the jobs that the application has passed to `note`."""
    file = directory / what
    return file.read_text().split() if file.exists() else []


@contextmanager
def running(directory: Path, arguments: tuple[str, ...], url: str, trust: Trust) -> Iterator[None]:
    """Run WORKER or SENDER with the tasks.py in `directory`, and check that it does not exit."""
    (directory / "ca.crt").write_bytes(trust.ca)
    with (directory / "log").open("a") as log:
        process = subprocess.Popen(
            [sys.executable, *arguments],
            cwd=directory,
            env={"BROKER": url, "HOST": trust.host, "C_FORCE_ROOT": "1"},
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
    try:
        yield
        assert process.poll() is None, f"{arguments} has exited"
    except BaseException:  # The log helps to explain any failure.
        print((directory / "log").read_text()[-3_000:], flush=True)
        raise
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
