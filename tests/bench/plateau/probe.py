"""Limits and observes a member from outside."""

import asyncio
import contextlib
import json
import re
import sys
from functools import partial
from pathlib import Path
from typing import Final

from sybline import limits
from tests.bench.plateau import member as program
from tests.bench.plateau.levels import Levels
from tests.support.cluster import Cluster, Member
from tests.support.memory_limit import memory_group, program_in
from tests.support.waiting import wait_until

_REPORT_S: Final = 120.0
_HASH_S: Final = 2.0


def limit_memory(member: Member, limit_bytes: int, groups: contextlib.ExitStack) -> str:
    """Give a member a cgroup, or else only the watermark of that limit, and return which."""
    member.program = script = member.directory / f"filled-{member.id}"
    # As in `sybline serve`, structlog must not load rich.
    start = f"import runpy, sys; sys.modules['rich'] = None; runpy.run_module('{program.__name__}', None, '__main__')"
    command = f'"{sys.executable}" -c "{start}" "{member.directory}" {limit_bytes}'
    script.write_text(f'#!/bin/sh\nexec {command} "$@"\n')
    script.chmod(0o755)
    if group := groups.enter_context(memory_group(str(member.id), limit_bytes)):
        member.program = program_in(group, script, member.directory / f"limited-{member.id}")
    return "a cgroup" if group else "only the watermark"


def measure_mib(member: Member) -> float:
    """Return the memory without mapped files, as the alarm counts it."""
    assert member.process is not None
    (used_kib,) = re.findall(r"RssAnon:\s+(\d+) kB", Path(f"/proc/{member.process.pid}/status").read_text())
    return int(used_kib) / limits.KIB


async def measure_lasting_mib(member: Member) -> float:
    """Like `measure_mib`, without a password check, which a client's new login may begin at any time."""
    first = measure_mib(member)
    await asyncio.sleep(_HASH_S)
    return min(first, measure_mib(member))


async def watch_peaks(cluster: Cluster, peaks_mib: dict[int, float]) -> None:
    while True:
        for number, member in cluster.members.items():
            peaks_mib[number] = max(peaks_mib.get(number, 0), measure_mib(member))
        await asyncio.sleep(0.05)


async def read_levels(member: Member, *, after_filling: bool = False) -> Levels:
    member.signal(program.FILL if after_filling else program.MEASURE)
    report = member.directory / program.REPORT
    await wait_until(partial(asyncio.to_thread, report.exists), what="levels", poll_s=0.1, deadline_s=_REPORT_S)
    levels: Levels = json.loads(report.read_text())
    report.unlink()
    return levels
