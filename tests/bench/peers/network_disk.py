"""A simulated network disk: every fsync of every broker takes DELAY_MS longer.

Sybline and RabbitMQ sync through the C library, so they get `slow_sync.c` preloaded. A Go program makes its own system
calls, so JetStream is built with the same wait in Go's `File.Sync`. A tracer would cost some brokers much CPU time.
"""

import json
import subprocess
from dataclasses import replace
from pathlib import Path

from tests.bench.peers import celery_tasks
from tests.bench.peers.fleet import FLEET, UNARY
from tests.bench.peers.scenarios import LIGHT, Values
from tests.bench.peers.table import Row
from tests.support import installing

PLAN, TABLE = "network-disk", "Network disk"
CELERY_PLAN, CELERY_TABLE = "celery-network-disk", "Celery on a network disk"
DELAY_MS = 2
REMARK = f"The network disk is simulated: each fsync takes {DELAY_MS} ms longer."
_DELAY_NS = DELAY_MS * 1_000_000
_SOURCE = Path(__file__).with_name("slow_sync.c")
_GO_CALL = "return syscall.Fsync(fd.Sysfd)"
_GO_WAIT = f"""left := syscall.NsecToTimespec({_DELAY_NS})
for syscall.Nanosleep(&left, &left) == syscall.EINTR {{}}
"""


def build_library(say: installing.Say) -> Path:
    """Return the library to preload.

    Raises:
        Missing: there is no C compiler.
    """
    directory = installing.BUILT / "slow-sync"
    library = directory / "slow_sync.so"
    build = [installing.find_tool("cc", "gcc"), "-shared", "-fPIC", f"-DDELAY_NS={_DELAY_NS}", "-o", library, _SOURCE]
    version = f"{_DELAY_NS}{_SOURCE.read_text()}"
    installing.install("the simulated disk", directory, version, [["mkdir", directory], build], say)
    return library


def install_nats_server(say: installing.Say) -> Path:
    """Return a `nats-server` whose syncs wait.

    Raises:
        Missing: Go is missing, or its `File.Sync` is not where it was.
    """
    ask = [installing.find_tool("go"), "env", "GOROOT"]
    root = subprocess.run(ask, capture_output=True, text=True, check=True).stdout.strip()
    original = Path(root, "src/internal/poll/fd_fsync_posix.go")
    if not original.exists() or (text := original.read_text()).count(_GO_CALL) != 1:
        raise installing.Missing(f"{original} does not have the call to delay")
    installing.BUILT.mkdir(parents=True, exist_ok=True)
    changed, overlay = installing.BUILT / "slow_sync.go", installing.BUILT / "slow_sync.json"
    changed.write_text(text.replace(_GO_CALL, _GO_WAIT + _GO_CALL))
    overlay.write_text(json.dumps({"Replace": {str(original): str(changed)}}))
    return installing.install_nats_server(say, f"nats-server-{DELAY_MS}ms", f"-overlay={overlay}")


def move_row(row: Row) -> Row | None:
    """Return a row's place in the table of this disk, or None if it says nothing about waiting."""
    if row.table in (celery_tasks.MAIN, celery_tasks.TABLE, celery_tasks.AWAITED):
        return replace(row, table=CELERY_TABLE)
    is_measured = row.table in (FLEET, LIGHT) and UNARY not in row.title  # The peers also report that row.
    return replace(row, table=TABLE) if is_measured else None


def check_and_move(values: Values, *, syncs: bool = True) -> Values:
    """Return the values for the table of this disk.

    Raises:
        RuntimeError: a message was faster than one sync, so the broker has escaped the simulation.
    """
    moved = {own: value for row, value in values.items() if (own := move_row(row)) is not None}
    for row, value in moved.items():
        if syncs and row.unit == "ms" and value < DELAY_MS:
            raise RuntimeError(f"{row.title} is {value:.2f} ms, less than the {DELAY_MS} ms of one sync")
    return moved
