"""Starts members by forks of a process that has loaded the program, because loading takes most of a start.

`Starter` belongs to the tests. Run as a module, this file is the loaded process: for each line on standard input it
forks a member and prints its pid. Members become children of the tests, which wait for them as for any process.
"""

import ctypes
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Mapping
from pathlib import Path
from typing import IO, Final

PR_SET_CHILD_SUBREAPER: Final = 36
POLL_S: Final = 0.01
ROOT: Final = Path(__file__).resolve().parents[2]
PROGRAM: Final = Path(sys.executable).with_name("sybline")


class Forked:
    """A member's process; the part of `subprocess.Popen` that `Member` uses."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self.returncode: int | None = None

    def poll(self) -> int | None:
        if self.returncode is None:
            pid, status = os.waitpid(self.pid, os.WNOHANG)
            if pid:
                self.returncode = os.waitstatus_to_exitcode(status)
        return self.returncode

    def wait(self, timeout: float) -> int:
        deadline = time.monotonic() + timeout
        while (code := self.poll()) is None:  # as `subprocess` does; not every Python for Linux has `pidfd_open`
            if time.monotonic() > deadline:
                raise subprocess.TimeoutExpired("sybline serve", timeout)
            time.sleep(POLL_S)
        return code

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            os.kill(self.pid, number)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


class Starter:
    """The loaded process."""

    def __init__(self, environment: Mapping[str, str]) -> None:
        """`environment`: what all members have in common."""
        # Members lose their parent at once. Then they belong to the tests, not to the first process of the machine.
        ctypes.CDLL(None, use_errno=True).prctl(PR_SET_CHILD_SUBREAPER, 1)
        command = [sys.executable, "-m", "tests.support.preloaded"]
        self._process = subprocess.Popen(
            command, cwd=ROOT, env=dict(environment), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )

    def can_start(self, program: Path, environment: Mapping[str, str]) -> bool:
        """Return whether a fork does the same as this program in this environment."""
        return program == PROGRAM and "LD_PRELOAD" not in environment

    def start(self, directory: Path, environment: Mapping[str, str], log: IO[bytes]) -> Forked:
        """Start a member, as `sybline serve` does."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        request = [str(directory), dict(environment), log.name]
        self._process.stdin.write(json.dumps(request) + "\n")
        self._process.stdin.flush()
        return Forked(int(self._process.stdout.readline()))

    def close(self) -> None:
        """End the loaded process; members live on."""
        self._process.communicate(timeout=60)


def _serve_requests() -> int:
    """Fork a member for each request. In a member, return its exit status."""
    from sybline.cli.commands.serve import load_program
    from sybline.cli.main import main

    load_program()
    for line in sys.stdin:
        directory, environment, log = json.loads(line)
        reading, writing = os.pipe()
        middle = os.fork()  # it ends at once, so that the member gets a new parent
        if middle:
            os.close(writing)
            os.waitpid(middle, 0)
            print(os.read(reading, 32).decode(), flush=True)
            os.close(reading)
            continue
        member = os.fork()
        if member:
            os.write(writing, str(member).encode())
            os._exit(0)
        os.close(reading)
        os.close(writing)
        os.setsid()
        os.chdir(directory)
        os.environ.clear()
        os.environ.update(environment)
        for stream, path, way in ((0, os.devnull, os.O_RDONLY), (1, log, os.O_WRONLY | os.O_APPEND)):
            file = os.open(path, way)
            os.dup2(file, stream)
            os.close(file)
        os.dup2(1, 2)
        return main(["serve"])
    return 0


if __name__ == "__main__":
    sys.exit(_serve_requests())
