"""Real PostgreSQL servers on loopback, started by the tests that need them."""

import os
import shutil
import signal
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Any

from tests.support.needs import missing
from tests.support.ports import free_port
from tests.support.waiting import HANG_S


def _find_programs() -> Path:
    found = shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
    return Path(found or missing("no PostgreSQL: install Debian's package postgresql")).resolve().parent


class PostgresServer:
    """One server with the user and the database `postgres`, without a password. Use it as a context."""

    def __init__(self) -> None:
        self._programs = _find_programs()
        self._process: subprocess.Popen[bytes] | None = None
        self.port = free_port()
        # PostgreSQL does not run as root, and no other user may enter the directories of pytest.
        self._directory = Path(tempfile.mkdtemp(prefix="sybline-postgres-"))
        self._options: dict[str, Any] = {"cwd": self._directory, "start_new_session": True}
        self._as_user: list[str] = []
        if os.getuid() == 0:
            shutil.chown(self._directory, "nobody")
            # Popen's own `user` needs a full fork, whose child can die in gRPC's fork handlers.
            self._as_user = ["setpriv", "--reuid=nobody"]

    def __enter__(self) -> "PostgresServer":
        try:
            return self.start()
        except BaseException:  # Ctrl-C must leave nothing behind either.
            self.stop()
            raise

    def __exit__(self, *_: object) -> None:
        self.stop()

    def start(self) -> "PostgresServer":
        """Start it, and return when it takes queries."""
        create = [self._programs / "initdb", "data", "-U", "postgres", "-A", "trust", "-E", "UTF8", "-N", "--no-locale"]
        create = [*self._as_user, *create]
        created = subprocess.run(create, capture_output=True, timeout=HANG_S, check=False, **self._options)
        assert created.returncode == 0, created.stderr
        address, log = ["-h", "127.0.0.1", "-p", str(self.port)], self._directory / "log"
        with log.open("wb") as output:
            serve = [*self._as_user, self._programs / "postgres", "-D", "data", "-F", "-k", "", *address]
            self._process = subprocess.Popen(serve, stdout=output, stderr=output, **self._options)
        ends_s = time.monotonic() + HANG_S
        while subprocess.run([self._programs / "pg_isready", "-q", *address], check=False).returncode:
            if self._process.poll() is not None or time.monotonic() > ends_s:
                raise AssertionError(log.read_text())
            time.sleep(0.1)
        return self

    def stop(self) -> None:
        """Stop it at once, and delete its data."""
        if self._process is not None:
            self._process.send_signal(signal.SIGQUIT)
            self._process.wait(HANG_S)
            self._process = None
        shutil.rmtree(self._directory)
