"""Child processes of other programs, their ports and their CPU time."""

import contextlib
import os
import signal
import socket
import subprocess
import time
from collections.abc import Mapping, Sequence
from pathlib import Path


def cpu_s(pid: int) -> float:
    """Return the CPU seconds that a process has used."""
    return time.clock_gettime(~pid << 3 | 2)  # the id that clock_getcpuclockid returns on Linux


STOP_S = 10.0


def listens(port: int) -> bool:
    """Return whether a process listens on a loopback port."""
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class Processes:
    """Members that run as child processes. Their data is thrown away, so they are killed at the end."""

    def __init__(self) -> None:
        self._running: list[subprocess.Popen[bytes]] = []

    def start(self, command: Sequence[str | Path], log: Path, environment: Mapping[str, str] | None = None) -> None:
        """Start a process that writes what it prints to a file."""
        with log.open("ab") as output:
            process = subprocess.Popen(
                list(map(str, command)),
                cwd=log.parent,
                env={**os.environ, **(environment or {})},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                start_new_session=True,  # Ctrl-C goes to the benchmark alone, which then ends them
            )
        self._running.append(process)

    def check(self) -> None:
        """Raise if a process has ended.

        Raises:
            RuntimeError: with its command and exit code.
        """
        for process in self._running:
            if process.poll() is not None:
                raise RuntimeError(f"{process.args!r} ended with code {process.returncode}")

    def pids(self) -> list[int]:
        """Return the ids of all processes, in the order of their start."""
        return [process.pid for process in self._running]

    def stop(self) -> None:
        """Kill each process with the children in its session, and wait for its end."""
        for process in self._running:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
        for process in self._running:
            process.wait(STOP_S)
        self._running.clear()
