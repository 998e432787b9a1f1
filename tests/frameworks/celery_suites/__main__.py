"""Runs the integration suites of kombu and Celery against a member on loopback: `make test SUITE=celery`.

The suites come from the source distributions of the locked versions, which are unpacked into build/.
"""

import argparse
import asyncio
import os
import shutil
import socket
import subprocess
import sys
import tempfile
from importlib.metadata import version
from pathlib import Path
from urllib.parse import quote

from tests.support import sdists
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, ROOT, Cluster
from tests.support.redis_server import RedisServer

BUILD = ROOT / "build/celery-suites"
BIN = BUILD / "venv/bin"
HAS_SETUP, IS_AMQP = bool(os.environ.get("SETUP")), bool(os.environ.get("AMQP"))
RUN_S = 3_600
PIDBOX_RESET = "test_pidbox_reset_after_repeated_control_errors"
# Arguments of pytest by name. Each run has a process, a member and a Redis of its own, because some tests leave flags
# behind that fail others. Files are listed, so that a new version cannot bring tests that connect to other hosts.
# Not listed: test_backend (needs Azure), test_request_backend_down (connects to port 1), and those without this broker.
CELERY_RUNS = {
    **{
        name: (f"t/integration/test_{name}.py",)
        for name in (
            *("tasks", "canvas", "group_chains", "inspect", "beat", "loader", "security", "serialization"),
            *("database_backend", "redis_backend"),
        )
    },
    "worker": ("t/integration/test_worker.py", "-k", f"not {PIDBOX_RESET}"),
    "pidbox": (f"t/integration/test_worker.py::{PIDBOX_RESET}",),
}


def unpack(package: str) -> Path:
    """Return the directory with the sources of a package, after downloading them if they are missing."""
    return sdists.unpack(package, version(package), BUILD)


def passes(sources: Path, *arguments: str) -> bool:
    """Run pytest in the sources of a package, and return whether it succeeded."""
    with (
        tempfile.TemporaryDirectory() as directory,
        Cluster(Path(directory), members=1, amqp=IS_AMQP) as cluster,
        socket.socket() as dead,
    ):
        dead.bind(("127.0.0.1", 0))  # and does not listen
        asyncio.run(cluster.start_and_wait())
        redis = RedisServer(Path(directory) / "redis").start()
        login = f"sybline://{ADMIN}:{quote(ADMIN_PASSWORD)}"
        environment = {
            "PATH": f"{BIN}{os.pathsep}{os.environ['PATH']}",
            "PYTHONPATH": str(ROOT),
            "TEST_BROKER": cluster.amqp_url(1) if IS_AMQP else f"{login}@{cluster.addresses[0]}",
            "TEST_DEAD_BROKER": f"{login}@127.0.0.1:{dead.getsockname()[1]}",
            "TEST_BACKEND": f"redis://127.0.0.1:{redis.port}/0",
            "REDIS_HOST": "127.0.0.1",
            "REDIS_PORT": str(redis.port),
            "C_FORCE_ROOT": "1",
            "WORKER_LOGLEVEL": "INFO",
        }
        pytest = (BIN / "python", "-m", "pytest", "-q", "-rfEx", "-p", "tests.frameworks.celery_suites.known_failures")
        try:
            return not subprocess.run([*pytest, *arguments], cwd=sources, env=environment, timeout=RUN_S).returncode
        finally:
            redis.stop()


def run(name: str) -> bool:
    """Run one part of the suites, and return whether it succeeded."""
    print(f"=== {name}", flush=True)
    if name == "kombu":
        sources, adapter = unpack("kombu"), "t/integration/test_sybline.py"
        shutil.copy(Path(__file__).with_name("kombu_adapter.py"), sources / adapter)
        return passes(sources, "-c", "setup.cfg", adapter, "--timeout", "60", "--force-reruns", "2")
    options = ("-p", "celery.contrib.pytest", "--timeout", "120", "--force-reruns", "1")
    plugins = ("-p", "tests.frameworks.celery_suites.with_setup") if HAS_SETUP else ()
    return passes(unpack("celery"), *options, *plugins, *CELERY_RUNS[name])


def main() -> int:
    names = [*CELERY_RUNS] if HAS_SETUP or IS_AMQP else ["kombu", *CELERY_RUNS]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("only", nargs="*", help=f"some of: {' '.join(names)}")
    only = parser.parse_args().only
    if unknown := set(only) - set(names):
        parser.error(f"unknown: {' '.join(sorted(unknown))}; choose from: {' '.join(names)}")
    failed = [name for name in only or names if not run(name)]
    print(f"failed: {' '.join(failed)}" if failed else "all passed")
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
