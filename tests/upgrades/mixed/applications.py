"""Runs `upgraded_app` with this tree's package and with that of the last release, in one directory."""

import asyncio
import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from urllib.parse import quote

from tests.support.cluster import ADMIN, ADMIN_PASSWORD, ROOT, Cluster
from tests.support.releases import THIS, installed
from tests.support.waiting import HANG_S

MODULE = "upgraded_app"
WORKER = ("celery", "-A", MODULE, "worker", "--without-mingle", "--without-gossip")


def grpc_url(cluster: Cluster) -> str:
    return f"sybline://{ADMIN}:{quote(ADMIN_PASSWORD)}@{','.join(cluster.addresses)}"


@contextmanager
def running(directory: Path, package: str, *arguments: str, **environment: str) -> Iterator[subprocess.Popen[bytes]]:
    """Run Python with the package "old" or "new", and kill it with its children at the end."""
    python = (installed() if package == "old" else THIS).python
    environment |= {"PACKAGE": package, "PYTHONPATH": str(ROOT / "tests/frameworks/jobs/programs")}
    with subprocess.Popen(
        [python, *arguments], cwd=directory, env=os.environ | environment, start_new_session=True
    ) as process:
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


async def wait_for_exit(process: subprocess.Popen[bytes]) -> int:
    return await asyncio.to_thread(process.wait, HANG_S)
