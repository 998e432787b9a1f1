"""Runs the integration suite of Celery against a member on loopback: `make test SUITE=celery`.

The suite comes from the source distribution of the locked version, which is unpacked into build/.
"""

import argparse
import asyncio
import os
import subprocess
import sys
import tempfile
from importlib.metadata import version
from pathlib import Path

from tests.support import sdists
from tests.support.cluster import ROOT, Cluster
from tests.support.redis_server import RedisServer

BUILD = ROOT / "build/celery-suites"
BIN = BUILD / "venv/bin"
HAS_SETUP = bool(os.environ.get("SETUP") or os.environ.get("RESULTS"))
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


def passes(sources: Path, *arguments: str) -> bool:
    """Run pytest in Celery's sources, and return whether it succeeded."""
    with tempfile.TemporaryDirectory() as directory, Cluster(Path(directory), members=1, amqp=True) as cluster:
        asyncio.run(cluster.start_and_wait())
        redis = RedisServer(Path(directory) / "redis").start()
        environment = {
            "PATH": f"{BIN}{os.pathsep}{os.environ['PATH']}",
            "PYTHONPATH": str(ROOT),
            "TEST_BROKER": cluster.amqp_url(1),
            "TEST_BACKEND": f"redis://127.0.0.1:{redis.port}/0",
            "REDIS_HOST": "127.0.0.1",
            "REDIS_PORT": str(redis.port),
            "RESULTS": os.environ.get("RESULTS", ""),
            "C_FORCE_ROOT": "1",
            "WORKER_LOGLEVEL": "INFO",
        }
        pytest = (BIN / "python", "-m", "pytest", "-q", "-rfEx", "-p", "tests.frameworks.celery_suites.known_failures")
        try:
            return not subprocess.run([*pytest, *arguments], cwd=sources, env=environment, timeout=RUN_S).returncode
        finally:
            redis.stop()


def run(name: str) -> bool:
    """Run one part of the suite, and return whether it succeeded."""
    print(f"=== {name}", flush=True)
    options = ("-p", "celery.contrib.pytest", "--timeout", "180", "--force-reruns", "1")  # One test waits for 147 s.
    plugins = ("-p", "tests.frameworks.celery_suites.with_setup") if HAS_SETUP else ()
    return passes(sdists.unpack("celery", version("celery"), BUILD), *options, *plugins, *CELERY_RUNS[name])


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("only", nargs="*", help=f"some of: {' '.join(CELERY_RUNS)}")
    only = parser.parse_args().only
    if unknown := set(only) - set(CELERY_RUNS):
        parser.error(f"unknown: {' '.join(sorted(unknown))}; choose from: {' '.join(CELERY_RUNS)}")
    failed = [name for name in only or CELERY_RUNS if not run(name)]
    print(f"failed: {' '.join(failed)}" if failed else "all passed")
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
