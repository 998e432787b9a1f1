"""Runs a member that fills its caches and reports its tables on signals: DIRECTORY LIMIT_BYTES ARGUMENT…

The table of producers is replicated, so every member records each new producer COPIES times in it.
"""

import asyncio
import copy
import json
import signal
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from sybline.cli.main import main
from sybline.service.member import MemberServices
from sybline.state_machine.dedup import producers
from sybline.state_machine.dedup.producers import ProducerRow, Producers
from sybline.storage.log.log_index import RecentEntries
from sybline.util import process
from tests.bench.plateau.caches import Caches
from tests.bench.plateau.levels import measure_levels

FILL, MEASURE = signal.SIGRTMIN, signal.SIGRTMIN + 1
REPORT: Final = "levels.json"
COPIES: Final = 50


def _record_instances(cls: Any, instances: dict[type, Any], then: Callable[[], None] = lambda: None) -> None:
    original = cls.__init__

    def build(self: Any, *arguments: Any) -> None:
        original(self, *arguments)
        instances[cls] = self
        then()

    cls.__init__ = build


def _multiply_producers(cls: Any) -> None:
    put = cls._put

    def put_copies(self: Producers, name: bytes, row: ProducerRow) -> None:
        for number in range(1, COPIES if name not in self.rows else 0):
            put(self, name + bytes([number]), copy.copy(row))
        put(self, name, row)

    cls._put = put_copies


def run(directory: Path, limit_bytes: int) -> int:
    instances: dict[type, Any] = {}
    tasks: list[asyncio.Task[None]] = []

    async def report(number: int) -> None:
        if number == FILL:
            await Caches(instances[MemberServices], directory).fill()
        levels = measure_levels(instances[MemberServices], instances[RecentEntries])
        (temporary := directory / "levels.tmp").write_text(json.dumps(levels))
        temporary.rename(directory / REPORT)

    def on_signal(number: int) -> None:
        tasks[:] = [asyncio.create_task(report(number))]
        tasks[0].add_done_callback(asyncio.Task.result)  # The loop logs its exception.

    def listen() -> None:
        for number in (FILL, MEASURE):
            asyncio.get_running_loop().add_signal_handler(number, on_signal, number)

    process.cgroup_memory_limits = lambda *_: [limit_bytes]  # Also where no cgroup can be created.
    sys.modules["opentelemetry"] = None  # The image lacks it, and the client of Redis would load it.
    _multiply_producers(Producers)
    producers.RESEND_MS = 0  # The rounds replace them far sooner than clients would.
    _record_instances(RecentEntries, instances)
    _record_instances(MemberServices, instances, listen)
    return main()


if __name__ == "__main__":
    sys.exit(run(Path(sys.argv.pop(1)), int(sys.argv.pop(1))))
