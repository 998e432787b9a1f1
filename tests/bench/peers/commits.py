"""Counts the function calls, peer frames and system calls of a commit, in this tree and in a release.

    python -m tests.bench.peers.commits [COMMIT]

The counts are sums over three members with TLS. It needs `perf`, and the permission to use tracepoints.
"""

import argparse
import asyncio
import os
import pstats
import signal
import subprocess
import tempfile
from collections import Counter
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from tests.bench.peers import counted_member, fleet
from tests.bench.peers.__main__ import commit, prepare_process, say
from tests.bench.peers.paired import FLEET
from tests.bench.peers.scenarios import Setup, tell
from tests.bench.peers.sybline import Sybline
from tests.bench.report import Report
from tests.support import installing, releases

LOADS = {"sequential publishes": fleet.SEQUENTIAL, "fleet, prefetch 1": (*FLEET, "-prefetch=1")}
RUN_S, WAIT_S = 10.0, 30.0
COUNTED = {
    "peer_connection.py:queue": "frames",
    "operating_system.py:sync_data": "fsyncs",
    "engine.py:run_iteration": "turns",
}
COLUMNS = ("messages", "Python calls", "C calls", "frames", "system calls", "fsyncs", "turns")


async def read_calls(path: Path) -> Counter[str]:
    async with asyncio.timeout(WAIT_S):
        while not await asyncio.to_thread(path.exists):
            await asyncio.sleep(0.1)
    counts = Counter[str]()
    for (file, _, function), (_, calls, *_) in pstats.Stats(str(path)).stats.items():
        name = f"{Path(file).name}:{function}"
        counts[COUNTED.get(name, name)] += calls
        counts["C calls" if file == "~" else "Python calls"] += calls
    await asyncio.to_thread(path.unlink)
    return counts


async def count(broker: Sybline, setup: Setup, flags: Sequence[str]) -> list[float]:
    """Return the columns for one load."""
    pids, output = [member.pid for member in await broker.members()], setup.directory / "perf"
    command = ["perf", "stat", "-x,", "-e", "raw_syscalls:sys_enter", "-o", output, "-p", ",".join(map(str, pids))]
    with ExitStack() as perf:

        def on_mark(name: str) -> None:
            if name == "flow":
                perf.callback(perf.enter_context(subprocess.Popen(command)).send_signal, signal.SIGINT)
            for pid in pids:
                os.kill(pid, counted_member.BEGIN if name == "flow" else counted_member.END)
            if name == "end":
                perf.close()

        figures = await fleet.run_flow(broker, setup, RUN_S, *flags, on_mark=on_mark)
    leader, *followers = [await read_calls(setup.directory / f"{pid}.calls") for pid in pids]
    totals = sum(followers, leader)
    totals["messages"] = round(figures["per_s"] * RUN_S)
    totals["system calls"] = int(output.read_text().splitlines()[-1].split(",")[0])
    return [totals[column] / leader["core.py:set_commit"] for column in COLUMNS]


async def measure(other: str, setup: Setup, report: Report) -> None:
    python = installing.install_member_python(tell)
    report.table("Load", "Members", *COLUMNS)
    for name in (other, None):
        broker = Sybline(python, name)
        broker.entry_point = f'-P "{counted_member.__file__}" "{setup.directory}"'
        try:
            await broker.start(Path(tempfile.mkdtemp(dir=setup.directory)), setup.tls)
            for title, flags in LOADS.items():
                counts = await count(broker, setup, flags)
                report.row(title, name or "this tree", *(f"{each:,.{int(each < 100)}f}" for each in counts))
        finally:
            broker.stop()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("commit", type=commit, nargs="?", default=releases.LATEST)
    arguments = parser.parse_args()
    prepare_process()
    with tempfile.TemporaryDirectory(prefix="sybline-bench-") as directory:
        asyncio.run(
            measure(arguments.commit, Setup(Path(directory), installing.build_go_programs(tell), RUN_S), Report(say))
        )
