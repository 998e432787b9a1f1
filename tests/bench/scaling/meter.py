"""One real member, and what a stretch of work costs it. No figure depends on how busy the machine is."""

import asyncio
import pstats
import re
import sys
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import sybline
from tests.bench.peers.counted_member import BEGIN, END
from tests.support import processes
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, ROOT, Cluster, Member
from tests.support.waiting import wait_for

DEADLINE_S = 600.0
GROWTH_MAX = 1.5  # Of the work and the bytes read for one message, at ten times the size.
# The scrubber reads all files, whatever is delivered.
SETTINGS = {"SYBLINE_STORAGE__SCRUB_INTERVAL_S": "604800", "SYBLINE_GRPC__DRAIN_S": "0"}


@dataclass
class Cost:
    """The cost of one message."""

    work: float = 0.0  # Microseconds of CPU time, or function calls if the member counts those.
    read_bytes: float = 0.0  # From files and sockets.

    def add(self, other: "Cost") -> None:
        self.work += other.work
        self.read_bytes += other.read_bytes

    def is_flat_beside(self, small: "Cost") -> bool:
        return self.work <= GROWTH_MAX * small.work and self.read_bytes <= GROWTH_MAX * small.read_bytes


def read_figure(member: Member, file: str, name: str) -> int:
    """Return a number from a file in the member's directory of /proc."""
    assert member.process is not None
    found = re.search(rf"^{name}:\s+(\d+)", Path(f"/proc/{member.process.pid}/{file}").read_text(), re.MULTILINE)
    assert found is not None
    return int(found[1])


def connect(member: Member) -> sybline.Broker:
    return sybline.connect(member.address, username=ADMIN, password=ADMIN_PASSWORD, timeout=DEADLINE_S)


class Meter:
    """Measures a member of a cluster that has just started."""

    def __init__(self, cluster: Cluster, number: int = 1, *, counts_calls: bool = False) -> None:
        self.cluster, self.member, self.counts_calls = cluster, cluster[number], counts_calls
        self._code_kib = read_figure(self.member, "status", "RssFile")

    def resident_kib(self) -> int:
        """Return the member's memory with all the code that its start has mapped. The kernel may evict that later."""
        return read_figure(self.member, "status", "RssAnon") + self._code_kib

    def cpu_s(self) -> float:
        assert self.member.process is not None
        return processes.cpu_s(self.member.process.pid)

    @asynccontextmanager
    async def measure(self, messages: int) -> AsyncIterator[Cost]:
        """Yield a cost, which is filled in when the block has handled this many messages."""
        member, cost = self.member, Cost()
        began_s, read_bytes = self.cpu_s(), read_figure(member, "io", "rchar")
        if self.counts_calls:
            member.signal(BEGIN)
        yield cost
        cost.work = (self.cpu_s() - began_s) * 1e6 / messages
        cost.read_bytes = (read_figure(member, "io", "rchar") - read_bytes) / messages
        if self.counts_calls:
            member.signal(END)
            (file,) = await wait_for(lambda: list(self.cluster.directory.glob("*.calls")), what="the count of calls")
            cost.work = vars(pstats.Stats(str(file)))["total_calls"] / messages
            file.unlink()

    async def idle_us_per_s(self, seconds: float) -> float:
        """Return the CPU time that the member uses while nothing is asked of it."""
        began_s = self.cpu_s()
        await asyncio.sleep(seconds)
        return (self.cpu_s() - began_s) / seconds * 1e6

    async def measure_start_peak_kib(self) -> int:
        """Wait for the password check, checkpoint, audit, scrub and survey that follow a start, and return the peak."""
        async with asyncio.timeout(DEADLINE_S):
            while True:
                before = read_figure(self.member, "io", "rchar")
                is_idle = await self.idle_us_per_s(2) < 40_000  # A survey takes a tenth of the time.
                if is_idle and read_figure(self.member, "io", "rchar") - before < 100_000:
                    return read_figure(self.member, "status", "VmHWM")


@asynccontextmanager
async def metered_member(*, counts_calls: bool = False) -> AsyncIterator[Meter]:
    """Run a new member. One that counts its calls also has small caches, so that small backlogs suffice."""
    with tempfile.TemporaryDirectory() as name, Cluster(Path(name), members=1, settings=SETTINGS, amqp=True) as cluster:
        if counts_calls:
            cluster[1].program = program = Path(name, "counted")
            command = f'"{sys.executable}" -m tests.bench.scaling.counted_member "{name}"'
            program.write_text(f'#!/bin/sh\nPYTHONPATH="{ROOT}" exec {command} "$@"\n')
            program.chmod(0o755)
        await cluster.start_and_wait()
        yield Meter(cluster, counts_calls=counts_calls)
