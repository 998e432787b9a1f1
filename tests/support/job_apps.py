"""Runs a program of tests/frameworks/jobs/programs with a real worker, and reads what its jobs have noted."""

import asyncio
import os
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.parse import quote

import sybline
from tests.support.certificates import IDENTITY, Authority, write_material
from tests.support.channels import Trust
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, ROOT, Cluster
from tests.support.waiting import HANG_S, wait_until

PYTHON = os.environ.get("JOBS_PYTHON", sys.executable)


class JobApp:
    """An application in a directory. Its worker is restarted when it dies, as by a supervisor."""

    def __init__(self, directory: Path, module: str, url: str) -> None:
        self.directory, self._module, self.url = directory, module, url
        environment = {**os.environ, "BROKER_URL": url, "PYTHONPATH": str(ROOT / "tests/frameworks/jobs/programs")}
        self._options: dict[str, Any] = {"cwd": directory, "env": environment, "text": True}
        self._worker: subprocess.Popen[str] | None = None
        (directory / "results").mkdir()
        (directory / "notes").touch()
        (directory / "worker.log").touch()

    def __enter__(self) -> "JobApp":
        return self

    def __exit__(self, *_: object) -> None:
        self._kill_worker()
        print(self.log[-5000:])

    @property
    def log(self) -> str:
        return (self.directory / "worker.log").read_text()

    def start_worker(self, *arguments: str) -> None:
        self._kill_worker()
        self._arguments = arguments
        with (self.directory / "worker.log").open("a") as log:
            command = [PYTHON, "-m", *arguments]
            self._worker = subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True, **self._options)

    @property
    def worker_pid(self) -> int:
        assert self._worker is not None
        return self._worker.pid

    def signal_worker(self, number: int) -> None:
        assert self._worker is not None
        self._worker.send_signal(number)

    async def wait_for_exit(self) -> int:
        assert self._worker is not None
        return await asyncio.to_thread(self._worker.wait, HANG_S)

    async def stop_worker(self) -> None:
        """Shut the worker down gracefully."""
        self.signal_worker(signal.SIGTERM)
        assert await self.wait_for_exit() == 0

    def _kill_worker(self) -> None:
        if self._worker is not None:
            with suppress(ProcessLookupError):
                os.killpg(self._worker.pid, signal.SIGKILL)
            self._worker.wait()

    async def run(self, program: str, before: str = "") -> str:
        command = [PYTHON, "-c", f"{before}\nfrom {self._module} import *\n{program}"]
        ran = await asyncio.to_thread(subprocess.run, command, capture_output=True, timeout=HANG_S, **self._options)
        assert ran.returncode == 0, ran.stderr
        return str(ran.stdout).strip()

    def notes(self, kind: str) -> list[tuple[str, ...]]:
        lines = map(str.split, (self.directory / "notes").read_text().splitlines())
        return [tuple(words[1:]) for words in lines if words[0] == kind]

    async def wait(self, condition: Callable[[], Any], what: str) -> None:
        async def check() -> Any:
            if self._worker is not None and self._worker.poll() is not None:
                assert self._worker.returncode == -signal.SIGKILL, "the worker has ended"
                self.start_worker(*self._arguments)
            result = condition()
            return await result if asyncio.iscoroutine(result) else result

        await wait_until(check, what=what, poll_s=0.2, deadline_s=3 * HANG_S)

    async def wait_until_empty(self, broker: sybline.Broker, queue: str = "jobs") -> None:
        async def is_empty() -> bool:
            info = await broker.queue_info(queue)
            return not (info.ready or info.leased or info.scheduled or info.delayed)

        await self.wait(is_empty, f"{queue} is empty")


@asynccontextmanager
async def serving_jobs(
    directory: Path, module: str, *, authority: Authority | None = None
) -> AsyncIterator[tuple[JobApp, sybline.Broker, str]]:
    """Yield an application on one member, a client of that member, and its address. `authority` turns TLS on."""
    options: dict[str, Any] = {}
    if authority is not None:
        write_material(directory / "tls", pair := authority.issue(), authority)
        tls = {"ENABLED": "true", "DIRECTORY": str(directory / "tls"), "PEER_IDENTITY": IDENTITY}
        options["settings"] = {f"SYBLINE_TLS__{key}": value for key, value in tls.items()}
        options["trust"] = Trust(authority.pem, pair.certificate, pair.key)
    with Cluster(directory / "cluster", members=1, amqp=True, **options) as cluster:
        await cluster.start_and_wait()
        url = f"sybline://{ADMIN}:{quote(ADMIN_PASSWORD)}@{cluster.addresses[0]}"
        async with sybline.connect(url) as broker:
            with JobApp(directory, module, cluster.amqp_url(1)) as app:
                yield app, broker, cluster.addresses[0]
