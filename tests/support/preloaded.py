"""Starts members and commands by forks of a process that has loaded the program, because loading takes most of a start.

`Starter` belongs to the tests. Run as a module, this file is the loaded process: for each line on standard input it
forks a member and prints its pid. Members become children of the tests, which wait for them as for any process.
Forks hash passwords cheaply. Members that `sybline dev`, an image or a script starts have the real cost.
"""

import ctypes
import gc
import importlib
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

PR_SET_CHILD_SUBREAPER: Final = 36
POLL_S: Final = 0.01
ROOT: Final = Path(__file__).resolve().parents[2]
PROGRAM: Final = Path(sys.executable).with_name("sybline")
CHEAP_COST_N: Final = 2  # of scrypt: tests log in often
SMALL_FILES: Final = "TESTS_SMALL_FILES"  # With this variable, a forked member compacts its log within seconds.
CLOCK_SHIFT_MS: Final = "TESTS_CLOCK_SHIFT_MS"  # A fork adds this variable to its wall clock.
_SEGMENT_BYTES: Final = 128 * 1024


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

    def __init__(self, environment: Mapping[str, str], modules: Sequence[str] = ()) -> None:
        """`environment`: what all forks have in common. `modules`: what to load instead of a member's program."""
        # Members lose their parent at once. Then they belong to the tests, not to the first process of the machine.
        ctypes.CDLL(None, use_errno=True).prctl(PR_SET_CHILD_SUBREAPER, 1)
        command = [sys.executable, "-m", "tests.support.preloaded", *modules]
        self._process = subprocess.Popen(
            command, cwd=ROOT, env=dict(environment), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )

    def start(
        self, arguments: Sequence[str], directory: Path, environment: Mapping[str, str], out: str, err: str
    ) -> Forked:
        """Start `sybline` with these arguments. It appends its output to two existing files."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        request = [arguments, str(directory), dict(environment), out, err]
        self._process.stdin.write(json.dumps(request) + "\n")
        self._process.stdin.flush()
        return Forked(int(self._process.stdout.readline()))

    def close(self) -> None:
        """End the loaded process; members live on."""
        self._process.communicate(timeout=60)


def _shrink_files() -> None:
    """Lower the sizes that are no settings. This must precede the imports that use them as defaults."""
    limits = importlib.import_module("sybline.limits")
    limits.SEGMENT_BYTES = limits.ABSENT_LOG_BYTES_MAX = limits.RECENT_ENTRIES_BYTES_MAX = _SEGMENT_BYTES
    limits.LOG_MARGIN_BYTES = 2 * _SEGMENT_BYTES
    limits.CHECKPOINT_LOG_BYTES = limits.DEAD_BYTES_MAX = 4 * _SEGMENT_BYTES
    importlib.import_module("sybline.state_machine.streams.history").SEGMENT_RUNS = 32


def _shift_clock(shift_ms: int) -> None:
    clock = importlib.import_module("sybline.clock").SystemClock
    wall_ms = clock.wall_ms
    clock.wall_ms = lambda self: wall_ms(self) + shift_ms


def _serve_requests(modules: Sequence[str]) -> int:
    """Fork a member for each request. In a member, return its exit status."""
    from sybline.cli.commands.serve import import_member_modules
    from sybline.cli.main import main

    if not modules:
        import_member_modules()
    defaults = importlib.import_module("sybline.auth.passwords").PasswordHasher.__init__.__kwdefaults__
    defaults["cost_n"] = CHEAP_COST_N
    for module in modules:
        importlib.import_module(module)
    gc.freeze()  # Otherwise each fork's collector would visit, and so copy, all that is loaded.
    for line in sys.stdin:
        arguments, directory, environment, out, err = json.loads(line)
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
        if shift_ms := environment.get(CLOCK_SHIFT_MS):
            _shift_clock(int(shift_ms))
        if shim := environment.get("LD_PRELOAD"):
            ctypes.CDLL(shim).read_environment()
        for stream, path in enumerate((os.devnull, out, err)):
            file = os.open(path, os.O_WRONLY | os.O_APPEND if stream else os.O_RDONLY)
            os.dup2(file, stream)
            os.close(file)
        return main(arguments)
    return 0


if __name__ == "__main__":
    if os.environ.get(SMALL_FILES):
        _shrink_files()
    sys.exit(_serve_requests(sys.argv[1:]))
