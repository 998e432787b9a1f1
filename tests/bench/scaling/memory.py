"""Three members with many dead letters restart, and one installs a snapshot, under the limit of a real cgroup."""

import asyncio
import tempfile
from contextlib import ExitStack
from pathlib import Path

from sybline import limits
from tests.bench.scaling.meter import DEADLINE_S, Meter, connect
from tests.support.absences import BEYOND_MARGIN_MB, SETTINGS, Absences, installs
from tests.support.cluster import STEADY, Cluster
from tests.support.memory_limit import memory_group, program_in

LIMIT_BYTES = 192 * limits.MIB  # For a million dead letters.
_AT_ONCE = 50_000


async def _add_dead_letters(cluster: Cluster, letters: int) -> None:
    async with connect(cluster[await cluster.wait_leader()]) as broker, asyncio.timeout(DEADLINE_S):
        await broker.create_queue("jobs", max_messages=letters, max_attempts=3, dead_letters=True)
        for start in range(0, letters, _AT_ONCE):
            await broker.publish_many("jobs", [b"a job"] * min(_AT_ONCE, letters - start), ttl=0.05)
        while (await broker.queue_info("jobs-dlq")).ready < letters:
            await asyncio.sleep(1)


async def measure_peaks(letters: int) -> tuple[int, int, int]:
    """Return the KiB of a running member, and its peaks at a restart and with a snapshot.

    Raises:
        RuntimeError: this process may not create a cgroup.
        AssertionError: a member was killed.
    """
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        groups = [stack.enter_context(memory_group(str(number), LIMIT_BYTES)) for number in range(3)]
        cluster = stack.enter_context(Cluster(directory, settings=STEADY | SETTINGS))
        for member, group in zip(cluster.members.values(), groups, strict=True):
            if group is None:
                raise RuntimeError("this process may not create a cgroup with a memory limit")
            member.program = program_in(group, member.program, directory / f"limited-{member.id}")
        await cluster.start_and_wait()
        meter = Meter(cluster, 3)
        await _add_dead_letters(cluster, letters)
        absences, absent = Absences(cluster), meter.member
        await absences.publish(kept_mb=1)
        running_kib = meter.resident_kib()
        absent.kill()
        await absences.publish(kept_mb=0, acked_mb=BEYOND_MARGIN_MB)
        for number in (1, 2):  # They forget for whom they have retained their logs.
            cluster[number].kill()
        await cluster.restart(1, 2, deadline_s=DEADLINE_S)
        restart_kib = max([await Meter(cluster, number).measure_start_peak_kib() for number in (1, 2)])
        await absences.publish(kept_mb=0)
        absent.start()
        await absences.wait_caught_up(absent.id, DEADLINE_S)
        assert installs(absent), "the member has caught up without a snapshot"
        return running_kib, restart_kib, await meter.measure_start_peak_kib()
