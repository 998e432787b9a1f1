"""The processes of a benchmarked Celery, dramatiq or taskiq application. They start by forks, which saves much time."""

import contextlib
import importlib
import itertools
import multiprocessing
import os
import signal
from array import array
from collections.abc import Iterator, Mapping
from multiprocessing.process import BaseProcess
from pathlib import Path

from tests.support.processes import STOP_S, cpu_s
from tests.support.waiting import wait_for

WAIT_S = 120.0
LOG = "application.log"
_PRELOADED = """
    celery.app.amqp celery.app.control celery.apps.worker celery.backends.rpc celery.bin.celery celery.events.state
    celery.concurrency.prefork celery.worker.components celery.worker.consumer celery.worker.strategy
    celery.backends.redis kombu.transport.pyamqp kombu.transport.redis sybline.client.broker
    dramatiq.brokers.rabbitmq dramatiq.brokers.redis
"""
_queue_numbers = itertools.count()
_forks = multiprocessing.get_context("forkserver")
_forks.set_forkserver_preload([__name__, *_PRELOADED.split()])


class Application:
    """Runs functions of a program such as `celery_app`, and reads the files in which they count."""

    def __init__(self, program: str, directory: Path, environment: Mapping[str, str]) -> None:
        self._program, self.directory, self._environment = program, directory, environment
        for name in (LOG, "tasks-sent", "tasks-done", "tasks-seen"):
            (directory / name).write_bytes(b"")
        self._processes: list[BaseProcess] = []

    @property
    def log(self) -> str:
        return (self.directory / LOG).read_text()

    def start(self, role: str, *arguments: object) -> None:
        values = self._program, self.directory, self._environment, role, *arguments
        process = _forks.Process(target=_run, name=role, args=values)
        process.start()
        self._processes.append(process)

    def stop(self) -> None:
        for process in self._processes:
            process.kill()  # It may not have its session yet.
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
        for process in self._processes:
            process.join(STOP_S)

    async def wait_until_ready(self) -> None:
        def are_all_ready() -> bool:
            self._check()
            return self.log.count("bench: ready") == len(self._processes)

        await wait_for(are_all_ready, what="the processes run", deadline_s=WAIT_S, poll_s=0.05)

    def times(self, name: str = "tasks-done") -> "array[float]":
        """Return when each task was counted, on the monotonic clock."""
        self._check()
        return array("d", (self.directory / name).read_bytes())

    def cpu_us(self) -> dict[str, float]:
        """Return the CPU time of each role."""
        used = {f"{process.name}_us": 0.0 for process in self._processes}
        for process in self._processes:
            children = Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()
            used[f"{process.name}_us"] += 1e6 * sum(map(cpu_s, (process.pid, *map(int, children))))
        return used

    def _check(self) -> None:
        for process in self._processes:
            if process.exitcode is not None:
                raise RuntimeError(f"{process.name} ended with code {process.exitcode}")


@contextlib.contextmanager
def running(program: str, directory: Path, environment: Mapping[str, str]) -> Iterator[Application]:
    """Yield an application, stop it afterwards, and add the end of its log to an error."""
    application = Application(program, directory, environment)
    try:
        yield application
    except (RuntimeError, AssertionError, ZeroDivisionError) as error:
        raise RuntimeError(f"{error}; the application printed: {application.log[-1000:]}") from error
    finally:
        application.stop()


def new_queue() -> str:
    """Return a name that no earlier run has used."""
    return f"tasks-{next(_queue_numbers)}"


def _run(program: str, directory: Path, environment: Mapping[str, str], role: str, *arguments: object) -> None:
    os.setsid()
    os.environ.update(environment)
    with (directory / LOG).open("ab") as log:
        os.dup2(log.fileno(), 1)
        os.dup2(log.fileno(), 2)
    module = importlib.import_module(f"tests.bench.peers.{program}")
    os.chdir(directory)
    getattr(module, role)(*arguments)
